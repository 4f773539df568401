//! Tests of per-topic tiered storage settings: effective values and Kafka's error messages.

use super::*;
use crate::layers::ConfigLayers;
use crate::topic::TopicConfig;
use crate::{BrokerConfig, ConfigError};

const TIERED: (&str, &str) = (ENABLE, "true");

fn values(pairs: &[(&str, &str)]) -> Values {
    pairs.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect()
}

fn broker(pairs: &[(&str, &str)]) -> Result<BrokerConfig, ConfigError> {
    let mut set = values(&[(SYSTEM_ENABLE, "true"), ("ottla.remote.store", "file:///tmp/store")]);
    set.extend(values(pairs));
    BrokerConfig::from_layers(&ConfigLayers::from_static(set))
}

fn tier(pairs: &[(&str, &str)]) -> Result<TierConfig, String> {
    let mut set = values(pairs);
    set.extend(values(&[TIERED]));
    let config = TopicConfig::resolve(&set, &broker(&[]).unwrap());
    config.map(|config| config.tier.unwrap()).map_err(|error| error.to_string())
}

#[test]
fn unset_limits_are_derived_from_retention() {
    let (day, bytes) = (Some(Duration::from_secs(86_400)), |count| Some(ByteSize(count)));
    let plain = tier(&[("retention.ms", "86400000"), ("retention.bytes", "9000000")]).unwrap();
    assert_eq!((plain.local_retention, plain.local_retention_bytes), (day, bytes(9_000_000)));
    assert_eq!((plain.copy_lag, plain.copy_lag_bytes), (Some(Duration::ZERO), bytes(9_000_000)));
    assert!(plain.uploads_immediately());

    let local = [("retention.ms", "-1"), ("local.retention.ms", "86400000")];
    let lagging = tier(&[local[0], local[1], ("remote.copy.lag.ms", "-1")]).unwrap();
    assert_eq!((lagging.local_retention, lagging.copy_lag), (day, day));
    assert_eq!((lagging.local_retention_bytes, lagging.copy_lag_bytes), (None, None));
    assert!(!lagging.uploads_immediately());

    let read_only = [("retention.ms", "86400000"), ("remote.log.copy.disable", "true")];
    let read_only = tier(&read_only).unwrap();
    assert!(read_only.is_read_only);
    assert_eq!(read_only.local_retention, day);
}

#[test]
fn errors_use_kafkas_messages() {
    for (pairs, message) in [
        (
            &[("cleanup.policy", "compact")][..],
            "Remote log storage only supports topics with cleanup.policy=delete or cleanup.policy being \
             an empty list.",
        ),
        (
            &[("retention.ms", "100"), ("local.retention.ms", "101")],
            "Invalid value 101 for configuration local.retention.ms: Value must not be more than \
             retention.ms property value: 100",
        ),
        (
            &[("retention.bytes", "100"), ("local.retention.bytes", "-1")],
            "Invalid value -1 for configuration local.retention.bytes: Value must not be -1 as \
             retention.bytes value is set as 100.",
        ),
        (
            &[("retention.ms", "100"), ("remote.copy.lag.ms", "101")],
            "Invalid value 101 for configuration remote.copy.lag.ms: Value must not exceed \
             local.retention.ms (effective value: 100)",
        ),
        (
            &[
                ("retention.ms", "100"),
                ("local.retention.ms", "9"),
                ("remote.log.copy.disable", "true"),
            ],
            "When `remote.log.copy.disable` is set to true, the `local.retention.ms` and `retention.ms` \
             must be set to the identical value because there will be no more logs copied to the remote \
             storage.",
        ),
    ] {
        assert_eq!(tier(pairs).unwrap_err(), message);
    }
    for accepted in [
        &[("cleanup.policy", "")][..],
        &[("retention.ms", "-1"), ("local.retention.ms", "-1"), ("remote.copy.lag.ms", "5")],
        &[("retention.ms", "9"), ("local.retention.ms", "9"), ("remote.log.copy.disable", "true")],
    ] {
        tier(accepted).unwrap();
    }
}

#[test]
fn errors_in_broker_defaults_name_the_broker_keys() {
    let message = |pairs: &[(&str, &str)]| broker(pairs).unwrap_err().to_string();
    let rejected = message(&[("log.retention.ms", "100"), ("log.local.retention.ms", "101")]);
    assert!(
        rejected.contains("log.local.retention.ms: Value must not be more than log.retention.ms")
    );
    let off =
        [(SYSTEM_ENABLE, "false"), ("log.retention.ms", "100"), ("log.local.retention.ms", "101")];
    assert!(!broker(&off).unwrap().remote.is_enabled());
}

#[test]
fn disabling_tiered_storage_requires_deleting_remote_data() {
    let check = |after: &[(&str, &str)]| check_disabling(&values(&[TIERED]), &values(after));
    for after in [&[][..], &[(ENABLE, "false")], &[(DELETE_ON_DISABLE, "false")]] {
        let rejected = check(after).unwrap_err().to_string();
        assert!(rejected.starts_with("It is invalid to disable remote storage without deleting"));
    }
    check(&[TIERED]).unwrap();
    check(&[(ENABLE, "false"), (DELETE_ON_DISABLE, "true")]).unwrap();
    check_disabling(&Values::new(), &Values::new()).unwrap();
}

#[test]
fn the_upload_bound_is_fifteen_minutes_plus_the_configured_delay() {
    const KEY: &str = "ottla.remote.copy.max.lag.ms";
    let bound =
        |pairs: &[(&str, &str)]| tier(pairs).unwrap().upload_bound().map(|bound| bound.as_secs());
    assert_eq!(bound(&[]), Some(900));
    assert_eq!(bound(&[(KEY, "60000")]), Some(60));
    assert_eq!(bound(&[(KEY, "-1")]), None);
    assert_eq!(bound(&[("remote.copy.lag.ms", "100000")]), Some(1_000));
    assert_eq!(bound(&[("remote.log.copy.disable", "true")]), None);
    let by_size =
        [("retention.ms", "-1"), ("remote.copy.lag.ms", "-1"), ("remote.copy.lag.bytes", "5")];
    assert_eq!(bound(&by_size), None);

    let of_broker = broker(&[(KEY, "5000")]).unwrap();
    let inherited = TopicConfig::resolve(&values(&[TIERED]), &of_broker).unwrap();
    assert_eq!(inherited.tier.unwrap().upload_bound(), Some(Duration::from_secs(5)));
}
