//! A node's committed metadata as one value, which `ottla cluster recover` takes from a broker that is ahead.
//!
//! This module encodes it, serves it, and keeps it on the survivor's disk until the recovery is committed.
//! `recovery` chooses the copy. The encoding is a line with a header, and one line for each record.

use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use ottla_broker_metadata::service::committed_image;
use ottla_coordinator::metadata::{MetadataImage, MetadataRecord};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{LeaderEpoch, Offset};
use ottla_replication::partition::Partition;
use ottla_replication::peer::ControlError;
use ottla_storage::checkpoint::replace_file;
use ottla_storage::fs::{FileSystem, OpenMode};
use serde::{Deserialize, Serialize};

use crate::request_handler::control_error;

/// In the log directory of the metadata log.
const FILE: &str = "ottla-recovered-metadata";
/// The body of a call for the whole copy. Any other call gets only the position.
pub(crate) const WITH_RECORDS: &[u8] = b"records";

/// The end of a metadata log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position {
    /// Of its last record.
    pub(crate) epoch: i32,
    pub(crate) end: i64,
}

impl Position {
    pub(crate) fn at(log: &Partition, end: Offset) -> Self {
        let epoch = log.inspect(|log, _| log.epochs().epoch_at(end.plus(-1))).ok().flatten();
        Self { epoch: epoch.unwrap_or(LeaderEpoch::NONE).get(), end: end.get() }
    }

    /// Whether a log that is committed up to here has records that the survivor's lacks. A later epoch shows
    /// it if the survivor has uncommitted records, and a later end if it was restored and has led since.
    pub(crate) const fn is_ahead_of(self, survivor: Self) -> bool {
        self.epoch > survivor.epoch || self.end > survivor.end
    }
}

#[derive(Serialize, Deserialize)]
struct Header {
    node: i32,
    position: Position,
    records: usize,
}

#[derive(Debug)]
pub(crate) struct MetadataCopy {
    /// The node that it is from.
    pub(crate) node: i32,
    pub(crate) position: Position,
    /// Its own end offset means nothing.
    pub(crate) image: MetadataImage,
}

impl MetadataCopy {
    fn encode(&self) -> io::Result<Vec<u8>> {
        let records = self.image.to_records();
        let header = Header { node: self.node, position: self.position, records: records.len() };
        let mut text = serde_json::to_vec(&header)?;
        for record in records {
            text.push(b'\n');
            text.extend_from_slice(&record.encode().map_err(io::Error::other)?);
        }
        Ok(text)
    }

    pub(crate) fn decode(text: &[u8]) -> io::Result<Self> {
        let mut lines = text.split(|byte| *byte == b'\n');
        let Header { node, position, records } =
            serde_json::from_slice(lines.next().unwrap_or_default())?;
        let found: Result<Vec<_>, _> = lines.map(MetadataRecord::decode).collect();
        let found = found.map_err(io::Error::other)?;
        if found.len() != records {
            return Err(io::Error::other(format!("it has {} of {records} records", found.len())));
        }
        let mut image = MetadataImage::default();
        image.apply_all(&found).map_err(io::Error::other)?;
        Ok(Self { node, position, image })
    }

    /// The copy that waits in a log directory, if any.
    pub(crate) fn read(fs: &dyn FileSystem, dir: &Path) -> io::Result<Option<Self>> {
        let path = dir.join(FILE);
        let read = || Self::decode(&fs.open(&path, OpenMode::Read)?.read_bytes_at(0, usize::MAX)?);
        let named = |error| io::Error::other(format!("{}: {error}", path.display()));
        fs.exists(&path)?.then(read).transpose().map_err(named)
    }

    /// Durable on return.
    pub(crate) fn write(&self, fs: &dyn FileSystem, dir: &Path) -> io::Result<()> {
        replace_file(fs, &dir.join(FILE), &self.encode()?)
    }

    /// Durable on return.
    pub(crate) fn remove(fs: &dyn FileSystem, dir: &Path) -> io::Result<()> {
        let path = dir.join(FILE);
        if fs.exists(&path)? {
            fs.remove_file(&path)?;
            fs.sync_dir(dir)?;
        }
        Ok(())
    }
}

/// Handles the call of a node that is about to recover the cluster.
pub(crate) fn serve(node: i32, log: &Arc<Partition>, body: &[u8]) -> Result<Bytes, ControlError> {
    let respond = || {
        if body != WITH_RECORDS {
            return Ok(serde_json::to_vec(&Position::at(log, log.high_watermark()))?);
        }
        let image = committed_image(log).map_err(io::Error::other)?;
        MetadataCopy { node, position: Position::at(log, image.end()), image }.encode()
    };
    respond()
        .map(Bytes::from)
        .map_err(|error| control_error(ErrorCode::KafkaStorageError, error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_is_ahead_unless_the_survivor_has_all_that_it_has_committed() {
        let survivor = Position { epoch: 5, end: 100 };
        for (epoch, end, is_ahead) in
            [(5, 100, false), (4, 90, false), (5, 101, true), (6, 95, true), (4, 120, true)]
        {
            assert_eq!(Position { epoch, end }.is_ahead_of(survivor), is_ahead, "{epoch} {end}");
        }
    }

    #[test]
    fn a_truncated_copy_is_rejected() {
        let mut image = MetadataImage::default();
        image.apply_all(&[MetadataRecord::Cluster { id: "x".to_owned() }]).unwrap();
        let position = Position { epoch: 1, end: 1 };
        let text = MetadataCopy { node: 1, position, image }.encode().unwrap();
        assert_eq!(MetadataCopy::decode(&text).unwrap().image.cluster_id(), "x");
        assert!((0..text.len()).all(|len| MetadataCopy::decode(&text[..len]).is_err()));
    }
}
