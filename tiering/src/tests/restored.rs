//! Tests of leaders whose disks went back to a copy, while the store has gone on.

use std::sync::Arc;

use ottla_object_store::memory::MemoryStore;
use ottla_platform::clock::{ManualClock, TimeSource};
use ottla_protocol::model::Offset;

use super::partition::{MockLog, State};
use super::{HOUR, RULES, drive, step, test_context};
use crate::error::TieringError;
use crate::leader_partition::LeaderPartition;
use crate::policy::TieringPolicy;
use crate::worker::PartitionWorker;

const SEGMENTS: usize = 12;
/// Keeps all records, and uploads one segment at a time.
const KEEP: TieringPolicy = TieringPolicy {
    limits: ottla_tiering_model::retention::RetentionLimits { age: None, bytes: None },
    upload: Some(ottla_tiering_model::upload_policy::UploadPolicy {
        bytes_max: 1,
        lag: Some(std::time::Duration::ZERO),
        lag_bytes: None,
    }),
    ..RULES
};

struct Fixture {
    clock: Arc<ManualClock>,
    store: Arc<MemoryStore>,
    log: Arc<MockLog>,
    leaders: u64,
}

impl Fixture {
    fn new() -> Self {
        let clock = Arc::new(ManualClock::default());
        let store = Arc::new(MemoryStore::new(clock.clone(), 1));
        let log = MockLog::new(store.new_client(2), &[clock.now().wall; SEGMENTS]);
        Self { clock, store, log, leaders: 0 }
    }

    /// Runs a new leader until nothing is due, or until just after its commit number `halt`.
    async fn lead(&mut self, rules: &TieringPolicy, halt: Option<u32>) -> Result<(), TieringError> {
        self.leaders += 1;
        let (context, mock) =
            (test_context(&self.store, &self.clock, self.leaders), self.log.elect());
        if let Some(commit) = halt {
            mock.halt_at(commit, true);
        }
        let (leader, mut worker) =
            (Arc::clone(&mock) as Arc<dyn LeaderPartition>, PartitionWorker::default());
        let work = async {
            while step(&mut worker, &context, &leader, rules).await? {}
            Ok(())
        };
        drive(&self.clock, work, || mock.is_halted()).await.unwrap_or(Ok(()))
    }

    /// Runs until the replaced lists are deleted too.
    async fn finish(&mut self, rules: &TieringPolicy) -> Result<(), TieringError> {
        self.lead(rules, None).await?;
        self.clock.advance(2 * HOUR);
        self.lead(rules, None).await
    }

    /// Copies the disks at a commit, and lets the same leader's work go on to the end.
    async fn copy_at(commit: u32) -> (Self, State) {
        let (mut early, mut late) = (Self::new(), Self::new());
        early.lead(&KEEP, Some(commit)).await.unwrap();
        late.finish(&KEEP).await.unwrap();
        (late, early.log.save())
    }
}

#[tokio::test]
async fn a_log_with_all_uploaded_records_adopts_the_newest_list_from_any_commit() {
    for commit in 1..=2 * (SEGMENTS as u32 - 1) {
        let (mut fixture, copy) = Fixture::copy_at(commit).await;
        let (names, newest) = (fixture.store.names(), fixture.log.remote_state());
        fixture.log.restore(copy, SEGMENTS);
        fixture.finish(&KEEP).await.unwrap();
        assert_eq!(fixture.store.names(), names, "commit {commit}");
        assert_eq!(fixture.log.remote_state().uploaded, newest.uploaded);
        let list = fixture.log.upload_state().list.unwrap();
        assert!(fixture.log.remote_state().generation >= list.generation);
        assert_eq!(fixture.log.newer_list(), None);
    }
}

#[tokio::test]
async fn a_leader_that_lacks_its_own_uploads_reports_it() {
    let mut fixture = Fixture::new();
    fixture.finish(&KEEP).await.unwrap();
    let uploaded = fixture.log.remote_state().uploaded;
    fixture.log.restore(fixture.log.save(), 5);
    let stopped = fixture.lead(&KEEP, None).await;
    assert!(
        matches!(stopped, Err(TieringError::BehindStore(end)) if end == uploaded),
        "{stopped:?}"
    );
}

#[tokio::test]
async fn a_shorter_or_different_log_stops_and_leaves_the_store_alone() {
    for (commit, is_shorter) in [(3, true), (4, true), (3, false), (4, false)] {
        let (mut fixture, copy) = Fixture::copy_at(commit).await;
        let (names, uploaded) = (fixture.store.names(), fixture.log.remote_state().uploaded);
        fixture.log.restore(copy, if is_shorter { 5 } else { SEGMENTS });
        if !is_shorter {
            fixture.log.rewrite(fixture.clock.now().wall);
        }
        let before = fixture.log.remote_state();
        let stopped = fixture.finish(&KEEP).await;
        assert!(matches!(stopped, Err(TieringError::BehindStore(_))), "{stopped:?}");
        assert_eq!(fixture.log.newer_list().and_then(|list| list.missing_up_to), Some(uploaded));
        assert_eq!((fixture.store.names(), fixture.log.remote_state()), (names, before));

        // Switching tiered storage off gives up the uploaded records, and the partition takes writes.
        let off = TieringPolicy { is_tiered: false, upload: None, ..KEEP };
        fixture.finish(&off).await.unwrap();
        assert_eq!((fixture.store.names(), fixture.log.newer_list()), (Vec::new(), None));
    }
}

#[tokio::test]
async fn a_newer_list_that_contradicts_the_own_list_is_ignored() {
    let (mut fixture, _) = Fixture::copy_at(1).await;
    // A partition that an earlier release started again with other records, in the same store.
    let mut other = Fixture { leaders: 10, ..Fixture::new() };
    other.lead(&KEEP, Some(4)).await.unwrap();
    for name in other.store.names() {
        let bytes = other.store.peek(&name).unwrap();
        ottla_object_store::ObjectStore::put_small(&*fixture.store, &name, bytes).await.unwrap();
    }
    let foreign = fixture.log.upload_state().list;
    fixture.log.restore(other.log.save(), 4);
    fixture.lead(&KEEP, None).await.unwrap();
    assert_ne!(fixture.log.upload_state().list, foreign);
    assert_eq!(fixture.log.remote_state().uploaded, Offset(30));
}
