//! Connects the local groups to their witnesses: shows each its state in the metadata, and sends their
//! commands to the controller in batches.
//!
//! Invariant: no group uses its witness before the broker has joined, and so has checked its log directories
//! for old copies.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_broker_metadata::service::MetadataService;
use ottla_broker_metadata::topics::Topics;
use ottla_coordinator::metadata::{MetadataImage, WitnessRecord, WitnessRequest};
use ottla_platform::clock::Clock;
use ottla_platform::failures::{Subject, TaskReporter};
use ottla_platform::stop::StopSignal;
use ottla_protocol::error_code::ErrorCode;
use ottla_quorum::witness::WitnessReply;
use ottla_replication::raft::{GroupId, PendingCommand, WitnessView};

use crate::Cluster;
use crate::command::{CommandResponse, ControllerCommand};
use crate::controller_client::ControllerClient;

/// The most commands in one batch of the metadata log.
const BATCH_MAX: usize = 2_000;
/// How long a batch waits for a controller to be elected. Its groups retry what they still need.
const SEND_TIMEOUT: Duration = Duration::from_millis(500);
/// Bounds the scans of all witnesses while the metadata keeps changing.
const SCAN_INTERVAL_MIN: Duration = Duration::from_millis(20);
const JOIN_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a starting broker waits for a controller before its unchecked replicas vote.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(3);

/// All that a [`WitnessView`] is computed from.
struct ViewInputs {
    image: Arc<MetadataImage>,
    /// See [`Topics::change_count`].
    topic_changes: u64,
}

impl ViewInputs {
    /// Whether each view stays as it is unless its record has changed. Only its topic's deletion removes a
    /// record.
    fn differs_only_in_records(&self, earlier: &Self) -> bool {
        self.topic_changes == earlier.topic_changes
            && self.image.has_topics_version(&earlier.image.topics_version())
            && self.image.uses_witness() == earlier.image.uses_witness()
    }
}

/// The task that serves the witnesses of this broker's groups.
#[derive(Debug)]
pub struct Witnesses {
    pub cluster: Arc<Cluster>,
    pub metadata: Arc<MetadataService>,
    pub topics: Arc<Topics>,
    pub client: Arc<ControllerClient>,
    pub clock: Clock,
}

impl Witnesses {
    /// Runs until the broker stops.
    pub fn run(self, failures: TaskReporter, mut stopping: StopSignal) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let work = async {
                self.await_join().await;
                futures_util::join!(self.follow_metadata(), self.send_commands(&failures));
            };
            tokio::select! {
                biased;
                () = stopping.stopped() => {}
                () = work => {}
            }
        })
    }

    async fn sleep(&self, span: Duration) {
        self.clock.sleep_until(self.clock.now().mono.plus(span)).await;
    }

    /// Without controllers the check cannot run, and a majority of the replicas must still elect a leader.
    async fn await_join(&self) {
        let cluster = &self.cluster;
        let link = cluster.groups.witnesses();
        let mut without_controller = Duration::ZERO;
        while !cluster.has_joined() {
            without_controller += JOIN_POLL_INTERVAL;
            if cluster.controller().node.is_some_and(|node| cluster.is_alive(node)) {
                without_controller = Duration::ZERO;
            } else if without_controller >= CONTROLLER_TIMEOUT {
                link.allow_elections();
            }
            self.sleep(JOIN_POLL_INTERVAL).await;
        }
        link.allow_elections();
    }

    async fn follow_metadata(&self) {
        let groups = &self.cluster.groups;
        let mut shown = None;
        loop {
            let image = self.metadata.image();
            let inputs = ViewInputs { topic_changes: self.topics.change_count(), image };
            self.update_views(&inputs, shown.as_ref())
                .iter()
                .filter_map(|id| groups.get(id))
                .for_each(|group| group.on_witness_change());
            let image = &shown.insert(inputs).image;
            if image.witness_records().next().is_some() {
                self.sleep(SCAN_INTERVAL_MIN).await;
            }
            self.metadata.await_change_after(image.end()).await;
        }
    }

    /// Returns the groups that have a new or different view.
    fn update_views(&self, inputs: &ViewInputs, shown: Option<&ViewInputs>) -> Vec<GroupId> {
        let link = self.cluster.groups.witnesses();
        let image = &*inputs.image;
        let is_enabled = image.uses_witness();
        let id = |record: &WitnessRecord| GroupId {
            topic: record.topic_id,
            partition: record.partition,
        };
        let view = |&WitnessRecord { topic_id, partition, formation, .. }| {
            let assignment = image.topic_by_id(topic_id)?.partition(partition)?;
            assignment.replicas.contains(&self.cluster.me).then_some(())?;
            let min_insync = self.topics.by_id(topic_id)?.config.min_in_sync(usize::MAX);
            let state = image.witness(topic_id, partition)?;
            Some(WitnessView { formation, state, is_enabled, min_insync })
        };
        if let Some(shown) = shown.filter(|shown| inputs.differs_only_in_records(shown)) {
            let records = image.witness_records_since(&shown.image);
            return records.filter(|one| link.set_view(id(one), view(one))).map(id).collect();
        }
        let views = image.witness_records().filter_map(|one| Some((id(one), view(one)?)));
        link.set_views(views.collect())
    }

    async fn send_commands(&self, failures: &TaskReporter) {
        loop {
            let batch = self.cluster.groups.witnesses().next_batch(BATCH_MAX).await;
            let replies = self.send(&batch).await;
            failures.record(&Subject::Broker, &replies);
            let replies = replies.unwrap_or_default();
            batch.into_iter().zip(replies).for_each(|(pending, reply)| pending.complete(reply));
        }
    }

    async fn send(&self, batch: &[PendingCommand]) -> Result<Vec<WitnessReply>, ErrorCode> {
        let request = |PendingCommand { request, .. }: &PendingCommand| WitnessRequest {
            topic_id: request.group.topic,
            partition: request.group.partition,
            formation: request.formation,
            command: request.command,
        };
        let command = ControllerCommand::AskWitnesses(batch.iter().map(request).collect());
        match self.client.send(&self.cluster, &command, SEND_TIMEOUT).await?.answer {
            CommandResponse::Witnesses(replies) if replies.len() == batch.len() => Ok(replies),
            _ => Err(ErrorCode::UnknownServerError),
        }
    }
}
