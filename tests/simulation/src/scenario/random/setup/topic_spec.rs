//! Draws one topic: its configs, and how its clients write.
//!
//! Each property is drawn by itself, so any two meet in some topics. There are two exceptions: the broker refuses
//! tiered storage for a compacted topic, and a `page-cache` topic has no transactions.

use super::one_of;
use crate::random::Random;
use crate::scenario::random::records::KeySpace;

/// A segment size that no run reaches.
const LARGE_SEGMENT: u32 = 1 << 20;
/// About 15 records.
pub(in crate::scenario::random) const SMALL_SEGMENT: u32 = 3_000;
/// A little more than a record takes in a batch, and than a batch's header.
const RECORD_BYTES: u32 = 200;

/// `cleanup.policy`
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::scenario::random) enum Cleanup {
    Delete,
    Compact,
    Both,
}

/// A topic's transactional producers.
#[derive(Clone, Copy, Debug)]
pub(in crate::scenario::random) struct Transactions {
    pub producers: u64,
    /// For how long a producer keeps a transaction open, unless it ends it at once.
    pub millis_min: u64,
    pub millis_max: u64,
    pub timeout_millis: u64,
    pub abort_percent: u64,
}

/// A config that is `None` keeps its default.
#[derive(Clone, Debug)]
pub(in crate::scenario::random) struct TopicSpec {
    pub name: String,
    pub partitions: i32,
    pub replicas: i32,
    pub min_isr: i32,
    pub page_cache: bool,
    pub cleanup: Cleanup,
    /// `local.retention.bytes`, of a topic with tiered storage.
    pub local_bytes: Option<u64>,
    pub segment_bytes: u32,
    pub segment_millis: Option<u64>,
    pub index_interval_bytes: Option<u64>,
    pub delete_retention_millis: Option<u64>,
    pub compaction_lag_min: Option<u64>,
    pub compaction_lag_max: Option<u64>,
    pub dirty_percent: Option<u64>,
    pub keys: KeySpace,
    pub transactions: Option<Transactions>,
    /// The longest pause between two batches. An idle topic has none, and is written only by probes.
    pub pause_max: Option<u64>,
    /// Its clients keep their pace in quiet periods, so a replica that is down falls far behind.
    pub is_always_busy: bool,
    /// The most batches that a second producer sends while it has no response. 0 means no such producer.
    pub pipelined_max: u64,
    batch_records_max: u64,
}

/// What all topics of a run have in common.
#[derive(Clone, Copy)]
pub(super) struct Tendencies {
    brokers: i32,
    page_cache_percent: u64,
    idle_percent: u64,
    /// All topics are busy, and have tiny sizes and timers. Independent draws would rarely make all of them tiny
    /// at once, and only then does a log change much while a replica is away.
    pub is_tiny: bool,
}

impl Tendencies {
    pub(super) fn draw(random: &mut Random, brokers: i32) -> Self {
        Self {
            brokers,
            page_cache_percent: one_of(random, &[0, 0, 50, 100]),
            idle_percent: one_of(random, &[0, 30, 30, 100]),
            is_tiny: brokers >= 3 && random.one_in(2),
        }
    }
}

impl Transactions {
    pub(super) fn draw(random: &mut Random) -> Self {
        Self {
            producers: one_of(random, &[1, 1, 2, 3]),
            millis_min: 0,
            millis_max: one_of(random, &[300, 1_500, 5_000, 12_000]),
            timeout_millis: one_of(random, &[1_000, 4_000, 15_000, 15_000]),
            abort_percent: one_of(random, &[10, 40, 70]),
        }
    }
}

impl TopicSpec {
    /// An idle topic with the default configs.
    pub(super) fn plain(name: String, partitions: i32, replicas: i32) -> Self {
        Self {
            name,
            partitions,
            replicas,
            min_isr: replicas / 2 + 1,
            page_cache: false,
            cleanup: Cleanup::Delete,
            local_bytes: None,
            segment_bytes: LARGE_SEGMENT,
            segment_millis: None,
            index_interval_bytes: None,
            delete_retention_millis: None,
            compaction_lag_min: None,
            compaction_lag_max: None,
            dirty_percent: None,
            keys: KeySpace { keys: 12, tombstone_percent: 0 },
            transactions: None,
            pause_max: None,
            is_always_busy: false,
            pipelined_max: 0,
            batch_records_max: 3,
        }
    }

    pub(super) fn draw(random: &mut Random, index: usize, run: Tendencies) -> Self {
        let topic = Self::draw_any_size(random, index, run);
        if !run.is_tiny {
            return topic;
        }
        // Compaction and transactions change a log most while a replica is away.
        let is_compacted =
            topic.cleanup == Cleanup::Delete && !topic.is_tiered() && random.one_in(2);
        let added = (!topic.page_cache && random.one_in(2)).then(|| Transactions::draw(random));
        // The transactions outlast the leaders' wait for a follower.
        let transactions = topic.transactions.or(added).map(|drawn| Transactions {
            millis_min: 3_000,
            millis_max: 6_000,
            timeout_millis: drawn.timeout_millis.max(4_000),
            ..drawn
        });
        // The cleaner merges segments only if they have rolled before they were full.
        let (segment_bytes, segment_millis) = match random.one_in(3) {
            true => (one_of(random, &[600, 1_200]), topic.segment_millis),
            false => (LARGE_SEGMENT, Some(one_of(random, &[300, 700]))),
        };
        Self {
            partitions: topic.partitions.min(2),
            replicas: topic.replicas.max(3),
            cleanup: if is_compacted { Cleanup::Compact } else { topic.cleanup },
            segment_bytes,
            segment_millis,
            compaction_lag_min: None,
            dirty_percent: one_of(random, &[Some(0), Some(1)]),
            transactions,
            pause_max: Some(one_of(random, &[500, 1_000])),
            is_always_busy: !random.one_in(4),
            pipelined_max: one_of(random, &[0, 20, 100]),
            ..topic
        }
    }

    fn draw_any_size(random: &mut Random, index: usize, run: Tendencies) -> Self {
        use Cleanup::{Both, Compact, Delete};
        let replicas = one_of(random, &[1, 2, 3, 3, 3, 3, 4, 5]).min(run.brokers);
        let cleanup = one_of(random, &[Delete, Delete, Compact, Compact, Both]);
        let is_tiered = cleanup == Delete && random.one_in(3);
        let transactions = (random.below(5) < 3).then(|| Transactions::draw(random));
        let is_idle = random.below(100) < run.idle_percent;
        let compaction_lag_min = one_of(random, &[None, None, None, Some(500), Some(4_000)]);
        let lag_max = one_of(random, &[None, None, None, Some(1_000), Some(8_000)]);
        Self {
            name: format!("t{index}"),
            partitions: one_of(random, &[1, 1, 2, 3]),
            replicas,
            min_isr: one_of(random, &[1, 1, 1, 2, 2, replicas]).min(replicas),
            // If all replicas lose a marker, its transaction stays open for ever, as in Kafka.
            page_cache: transactions.is_none() && random.below(100) < run.page_cache_percent,
            cleanup,
            local_bytes: is_tiered.then(|| one_of(random, &[1, 4_000, 4_000, 20_000])),
            segment_bytes: one_of(random, &[600, 1_200, SMALL_SEGMENT, 10_000, LARGE_SEGMENT]),
            segment_millis: one_of(random, &[None, None, Some(700), Some(4_000)]),
            index_interval_bytes: one_of(random, &[None, Some(1), Some(4_096)]),
            delete_retention_millis: random.one_in(2).then(|| one_of(random, &[0, 1_000, 5_000])),
            compaction_lag_min,
            compaction_lag_max: lag_max.map(|max: u64| max + compaction_lag_min.unwrap_or(0)),
            dirty_percent: one_of(random, &[None, Some(0), Some(1), Some(1), Some(20)]),
            keys: KeySpace {
                keys: one_of(random, &[2, 12, 60, 1_000]),
                tombstone_percent: one_of(random, &[0, 10, 40]),
            },
            transactions,
            pause_max: (!is_idle).then(|| one_of(random, &[150, 500, 1_000])),
            is_always_busy: !is_idle && random.one_in(2),
            pipelined_max: if is_idle { 0 } else { one_of(random, &[0, 0, 4, 50]) },
            batch_records_max: one_of(random, &[1, 3, 3, 10]),
        }
    }

    pub(in crate::scenario::random) fn is_compacted(&self) -> bool {
        self.cleanup != Cleanup::Delete
    }

    /// Whether its cleanup policy includes `delete`, without which it cannot be trimmed.
    pub(in crate::scenario::random) fn has_retention(&self) -> bool {
        self.cleanup != Cleanup::Compact
    }

    pub(in crate::scenario::random) const fn is_tiered(&self) -> bool {
        self.local_bytes.is_some()
    }

    pub(in crate::scenario::random) const fn has_transactions(&self) -> bool {
        self.transactions.is_some()
    }

    /// The broker refuses a batch that is larger than a segment.
    pub(in crate::scenario::random) fn batch_records_max(&self) -> u64 {
        self.batch_records_max.min(u64::from(self.segment_bytes / RECORD_BYTES) - 1)
    }

    pub(in crate::scenario::random) fn configs(&self) -> Vec<(&'static str, String)> {
        let durability = if self.page_cache { "page-cache" } else { "fsync" };
        let policy = match self.cleanup {
            Cleanup::Delete => "delete",
            Cleanup::Compact => "compact",
            Cleanup::Both => "compact,delete",
        };
        let mut configs = vec![
            ("internal.segment.bytes", self.segment_bytes.to_string()),
            ("min.insync.replicas", self.min_isr.to_string()),
            ("ottla.durability", durability.to_owned()),
            ("cleanup.policy", policy.to_owned()),
        ];
        let numbers = [
            ("local.retention.bytes", self.local_bytes),
            ("segment.ms", self.segment_millis),
            ("index.interval.bytes", self.index_interval_bytes),
            ("delete.retention.ms", self.delete_retention_millis),
            ("min.compaction.lag.ms", self.compaction_lag_min),
            ("max.compaction.lag.ms", self.compaction_lag_max),
        ];
        configs
            .extend(numbers.iter().filter_map(|(key, value)| Some((*key, (*value)?.to_string()))));
        let ratio = self.dirty_percent.map(|percent| format!("0.{percent:02}"));
        configs.extend(ratio.map(|ratio| ("min.cleanable.dirty.ratio", ratio)));
        configs.extend(self.is_tiered().then(|| ("remote.storage.enable", "true".to_owned())));
        configs
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_three_properties_meet_unless_two_exclude_each_other() {
        type Property = (&'static str, fn(&TopicSpec) -> bool);
        const PROPERTIES: [Property; 8] = [
            ("compacted", TopicSpec::is_compacted),
            ("tiered", TopicSpec::is_tiered),
            ("transactions", TopicSpec::has_transactions),
            ("page-cache", |topic| topic.page_cache),
            ("retention", TopicSpec::has_retention),
            ("tombstones", |topic| topic.keys.tombstone_percent > 0),
            ("sole replica", |topic| topic.replicas == 1),
            ("pipelined", |topic| topic.pipelined_max > 0),
        ];
        let mut random = Random::new(1);
        let topics = Vec::from_iter((0..20_000).map(|index| {
            let run = Tendencies::draw(&mut random, 5);
            TopicSpec::draw(&mut random, index, run)
        }));
        for choice in (0..1_u32 << PROPERTIES.len()).filter(|bits| bits.count_ones() == 3) {
            let chosen = PROPERTIES.iter().enumerate().filter(|(at, _)| choice >> at & 1 == 1);
            let chosen = Vec::from_iter(chosen.map(|(_, property)| property));
            let names = Vec::from_iter(chosen.iter().map(|(name, _)| *name));
            let is_excluded = [["compacted", "tiered"], ["transactions", "page-cache"]]
                .iter()
                .any(|pair| pair.iter().all(|name| names.contains(name)));
            let meet = topics.iter().any(|topic| chosen.iter().all(|(_, has)| has(topic)));
            assert_eq!(meet, !is_excluded, "{names:?}");
        }
    }
}
