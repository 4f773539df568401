//! Metrics of the limits that lasting state can reach.

use super::exposition::{Exposition, Labels, MetricType};
use crate::platform::limits::LimitUsage;

pub(super) fn encode(out: &mut Exposition, limits: &[LimitUsage]) {
    let labels = |one: &LimitUsage| Labels::new(&[("limit", &one.limit.name())]);
    let mut family =
        out.family("ottla_limit_used", MetricType::Gauge, "How much of a limit is in use");
    for one in limits {
        family.series(&labels(one), one.used);
    }
    let mut family =
        out.family("ottla_limit_max", MetricType::Gauge, "The use at which a limit refuses");
    for one in limits {
        family.series(&labels(one), one.max);
    }
}
