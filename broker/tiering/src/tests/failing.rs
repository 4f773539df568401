//! Many histories with a store that is slow or full, refuses, loses answers, cuts and garbles them, keeps parts
//! of objects, and shows things late.

use std::sync::Arc;
use std::time::Duration;

use ottla_objects::memory::{Faults, MemoryStore};
use ottla_platform::clock::{Clock, ManualClock, TimeSource};
use ottla_platform::random::RandomSource;
use ottla_protocol::model::{Offset, Timestamp};

use super::partition::Log;
use super::{HOUR, RULES, Seeded, drive, step, tools};
use crate::led::Led;
use crate::work::Work;

const SEEDS: u64 = 60;

fn faults(random: &RandomSource) -> Faults {
    let share = || (random.next_u32() % 4) * 40;
    Faults {
        takes: Duration::ZERO..Duration::from_millis(u64::from(random.next_u32() % 900)),
        busy: share(),
        lost: share(),
        cut: share(),
        garbled: share(),
        torn: share(),
        late: Duration::from_millis(u64::from(random.next_u32() % 3_000)),
        away: random.next_u32().is_multiple_of(8),
        full: random.next_u32().is_multiple_of(8),
        write_once: false,
    }
}

async fn history(seed: u64) {
    let _seeded = Seeded(seed);
    let random = RandomSource::seeded(seed);
    let clock = Arc::new(ManualClock::default());
    let store = Arc::new(MemoryStore::new(Arc::clone(&clock) as Clock, seed));
    let now = clock.now().wall;
    let times: Vec<Timestamp> = (0..12).map(|it| now.plus(HOUR / 3 * it)).collect();
    let log = Log::new(store.another(seed), &times);
    for life in 0..5 {
        let client = Arc::new(store.another(random.next_u64()));
        client.set_faults(faults(&random));
        let (tools, led) = (tools(&client, &clock, random.next_u64()), log.elect() as Arc<dyn Led>);
        let mut work = Work::default();
        let steps = client.steps() + u64::from(random.next_u32() % 300);
        for _ in 0..random.next_u32() % 30 {
            // At some step the broker dies.
            let dies = || client.steps() > steps;
            match drive(&clock, step(&mut work, &tools, &led, &RULES), dies).await {
                None => break,
                Some(Ok(true)) => {}
                Some(_) => clock.advance(Duration::from_secs(u64::from(random.next_u32() % 600))),
            }
        }
        if life == 2 {
            log.delete_records(Offset(i64::from(random.next_u32() % 60)));
        }
    }
    let (tools, led) = (tools(&store, &clock, seed), log.elect() as Arc<dyn Led>);
    let mut work = Work::default();
    for _ in 0..200 {
        let done = drive(&clock, step(&mut work, &tools, &led, &RULES), || false).await;
        match done.expect("an end") {
            Ok(true) => {}
            Ok(_) if log.note().ended.is_empty() => break,
            Ok(_) => clock.advance(Duration::from_secs(20 * 60)),
            // What others wrote is seen late.
            Err(_) => clock.advance(Duration::from_secs(5)),
        }
    }
    let now = clock.now().wall;
    let is_old = |time: Timestamp| now.millis_since(time) > HOUR.as_millis() as i64;
    log.check_end(|range| range.to <= Offset(60) || is_old(range.max_timestamp));
}

#[tokio::test]
async fn list_and_store_agree_in_the_end() {
    let given = std::env::var("OTTLA_SEED").ok().and_then(|seed| seed.parse::<u64>().ok());
    let seeds = given.map_or(0..SEEDS, |seed| seed..seed + 1);
    for seed in seeds {
        history(seed).await;
    }
}
