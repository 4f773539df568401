//! Tests the syntax of topic policies, and how values compare with their limits.

use super::*;

#[test]
fn a_rule_that_would_restrict_nothing_is_refused() {
    for (fields, part) in [
        (r#""topics": "a""#, "it needs require"),
        (r#""partition": {"max": 1}"#, "unknown field `partition`"),
        (r#""partitions": {"maximum": 1}"#, "unknown field `maximum`"),
        (r#""partitions": {}"#, "needs min, max or in"),
        (r#""replicas": {"min": 3, "max": 2}"#, "above its max"),
        (r#""partitions": {"max": -1}"#, "below 1"),
        (r#""require": "(""#, "the pattern `(` is invalid"),
        (r#""topics": "", "require": "a""#, "matches no topic"),
        (r#""configs": {"retention.m": {"max": 1}}"#, "did you mean retention.ms?"),
        (r#""configs": {"cleanup.policy": {"max": 1}}"#, "not a number"),
        (r#""configs": {"cleanup.policy": {"in": ["remove"]}}"#, "remove"),
        (r#""require": "a"}, {"name": "r", "require": "b""#, "used twice"),
    ] {
        let error = TopicPolicy::parse(&format!(r#"[{{"name": "r", {fields}}}]"#)).unwrap_err();
        assert!(error.contains(part), "{fields}: {error}");
    }
}

#[test]
fn values_compare_by_their_meaning() {
    for (key, limit, value, expected) in [
        ("retention.ms", r#""max": 10"#, "10", ""),
        (
            "retention.ms",
            r#""max": 10"#,
            "-1",
            "retention.ms is -1 (unlimited), but the maximum is 10",
        ),
        ("retention.ms", r#""min": 10"#, "-1", ""),
        (
            "retention.bytes",
            r#""max": 10"#,
            "-7",
            "retention.bytes is -7 (unlimited), but the maximum is 10",
        ),
        ("local.retention.ms", r#""max": 604800000"#, "-2", ""),
        (
            "local.retention.ms",
            r#""max": 10"#,
            "-2",
            "local.retention.ms is 604800000, but the maximum is 10",
        ),
        (
            "min.cleanable.dirty.ratio",
            r#""min": 0.2"#,
            "0.1",
            "min.cleanable.dirty.ratio is 0.1, but the minimum is 0.2",
        ),
        ("cleanup.policy", r#""in": ["compact, delete"]"#, "delete,compact", ""),
        (
            "cleanup.policy",
            r#""in": ["delete"]"#,
            "",
            r#"cleanup.policy is empty, but it must be one of ["delete"]"#,
        ),
        ("preallocate", r#""in": [false]"#, "false", ""),
    ] {
        let policy = TopicPolicy::parse(&format!(
            r#"[{{"name": "r", "configs": {{"{key}": {{{limit}}}}}}}]"#
        ))
        .unwrap();
        let configs = Values::from([(key.to_owned(), value.to_owned())]);
        let found = policy.violations("t", &TopicFacts::whole(1, None, &configs));
        assert_eq!(
            String::from_iter(found.into_iter().flat_map(|one| one.problems)),
            expected,
            "{limit}"
        );
    }
}
