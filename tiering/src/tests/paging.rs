//! Tests a partition with so many segments that its list needs pages.

use std::sync::Arc;
use std::time::Duration;

use ottla_object_store::memory::MemoryStore;
use ottla_platform::clock::{Clock, ManualClock, TimeSource};
use ottla_protocol::model::Timestamp;
use ottla_tiering_model::segment_list::SEGMENTS_PER_PAGE;
use ottla_tiering_model::upload_policy::UploadPolicy;

use super::partition::MockLog;
use super::{HOUR, RULES, step, test_context};
use crate::leader_partition::LeaderPartition;
use crate::policy::TieringPolicy;
use crate::worker::PartitionWorker;

#[tokio::test]
async fn pages_are_created_and_deleted() {
    let clock = Arc::new(ManualClock::default());
    let store = Arc::new(MemoryStore::new(Arc::clone(&clock) as Clock, 1));
    let now = clock.now().wall;
    let times: Vec<Timestamp> =
        (0..SEGMENTS_PER_PAGE as u32 + 4).map(|index| now.plus(HOUR * index)).collect();
    let log = MockLog::new(store.new_client(2), &times);
    log.skip_commit_checks();
    let (context, leader) =
        (test_context(&store, &clock, 3), log.elect() as Arc<dyn LeaderPartition>);
    let upload = RULES.upload.map(|upload| UploadPolicy { bytes_max: 1, ..upload });
    let (rules, mut worker) = (TieringPolicy { upload, ..RULES }, PartitionWorker::default());
    while step(&mut worker, &context, &leader, &rules).await.expect("a round") {}
    assert_eq!(log.upload_state().totals.segments, SEGMENTS_PER_PAGE as u64 + 3);
    assert_eq!(store.names().iter().filter(|name| name.contains("/page-")).count(), 1);
    // All but the newest segments expire. Lists and pages that readers may still use are deleted a little
    // later.
    clock.advance(HOUR * (SEGMENTS_PER_PAGE as u32 + 2));
    for _ in 0..100 {
        while step(&mut worker, &context, &leader, &rules).await.expect("a round") {}
        clock.advance(Duration::from_secs(60));
    }
    assert_eq!(store.names().iter().filter(|name| name.contains("/page-")).count(), 0);
    let now = clock.now().wall;
    log.check_final_state(|range| now.millis_since(range.max_timestamp) > HOUR.as_millis() as i64);
}
