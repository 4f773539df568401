//! Reads the SCRAM credentials from the metadata log of Apache Kafka or Ottla, which may be running.
//!
//! Invariant: damage or a gap is an error, because the missing record may have revoked a password.

use std::collections::BTreeMap;
use std::error::Error;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use bytes::Buf as _;
use ottla_coordinator::metadata::MetadataRecord;
use ottla_offline::records::{OwnedRecord, Query, RecordItem, scan_records};
use ottla_offline::{FindingKind, OfflineError, PathKind, classify};
use ottla_protocol::model::Offset;
use ottla_protocol::records::BatchIter;
use ottla_security::sasl::scram::{ScramCredential, ScramHash};
use ottla_storage::fs::OsFileSystem;

use crate::context::warn;
use crate::progress::Progress;

pub(super) const DIRECTORY: &str = "__cluster_metadata-0";
const BATCH_BYTES_MAX: usize = 64 << 20;

// Kafka's metadata record types.
const USER_SCRAM_CREDENTIAL: usize = 11;
const REMOVE_USER_SCRAM_CREDENTIAL: usize = 22;
const BEGIN_TRANSACTION: usize = 23;
const END_TRANSACTION: usize = 24;
const ABORT_TRANSACTION: usize = 25;

pub(super) type Credentials = BTreeMap<(String, ScramHash), ScramCredential>;
type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// `path` is the log's directory, or the one that contains it.
pub(super) fn read(path: &Path) -> Result<Credentials> {
    let nested = path.join(DIRECTORY);
    let directory = if nested.is_dir() { &nested } else { path };
    if matches!(classify(&OsFileSystem::new(), directory), Ok(PathKind::DataDirectory)) {
        return Err(format!("it contains no folder named {DIRECTORY}").into());
    }
    let mut replay = Replay::default();
    if let Some((end, file)) = newest_snapshot(directory)? {
        replay.apply_snapshot(&file).map_err(|error| format!("{}: {error}", file.display()))?;
        replay.next = end;
    }
    let query = Query { from: Some(Offset(replay.next)), ..Query::default() };
    let (mut applied, mut bar) = (Ok(()), Progress::new("read", None));
    let mut sink = |item| {
        applied = replay.apply_item(item);
        if applied.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    };
    let scanned = scan_records(&OsFileSystem::new(), directory, &query, &mut sink, &mut |bytes| {
        bar.add(0, bytes);
        ControlFlow::Continue(())
    });
    applied?;
    if matches!(scanned, Err(OfflineError::Unknown { .. })) {
        return Err("there is no metadata log".into());
    }
    scanned?;
    match replay.gap {
        Some(offset) => Err(format!("offset {offset} is in no segment or snapshot").into()),
        None if replay.next == 0 => Err("there are no metadata records".into()),
        None => Ok(replay.before_transaction.unwrap_or(replay.credentials)),
    }
}

/// Kafka names a snapshot `ENDOFFSET-EPOCH.checkpoint`.
fn newest_snapshot(directory: &Path) -> Result<Option<(i64, PathBuf)>> {
    let parse = |path: PathBuf| {
        let (end, _) = path.file_name()?.to_str()?.strip_suffix(".checkpoint")?.split_once('-')?;
        Some((end.parse().ok()?, path))
    };
    std::fs::read_dir(directory)?
        .try_fold(None, |newest, entry| Ok(newest.max(parse(entry?.path()))))
}

#[derive(Default)]
struct Replay {
    credentials: Credentials,
    before_transaction: Option<Credentials>,
    next: i64,
    /// The first missing offset since the last snapshot.
    gap: Option<i64>,
}

impl Replay {
    fn apply_snapshot(&mut self, file: &Path) -> Result<()> {
        let (bytes, mut has_footer) = (std::fs::read(file)?, false);
        for batch in BatchIter::new(&bytes) {
            let batch = batch?;
            batch.check_crc()?;
            let is_control = batch.header().attributes.is_control();
            for record in &batch.records(BATCH_BYTES_MAX)? {
                let record = record?;
                // The control record SnapshotFooter has type 4.
                has_footer = is_control && matches!(record.key, Some([_, _, 0, 4]));
                if !is_control {
                    self.apply_kafka(record.value.unwrap_or_default())
                        .ok_or("unknown record format")?;
                }
            }
        }
        if has_footer { Ok(()) } else { Err("the snapshot is incomplete".into()) }
    }

    fn apply_item(&mut self, item: RecordItem) -> Result<()> {
        match item {
            // Clients write other topics, and could forge a credential there.
            RecordItem::Partition(Some(found)) if found.to_string() != DIRECTORY => {
                return Err(format!(
                    "a folder's name marks it as partition {} of the topic '{}'; if it is a copy of the \
                     metadata log, rename it to {DIRECTORY}",
                    found.partition, found.topic
                )
                .into());
            }
            RecordItem::Partition(_) => {}
            RecordItem::Record(record, _) => self.apply_record(&record).ok_or_else(|| {
                format!("the record at offset {} has an unknown format", record.offset)
            })?,
            RecordItem::Finding(finding)
                if matches!(finding.kind, FindingKind::TornTail { .. }) =>
            {
                warn(&format!("ignored the end of {finding}"));
            }
            RecordItem::Finding(finding) => return Err(finding.into()),
        }
        Ok(())
    }

    fn apply_record(&mut self, record: &OwnedRecord) -> Option<()> {
        if record.offset.0 != self.next {
            self.gap.get_or_insert(self.next);
        }
        self.next = record.offset.0.checked_add(1)?;
        if record.control.is_some() {
            return Some(());
        }
        let value = record.value.as_deref()?;
        if !value.starts_with(b"{") {
            return self.apply_kafka(value);
        }
        match MetadataRecord::decode(value).ok()? {
            MetadataRecord::Snapshot => *self = Self { next: self.next, ..Self::default() },
            MetadataRecord::ScramCredential { user, mechanism, credential } => {
                self.credentials.insert((user, mechanism), credential);
            }
            MetadataRecord::ScramCredentialRemoved { user, mechanism } => {
                self.credentials.remove(&(user, mechanism));
            }
            _ => {}
        }
        Some(())
    }

    /// A record is a frame version, a type and a version, followed by a flexible message.
    fn apply_kafka(&mut self, mut value: &[u8]) -> Option<()> {
        let input = &mut value;
        varint(input).filter(|frame| *frame == 1)?;
        match (varint(input)?, varint(input)?) {
            (USER_SCRAM_CREDENTIAL, 0) => {
                let key = user_and_mechanism(input)?;
                let (salt, stored_key, server_key) = (bytes(input)?, bytes(input)?, bytes(input)?);
                let iterations = input.try_get_i32().ok()?;
                self.credentials
                    .insert(key, ScramCredential { salt, stored_key, server_key, iterations });
            }
            (REMOVE_USER_SCRAM_CREDENTIAL, 0) => {
                self.credentials.remove(&user_and_mechanism(input)?);
            }
            (USER_SCRAM_CREDENTIAL | REMOVE_USER_SCRAM_CREDENTIAL, _) => return None,
            (BEGIN_TRANSACTION, _) => self.before_transaction = Some(self.credentials.clone()),
            (END_TRANSACTION, _) => self.before_transaction = None,
            (ABORT_TRANSACTION, _) => self.credentials = self.before_transaction.take()?,
            _ => {}
        }
        Some(())
    }
}

fn user_and_mechanism(input: &mut &[u8]) -> Option<(String, ScramHash)> {
    Some((String::from_utf8(bytes(input)?).ok()?, ScramHash::from_id(input.try_get_i8().ok()?)?))
}

fn bytes(input: &mut &[u8]) -> Option<Vec<u8>> {
    let length = varint(input)?.checked_sub(1)?;
    input.split_off(..length).map(<[u8]>::to_vec)
}

fn varint(input: &mut &[u8]) -> Option<usize> {
    usize::try_from(ottla_protocol::varint::get_unsigned(input, 4).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SET: &[u8] = b"\x01\x0b\x00\x04ann\x02\x02s\x02k\x02v\x00\x00\x10\x00";
    const REMOVE: &[u8] = b"\x01\x16\x00\x04ann\x02\x00";

    #[test]
    fn a_removal_counts_unless_its_transaction_is_aborted() {
        let mut replay = Replay::default();
        for record in [SET, &[1, 23, 0, 0], REMOVE, &[1, 25, 0, 0]] {
            replay.apply_kafka(record).unwrap();
        }
        let found = &replay.credentials[&("ann".to_owned(), ScramHash::Sha512)];
        assert_eq!([&found.salt, &found.stored_key, &found.server_key], [b"s", b"k", b"v"]);
        assert_eq!(found.iterations, 4096);
        replay.apply_kafka(REMOVE).unwrap();
        assert!(replay.credentials.is_empty());
    }

    #[test]
    fn a_truncated_or_newer_credential_is_refused() {
        let newer = [&[1, 11, 1], &SET[3..]].concat();
        for record in (0..SET.len()).map(|length| &SET[..length]).chain([&*newer]) {
            assert_eq!(Replay::default().apply_kafka(record), None, "{record:?}");
        }
    }
}
