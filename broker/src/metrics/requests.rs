//! Metrics of request latency and quota throttling.

use ottla_security::quota::QuotaKind;

use super::exposition::{Exposition, Labels, MetricType};
use crate::api;
use crate::services::Services;

pub(super) fn encode(out: &mut Exposition, services: &Services) {
    let help = "Time from reading a request until its response is ready, by API";
    let mut durations = out.family("ottla_request_duration_seconds", MetricType::Histogram, help);
    for (name, histogram) in api::names().iter().zip(&services.metrics.request_durations) {
        if let Some(snapshot) = histogram.snapshot() {
            durations.histogram(&Labels::new(&[("request", name)]), &snapshot);
        }
    }
    let totals = QuotaKind::ALL
        .map(|kind| (Labels::new(&[("quota", &kind.key())]), services.quotas.throttled(kind)));
    let help = "Requests or new connections that a quota throttled";
    let mut requests = out.family("ottla_quota_throttled_requests", MetricType::Counter, help);
    for (labels, (count, _)) in &totals {
        requests.series(labels, count);
    }
    let help = "Throttle time that a quota imposed";
    let mut seconds = out.family("ottla_quota_throttle_seconds", MetricType::Counter, help);
    for (labels, (_, time)) in &totals {
        seconds.series(labels, time.as_secs_f64());
    }
}
