//! The part of `mirror check` that measures the link, and finds the source's settings that limit it.
//!
//! It fetches the first records of one broker a few times, and discards them.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_client::configs::{self, Resource};
use ottla_client::metadata::TopicView;
use ottla_client::offsets::Isolation;
use ottla_client::{Client, quotas};
use ottla_mirroring_model::admin::{Findings, PlannedTopic, Problem};
use ottla_mirroring_model::batches::Fetched;
use ottla_mirroring_model::link_report::{self, Sample};
use ottla_mirroring_model::long_link::{
    CONNECTIONS_MAX, CONNECTIONS_MIN, LONG_ROUND_TRIP, Transfer,
};
use ottla_platform::clock::Clock;
use ottla_protocol::model::Offset;

use crate::context::Context;
use crate::fetch::{self, Limits, Target, Wanted};
use crate::source;
use crate::topic_sync::TopicSync;
use crate::topics::Bounds;

/// For the whole check. The rest of a survey takes up to 10 s, and the request 25 s.
const TIMEOUT: Duration = Duration::from_secs(12);
/// For the fetches of one connection.
const SAMPLE_TIME: Duration = Duration::from_secs(4);
const FETCHES: usize = 3;
/// A smaller copy takes seconds on any link.
const MEASURED_BYTES_MIN: u64 = 16 << 20;
const PARTITIONS_MAX: usize = 200;

pub(crate) async fn check(
    context: &Context,
    sync: &TopicSync<'_>,
    planned: &[PlannedTopic],
    bounds: &Bounds,
) -> Findings {
    let mut findings = Findings::default();
    let checked =
        sync.parts.clock.timeout(TIMEOUT, run(context, sync, (planned, bounds), &mut findings));
    let cause = match checked.await {
        Some(Ok(())) => return findings,
        Some(Err(problem)) => problem.cause,
        None => format!("no result within {TIMEOUT:?}"),
    };
    findings.extend(Findings::not_checked("the speed of the link", cause));
    findings
}

async fn run(
    context: &Context,
    sync: &TopicSync<'_>,
    (planned, bounds): (&[PlannedTopic], &Bounds),
    findings: &mut Findings,
) -> Result<(), Problem> {
    let (client, image) = (&*sync.view.client, sync.parts.metadata.image());
    let mut new = Vec::from_iter(planned.iter().filter(|topic| image.topic(&topic.name).is_none()));
    new.sort_by_key(|topic| std::cmp::Reverse((topic.bytes, topic.records)));
    let topics =
        Vec::from_iter(new.iter().filter_map(|topic| sync.view.cluster.topic(&topic.name)));
    let wanted = first_records(&topics, bounds);
    let brokers = sync.view.cluster.brokers.iter().map(|broker| broker.id);
    let Some(broker) = wanted.iter().map(|one| one.target.leader).chain(brokers).next() else {
        return Ok(());
    };
    let link = Link { client, clock: &sync.parts.clock, broker, wanted };
    let (round_trip, settings, quota) =
        futures_util::join!(link.round_trip(), link.settings(), quota(context, sync));
    let round_trip = round_trip?;
    findings
        .notes
        .extend(link_report::limiting_settings(round_trip, &settings).into_iter().chain(quota));
    let bytes = new.iter().filter_map(|topic| topic.bytes).sum();
    if bytes < MEASURED_BYTES_MIN || link.wanted.is_empty() {
        let note = format!("the link has a round trip of {} ms", round_trip.as_millis());
        findings.notes.extend((round_trip >= link_report::NOTABLE_ROUND_TRIP).then_some(note));
        return Ok(());
    }
    let memory = sync.parts.memory.add_source();
    let request_bytes = memory.fetch_bytes_max().min(if round_trip < LONG_ROUND_TRIP {
        4 << 20
    } else {
        512 << 10
    });
    let most =
        (CONNECTIONS_MIN * memory.fetch_bytes_max() / request_bytes.max(1)).min(CONNECTIONS_MAX);
    let _memory = memory.reserve(most * request_bytes).await;
    let (mut sample, transfers) = link.sample(CONNECTIONS_MIN, request_bytes).await?;
    if transfers.iter().any(|transfer| transfer.needs_connections(round_trip)) {
        sample = link.sample(most, request_bytes).await?.0;
    }
    findings.notes.push(link_report::estimate(
        round_trip,
        sample,
        bytes,
        sync.definition.bytes_per_second,
    ));
    Ok(())
}

/// Partitions with records, all of the broker that leads the first one.
fn first_records(topics: &[&TopicView], bounds: &Bounds) -> Vec<Wanted> {
    let all = topics.iter().flat_map(|topic| topic.partitions.iter().map(move |one| (topic, one)));
    let mut all = Vec::from_iter(all.filter_map(|(topic, partition)| {
        let (start, end) = *bounds.get(&(topic.name.clone(), partition.index))?.as_ref().ok()?;
        let target = Target {
            topic: ottla_client::text(&topic.name),
            id: topic.id,
            partition: partition.index,
            leader: partition.leader,
            epoch: partition.leader_epoch,
        };
        (start < end).then_some(Wanted { target, from: Offset(start), bytes: i32::MAX })
    }));
    let broker = all.first().map(|first| first.target.leader);
    all.retain(|one| Some(one.target.leader) == broker);
    all.truncate(PARTITIONS_MAX);
    all
}

/// The survey reports quotas that cannot be read.
async fn quota(context: &Context, sync: &TopicSync<'_>) -> Option<String> {
    let all = quotas::describe(&*sync.view.client).await.ok()?;
    let user = context.sources.user(sync.mirror).await;
    let limits = all.iter().filter_map(|found| {
        let part =
            |kind| found.entity.iter().find(|part| part.0 == kind).map(|part| part.1.as_deref());
        let (_, limit) = found.values.iter().find(|(key, _)| key == "consumer_byte_rate")?;
        Some(([part("user"), part("client-id")], *limit))
    });
    link_report::quota_note(
        limits,
        [user.as_deref().unwrap_or("ANONYMOUS"), &sync.view.client.options().client_id],
    )
}

struct Link<'a> {
    client: &'a Client,
    clock: &'a Clock,
    broker: i32,
    wanted: Vec<Wanted>,
}

impl Link<'_> {
    async fn open(&self) -> Result<ottla_client::connection::Connection, Problem> {
        let address = self.client.address(self.broker).map_err(|error| source::problem(&error))?;
        Box::pin(self.client.open(&address)).await.map_err(|error| source::problem(&error))
    }

    /// The shortest of a few, because a busy machine delays some.
    async fn round_trip(&self) -> Result<Duration, Problem> {
        let mut shortest = self.open().await?.round_trip();
        if shortest < Duration::from_millis(100) {
            for _ in 0..2 {
                shortest = shortest.min(self.open().await?.round_trip());
            }
        }
        Ok(shortest)
    }

    /// The survey reports settings that cannot be read.
    async fn settings(&self) -> BTreeMap<String, String> {
        let entries = configs::describe(self.client, &Resource::Broker(Some(self.broker))).await;
        entries.into_iter().flatten().filter_map(|entry| Some((entry.name, entry.value?))).collect()
    }

    async fn sample(
        &self,
        connections: usize,
        request_bytes: usize,
    ) -> Result<(Sample, Vec<Transfer>), Problem> {
        let results =
            join_all((0..connections).map(|_| self.transfers(connections, request_bytes))).await;
        let rate = |transfers: &Vec<Transfer>| {
            // The first one includes TCP's slow start.
            let warm = &transfers[usize::from(transfers.len() > 1)..];
            let took =
                warm.iter().map(|one| one.took).sum::<Duration>().max(Duration::from_micros(1));
            warm.iter().map(|one| one.bytes).sum::<usize>() as f64 / took.as_secs_f64()
        };
        let bytes_per_second: f64 = results.iter().flatten().map(rate).sum();
        if bytes_per_second <= 0.0 {
            let slow = || Problem::new(format!("no records arrived within {SAMPLE_TIME:?}"), "");
            return Err(results.into_iter().find_map(Result::err).unwrap_or_else(slow));
        }
        let sample = Sample {
            broker: self.broker,
            connections: results.iter().flatten().count(),
            bytes_per_second,
        };
        Ok((sample, results.into_iter().flatten().flatten().collect()))
    }

    async fn transfers(
        &self,
        connections: usize,
        requested_bytes: usize,
    ) -> Result<Vec<Transfer>, Problem> {
        let (connection, mut transfers) = (self.open().await?, Vec::new());
        let limits = Limits {
            bytes: requested_bytes as i32,
            wait_ms: 0,
            isolation: Isolation::ReadUncommitted,
        };
        let fetches = async {
            for _ in 0..FETCHES {
                let began = self.clock.mono();
                let results =
                    fetch::from_source(&connection, &self.wanted, limits, SAMPLE_TIME).await?;
                let bytes = results.iter().flatten().map(Fetched::complete_bytes).sum();
                let took = self.clock.mono().since(began);
                transfers.push(Transfer { connections, requested_bytes, bytes, took });
            }
            Ok::<_, Problem>(())
        };
        self.clock.timeout(SAMPLE_TIME, fetches).await.transpose()?;
        Ok(transfers)
    }
}
