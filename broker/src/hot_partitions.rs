//! Finds the partition and the clients whose traffic makes this broker much slower than its peers.
//!
//! It counts only while the broker is busy, so that other requests pay one atomic load.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_protocol::model::Uuid;
use parking_lot::Mutex;

/// Pairs of a partition and a client. Those with much traffic are among the first to come.
const COUNTS_MAX: usize = 4_096;
const CLIENTS_MAX: usize = 3;
const CLIENT_ID_CHARS_MAX: usize = 64;

/// A topic's id and a partition's index.
type PartitionKey = (Uuid, i32);
type Client = (Box<str>, IpAddr);

/// The recent bytes of each client for each partition.
#[derive(Debug, Default)]
pub(crate) struct HotPartitions {
    is_counting: AtomicBool,
    counts: Mutex<BTreeMap<(PartitionKey, Client), u64>>,
}

/// The partition with the most traffic.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Hottest {
    pub(crate) partition: PartitionKey,
    /// Its part of the bytes that clients have written and read here.
    pub(crate) percent: u64,
    /// Its heaviest clients, the heaviest first.
    pub(crate) clients: String,
}

impl HotPartitions {
    /// Counts the bytes that a client has written or read.
    #[inline]
    pub(crate) fn record(
        &self,
        (client_id, address): (Option<&Arc<str>>, IpAddr),
        partitions: impl Iterator<Item = (PartitionKey, u64)>,
    ) {
        if !self.is_counting.load(Ordering::Relaxed) {
            return;
        }
        let id = client_id.map_or("", |id| &**id).chars().take(CLIENT_ID_CHARS_MAX);
        let client: Client = (id.collect(), address);
        let mut counts = self.counts.lock();
        for (partition, bytes) in partitions.filter(|(_, bytes)| *bytes > 0) {
            let key = (partition, client.clone());
            if counts.len() < COUNTS_MAX || counts.contains_key(&key) {
                *counts.entry(key).or_default() += bytes;
            }
        }
    }

    pub(crate) fn stop(&self) {
        if self.is_counting.swap(false, Ordering::Relaxed) {
            self.counts.lock().clear();
        }
    }

    /// Starts counting if need be, and takes the counts since the last call.
    pub(crate) fn take_hottest(&self) -> Option<Hottest> {
        self.is_counting.store(true, Ordering::Relaxed);
        let counts = std::mem::take(&mut *self.counts.lock());
        let mut totals: BTreeMap<PartitionKey, u64> = BTreeMap::new();
        for ((partition, _), bytes) in &counts {
            *totals.entry(*partition).or_default() += bytes;
        }
        let (partition, bytes) = totals.iter().max_by_key(|(_, bytes)| **bytes)?;
        let all: u64 = totals.values().sum();
        let mut clients = Vec::from_iter(counts.iter().filter(|((key, _), _)| key == partition));
        clients.sort_by_key(|(_, bytes)| Reverse(**bytes));
        let named = clients.iter().take(CLIENTS_MAX);
        let mut names = Vec::from_iter(named.map(|((_, (id, ip)), _)| format!("{id:?} at {ip}")));
        if clients.len() > CLIENTS_MAX {
            names.push(format!("{} more", clients.len() - CLIENTS_MAX));
        }
        Some(Hottest {
            partition: *partition,
            percent: 100 * bytes / all,
            clients: names.join(", "),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_partition_with_the_most_bytes_is_named_with_its_heaviest_clients() {
        let hot = HotPartitions::default();
        let record = |client: &str, index, bytes| {
            let id = Arc::from(client);
            let client = (Some(&id), IpAddr::from([127, 0, 0, 1]));
            hot.record(client, [((Uuid::nil(), index), bytes)].into_iter());
        };
        record("early", 0, 9_000);
        assert_eq!(hot.take_hottest(), None, "it did not count yet");
        record("other", 0, 250);
        for (client, bytes) in [("a", 100), ("b", 300), ("c", 200), ("d", 150)] {
            record(client, 7, bytes);
        }
        let clients = r#""b" at 127.0.0.1, "c" at 127.0.0.1, "d" at 127.0.0.1, 1 more"#.to_owned();
        let expected = Hottest { partition: (Uuid::nil(), 7), percent: 75, clients };
        assert_eq!(hot.take_hottest(), Some(expected));
        hot.stop();
        record("late", 0, 9_000);
        assert_eq!(hot.take_hottest(), None);
    }
}
