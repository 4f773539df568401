//! Metrics of the REST API. The leaders count its records like any client's.

use super::exposition::{Exposition, Labels, MetricType};
use crate::services::Services;

pub(super) fn encode(out: &mut Exposition, services: &Services) {
    if services.configuration().broker.rest.is_none() {
        return;
    }
    let help = "Requests to the REST API, by operation and HTTP status";
    let mut requests = out.family("ottla_rest_requests", MetricType::Counter, help);
    for ((operation, status), count) in services.rest_metrics.response_counts() {
        requests.series(&Labels::new(&[("operation", &operation), ("status", &status)]), count);
    }
    let help = "Open connections to the REST API's listener";
    out.gauge("ottla_rest_connections", help, services.rest_metrics.open_connections());
}
