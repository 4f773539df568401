//! Decodes the records of one batch, and copies them out of it.

use std::path::Path;

use bytes::Bytes;
use ottla_protocol::model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};
use ottla_protocol::records::{Batch, BatchHeader, ControlRecord, Record};

use super::{
    Finding, FindingKind, MAX_DECOMPRESSED_BYTES, OfflineError, RecordFault, SegmentBatch,
};

/// A copy of a record, with fields from its batch header.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OwnedRecord {
    pub offset: Offset,
    pub timestamp: Timestamp,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<(String, Option<Bytes>)>,
    pub leader_epoch: LeaderEpoch,
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
    /// -1 without an idempotent producer.
    pub sequence: i32,
    pub is_transactional: bool,
    /// The content of a control record, or `None` for an application's record.
    pub control: Option<Control>,
}

/// A control record. Commit and abort markers carry the coordinator epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Control {
    Commit(i32),
    Abort(i32),
    /// Another control record, with the type from its key.
    Other(i16),
    Damaged,
}

/// Calls `each` with every record of a batch. Stops at the first problem in the batch and returns it as a
/// finding.
pub(super) fn for_each_record(
    path: &Path,
    batch: &SegmentBatch,
    mut each: impl FnMut(&Record<'_>) -> Result<(), OfflineError>,
) -> Result<Option<Finding>, OfflineError> {
    let (position, offset) = (batch.position, batch.header.base_offset);
    let finding = |kind| Ok(Some(Finding { path: path.to_owned(), kind }));
    let bytes = match batch.read() {
        Ok(bytes) => bytes,
        Err(error) => return finding(FindingKind::Unreadable(error)),
    };
    let parsed = Batch::parse(&bytes).ok().filter(|batch| batch.check_crc().is_ok());
    let Some(parsed) = parsed else { return finding(FindingKind::Crc { position, offset }) };
    let records = match parsed.records(MAX_DECOMPRESSED_BYTES) {
        Ok(records) => records,
        Err(fault) => return finding(FindingKind::Compression { position, offset, fault }),
    };
    let last = batch.header.last_offset_delta;
    let mut before = -1;
    for record in &records {
        let fault = match record {
            Ok(record) if record.offset_delta > before && record.offset_delta <= last => {
                before = record.offset_delta;
                each(&record)?;
                continue;
            }
            Ok(record) => RecordFault::Delta { delta: record.offset_delta, last },
            Err(fault) => fault.into(),
        };
        return finding(FindingKind::Records { position, offset, fault });
    }
    Ok(None)
}

pub(super) fn to_owned_record(header: &BatchHeader, record: &Record<'_>) -> OwnedRecord {
    let copy = |bytes: &[u8]| Bytes::copy_from_slice(bytes);
    let sequence = match header.base_sequence {
        none @ ..0 => none,
        first => ottla_protocol::records::increment_sequence(first, record.offset_delta),
    };
    let headers = record
        .headers()
        .filter_map(Result::ok)
        .map(|(key, value)| (String::from_utf8_lossy(key).into_owned(), value.map(copy)));
    OwnedRecord {
        offset: record.offset,
        timestamp: record.timestamp,
        key: record.key.map(copy),
        value: record.value.map(copy),
        headers: headers.collect(),
        leader_epoch: header.leader_epoch,
        producer_id: header.producer_id,
        producer_epoch: header.producer_epoch,
        sequence,
        is_transactional: header.attributes.is_transactional(),
        control: header.attributes.is_control().then(|| control(record)),
    }
}

fn control(record: &Record<'_>) -> Control {
    use ottla_protocol::records::ControlType;
    match ControlRecord::decode(record.key, record.value) {
        Ok(ControlRecord::EndTxn(marker)) => match marker.kind {
            ControlType::Commit => Control::Commit(marker.coordinator_epoch),
            _ => Control::Abort(marker.coordinator_epoch),
        },
        Ok(ControlRecord::Other(kind, _)) => Control::Other(kind as i16),
        Ok(ControlRecord::Unknown(kind)) => Control::Other(kind),
        Err(_) => Control::Damaged,
    }
}
