//! Warns when produced records are already older than the topic's `retention.ms`.
//!
//! The records are still sent. As in Kafka, the broker accepts them and deletes them at its next retention
//! check.

use std::collections::BTreeMap;

use ottla_client::Client;
use ottla_client::configs::{self, Resource};

use crate::context::warn;
use crate::units;

/// Younger records cause no warning, because clocks differ and an import takes time.
const MIN_WARN_AGE_MS: i64 = 60_000;

/// Each topic's retention in milliseconds; `None` if it does not apply or the warning was already printed.
#[derive(Debug, Default)]
pub(super) struct RetentionCheck(BTreeMap<String, Option<i64>>);

impl RetentionCheck {
    /// Warns, once per topic, if a record with this timestamp is older than the retention time.
    pub(super) async fn warn_if_expired(
        &mut self,
        client: &Client,
        topic: &str,
        timestamp: i64,
        now: i64,
    ) {
        let age = now.saturating_sub(timestamp);
        if age < MIN_WARN_AGE_MS {
            return;
        }
        if !self.0.contains_key(topic) {
            self.0.insert(topic.to_owned(), fetch_retention_ms(client, topic).await);
        }
        let Some(cached) = self.0.get_mut(topic) else { return };
        if let Some(retention) = cached.take_if(|retention| age > *retention) {
            let retention =
                units::duration(std::time::Duration::from_millis(retention.unsigned_abs()));
            warn(&format!(
                "{topic}: records here are older than its retention.ms ({retention}), so the \
                 broker soon deletes them; to keep them, run `ottla topic set {topic} \
                 retention.ms=-1`, or drop their timestamps (in JSON: `jq -c 'del(.timestamp)'`)"
            ));
        }
    }
}

async fn fetch_retention_ms(client: &Client, topic: &str) -> Option<i64> {
    // A client with write permission may lack the permission to describe configs.
    let entries = configs::describe(client, &Resource::Topic(topic.to_owned())).await.ok()?;
    let value = |name: &str| {
        let entry = entries.iter().find(|entry| entry.name == name);
        entry.and_then(|entry| entry.value.as_deref()).unwrap_or_default()
    };
    let deletes = value("cleanup.policy").split(',').any(|part| part.trim() == "delete");
    let is_append_time = value("message.timestamp.type") == "LogAppendTime";
    value("retention.ms")
        .parse()
        .ok()
        .filter(|retention| *retention >= 0 && deletes && !is_append_time)
}
