//! The schema registry's backup objects: their format and order.
//!
//! An object is a header line, then the key and value of one `_schemas` record per line.
//! Invariant: no object is overwritten, and a later one sorts last even if the brokers' clocks differ.

use std::io;

use bytes::Bytes;
use ottla_object_store::{ObjectStore, StoreError};
use ottla_protocol::model::Timestamp;
use ottla_registry::{Record, State};
use serde::{Deserialize, Serialize};

use crate::compression;
use crate::listing::list_all;
use crate::paths::{self, BackupObject};

const VERSION: u32 = 1;
const FORMAT: &str = "ottla-schema-backup";

#[derive(Serialize, Deserialize)]
struct Header {
    format: String,
    v: u32,
    /// How many lines follow.
    records: usize,
}

pub(crate) fn encode(records: &[Record]) -> io::Result<Bytes> {
    let header = Header { format: FORMAT.to_owned(), v: VERSION, records: records.len() };
    let mut text = serde_json::to_vec(&header)?;
    text.push(b'\n');
    for record in records {
        let key = std::str::from_utf8(&record.key).map_err(io::Error::other)?;
        let value = record.value.as_deref().map(std::str::from_utf8).transpose();
        serde_json::to_writer(&mut text, &(key, value.map_err(io::Error::other)?))?;
        text.push(b'\n');
    }
    let object = compression::compress(&text)?;
    // A larger object could be written, but no restore could read it.
    if object.len().max(text.len()) as u64 > compression::TEXT_BYTES_MAX {
        return Err(io::Error::other("the schema registry is too large: delete unused versions"));
    }
    Ok(object)
}

pub(crate) fn decode(object: &[u8]) -> io::Result<State> {
    let text = compression::decompress(object)?;
    let mut lines = text.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    let Header { format, v, records } = serde_json::from_slice(lines.next().unwrap_or_default())?;
    if format != FORMAT || v > VERSION {
        return Err(io::Error::other(format!("this release cannot read {format} version {v}")));
    }
    if lines.clone().count() != records {
        return Err(io::Error::other("the backup is truncated"));
    }
    let mut state = State::default();
    for line in lines {
        let (key, value): (String, Option<String>) = serde_json::from_slice(line)?;
        state
            .apply(key.as_bytes(), value.as_deref().map(str::as_bytes))
            .map_err(io::Error::other)?;
    }
    Ok(state)
}

/// The times and names of a cluster's objects, oldest first.
pub(crate) async fn list(
    store: &dyn ObjectStore,
    cluster: &str,
) -> Result<Vec<(Timestamp, String)>, StoreError> {
    let prefix = paths::series_prefix(cluster, BackupObject::Schemas(Timestamp(0)));
    let objects = list_all(store, &prefix).await?.into_iter();
    let backups = objects.filter_map(|object| match paths::parse(&object.name)?.1 {
        BackupObject::Schemas(taken) => Some((taken, object.name)),
        _ => None,
    });
    Ok(backups.collect())
}

pub(crate) async fn write(
    store: &dyn ObjectStore,
    cluster: &str,
    object: Bytes,
    now: Timestamp,
) -> Result<(), StoreError> {
    let newest = list(store, cluster).await?.pop().map_or(0, |(taken, _)| taken.0);
    let kind = BackupObject::Schemas(now.max(Timestamp(newest.saturating_add(1))));
    store.put_small(&paths::name(cluster, kind), object).await
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ottla_object_store::memory::{Faults, MemoryStore};
    use ottla_platform::clock::ManualClock;

    use super::*;
    use crate::versions::Series;

    #[tokio::test]
    async fn the_last_write_is_the_newest_although_the_clock_goes_back() {
        for (write_once, kept) in [(false, 24), (true, 30)] {
            let store = MemoryStore::new(Arc::new(ManualClock::default()), 1);
            store.set_faults(Faults { write_once, ..Faults::default() });
            for time in (1..=30).rev() {
                write(&store, "c", format!("{time}").into(), Timestamp(time)).await.unwrap();
            }
            assert_eq!(Series::Schemas.prune(&store, "c").await.is_err(), write_once);
            let found = list(&store, "c").await.unwrap();
            assert_eq!(found.len(), kept);
            assert_eq!(store.peek(&found[kept - 1].1).unwrap(), "1");
        }
    }

    #[test]
    fn truncated_and_newer_backups_are_refused() {
        let records = State::default().restore_records(7);
        let object = encode(&records).unwrap();
        assert_eq!(decode(&object).unwrap().restore_records(0), records);
        let text = String::from_utf8(compression::decompress(&object).unwrap()).unwrap();
        for bad in ["", text.lines().next().unwrap(), &text.replace("\"v\":1", "\"v\":2")] {
            assert!(decode(&compression::compress(bad.as_bytes()).unwrap()).is_err(), "{bad}");
        }
    }
}
