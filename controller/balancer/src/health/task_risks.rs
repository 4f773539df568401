//! Turns the tasks that keep failing on the brokers into risks. The brokers decide what keeps failing.

use std::collections::BTreeMap;

use super::context::Context;
use super::fixes::{Fix, Problem};
use crate::cluster::{Broker, FailingTask};
use crate::report::{Risk, RiskKind, Severity};
use crate::text;

/// The most topics that are listed for one task of one broker.
const LISTED_MAX: usize = 10;

pub(super) fn find(context: &Context<'_>, broker: &Broker) -> Vec<Risk> {
    let mut by_task = BTreeMap::<&str, (Vec<&FailingTask>, Vec<&FailingTask>)>::new();
    for failing in &broker.failing_tasks {
        let (listed, others) = by_task.entry(&failing.task).or_default();
        let is_visible = failing.topic.as_deref().is_none_or(context.visible);
        if is_visible && listed.len() < LISTED_MAX { listed } else { others }.push(failing);
    }
    let mut risks = Vec::new();
    for (listed, others) in by_task.into_values() {
        risks.extend(listed.into_iter().map(|failing| listed_risk(context, broker, failing)));
        risks.extend(summary(context, broker, &others));
    }
    risks
}

fn risk(broker: &Broker, failing: &FailingTask, subject: &str, detail: &str) -> Risk {
    let message = format!("broker {} cannot {}{detail}", broker.id, failing.action);
    Risk {
        severity: if failing.is_error { Severity::Error } else { Severity::Warning },
        broker: Some(broker.id),
        task: Some(failing.task.clone()),
        ..Problem::warning(RiskKind::TaskFailing, subject, message)
            .with(Fix::watch(&failing.advice))
    }
}

fn listed_risk(context: &Context<'_>, broker: &Broker, failing: &FailingTask) -> Risk {
    // The error of a whole store may name an object, and so a topic.
    let mut topics = context.cluster.topics.iter().map(|topic| topic.name.as_str());
    let is_hidden = failing.topic.is_none()
        && topics.any(|name| !(context.visible)(name) && failing.cause.contains(name));
    let cause = if is_hidden { "the cause is in its log" } else { &failing.cause };
    let subject = match &failing.topic {
        Some(topic) => format!("topic {topic}"),
        None => format!("broker {}", broker.id),
    };
    let mut detail = String::new();
    if failing.partitions > 1 {
        detail += &format!(" for {}", text::count(failing.partitions, "partition"));
    }
    if failing.failing_ms >= 1_000 {
        detail += &format!(", since {} ago", text::duration(failing.failing_ms));
    }
    let risk = risk(broker, failing, &subject, &format!("{detail}: {cause}"));
    let command = failing.command.clone().or(risk.command);
    Risk { topic: failing.topic.clone(), partitions: failing.partitions, command, ..risk }
}

fn summary(context: &Context<'_>, broker: &Broker, others: &[&FailingTask]) -> Option<Risk> {
    let subject = text::count(others.len() as u64, "other topic");
    let topics = others.iter().filter_map(|one| one.topic.clone());
    Some(Risk {
        other_topics: topics.filter(|name| (context.visible)(name)).collect(),
        partitions: others.iter().map(|one| one.partitions).sum(),
        ..risk(broker, others.first()?, &subject, "")
    })
}
