//! Compares the values of topic configs, and decides which changes need consent.

/// A reassignment sets and clears these, so they are neither exported nor pruned.
pub(super) fn is_transient(key: &str) -> bool {
    key.ends_with(".replication.throttled.replicas")
}

/// Brokers report a value as they parsed it: `0.5` for `0.50`, and lists without spaces.
pub(super) fn is_same(left: &str, right: &str) -> bool {
    let is_same_item = |(left, right): (&str, &str)| {
        let (left, right) = (left.trim(), right.trim());
        if let (Ok(left), Ok(right)) = (left.parse::<i64>(), right.parse::<i64>()) {
            return left == right;
        }
        let is_boolean = ["true", "false"].iter().any(|word| left.eq_ignore_ascii_case(word));
        left == right
            || (is_boolean && left.eq_ignore_ascii_case(right))
            || matches!((left.parse::<f64>(), right.parse::<f64>()), (Ok(a), Ok(b)) if a == b)
    };
    left.split(',').count() == right.split(',').count()
        && left.split(',').zip(right.split(',')).all(is_same_item)
}

/// How a change from the value in effect can lose records, if it can.
///
/// `old` is `None` if the broker hides the default, and `new` if the config is removed. Brokers do not
/// reliably report the value that would then apply, so a removal counts as the worst one.
pub(super) fn risk(key: &str, old: Option<&str>, new: Option<&str>) -> Option<&'static str> {
    // A negative limit is no limit.
    let limit = |text: &str| {
        text.trim()
            .parse::<i64>()
            .ok()
            .and_then(|limit| u64::try_from(limit).ok())
            .unwrap_or(u64::MAX)
    };
    let is_lower = new.is_none_or(|new| limit(new) < limit(old.unwrap_or_default()));
    let has = |list: &str, word: &str| list.split(',').any(|item| is_same(item, word));
    let gains =
        |word| new.is_none_or(|new| has(new, word)) && !old.is_some_and(|old| has(old, word));
    let (is_risky, risk) = match key {
        "retention.ms" | "retention.bytes" => (is_lower, "can delete records"),
        "ottla.iceberg.retention.ms" => (is_lower, "can delete rows"),
        "cleanup.policy" => (gains("delete") || gains("compact"), "can delete records"),
        "delete.retention.ms" | "min.compaction.lag.ms" | "max.compaction.lag.ms" => {
            (is_lower, "compacts records sooner")
        }
        "remote.storage.enable" => (gains("false"), "can delete tiered records"),
        "remote.log.delete.on.disable" => (gains("true"), "can delete tiered records"),
        "min.insync.replicas" => (is_lower, "a failure can lose records"),
        "unclean.leader.election.enable" => (gains("true"), "a failure can lose records"),
        "ottla.durability" => (gains("page-cache"), "a failure can lose records"),
        _ => return None,
    };
    is_risky.then_some(risk)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spelling_is_no_difference() {
        for (left, right) in [("0.50", "0.5"), ("TRUE", "true"), ("a, b", "a,b"), ("1E-4", ".0001")]
        {
            assert!(is_same(left, right), "{left}");
        }
        let longs = ("9223372036854775807", "9223372036854775806");
        for (left, right) in [longs, ("a", "A"), ("a", "a,b")] {
            assert!(!is_same(left, right), "{left}");
        }
    }

    #[test]
    fn only_changes_that_can_lose_records_have_a_risk() {
        for (key, safer, riskier) in [
            ("retention.ms", "-1", "9223372036854775807"),
            ("retention.bytes", "10", "9"),
            ("retention.ms", "10", "-0"),
            ("cleanup.policy", "compact", "compact, delete"),
            ("cleanup.policy", "delete", "compact,delete"),
            ("remote.storage.enable", "true", "FALSE"),
            ("min.insync.replicas", "2", "1"),
            ("ottla.durability", "fsync", "page-cache"),
        ] {
            assert!(risk(key, Some(safer), Some(riskier)).is_some(), "{key}");
            assert!(risk(key, Some(safer), None).is_some(), "{key}");
            assert_eq!(risk(key, Some(riskier), Some(safer)), None, "{key}");
            assert_eq!(risk(key, Some(safer), Some(safer)), None, "{key}");
        }
        assert!(risk("ottla.iceberg.retention.ms", None, Some("1")).is_some());
        assert_eq!(risk("segment.bytes", Some("2"), None), None);
    }
}
