//! What goes on beside a trouble: a store that lets nothing go, a disk that spoils records, leaders that come
//! and go, records without a time.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use ottla_objects::memory::MemoryStore;
use ottla_objects::{Found, KeyRing, ObjectStore, Parts, StoreError, Trouble};
use ottla_platform::clock::{Clock, ManualClock, TimeSource};
use ottla_protocol::model::{Offset, Timestamp};
use ottla_remote::plan::CopyRules;

use super::partition::Log;
use super::{HOUR, RULES, drive, step, tools};
use crate::led::Led;
use crate::rules::Rules;
use crate::tools::Tools;
use crate::work::Work;

/// A bucket that keeps everything.
#[derive(Debug)]
struct Locked(Arc<MemoryStore>);

#[async_trait]
impl ObjectStore for Locked {
    fn keys(&self) -> &Arc<KeyRing> {
        self.0.keys()
    }

    async fn put(&self, name: &str, parts: &mut dyn Parts) -> Result<(), StoreError> {
        self.0.put(name, parts).await
    }

    async fn put_small(&self, name: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.0.put_small(name, bytes).await
    }

    async fn create(&self, name: &str, bytes: Bytes) -> Result<bool, StoreError> {
        self.0.create(name, bytes).await
    }

    async fn get(&self, name: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        self.0.get(name, range).await
    }

    async fn get_small(&self, name: &str) -> Result<Bytes, StoreError> {
        self.0.get_small(name).await
    }

    async fn size(&self, name: &str) -> Result<Option<u64>, StoreError> {
        self.0.size(name).await
    }

    async fn delete(&self, name: &str) -> Result<(), StoreError> {
        Err(StoreError::new(Trouble::Right, format!("{name} is locked"), "wait"))
    }

    async fn clear(&self, name: &str) -> Result<(), StoreError> {
        self.delete(name).await
    }

    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Vec<Found>, StoreError> {
        self.0.list(prefix, after).await
    }
}

/// Five segments of these ages, the last of which grows.
fn log_of(
    clock: &Arc<ManualClock>,
    time: impl Fn(u32) -> Timestamp,
) -> (Arc<MemoryStore>, Arc<Log>) {
    let store = Arc::new(MemoryStore::new(Arc::clone(clock) as Clock, 1));
    let times: Vec<Timestamp> = (0..5).map(time).collect();
    let log = Log::new(store.another(2), &times);
    (store, log)
}

async fn work_on(work: &mut Work, tools: &Tools, led: &Arc<dyn Led>, rules: &Rules) {
    for _ in 0..100 {
        if !step(work, tools, led, rules).await.expect("a round") {
            return;
        }
    }
    panic!("there is no end to it");
}

/// Each segment makes an object.
fn one_by_one() -> Rules {
    Rules { copy: RULES.copy.map(|copy| CopyRules { bytes_max: 1, ..copy }), ..RULES }
}

#[tokio::test]
async fn retention_goes_on_where_the_store_lets_nothing_go() {
    let clock = Arc::new(ManualClock::default());
    let now = clock.now().wall;
    let (store, log) = log_of(&clock, |hour| now.plus(HOUR * hour));
    let mut tools = tools(&store, &clock, 3);
    tools.store = Arc::new(Locked(Arc::clone(&store)));
    let (led, rules, mut work) = (log.elect() as Arc<dyn Led>, one_by_one(), Work::default());
    for hour in 0..5 {
        work_on(&mut work, &tools, &led, &rules).await;
        // Records are kept for an hour.
        assert_eq!(log.mark().start, Offset(10 * hour), "after {hour} hours");
        clock.advance(HOUR + Duration::from_secs(1));
    }
    assert_eq!(log.note().totals.segments, 4, "they are there, and nobody reads them");
    assert_eq!(tools.counts.delete_lag("orders").segments, 4);
}

#[tokio::test]
async fn a_log_object_that_vanishes_during_the_upload_is_uploaded_again() {
    let clock = Arc::new(ManualClock::default());
    let now = clock.now().wall;
    let (store, log) = log_of(&clock, |_| now);
    let (tools, other) = (tools(&store, &clock, 3), store.another(4));
    let (led, mut work) = (log.elect() as Arc<dyn Led>, Work::default());
    let named = |end: &str| store.names().into_iter().find(|name| name.ends_with(end));
    {
        let mut upload = Box::pin(step(&mut work, &tools, &led, &RULES));
        while named(".indexes").is_none() {
            store.stand_still_after(store.steps());
            assert!(futures_util::poll!(&mut upload).is_pending());
            tokio::task::yield_now().await;
        }
        other.delete(&named(".log").unwrap()).await.unwrap();
        store.go_on();
        assert!(upload.await.is_err());
    }
    assert_eq!(log.mark().copied, Offset(0));
    work_on(&mut work, &tools, &led, &RULES).await;
    assert_eq!(log.mark().copied, Offset(40));
}

#[tokio::test]
async fn by_size_nothing_counts_that_is_over() {
    let clock = Arc::new(ManualClock::default());
    let now = clock.now().wall;
    let (store, log) = log_of(&clock, |_| now);
    let mut tools = tools(&store, &clock, 3);
    tools.store = Arc::new(Locked(Arc::clone(&store)));
    let (led, mut rules, mut work) = (log.elect() as Arc<dyn Led>, one_by_one(), Work::default());
    rules.limits.age = None;
    work_on(&mut work, &tools, &led, &rules).await;
    let bytes = log.note().totals.bytes / 4;
    // The active segment counts, too.
    rules.limits.bytes = Some(4 * bytes);
    for _ in 0..4 {
        clock.advance(HOUR);
        work_on(&mut work, &tools, &led, &rules).await;
        assert_eq!(log.mark().start, Offset(10), "one is too many, and stays one");
    }
}

#[tokio::test]
async fn records_without_a_time_are_as_old_as_their_segment() {
    let clock = Arc::new(ManualClock::default());
    let now = clock.now().wall;
    let (store, log) = log_of(&clock, |_| Timestamp::NONE);
    log.close_at(now);
    let (tools, mut work) = (tools(&store, &clock, 3), Work::default());
    let led = log.elect() as Arc<dyn Led>;
    work_on(&mut work, &tools, &led, &RULES).await;
    assert_eq!((log.mark().start, log.mark().copied), (Offset(0), Offset(40)));
    clock.advance(HOUR + Duration::from_secs(1));
    work_on(&mut work, &tools, &led, &RULES).await;
    assert_eq!(log.mark().start, Offset(40));
}

#[tokio::test]
async fn what_a_disk_has_spoilt_is_sent_once() {
    let clock = Arc::new(ManualClock::default());
    let now = clock.now().wall;
    let (store, log) = log_of(&clock, |hour| now.plus(HOUR * hour));
    log.spoil();
    let (tools, mut work) = (tools(&store, &clock, 3), Work::default());
    let led = log.elect() as Arc<dyn Led>;
    let error = step(&mut work, &tools, &led, &RULES).await.unwrap_err();
    assert!(error.is_of_source() && error.to_string().contains("damaged"), "{error}");
    let asked = store.asked().puts;
    let mut looked = 0;
    for _ in 0..60 {
        clock.advance(Duration::from_secs(60));
        // The store may be asked to delete what the first attempt left.
        looked += u32::from(step(&mut work, &tools, &led, &RULES).await.is_err());
    }
    assert_eq!(store.asked().puts, asked, "it goes to the store again and again");
    assert!((4..=6).contains(&looked), "the disk was read {looked} times in an hour");
    assert_eq!(log.mark().copied, Offset::ZERO);
    log.spoil();
    clock.advance(Duration::from_secs(600));
    work_on(&mut work, &tools, &led, &RULES).await;
    assert_eq!(log.mark().copied, Offset(40), "the disk is well again");
}

#[tokio::test]
async fn nobody_forgets_what_may_still_be_written() {
    let clock = Arc::new(ManualClock::default());
    let now = clock.now().wall;
    let (store, log) = log_of(&clock, |_| now.plus(HOUR * 5));
    // Each leader gives up the step of the one before, announces its own, and is not heard of again.
    for leader in 0..9 {
        let led = log.elect();
        led.halt_at(if leader == 0 { 1 } else { 2 }, true);
        let (tools, mut work) = (tools(&store, &clock, leader), Work::default());
        let (halted, led) = (Arc::clone(&led), led as Arc<dyn Led>);
        let round = step(&mut work, &tools, &led, &RULES);
        drive(&clock, round, || halted.is_halted()).await;
    }
    let given_up = log.note().ended.len();
    assert!(given_up >= 8, "only {given_up}");
    let (tools, mut work) = (tools(&store, &clock, 99), Work::default());
    let led = log.elect() as Arc<dyn Led>;
    work_on(&mut work, &tools, &led, &RULES).await;
    assert!(log.note().ended.len() >= given_up && log.mark().copied == Offset::ZERO);
    // Nobody writes for longer than that.
    clock.advance(HOUR + Duration::from_secs(60));
    work_on(&mut work, &tools, &led, &RULES).await;
    assert_eq!(log.mark().copied, Offset(40));
}
