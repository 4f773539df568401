//! Randomized histories with a store that is slow or full, rejects requests, loses, truncates and corrupts
//! responses, tears writes, and is eventually consistent.

use std::sync::Arc;
use std::time::Duration;

use ottla_object_store::memory::{Faults, MemoryStore};
use ottla_platform::clock::{Clock, ManualClock, TimeSource};
use ottla_platform::random::RandomSource;
use ottla_protocol::model::{Offset, Timestamp};

use super::partition::MockLog;
use super::{HOUR, RULES, SeedGuard, drive, step, test_context};
use crate::leader_partition::LeaderPartition;
use crate::worker::PartitionWorker;

const SEEDS: u64 = 60;

fn faults(random: &RandomSource) -> Faults {
    let rate = || (random.next_u32() % 4) * 40;
    Faults {
        latency: Duration::ZERO..Duration::from_millis(u64::from(random.next_u32() % 900)),
        busy: rate(),
        lost: rate(),
        truncated: rate(),
        corrupted: rate(),
        torn: rate(),
        visibility_delay: Duration::from_millis(u64::from(random.next_u32() % 3_000)),
        unavailable: random.next_u32().is_multiple_of(8),
        full: random.next_u32().is_multiple_of(8),
        ..Faults::default()
    }
}

async fn history(seed: u64) {
    let _seeded = SeedGuard(seed);
    let random = RandomSource::seeded(seed);
    let clock = Arc::new(ManualClock::default());
    let store = Arc::new(MemoryStore::new(Arc::clone(&clock) as Clock, seed));
    let now = clock.now().wall;
    let times: Vec<Timestamp> = (0..12).map(|index| now.plus(HOUR / 3 * index)).collect();
    let log = MockLog::new(store.new_client(seed), &times);
    for life in 0..5 {
        let client = Arc::new(store.new_client(random.next_u64()));
        client.set_faults(faults(&random));
        let (context, leader) = (
            test_context(&client, &clock, random.next_u64()),
            log.elect() as Arc<dyn LeaderPartition>,
        );
        let mut worker = PartitionWorker::default();
        let steps = client.steps() + u64::from(random.next_u32() % 300);
        for _ in 0..random.next_u32() % 30 {
            // At some step the broker dies.
            let dies = || client.steps() > steps;
            match drive(&clock, step(&mut worker, &context, &leader, &RULES), dies).await {
                None => break,
                Some(Ok(true)) => {}
                Some(_) => clock.advance(Duration::from_secs(u64::from(random.next_u32() % 600))),
            }
        }
        if life == 2 {
            log.delete_records(Offset(i64::from(random.next_u32() % 60)));
        }
    }
    let (context, leader) =
        (test_context(&store, &clock, seed), log.elect() as Arc<dyn LeaderPartition>);
    let mut worker = PartitionWorker::default();
    for _ in 0..200 {
        let done = drive(&clock, step(&mut worker, &context, &leader, &RULES), || false).await;
        match done.expect("an end") {
            Ok(true) => {}
            Ok(_) if log.upload_state().cleanups.is_empty() => break,
            Ok(_) => clock.advance(Duration::from_secs(20 * 60)),
            // Writes of other clients become visible late.
            Err(_) => clock.advance(Duration::from_secs(5)),
        }
    }
    let now = clock.now().wall;
    let is_old = |time: Timestamp| now.millis_since(time) > HOUR.as_millis() as i64;
    log.check_final_state(|range| range.to <= Offset(60) || is_old(range.max_timestamp));
}

#[tokio::test]
async fn list_and_store_agree_in_the_end() {
    let given = std::env::var("OTTLA_SEED").ok().and_then(|seed| seed.parse::<u64>().ok());
    let seeds = given.map_or(0..SEEDS, |seed| seed..seed + 1);
    for seed in seeds {
        history(seed).await;
    }
}
