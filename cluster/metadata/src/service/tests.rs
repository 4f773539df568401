//! Tests of command timeouts, of failed snapshots and of the order in which an image is published.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ottla_config::layers::Values;
use ottla_coordinator::metadata::{
    CreateTopics, DeleteTopics, NewTopic, TopicToDelete, Validation,
};
use ottla_platform::clock::{ManualClock, TimeSource};
use ottla_platform::stop::StopTrigger;
use ottla_protocol::model::{NodeId, Uuid};
use ottla_replication::replicas::NodeIdentity;
use ottla_storage::LogSettings;
use ottla_storage::flush::FlushOptions;
use ottla_storage::fs::memory::MemoryFileSystem;
use parking_lot::Mutex;

use super::*;

fn creation(name: &str) -> CreateTopics {
    let topic = NewTopic {
        name: name.to_owned(),
        partitions: 1,
        replication_factor: 1,
        assignments: Vec::new(),
        configs: Vec::new(),
    };
    CreateTopics { topics: vec![topic], validation: Validation::from_validate_only(false) }
}

fn deletion(name: &str) -> DeleteTopics {
    DeleteTopics { topics: vec![TopicToDelete { name: Some(name.into()), id: Uuid::nil() }] }
}

fn registration() -> RegisterBroker {
    RegisterBroker {
        id: NodeId(1),
        incarnation: Uuid::from_u128(7),
        rack: None,
        endpoints: Vec::new(),
        features: ottla_coordinator::metadata::ottla_features(),
        directories: Vec::new(),
    }
}

/// A standalone node with in-memory metadata.
struct Node {
    metadata: Arc<MetadataService>,
    clock: Arc<ManualClock>,
    _replicas: Replicas,
    _stop: StopTrigger,
}

fn standalone() -> Node {
    let identity =
        NodeIdentity { node: NodeId(1), cluster_id: None, new_cluster_id: Uuid::from_u128(2) };
    let (fs, data) = (Arc::new(MemoryFileSystem::new()), [PathBuf::from("/data")]);
    let flush = FlushOptions::default();
    let replicas = Replicas::open(fs, &identity, &data, flush, || Uuid::from_u128(3)).unwrap();
    let (clock, (stop, stopping)) = (Arc::new(ManualClock::default()), StopTrigger::new());
    let parts = MetadataParts {
        settings: ControllerSettings::from_static(Values::new()).unwrap(),
        clock: clock.clone(),
        random: Arc::new(RandomSource::seeded(1)),
        stopping,
    };
    let metadata = MetadataService::open(&replicas, parts).unwrap();
    Node { metadata, clock, _replicas: replicas, _stop: stop }
}

/// Records the topics of each callback, and whether the image was published by then.
#[derive(Debug)]
struct RecordingListener {
    metadata: std::sync::Weak<MetadataService>,
    seen: Mutex<Vec<(&'static str, usize, usize)>>,
}

impl RecordingListener {
    fn record(&self, event: &'static str, change: ImageChange<'_>) {
        let published = self.metadata.upgrade().unwrap().image().topics().count();
        self.seen.lock().push((event, change.delta.partitions.len(), published));
    }
}

impl MetadataListener for RecordingListener {
    fn prepare<'a>(self: Arc<Self>, change: ImageChange<'a>) -> BoxFuture<'a, ()> {
        Box::pin(async move { self.record("prepare", change) })
    }

    fn published(&self, change: ImageChange<'_>) {
        self.record("published", change);
    }
}

#[tokio::test]
async fn a_command_that_timed_out_in_the_queue_is_not_executed_later() {
    let node = standalone();
    let (metadata, clock) = (&node.metadata, &node.clock);
    metadata.start_standalone("c", registration()).await.unwrap();
    let second = Duration::from_secs(1);

    // Simulates a command that never completes, as on a controller that was cut off.
    let guard = metadata.command_lock.lock().await;
    let deadline = clock.now().mono.plus(second);
    let mut late = Box::pin(metadata.submit_until(creation("late"), deadline));
    assert!(futures_util::poll!(&mut late).is_pending());
    clock.advance(second);
    assert_eq!(late.await.err(), Some(ErrorCode::RequestTimedOut));
    drop(guard);

    let deadline = clock.now().mono.plus(second);
    let next = metadata.submit_until(creation("next"), deadline).await;
    assert!(next.is_ok(), "{:?}", next.err());
    let image = metadata.image();
    let exists = |name: &str| image.topics().any(|topic| *topic.name == *name);
    assert_eq!((exists("late"), exists("next")), (false, true));
}

#[tokio::test]
async fn a_topic_is_prepared_before_it_is_published() {
    let node = standalone();
    let metadata = &node.metadata;
    let listener =
        Arc::new(RecordingListener { metadata: Arc::downgrade(metadata), seen: Mutex::default() });
    metadata.set_listener(listener.clone());
    metadata.start_standalone("c", registration()).await.unwrap();
    metadata.submit(creation("t")).await.unwrap();
    let expected = [("prepare", 0, 0), ("published", 0, 0), ("prepare", 1, 0), ("published", 1, 1)];
    assert_eq!(*listener.seen.lock(), expected);
}

#[tokio::test]
async fn a_snapshot_that_cannot_be_written_is_reported_until_one_is() {
    let node = standalone();
    let metadata = &node.metadata;
    metadata.start_standalone("c", registration()).await.unwrap();
    let limit_batches = |max_message_bytes| {
        let changed = metadata.partition().maintain(|log, _| {
            log.update_settings(LogSettings { max_message_bytes, ..log.settings().clone() });
        });
        changed.unwrap();
    };
    limit_batches(1_000);
    for index in 0..20 {
        metadata.submit(creation(&format!("kept-{index}"))).await.unwrap();
    }
    while metadata.snapshot_error().is_none() {
        assert!(metadata.image().end() < Offset(5_000), "no failure is reported");
        metadata.submit(creation("t")).await.unwrap();
        metadata.submit(deletion("t")).await.unwrap();
    }
    limit_batches(1 << 20);
    metadata.submit(deletion("kept-0")).await.unwrap();
    assert_eq!(metadata.snapshot_error(), None);
    assert!(metadata.log.start_offset() > Offset::ZERO);
}
