//! Frees the memory of logs when the budget is short: their tail caches, and their longest idle producers.
//!
//! Each replica decides for itself, as with `producer.id.expiration.ms`. Followers do not check sequences.

use std::collections::BTreeMap;

use ottla_platform::memory::BudgetUsage;
use ottla_protocol::model::Now;
use ottla_storage::PartitionLog;
use ottla_storage::log::PRODUCER_BYTES;

use super::Replicas;

/// Producers expire early once lasting memory has this part of the budget, a little before new ones are
/// refused. It is then brought down to the second part, so that the search is rare.
const EXPIRY_PERCENT: usize = 70;
const TARGET_PERCENT: usize = 60;

impl Replicas {
    pub fn shrink_tail_caches(&self) {
        self.resources.tail().shrink();
    }

    /// Whether [`Self::expire_idle_producers`] has work to look for.
    #[must_use]
    pub fn needs_early_expiry(&self) -> bool {
        excess_producers(self.memory.usage()) > 0
    }

    /// Forgets idle producers while memory is short, the longest idle first, and returns their number. It
    /// waits for each partition's lock.
    pub fn expire_idle_producers(&self, now: Now) -> usize {
        let (partitions, mut by_age) = (self.responsive_partitions(), BTreeMap::new());
        for partition in &partitions {
            // This fails only for a deleted partition, which has no producers.
            let _deleted = partition.maintain(|log, _| {
                // The operator may have lowered `producer.id.expiration.ms`, whose own check is rare.
                log.expire_overdue_producers(now);
                log.idle_producer_ages(now).for_each(|age| *by_age.entry(age).or_default() += 1);
            });
        }
        let Some(age) = age_to_expire(&by_age, excess_producers(self.memory.usage())) else {
            return 0;
        };
        let expire = |log: &mut PartitionLog| {
            let expired = log.expire_idle_producers(now, age);
            if expired > 0 {
                // The periodic checkpoint tries again, and reports a failure.
                let _retried = log.checkpoint_producers();
            }
            expired
        };
        partitions.iter().filter_map(|one| one.maintain(|log, _| expire(log)).ok()).sum()
    }
}

fn excess_producers(budget: BudgetUsage) -> usize {
    match budget.lasting >= budget.percent(EXPIRY_PERCENT) {
        true => (budget.lasting - budget.percent(TARGET_PERCENT)) / PRODUCER_BYTES,
        false => 0,
    }
}

/// The highest age from which there are `wanted` producers, or else the lowest of all.
fn age_to_expire(by_age: &BTreeMap<i64, usize>, wanted: usize) -> Option<i64> {
    let (mut found, mut lowest) = (0, None);
    for (age, count) in by_age.iter().rev() {
        if found >= wanted {
            break;
        }
        (found, lowest) = (found + count, Some(*age));
    }
    lowest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_idle_producers_expire_and_only_as_many_as_needed() {
        let by_age = BTreeMap::from([(20, 5), (90, 5), (600, 5)]);
        let ages = [0, 5, 6, 99].map(|wanted| age_to_expire(&by_age, wanted));
        assert_eq!(ages, [None, Some(600), Some(90), Some(20)]);
        let excess =
            |lasting| excess_producers(BudgetUsage { total: 256_000, used: 256_000, lasting });
        assert_eq!([excess(179_199), excess(179_200)], [0, 100]);
    }
}
