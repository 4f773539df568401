//! Seeded random numbers and clusters.

use ottla_balancer::{BrokerId, Cluster, Partition, Topic};

use crate::builder::{GIB, broker, partition};

pub(crate) struct Random(u64);

/// Runs `test` for each seed, and names the seed that fails.
pub(crate) fn for_seeds(count: u64, test: fn(&mut Random)) {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let count = number("OTTLA_SEEDS").unwrap_or(count);
    for seed in number("OTTLA_SEED").map_or(0..count, |seed| seed..seed + 1) {
        let result = std::panic::catch_unwind(|| test(&mut Random(seed)));
        assert!(result.is_ok(), "repeat with OTTLA_SEED={seed}");
    }
}

impl Random {
    /// SplitMix64.
    pub(crate) fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % end as u64) as usize
    }

    pub(crate) fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.below(from.len())]
    }

    pub(crate) fn sample(&mut self, mut from: Vec<BrokerId>, count: usize) -> Vec<BrokerId> {
        (0..count.min(from.len())).map(|_| from.swap_remove(self.below(from.len()))).collect()
    }

    /// A healthy cluster whose topics ignore racks and are concentrated on the first brokers.
    pub(crate) fn cluster(&mut self, racks: &[char]) -> Cluster {
        let size = 1 + self.below(10);
        let brokers = (0..size as i32).map(|id| broker(id, self.pick(racks))).collect();
        let topics = (0..1 + self.below(8)).map(|number| self.topic(number, size)).collect();
        let voters = self.pick(&[1, 3, 3, 4, 5]);
        let voters = self.sample((0..size as i32).collect(), voters);
        Cluster { brokers, topics, voters, ..Cluster::default() }
    }

    pub(crate) fn topic(&mut self, number: usize, brokers: usize) -> Topic {
        let (factor, count) = (self.pick(&[1, 2, 3, 3, 3, 3, 5]), self.pick(&[1, 1, 2, 3, 7, 20]));
        let used = (factor + self.below(brokers)).min(brokers) as i32;
        let (size, rate) = (self.pick(&[0, 1 << 20, GIB / 4, GIB]), self.pick(&[0, 1 << 20]));
        let partitions = (0..count).map(|index| Partition {
            size_bytes: Some(size * self.pick(&[1, 1, 1, 2, 6])),
            written_bytes_per_second: rate * self.pick(&[1, 1, 1, 5]),
            ..partition(index, &self.sample((0..used).collect(), factor))
        });
        Topic {
            name: format!("topic-{number}"),
            partitions: partitions.collect(),
            wanted_replicas: self.pick(&[None, Some(3)]),
            min_insync_replicas: 1,
            hosts_coordinators: number % 3 == 2,
        }
    }
}
