//! Tests of remote reads with little memory.

use futures_util::future::join_all;

use super::*;

#[tokio::test]
async fn concurrent_readers_of_a_slow_store_stay_within_any_pool() {
    for capacity in [0, 700_000] {
        let mut fixture = Fixture::new(&[]);
        fixture.fill(8, 10, 10_000).await;
        let remote = fixture.remote_log().await;
        fixture.inner.memory.pools().for_each(|(_, pool)| pool.set_capacity(capacity));
        let latency = Duration::from_secs(1);
        fixture.store.set_faults(Faults { latency: latency..latency, ..Faults::default() });
        let (pool, mut peak) = (fixture.inner.memory.pool(Purpose::Downloads), 0);
        let plans = Vec::from_iter((0..8).map(|segment| plan(Offset(segment * 30), 1)));
        let mut reads = pin!(join_all(plans.iter().map(|plan| fixture.inner.read(
            &remote,
            plan,
            ReadEnd::NONE
        ))));
        let observed = std::future::poll_fn(|context| {
            peak = pool.usage().used.max(peak);
            reads.as_mut().poll(context)
        });
        assert!(fixture.drive(observed).await.into_iter().all(|read| !read.unwrap().is_empty()));
        let block = fixture.log.len() / 8;
        assert!((block..=capacity.max(block)).contains(&peak), "{peak} of {capacity}");
        assert!(fixture.read_all(&remote, 1 << 20).await.0 == fixture.log);
        assert_eq!(pool.usage().used, 0);
    }
}

#[tokio::test]
async fn a_reader_keeps_a_block_in_memory_only_if_the_pool_has_room() {
    for (capacity, is_kept) in [(0, false), (1 << 20, true)] {
        let mut fixture = Fixture::new(&[]);
        fixture.fill(1, 10, 1_000).await;
        let pool = fixture.inner.memory.pool(Purpose::RemoteCache);
        pool.set_capacity(capacity);
        let layout = fixture.inner.layout(fixture.list.newest[0].clone());
        let layout = fixture.drive(layout).await.unwrap();
        let block = fixture.inner.fetch(&layout, 0..layout.segment.bytes);
        let block = fixture.drive(block).await.unwrap();
        let before = pool.usage().used;
        drop(block);
        assert_eq!(before - pool.usage().used, if is_kept { fixture.log.len() } else { 0 });
    }
}
