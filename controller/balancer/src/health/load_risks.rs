//! Finds the risks of brokers that work, but slowly. The brokers decide what is slow or saturated.

use super::context::Context;
use super::fixes::{Fix, Problem};
use crate::cluster::{Broker, Fitness};
use crate::report::{Risk, RiskKind};

pub(super) fn slow_broker(_: &Context<'_>, broker: &Broker) -> Option<Risk> {
    let Fitness::Slow { resource, delay_ms } = &broker.fitness else { return None };
    let message = format!(
        "it is much slower than its peers and gives up its leaders: its {resource} causes delays of \
         {delay_ms} ms"
    );
    let problem = Problem::warning(RiskKind::SlowBroker, &format!("broker {}", broker.id), message);
    Some(
        problem.with(Fix::watch(&format!(
            "check its {resource}; the leaders return when it recovers"
        ))),
    )
}

pub(super) fn saturated_disk(context: &Context<'_>, broker: &Broker) -> Option<Risk> {
    let disk = broker.saturated_disks.iter().max_by_key(|disk| disk.bytes_per_second)?;
    let (path, rate) = (&disk.path, disk.bytes_per_second.div_ceil(1_000_000));
    let mut message = format!("log directory {path} is saturated at {rate} MB/s");
    let topics = disk.topics.iter().map(String::as_str).filter(|topic| (context.visible)(topic));
    let topics: Vec<_> = topics.collect();
    if !topics.is_empty() {
        message += &format!(", mostly by {}", topics.join(", "));
    }
    let problem =
        Problem::warning(RiskKind::DiskSaturated, &format!("broker {}", broker.id), message);
    let advice =
        "get faster disks or more brokers, or find the heaviest producers and give them a quota";
    Some(problem.with(Fix::new(advice, "ottla client list")))
}
