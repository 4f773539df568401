//! Tests each injected fault as a client of the store observes it.

use std::sync::Arc;

use futures_util::poll;
use ottla_platform::clock::ManualClock;

use super::*;

fn store() -> (Arc<ManualClock>, MemoryStore) {
    let clock = Arc::new(ManualClock::default());
    (Arc::clone(&clock), MemoryStore::new(clock, 7))
}

struct MockSource(Vec<&'static [u8]>, u64);

impl MockSource {
    fn new(buffers: &[&'static [u8]]) -> Self {
        let bytes = buffers.iter().map(|buffer| buffer.len() as u64).sum();
        Self(buffers.iter().rev().copied().collect(), bytes)
    }
}

#[async_trait]
impl UploadSource for MockSource {
    async fn next(&mut self) -> std::io::Result<Option<Bytes>> {
        Ok(self.0.pop().map(Bytes::from_static))
    }

    fn bytes(&self) -> u64 {
        self.1
    }
}

#[tokio::test]
async fn writes_and_deletes_become_visible_late() {
    let (clock, store) = store();
    let hour = Duration::from_secs(3_600);
    store.set_faults(Faults { visibility_delay: hour, ..Faults::default() });
    store.put_small("a", Bytes::from_static(b"one")).await.unwrap();
    assert!(store.get("a", 0..3).await.unwrap_err().is_not_found());
    assert_eq!((store.size("a").await, store.list("", None).await), (Ok(None), Ok(Vec::new())));
    clock.advance(hour);
    assert_eq!(&store.get("a", 1..3).await.unwrap()[..], b"ne");
    store.delete("a").await.unwrap();
    assert_eq!(store.size("a").await, Ok(Some(3)));
    clock.advance(hour);
    assert_eq!(store.size("a").await, Ok(None));
}

#[tokio::test]
async fn requests_have_latency_and_are_randomly_rejected() {
    let (clock, store) = store();
    let second = Duration::from_secs(1);
    store.set_faults(Faults { latency: second..second, ..Faults::default() });
    let mut put = std::pin::pin!(store.put_small("a", Bytes::from_static(b"one")));
    assert!(poll!(&mut put).is_pending());
    clock.advance(second);
    put.await.unwrap();
    store.set_faults(Faults { busy: 500, ..Faults::default() });
    let mut rejected = 0;
    for _ in 0..100 {
        match store.size("a").await {
            Ok(size) => assert_eq!(size, Some(3)),
            Err(error) => {
                assert!(error.is_temporary(), "{error}");
                rejected += 1;
            }
        }
    }
    assert!((30..70).contains(&rejected), "{rejected} of 100");
    store.set_faults(Faults { unavailable: true, ..Faults::default() });
    assert_eq!(store.size("a").await.unwrap_err().kind, StoreErrorKind::Unavailable);
}

#[tokio::test]
async fn response_faults_do_not_change_the_stored_object() {
    let (_, store) = store();
    store.put_small("a", Bytes::from_static(b"0123456789")).await.unwrap();
    store.set_faults(Faults { truncated: 1_000, ..Faults::default() });
    assert!(store.get("a", 0..10).await.unwrap().len() < 10);
    store.set_faults(Faults { corrupted: 1_000, ..Faults::default() });
    let garbled = store.get("a", 0..10).await.unwrap();
    assert_eq!(garbled.len(), 10);
    assert_ne!(&garbled[..], b"0123456789");
    assert_eq!(&store.peek("a").unwrap()[..], b"0123456789");
    assert_eq!(store.get_count("a"), 2);
}

#[tokio::test]
async fn a_client_pauses_at_any_step_while_others_continue() {
    let (_, store) = store();
    let other = store.new_client(8);
    store.put("a", &mut MockSource::new(&[b"on", b"e"])).await.unwrap();
    let steps = store.steps();
    assert_eq!(steps, 4, "start, two parts and the response");
    store.pause_after(steps + 2);
    let mut buffers = MockSource::new(&[b"tw", b"o"]);
    let mut put = Box::pin(store.put("b", &mut buffers));
    assert!(poll!(&mut put).is_pending());
    assert_eq!((other.size("b").await, other.unfinished()), (Ok(None), vec!["b".to_owned()]));
    // A killed client leaves an invisible upload until another client aborts it.
    drop(put);
    assert_eq!(other.unfinished(), ["b"]);
    other.abort_and_delete("b").await.unwrap();
    assert!(other.unfinished().is_empty());
    // A paused client resumes too late: its upload was aborted.
    store.pause_after(store.steps() + 1);
    let mut buffers = MockSource::new(&[b"three"]);
    let mut put = Box::pin(store.put("c", &mut buffers));
    assert!(poll!(&mut put).is_pending());
    other.abort_and_delete("c").await.unwrap();
    store.resume();
    assert!(put.await.is_err());
    assert_eq!(other.names(), ["a"]);
}

#[tokio::test]
async fn an_object_of_another_length_is_not_written() {
    let (_, store) = store();
    let mut buffers = MockSource::new(&[b"one"]);
    buffers.1 = 4;
    let error = store.put("a", &mut buffers).await.unwrap_err();
    assert_eq!(error.kind, StoreErrorKind::Source);
    assert_eq!((store.names(), store.unfinished()), (Vec::new(), Vec::new()));
}

#[tokio::test]
async fn a_full_store_rejects_writes_and_a_torn_write_keeps_a_prefix() {
    let (_, store) = store();
    store.set_faults(Faults { full: true, ..Faults::default() });
    let rejected = store.put("a", &mut MockSource::new(&[b"one"])).await.unwrap_err();
    assert_eq!(
        (rejected.kind, store.names(), store.unfinished()),
        (StoreErrorKind::Full, vec![], vec![])
    );
    store.set_faults(Faults { torn: 1_000, ..Faults::default() });
    store.put_small("a", Bytes::from_static(b"0123456789")).await.unwrap();
    let kept = store.peek("a").unwrap();
    assert!(kept.len() < 10 && b"0123456789".starts_with(&kept));
}
