//! Tests the state transitions of a partition's slot.

mod adder;

use std::time::Duration;

use ottla_broker_cluster::coordinators::Coordinator;
use ottla_config::ConfigLayers;
use ottla_coordinator::group::{DeletedTopic, GroupShard};
use ottla_platform::clock::SystemClock;
use ottla_platform::live_config::{Configuration, LiveConfig};
use ottla_protocol::model::{MonoTime, Uuid};

use super::driver::tests::{Fixture, committed, fetched, now};
use super::load::LoadError;
use super::*;
use crate::groups::GroupService;

fn service() -> GroupService {
    let (clock, host) = (SystemClock::shared(), Host::default());
    let config = Configuration::from_layers(ConfigLayers::default()).unwrap();
    GroupService::new(
        &Arc::new(LiveConfig::new(config)),
        &clock,
        &host,
        &Arc::default(),
        &ottla_platform::memory::Pool::unlimited(),
    )
}

fn reserve<S: Shard>(runtime: &Runtime<S>, fixture: &Fixture) -> LoadId {
    runtime.reserve(&mut runtime.slots.lock(), 0, &fixture.partition).0
}

/// The driver in the slot, or why there is none; `None` where it may be loaded.
fn slot(
    runtime: &Runtime<GroupShard>,
    partition: &Arc<Partition>,
) -> Option<Result<(), CoordinatorError>> {
    let slots = runtime.slots.lock();
    slots.get(&0).and_then(|slot| slot.driver(partition)).map(|driver| driver.map(drop))
}

#[tokio::test]
async fn a_topic_deleted_during_a_load_loses_its_offsets() {
    let (service, fixture) = (service(), Fixture::new());
    committed(&fixture.driver(), 1).await.expect("a healthy disk");
    let id = reserve(service.runtime(), &fixture);
    let driver = Arc::new(fixture.driver());
    let gone = DeletedTopic { name: "t".into(), id: Uuid::from_u128(3) };
    service.topic_deleted(&gone, now());
    assert_eq!(slot(service.runtime(), &fixture.partition), Some(Err(CoordinatorError::Loading)));
    let epoch = fixture.partition.leader_epoch();
    service.runtime().install(id, &fixture.partition, epoch, Ok(Arc::clone(&driver)), now);
    assert_eq!(slot(service.runtime(), &fixture.partition), Some(Ok(())));
    assert_eq!(fetched(&driver).await, Ok(vec![]));
}

#[tokio::test]
async fn a_log_that_could_not_be_read_is_read_again_in_the_next_epoch() {
    let (service, fixture) = (service(), Fixture::replicated());
    let group = fixture.lead().await;
    let id = reserve(service.runtime(), &fixture);
    let epoch = fixture.partition.leader_epoch();
    let failure = FailedLoad { cause: "damaged".to_owned(), repairs: 0, retry_at: None };
    service.runtime().install(id, &fixture.partition, epoch, Err(failure), now);
    assert_eq!(
        slot(service.runtime(), &fixture.partition),
        Some(Err(CoordinatorError::NotCoordinator))
    );
    group.stop().await;
    let _again = fixture.lead().await;
    assert_ne!(fixture.partition.leader_epoch(), epoch);
    assert_eq!(slot(service.runtime(), &fixture.partition), None, "no stale shard remains");
}

#[tokio::test]
async fn a_load_that_failed_to_read_is_repeated_after_a_pause() {
    let clock = SystemClock::shared();
    let hour_later = clock.now().mono.plus(Duration::from_secs(3_600));
    let error = LoadError::Replay(std::io::Error::other("too many open files").into());
    let pause_end = FailedLoad::new(&error, 0, hour_later..hour_later).retry_at;
    assert!(pause_end > Some(hour_later));
    for (retry_at, is_repeated) in
        [(None, false), (pause_end, false), (Some(MonoTime::default()), true)]
    {
        let (service, fixture) = (service(), Fixture::new());
        let id = reserve(service.runtime(), &fixture);
        let failure = FailedLoad { cause: error.to_string(), repairs: 0, retry_at };
        let epoch = fixture.partition.leader_epoch();
        service.runtime().install(id, &fixture.partition, epoch, Err(failure), now);
        assert_eq!(service.runtime().retry_failed_loads().len(), 1);
        assert_eq!(slot(service.runtime(), &fixture.partition).is_none(), is_repeated);
    }
}

#[test]
fn a_load_is_discarded_if_its_slot_was_removed() {
    let (service, fixture) = (service(), Fixture::new());
    let driver = Arc::new(fixture.driver());
    service.runtime().install(
        driver.load_id(),
        &fixture.partition,
        fixture.partition.leader_epoch(),
        Ok(driver),
        now,
    );
    assert_eq!(slot(service.runtime(), &fixture.partition), None);
}
