//! Tests that Ottla leaves Kafka's valid files unchanged, so that a rollback to Kafka works.

use std::path::Path;
use std::sync::Arc;

use ottla_protocol::model::{Offset, ProducerId};
use ottla_storage::fs::memory::MemoryFileSystem;
use ottla_storage::fs::{FileSystem, OpenMode};
use ottla_storage::{OpenContext, Shutdown};

use super::{DIR, batches, context, copy, now, open, read, samples};

const ABORTED: &str = "00000000000000000003.txnindex";

/// The sample with transactions, after one more roll: the segment with the aborted ones is closed.
fn rolled() -> Arc<MemoryFileSystem> {
    let sample = samples().into_iter().find(|path| path.ends_with("transactions-0")).unwrap();
    let fs = copy(&sample);
    for kind in ["log", "index", "timeindex"] {
        let path = format!("{DIR}/00000000000000000030.{kind}");
        fs.open(Path::new(&path), OpenMode::CreateNew).unwrap();
    }
    fs
}

fn set_len(fs: &MemoryFileSystem, name: &str, len: u64) {
    fs.open(&Path::new(DIR).join(name), OpenMode::ReadWrite).unwrap().set_len(len).unwrap();
}

#[test]
fn read_committed_lookups_preserve_the_transaction_index() {
    let kafkas = read(&*rolled(), ABORTED);
    assert!(!kafkas.is_empty());
    for (shutdown, kept) in [
        (Shutdown::Clean, kafkas.len() as u64),
        (Shutdown::Unclean, kafkas.len() as u64),
        // A truncated index is repaired.
        (Shutdown::Clean, 0),
        (Shutdown::Unclean, 20),
    ] {
        let fs = rolled();
        set_len(&fs, ABORTED, kept);
        for shutdown in [shutdown, Shutdown::Clean] {
            let mut log = open(&fs, &OpenContext { shutdown, ..context() });
            let aborted = log.aborted_transactions(Offset(0), log.log_end()).unwrap();
            let producers: Vec<ProducerId> = aborted.iter().map(|txn| txn.producer_id).collect();
            assert_eq!(producers.len(), kafkas.len() / 34, "{aborted:?}");
            assert!(read(&*fs, ABORTED) == kafkas, "{shutdown:?}, {kept}: read");
            log.close_clean(now()).unwrap();
            assert!(read(&*fs, ABORTED) == kafkas, "{shutdown:?}, {kept}: closed");
        }
    }
}

/// Kafka's cleaner leaves a segment empty if it keeps none of its records.
#[test]
fn a_log_begins_at_a_segment_that_was_cleaned_to_nothing() {
    for shutdown in [Shutdown::Clean, Shutdown::Unclean] {
        let fs = rolled();
        for kind in ["log", "index", "timeindex"] {
            set_len(&fs, &format!("00000000000000000000.{kind}"), 0);
        }
        let names = |fs: &MemoryFileSystem| -> Vec<String> {
            let mut names: Vec<String> =
                fs.list(Path::new(DIR)).unwrap().into_iter().map(|entry| entry.name).collect();
            names.retain(|name| name != "segment-seals" && name != "segments-from-0");
            names.sort();
            names
        };
        let before = names(&fs);
        for shutdown in [shutdown, Shutdown::Clean] {
            let mut log = open(&fs, &OpenContext { shutdown, ..context() });
            assert_eq!((log.log_start(), log.log_end()), (Offset(0), Offset(30)));
            assert_eq!(batches(&log)[0].0, 3);
            log.close_clean(now()).unwrap();
            assert_eq!(names(&fs), before);
        }
    }
}
