//! The text format of a cluster metadata backup.
//!
//! A [`Backup`] is a header line with the cluster id, time and format, followed by metadata records encoded
//! as in the log. Storing it is done elsewhere. It has no plaintext secrets: passwords in broker configs are
//! omitted, and user credentials are stored as in the log.
//! Invariants: every release reads the backups of all earlier ones; `decode` handles any input.

use ottla_config::secret::is_sensitive;
use ottla_protocol::model::{LeaderEpoch, NodeId, Timestamp, Uuid};
use serde::{Deserialize, Serialize};

use super::error::ApplyError;
use super::image::MetadataImage;
use super::record::{MetadataRecord, RecordError, ResourceType};
use super::release::RELEASE_FEATURE;
use super::{schema_losses, witnesses};

/// The newest backup version that this code reads and writes. Each record after the header has its own
/// version.
const BACKUP_VERSION: u32 = 1;
const FORMAT: &str = "ottla-cluster-backup";
/// Leader epochs are rounded up to a multiple of this, so that most elections do not change the backup.
const EPOCH_ROUNDING: i32 = 1_000;

/// A cluster's metadata at one point in time, without its brokers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backup {
    pub taken: Timestamp,
    /// The release of Ottla that wrote it.
    pub release: String,
    /// Its `cluster_id` identifies the cluster that was backed up.
    pub image: MetadataImage,
}

#[derive(Serialize, Deserialize)]
struct Header {
    format: String,
    v: u32,
    cluster: String,
    taken: i64,
    release: String,
    /// How many lines follow.
    records: usize,
}

/// Why a backup cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    #[error("it is not a cluster backup")]
    NotABackup,
    #[error(
        "the backup has version {found} and this program reads up to {BACKUP_VERSION}: use the version of \
         ottla that wrote it ({release}), or a newer one"
    )]
    Newer { found: u32, release: String },
    #[error("the backup is truncated: it has {found} of {expected} records")]
    Truncated { found: usize, expected: usize },
    #[error("line {line}: {error}")]
    Record { line: usize, error: RecordError },
    #[error("line {line}: {error}")]
    Apply { line: usize, error: ApplyError },
}

impl Backup {
    /// Encodes an image, one line per record.
    ///
    /// # Errors
    /// A record cannot be encoded; the log could not hold it either.
    pub fn encode(
        image: &MetadataImage,
        taken: Timestamp,
        release: &str,
    ) -> Result<Vec<u8>, RecordError> {
        let records = image.to_records().into_iter().filter_map(for_backup);
        let records: Vec<_> = records.chain(schema_losses::for_backup(image)).collect();
        let header = Header {
            format: FORMAT.to_owned(),
            v: BACKUP_VERSION,
            cluster: image.cluster_id().to_owned(),
            taken: taken.0,
            release: release.to_owned(),
            records: records.len(),
        };
        let malformed =
            |error: serde_json::Error| RecordError::Malformed { cause: error.to_string() };
        let mut text = serde_json::to_vec(&header).map_err(malformed)?;
        text.push(b'\n');
        for record in records {
            text.extend_from_slice(&record.encode()?);
            text.push(b'\n');
        }
        Ok(text)
    }

    /// Decodes the output of [`encode`](Self::encode).
    ///
    /// # Errors
    /// Any other input.
    pub fn decode(text: &[u8]) -> Result<Self, BackupError> {
        let mut lines = text.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
        let header = lines.next().and_then(|line| serde_json::from_slice::<Header>(line).ok());
        let header =
            header.filter(|header| header.format == FORMAT).ok_or(BackupError::NotABackup)?;
        if header.v > BACKUP_VERSION {
            return Err(BackupError::Newer { found: header.v, release: header.release });
        }
        let lines: Vec<&[u8]> = lines.collect();
        if lines.len() != header.records {
            return Err(BackupError::Truncated { found: lines.len(), expected: header.records });
        }
        let mut image = MetadataImage::default();
        for (line, text) in (2..).zip(lines) {
            let record = MetadataRecord::decode(text)
                .map_err(|error| BackupError::Record { line, error })?;
            let applied = image.apply_all([&record]);
            applied.map_err(|error| BackupError::Apply { line, error })?;
        }
        Ok(Self { taken: Timestamp(header.taken), release: header.release, image })
    }
}

/// Drops or normalizes a record for the backup. Brokers and per-broker configs mean nothing on other
/// machines. Neither do partition leaders, which would also change the backup at every restart.
fn for_backup(mut record: MetadataRecord) -> Option<MetadataRecord> {
    match &mut record {
        MetadataRecord::Partition {
            replicas,
            directories,
            isr,
            leader,
            leader_epoch,
            partition_epoch,
            adding,
            removing,
            keys,
            formation,
            initial_replicas,
            initial_directories,
            ..
        } => {
            let count = replicas.iter().filter(|node| !removing.contains(node)).count();
            *replicas = (0..).map(NodeId).take(count).collect();
            *directories = vec![Uuid::nil(); count];
            (*isr, *leader) = (replicas.clone(), NodeId(0));
            let above = (leader_epoch.0.max(0) / EPOCH_ROUNDING).saturating_add(1);
            (*leader_epoch, *partition_epoch) =
                (LeaderEpoch(above.saturating_mul(EPOCH_ROUNDING)), 0);
            (*adding, *removing, *keys) = (Vec::new(), Vec::new(), Vec::new());
            (*formation, *initial_replicas, *initial_directories) = (None, Vec::new(), Vec::new());
            Some(record)
        }
        MetadataRecord::Config { resource: ResourceType::Broker, name, key, .. } => {
            (name.is_empty() && !is_sensitive(key)).then_some(record)
        }
        // The restoring cluster has its own, and an earlier release could not read the backup with it.
        MetadataRecord::Feature { name, .. }
            if name == RELEASE_FEATURE || name == witnesses::DEFAULT_FEATURE =>
        {
            None
        }
        // It belongs to a Raft group that a restore does not continue.
        MetadataRecord::Witness(_) => None,
        // The restoring cluster creates its own internal topics.
        MetadataRecord::KeyPartitions { .. } => None,
        // A restore skips offsets, so a restored topic cannot continue as a copy.
        MetadataRecord::Mirror(_) => None,
        // A restore takes the partitions' restore points from the object store.
        MetadataRecord::Broker(_)
        | MetadataRecord::BrokerState { .. }
        | MetadataRecord::ManualDrain { .. }
        | MetadataRecord::LogDirs { .. }
        | MetadataRecord::PartitionRestored { .. }
        | MetadataRecord::Config { resource: ResourceType::BrokerLogger, .. } => None,
        _ => Some(record),
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::Cluster;
    use super::*;
    use crate::{ConfigResource, CreateTopics, NewTopic};

    fn cluster() -> Cluster {
        let mut cluster = Cluster::new(3);
        let topics = vec![NewTopic {
            configs: vec![("retention.ms".to_owned(), Some("-1".to_owned()))],
            partitions: 2,
            ..NewTopic::with_defaults("orders")
        }];
        cluster.run(CreateTopics { topics, ..CreateTopics::default() });
        let config = |name: &str, key: &str| MetadataRecord::Config {
            resource: ResourceType::Broker,
            name: name.to_owned(),
            key: key.to_owned(),
            value: Some("geheim".to_owned()),
        };
        let settings = [
            config("", "ssl.key.password"),
            config("", "log.retention.ms"),
            config("1", "log.retention.ms"),
        ];
        cluster.image.apply_all(&settings).unwrap();
        cluster
    }

    #[test]
    fn a_backup_omits_brokers_and_their_secrets() {
        let cluster = cluster();
        let text = Backup::encode(&cluster.image, Timestamp(7), "1.2").unwrap();
        let read = Backup::decode(&text).unwrap();
        assert_eq!((read.taken, read.release.as_str()), (Timestamp(7), "1.2"));
        assert_eq!(read.image.cluster_id(), cluster.image.cluster_id());
        let seen = |image: &MetadataImage| {
            let topics = image.topics();
            let seen = topics.map(|topic| {
                (topic.name.clone(), topic.id, topic.partitions.len(), topic.replication_factor())
            });
            seen.collect::<Vec<_>>()
        };
        assert_eq!(seen(&read.image), seen(&cluster.image));
        let first = |image: &MetadataImage| image.topic("orders").unwrap().partitions[0].clone();
        assert!(first(&read.image).leader_epoch > first(&cluster.image).leader_epoch);
        assert_eq!(read.image.topic_configs("orders"), cluster.image.topic_configs("orders"));
        assert_eq!(read.image.brokers().count(), 0);
        let of_all = read.image.configs(&ConfigResource::cluster_default()).unwrap();
        assert!(
            of_all.contains_key("log.retention.ms") && !of_all.contains_key("ssl.key.password")
        );
        assert_eq!(read.image.configs(&ConfigResource::broker(1.into())), None);
    }

    #[test]
    fn an_invalid_backup_is_rejected_with_the_cause() {
        let text = Backup::encode(&cluster().image, Timestamp(7), "1.2").unwrap();
        let text = String::from_utf8(text).unwrap();
        let decode = |text: &str| Backup::decode(text.as_bytes()).unwrap_err();
        for other in ["", "{}", "{\"v\":1}", &text[1..]] {
            assert_eq!(decode(other), BackupError::NotABackup);
        }
        let newer = decode(&text.replacen("\"v\":1", "\"v\":2", 1));
        assert!(newer.to_string().contains("(1.2), or a newer one"), "{newer}");
        let cut = decode(&text[..text.len() - 5]);
        assert!(matches!(cut, BackupError::Record { .. }), "{cut}");
        let short = decode(&text[..=text.trim_end().rfind('\n').unwrap()]);
        assert!(matches!(short, BackupError::Truncated { .. }), "{short}");
        // A partition whose topic record is missing.
        let lines: Vec<&str> = text.lines().collect();
        let is_topic = |line: &&&str| line.contains("\"type\":\"topic\"");
        let without: Vec<&str> = lines.iter().filter(|line| !is_topic(line)).copied().collect();
        let count = |lines: &[&str]| format!("\"records\":{}}}", lines.len() - 1);
        assert_eq!(without.len() + 1, lines.len(), "one line was removed");
        let torn = decode(&without.join("\n").replacen(&count(&lines), &count(&without), 1));
        assert!(matches!(torn, BackupError::Apply { .. }), "{torn}");
    }
}
