//! Tests that a log written by Apache Kafka reads the same from files and from tiered storage objects.

use std::ops::ControlFlow;

use ottla_protocol::model::{NodeId, PartitionId, Timestamp};
use ottla_storage::fs::OsFileSystem;
use ottla_tiering_model::ChunkIndex;
use ottla_tiering_model::manifest::{IndexSpans, RemoteSegmentMetadata};
use ottla_tiering_model::segment_list::IndexSizes;

use super::*;
use crate::records::{Query, RecordItem, scan_records};
use crate::verify::verify;
use crate::{PathKind, Severity, classify};

const TOPIC: Uuid = Uuid::from_u128(7 << 64);

/// An in-memory bucket that records its reads.
#[derive(Debug, Default)]
struct MockBucket {
    objects: BTreeMap<String, Bytes>,
    reads: Mutex<Vec<String>>,
}

impl ObjectSource for MockBucket {
    fn list(&self, prefix: &str) -> io::Result<Vec<(String, u64)>> {
        let found = self.objects.iter().filter(|(name, _)| name.starts_with(prefix));
        Ok(found.map(|(name, bytes)| (name.clone(), bytes.len() as u64)).collect())
    }

    fn read(&self, name: &str, range: Range<u64>) -> io::Result<Bytes> {
        self.reads.lock().unwrap().push(name.to_owned());
        let bytes = self.objects.get(name).ok_or(io::ErrorKind::NotFound)?;
        Ok(bytes.slice(range.start as usize..range.end as usize))
    }

    fn read_all(&self, names: Vec<String>) -> io::Result<Vec<Bytes>> {
        let all = |name: &String| self.read(name, 0..self.objects[name].len() as u64);
        names.iter().map(all).collect()
    }

    fn key(&self, encryption: &Encryption) -> io::Result<DataKey> {
        assert_eq!(encryption.data_key, "pair:key");
        Ok(key())
    }
}

fn key() -> DataKey {
    DataKey::new(&[5; 32], vec![1]).unwrap()
}

fn kafka_log_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../storage/tests/records/transactions-0")
}

/// A bucket with the objects of the Kafka log's segments. Compressed objects use small blocks.
fn bucket(compressed: bool, is_encrypted: bool) -> MockBucket {
    let read = |name: String| std::fs::read(kafka_log_dir().join(name)).unwrap_or_default();
    let file = |base, kind| read(SegmentFileName::live(Offset(base), kind).text());
    let mut objects = BTreeMap::new();
    for (base, to) in [(0, 3), (3, 30)] {
        let log = file(base, FileKind::Log);
        let mut parts = [
            file(base, FileKind::OffsetIndex),
            file(base, FileKind::TimeIndex),
            file(to, FileKind::ProducerSnapshot),
            read(LEADER_EPOCH_CHECKPOINT.to_owned()),
            file(base, FileKind::TransactionIndex),
        ];
        if is_encrypted {
            parts = parts.map(|part| key().encrypt_index(0, &part).unwrap());
        }
        let size = |at: usize| u32::try_from(parts[at].len()).unwrap();
        let sizes = IndexSizes {
            offsets: size(0),
            times: size(1),
            producers: size(2),
            epochs: size(3),
            aborted: size(4),
        };
        let (bytes, each) =
            (u32::try_from(log.len()).unwrap(), if compressed { 100 } else { 4 << 20 });
        let mut blocks: Vec<Vec<u8>> = match compressed {
            true => log.chunks(100).map(|block| chunks::compress_chunk(block).unwrap()).collect(),
            false => vec![log],
        };
        if is_encrypted {
            blocks = blocks.iter().map(|block| key().encrypt(1, block).unwrap()).collect();
        }
        let stored: Vec<u32> = blocks.iter().map(|block| block.len() as u32).collect();
        let chunks = match compressed || is_encrypted {
            true => ChunkIndex::variable(bytes, each, &stored).unwrap(),
            false => ChunkIndex::plain(bytes, each).unwrap(),
        };
        let id = Uuid::from_u128(base as u128 + 1);
        let segment = RemoteSegmentMetadata {
            topic: "transactions".to_owned(),
            topic_id: TOPIC,
            partition: PartitionId(0),
            id,
            from: Offset(base),
            to: Offset(to),
            max_timestamp: Timestamp(1),
            broker: NodeId(1),
            uploaded_at: Timestamp(1),
            epochs: BTreeMap::new(),
        };
        let indexes = IndexSpans::from_sizes(&sizes);
        let encryption = Encryption { data_key: "pair:key".to_owned(), aad: vec![1] };
        let encryption = is_encrypted.then_some(encryption);
        let manifest = Manifest { chunks, indexes, compressed, encryption, segment: Some(segment) };
        let name = |kind| {
            let (topic, partition) = ("transactions".to_owned(), PartitionId(0));
            SegmentName { topic, topic_id: TOPIC, partition, base: Offset(base), id, kind }
        };
        let manifest = manifest.encode().unwrap().into();
        objects.insert(name(ObjectKind::Log).to_string(), blocks.concat().into());
        objects.insert(name(ObjectKind::Indexes).to_string(), parts.concat().into());
        objects.insert(name(ObjectKind::Manifest).to_string(), manifest);
    }
    MockBucket { objects, ..MockBucket::default() }
}

fn read(fs: &dyn FileSystem, path: &Path) -> Vec<String> {
    let mut found = Vec::new();
    let mut sink = |item| {
        if let RecordItem::Record(record, outcome) = item {
            found.push(format!("{record:?} {outcome:?}"));
        }
        ControlFlow::Continue(())
    };
    scan_records(fs, path, &Query::default(), &mut sink, &mut |_| ControlFlow::Continue(()))
        .unwrap();
    found
}

fn open_fs(bucket: MockBucket, address: &str) -> (ObjectFileSystem, PathBuf) {
    ObjectFileSystem::open(Arc::new(bucket), &StoreAddress::parse(address).unwrap()).unwrap()
}

#[test]
fn objects_read_the_same_as_the_original_files() {
    let expected = read(&OsFileSystem::new(), &kafka_log_dir());
    assert!(expected.len() > 20);
    for (compressed, encrypted) in [(false, false), (true, false), (false, true), (true, true)] {
        let dir = format!("s3://logs/a/transactions-{}/0", kafka_uuid_text(TOPIC));
        for address in ["s3://logs/a?region=x", dir.as_str()] {
            let (fs, path) = open_fs(bucket(compressed, encrypted), address);
            let wanted = if address == dir { PathKind::Partition } else { PathKind::DataDirectory };
            assert_eq!(classify(&fs, &path).unwrap(), wanted);
            assert_eq!(read(&fs, &path), expected, "{address}");
            let report = verify(&fs, &path, &mut |_| ControlFlow::Continue(())).unwrap();
            assert!(report.max_severity() <= Some(Severity::Notice), "{:?}", report.findings);
            assert_eq!((report.segments, report.records), (2, expected.len() as u64));
        }
    }
}

#[test]
fn a_block_is_read_once() {
    let bucket = Arc::new(bucket(false, false));
    let location = StoreAddress::parse("gs://logs").unwrap();
    let (fs, path) = ObjectFileSystem::open(Arc::<MockBucket>::clone(&bucket), &location).unwrap();
    read(&fs, &path);
    let reads = bucket.reads.lock().unwrap();
    let logs = reads.iter().filter(|name| name.ends_with(".log")).count();
    assert!(logs <= 4, "{reads:?}");
}

#[test]
fn an_address_parses_into_a_store_and_a_selection() {
    let id = kafka_uuid_text(TOPIC);
    let segment = format!("00000000000000000003-{id}");
    let parse = |address: String| StoreAddress::parse(&address).unwrap();
    for (root, options) in [("s3://b", "?region=x"), ("s3://b/a/c", ""), ("file:///srv/b", "")] {
        let store = format!("{root}{options}");
        let whole = parse(store.clone());
        assert_eq!((&whole.store, &*whole.prefix), (&store, ""));
        let topic = parse(format!("{root}/t-{id}/{options}"));
        assert_eq!((topic.store, topic.prefix), (store.clone(), format!("t-{id}/")));
        let partition = parse(format!("{root}/t-{id}/7{options}"));
        assert_eq!((partition.store, partition.relative_path), (store.clone(), "t-7".into()));
        let log = parse(format!("{root}/t-{id}/7/{segment}.log{options}"));
        assert_eq!(log.relative_path, Path::new("t-7/00000000000000000003.log"));
        assert_eq!((log.store, log.prefix), (store, format!("t-{id}/7/{segment}")));
    }
    assert_eq!(StoreAddress::parse("/var/lib/ottla"), None);
    assert_eq!(StoreAddress::parse("http://x/y"), None);
}

#[test]
fn writes_fail_and_missing_objects_are_reported() {
    let (fs, path) = open_fs(bucket(false, false), "s3://logs");
    assert!(fs.open(&path.join("transactions-0/new"), OpenMode::Create).is_err());
    assert!(!fs.exists(&path.join("transactions-0/new")).unwrap());
    let nothing = ObjectFileSystem::open(
        Arc::new(MockBucket::default()),
        &StoreAddress::parse("s3://x").unwrap(),
    );
    assert_eq!(nothing.unwrap_err().kind(), io::ErrorKind::NotFound);
}
