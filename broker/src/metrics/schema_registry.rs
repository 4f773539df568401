//! Metrics of the schema registry. Only the leader of `_schemas` reports its size.

use super::exposition::{Exposition, Labels, MetricType};
use crate::services::Services;

pub(super) fn encode(out: &mut Exposition, services: &Services) {
    let registry = &services.registry;
    if !registry.is_enabled() {
        return;
    }
    let help = "Requests to the schema registry, by operation and HTTP status";
    let mut requests = out.family("ottla_schema_registry_requests", MetricType::Counter, help);
    for ((operation, status), count) in registry.response_counts() {
        requests.series(&Labels::new(&[("operation", &operation), ("status", &status)]), count);
    }
    let help = "Batches that schema validation refused: invalid, or the registry was unavailable";
    let mut refused = out.family("ottla_schema_validation_refusals", MetricType::Counter, help);
    for (reason, count) in registry.refused_batches() {
        refused.series(&Labels::new(&[("reason", &reason)]), count);
    }
    let help = "Open connections to the schema registry's listener";
    out.gauge("ottla_schema_registry_connections", help, registry.open_connections());
    let snapshot = registry.changes().borrow().clone();
    let help = "The offset up to which this broker has applied _schemas";
    out.gauge("ottla_schema_registry_applied_offset", help, snapshot.next);
    if !registry.is_writer() {
        return;
    }
    let counts = snapshot.state.counts();
    out.gauge("ottla_schema_registry_subjects", "Subjects", counts.subjects);
    out.gauge("ottla_schema_registry_versions", "Versions of all subjects", counts.versions);
    out.gauge("ottla_schema_registry_schemas", "Schema ids in use", counts.schemas);
    let help = "Records of _schemas that the registry could not read";
    out.gauge("ottla_schema_registry_skipped_records", help, counts.skipped_records);
}
