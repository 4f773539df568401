//! Checks that the cluster has enough brokers for `default.replication.factor`.
//!
//! Invariant: stopped brokers count, because they get replicas too. Nothing is reported if their number is
//! unknown.

use ottla_client::Client;
use ottla_client::configs::ConfigEntry;

use super::{Outcome, Step, StepTimer};
use crate::{balancer, units};

const FACTOR: &str = "default.replication.factor";

/// `described` has the configs of the brokers that responded.
pub(super) async fn check(client: &Client, described: &[(i32, Vec<ConfigEntry>)]) -> Option<Step> {
    let timer = StepTimer::start("settings", "brokers");
    let values = |name: &'static str| {
        let entries = described.iter().flat_map(|(_, entries)| entries);
        entries.filter(move |entry| entry.name == name).filter_map(|entry| entry.value.as_deref())
    };
    let factor = values(FACTOR).filter_map(|text| text.parse::<usize>().ok()).max()?;
    if factor <= described.len() {
        return None;
    }
    let report = tokio::time::timeout(client.options().connect_timeout, balancer::report(client));
    let brokers = report.await.ok()?.ok()??.brokers.len();
    if factor <= brokers {
        return None;
    }
    // A client that names no factor gets the reason from CreateTopics, but not from auto-creation.
    let is_automatic = values("auto.create.topics.enable").any(|text| text == "true");
    let detail = format!(
        "{FACTOR} is {factor}, but the cluster has {}, so no topic can be created with it",
        units::count(brokers, "broker")
    );
    let step = timer.finish(if is_automatic { Outcome::Failed } else { Outcome::Warning }, detail);
    Some(step.fix(format!("add brokers, or set {FACTOR}={brokers}")))
}
