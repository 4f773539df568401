//! Metrics of the memory budget and its pools.

use super::exposition::{Exposition, Labels, MetricType};
use crate::platform::memory::{MemoryBudget, PoolUsage};

type Value = fn(&PoolUsage) -> u64;

const POOL_METRICS: [(&str, MetricType, &str, Value); 4] = [
    ("capacity_bytes", MetricType::Gauge, "What a pool may hold now", |pool| pool.capacity as u64),
    ("used_bytes", MetricType::Gauge, "Memory reserved in a pool", |pool| pool.used as u64),
    ("waiters", MetricType::Gauge, "Tasks that wait for memory", |pool| pool.waiters as u64),
    ("shortages", MetricType::Counter, "Reservations that waited or failed", |pool| pool.shortages),
];

pub(super) fn encode(out: &mut Exposition, budget: &MemoryBudget, resident: Option<u64>) {
    out.gauge("ottla_memory_budget_bytes", "ottla.memory.bytes, as in effect", budget.total());
    for (suffix, kind, help, value) in POOL_METRICS {
        let mut family = out.family(&format!("ottla_memory_{suffix}"), kind, help);
        for (spec, pool) in budget.pools() {
            let labels = Labels::new(&[("share", &spec.share.name()), ("pool", &spec.name)]);
            family.series(&labels, value(&pool.usage()));
        }
    }
    if let Some(resident) = resident {
        let help = "Resident memory of the process beyond the reservations of all pools";
        out.gauge("ottla_memory_unaccounted_bytes", help, budget.unaccounted(resident));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::platform::memory::Purpose;

    #[test]
    fn the_unaccounted_rest_is_absent_where_it_is_unknown() {
        let budget = MemoryBudget::default();
        let _used = budget.pool(Purpose::Producers).charge(300);
        let [known, unknown] = [Some(1_000), None].map(|resident| {
            let mut out = Exposition::default();
            encode(&mut out, &budget, resident);
            out.0
        });
        assert!(known.contains("\nottla_memory_unaccounted_bytes 700\n"), "{known}");
        assert!(!unknown.contains("unaccounted"), "{unknown}");
    }
}
