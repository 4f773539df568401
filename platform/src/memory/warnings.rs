//! Finds settings under which a broker may use more memory than it has, for startup and `config check`.

use ottla_config::BrokerConfig;

use super::budget::{MemoryBudget, Purpose};

/// `usable` is the memory of the container or machine, if it is known.
#[must_use]
pub fn config_warnings(config: &BrokerConfig, usable: Option<u64>) -> Vec<String> {
    budget_warnings(&MemoryBudget::from_config(config, usable), usable)
}

fn budget_warnings(budget: &MemoryBudget, usable: Option<u64>) -> Vec<String> {
    let (total, mut warnings) = (budget.total() as u64, Vec::new());
    let pools = budget.pools().map(|(_, pool)| pool.capacity() as u64).fold(0, u64::saturating_add);
    let mib = |bytes: u64| bytes.div_ceil(1 << 20);
    if pools > total {
        let plain = MemoryBudget::new(budget.total());
        let raised = budget
            .pools()
            // It follows the key of `Requests`.
            .filter(|(spec, _)| spec.purpose != Purpose::LargeRequests)
            .filter(|(spec, pool)| pool.capacity() > plain.pool(spec.purpose).capacity());
        let keys = raised.map(|(spec, _)| match spec.purpose {
            Purpose::Requests => "queued.max.request.bytes",
            Purpose::Tables => "ottla.iceberg.memory.bytes",
            Purpose::Compaction => "log.cleaner.dedupe.buffer.size",
            _ => spec.name,
        });
        warnings.push(format!(
            "with {}, the memory pools total {} MiB, more than the {} MiB of ottla.memory.bytes",
            keys.collect::<Vec<_>>().join(" and "),
            mib(pools),
            mib(total)
        ));
    }
    if let Some(usable) = usable.filter(|usable| pools.max(total) > *usable) {
        warnings.push(format!(
            "the broker may use {} MiB of memory, but its container or machine has {} MiB: lower \
             ottla.memory.bytes, or the broker may be killed",
            mib(pools.max(total)),
            usable >> 20
        ));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_budget_or_a_separate_key_beyond_its_limit_is_named() {
        let budget = MemoryBudget::new(512 << 20);
        assert!(budget_warnings(&budget, Some(1 << 30)).is_empty());
        assert!(budget_warnings(&budget, None).is_empty());
        let small = budget_warnings(&budget, Some(256 << 20));
        assert!(matches!(&small[..], [one] if one.contains("512 MiB") && one.contains("256 MiB")));
        budget.pool(Purpose::Requests).set_capacity(1 << 30);
        let raised = budget_warnings(&budget, None);
        assert!(matches!(&raised[..], [one] if one.starts_with("with queued.max.request.bytes,")));
        assert_eq!(budget_warnings(&budget, Some(1 << 30)).len(), 2);
    }
}
