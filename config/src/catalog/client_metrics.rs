//! Config keys of client metrics subscriptions (KIP-714), sorted by name.
//!
//! Names, types, defaults, bounds and update modes follow Apache Kafka 4.4; the descriptions are Ottla's.

use crate::catalog::reason;
use crate::key::{ConfigKey, client_metrics};
use crate::value::Kind::{Int, List};

pub(super) const KEYS: &[ConfigKey] = &[
    client_metrics("interval.ms", Int).default("300000").ignored(reason::CLIENT_METRICS),
    client_metrics("match", List).default("").distinct().ignored(reason::CLIENT_METRICS),
    client_metrics("metrics", List).default("").distinct().ignored(reason::CLIENT_METRICS),
];
