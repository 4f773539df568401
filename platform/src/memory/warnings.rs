//! Finds settings under which a broker may use more memory than it has, for startup and `config check`.

use ottla_config::BrokerConfig;

use super::budget::{MemoryBudget, Purpose, configured_sizes};

/// `usable` is the memory of the container or machine, if it is known.
#[must_use]
pub fn config_warnings(config: &BrokerConfig, usable: Option<u64>) -> Vec<String> {
    let total = MemoryBudget::from_config(config, usable).total();
    budget_warnings(total as u64, &configured_sizes(config), usable)
}

fn budget_warnings(
    total: u64,
    sizes: &[(&str, Purpose, usize)],
    usable: Option<u64>,
) -> Vec<String> {
    let mut warnings = Vec::new();
    let pools = sizes.iter().map(|(.., size)| *size as u64).fold(0, u64::saturating_add);
    let mib = |bytes: u64| bytes.div_ceil(1 << 20);
    // A pool of a fixed size gives nothing back, and others may have borrowed the rest.
    if pools > total / 4 {
        warnings.push(format!(
            "with {}, {} MiB of memory are always available to that work, more than a quarter of the \
             {} MiB of ottla.memory.bytes: the broker may exceed its budget",
            Vec::from_iter(sizes.iter().map(|(key, ..)| *key)).join(" and "),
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
        let requests = |bytes| [("queued.max.request.bytes", Purpose::Requests, bytes)];
        assert!(budget_warnings(512 << 20, &requests(128 << 20), Some(1 << 30)).is_empty());
        assert!(budget_warnings(512 << 20, &[], None).is_empty());
        let small = budget_warnings(512 << 20, &[], Some(256 << 20));
        assert!(matches!(&small[..], [one] if one.contains("512 MiB") && one.contains("256 MiB")));
        let raised = budget_warnings(512 << 20, &requests(1 << 30), None);
        assert!(matches!(&raised[..], [one] if one.starts_with("with queued.max.request.bytes,")));
        assert_eq!(budget_warnings(512 << 20, &requests(2 << 30), Some(1 << 30)).len(), 2);
    }
}
