//! Contract tests for every object store: memory, a directory, and the comma-separated addresses in
//! `OTTLA_TEST_STORES`. `tests/compat/objects` sets that variable to a real S3 server.

#![allow(clippy::unwrap_used, reason = "this file has only test code")]

use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use ottla_authentication::HostEnv;
use ottla_config::Secret;
use ottla_object_store::memory::MemoryStore;
use ottla_object_store::{
    LIST_PAGE_MAX, ObjectStore, StoreErrorKind, StoreOptions, UploadSource, open,
};
use ottla_platform::clock::SystemClock;
use ottla_platform::host::Host;
use tokio::sync::oneshot;

const STORES_VARIABLE: &str = "OTTLA_TEST_STORES";
/// More than two parts of an upload.
const LARGE_BYTES: u64 = 17 << 20;

/// Generates a large object without holding it in memory.
struct LargeObject {
    remaining: u64,
    declared: u64,
    fails: bool,
}

impl LargeObject {
    const fn new(bytes: u64) -> Self {
        Self { remaining: bytes, declared: bytes, fails: false }
    }
}

/// The byte at a position of a [`LargeObject`] object.
fn byte(at: u64) -> u8 {
    (at ^ (at >> 8) ^ (at >> 16)) as u8
}

#[async_trait]
impl UploadSource for LargeObject {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        let at = self.declared - self.remaining;
        if self.fails && at > LARGE_BYTES / 2 {
            return Err(io::Error::other("the disk is gone"));
        }
        let len = self.remaining.min(1_500_000);
        self.remaining -= len;
        Ok((len > 0).then(|| (at..at + len).map(byte).collect()))
    }

    fn bytes(&self) -> u64 {
        self.declared
    }
}

fn host_env() -> HostEnv {
    HostEnv { clock: SystemClock::shared(), host: Host::System }
}

async fn small_objects(store: &dyn ObjectStore) {
    store.put_small("a/one", Bytes::from_static(b"0123456789")).await.unwrap();
    assert_eq!(store.size("a/one").await, Ok(Some(10)));
    assert_eq!(store.get("a/one", 3..6).await.as_deref(), Ok(&b"345"[..]));
    assert_eq!(store.get("a/one", 4..4).await.as_deref(), Ok(&b""[..]));
    store.put_small("a/one", Bytes::from_static(b"again")).await.unwrap();
    assert_eq!(store.get_small("a/one").await.as_deref(), Ok(&b"again"[..]));
    store.put_small("a/none", Bytes::new()).await.unwrap();
    assert_eq!(store.get_small("a/none").await.as_deref(), Ok(&b""[..]));
    assert!(store.get_small("a/two").await.unwrap_err().is_not_found());
    assert!(store.get("a/two", 0..1).await.unwrap_err().is_not_found());
    assert_eq!(store.size("a/two").await, Ok(None));
}

async fn only_the_first_creates(store: &dyn ObjectStore) {
    assert_eq!(store.create("b/owner", Bytes::from_static(b"me")).await, Ok(true));
    assert_eq!(store.create("b/owner", Bytes::from_static(b"you")).await, Ok(false));
    assert_eq!(store.get_small("b/owner").await.as_deref(), Ok(&b"me"[..]));
}

async fn large_objects(store: &dyn ObjectStore) {
    store.put("c/long", &mut LargeObject::new(LARGE_BYTES)).await.unwrap();
    assert_eq!(store.size("c/long").await, Ok(Some(LARGE_BYTES)));
    let from = (8 << 20) - 500;
    let part = store.get("c/long", from..from + 1_000).await.unwrap();
    assert!(part.iter().zip(from..).all(|(found, at)| *found == byte(at)) && part.len() == 1_000);
    assert_eq!(store.get("c/long", LARGE_BYTES - 3..LARGE_BYTES).await.unwrap().len(), 3);
    let stream = store.get_stream("c/long", 5..LARGE_BYTES).await.unwrap();
    let streamed = stream.try_collect::<Vec<_>>().await.unwrap().concat();
    assert!(streamed.iter().copied().eq((5..LARGE_BYTES).map(byte)));
    // A failed upload leaves nothing behind, visible or not.
    let mut failing = LargeObject { fails: true, ..LargeObject::new(LARGE_BYTES) };
    let error = store.put("c/failed", &mut failing).await.unwrap_err();
    assert_eq!(error.kind, StoreErrorKind::Source, "{error}");
    let mut short = LargeObject { remaining: LARGE_BYTES - 1, ..LargeObject::new(LARGE_BYTES) };
    assert_eq!(store.put("c/failed", &mut short).await.unwrap_err().kind, StoreErrorKind::Source);
    assert_eq!(store.size("c/failed").await, Ok(None));
}

async fn lists(store: &dyn ObjectStore) {
    let names = ["d-x/1", "d/00", "d/1/2", "d/1/3", "d/10", "e1"];
    for name in names {
        store.put_small(name, Bytes::from_static(b"found")).await.unwrap();
    }
    let find = async |prefix, after| {
        let found = store.list(prefix, after).await.unwrap();
        found.into_iter().map(|found| found.name).collect::<Vec<_>>()
    };
    assert_eq!(find("d", None).await, names[..5]);
    assert_eq!(find("d/", None).await, names[1..5]);
    assert_eq!(find("d/", Some("d/1/2")).await, names[3..5]);
    assert_eq!(find("d/1", Some("d/1/3")).await, names[4..5]);
    assert_eq!(find("d/10", None).await, ["d/10"], "a whole name is a prefix too");
    assert!(find("d/10", Some("d/10")).await.is_empty());
    assert!(find("f", None).await.is_empty());
    let found = store.list("e", None).await.unwrap();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let written = Duration::from_millis(found[0].written.get().unsigned_abs());
    assert_eq!(found[0].bytes, 5);
    assert!(now.abs_diff(written) < Duration::from_secs(600), "{written:?}");
}

async fn long_lists(store: &Arc<dyn ObjectStore>) {
    let name = |number| format!("g/{number:04}");
    let mut writing = tokio::task::JoinSet::new();
    for first in 0..8 {
        let store = Arc::clone(store);
        writing.spawn(async move {
            for number in (first..LIST_PAGE_MAX + 5).step_by(8) {
                store.put_small(&name(number), Bytes::new()).await.unwrap();
            }
        });
    }
    writing.join_all().await;
    let found = store.list("g/", None).await.unwrap();
    assert_eq!(
        (found.len(), &found[LIST_PAGE_MAX - 1].name),
        (LIST_PAGE_MAX, &name(LIST_PAGE_MAX - 1))
    );
    let rest = store.list("g/", Some(&name(LIST_PAGE_MAX - 1))).await.unwrap();
    assert_eq!(rest.len(), 5);
}

async fn deletions(store: &dyn ObjectStore) {
    store.delete("a/one").await.unwrap();
    store.delete("a/one").await.unwrap();
    assert_eq!(store.size("a/one").await, Ok(None));
    store.abort_and_delete("a/none").await.unwrap();
    store.abort_and_delete("a/none").await.unwrap();
    assert_eq!(store.size("a/none").await, Ok(None));
}

async fn every_case(store: Arc<dyn ObjectStore>) {
    small_objects(&*store).await;
    only_the_first_creates(&*store).await;
    large_objects(&*store).await;
    lists(&*store).await;
    deletions(&*store).await;
    long_lists(&store).await;
}

/// A source that stalls halfway, and signals when it does.
struct StalledSource(LargeObject, Option<oneshot::Sender<()>>);

#[async_trait]
impl UploadSource for StalledSource {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        // Stall after the first part, which is in flight or stored.
        if self.0.declared - self.0.remaining > LARGE_BYTES / 2 {
            self.1.take().map(|stalled| stalled.send(()));
            std::future::pending::<()>().await;
        }
        self.0.next().await
    }

    fn bytes(&self) -> u64 {
        self.0.declared
    }
}

/// Simulates a crash during an upload, which leaves parts behind. `tests/compat/objects` checks that they are
/// removed.
async fn crash_during_upload(address: &str, prefix: &str) {
    let (address, own) = (address.to_owned(), prefix.to_owned());
    let dies = move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let store =
                open(StoreOptions { prefix: &own, ..StoreOptions::new(&address) }, &host_env())
                    .unwrap();
            let (notify, stalled) = oneshot::channel();
            let mut stuck = StalledSource(LargeObject::new(LARGE_BYTES), Some(notify));
            tokio::select! {
                _ = store.put("c/died", &mut stuck) => panic!("the stalled upload completed"),
                stalled = stalled => stalled.unwrap(),
            }
        });
        // Shutting down the runtime also cancels the upload's own cleanup.
        runtime.shutdown_background();
    };
    tokio::task::spawn_blocking(dies).await.unwrap();
}

/// Checks the errors that a server returns for wrong settings.
async fn error_responses(address: &str) {
    let credentials = [
        ("aws_access_key_id", Secret::new("nobody")),
        ("aws_secret_access_key", Secret::new("nothing")),
    ];
    let options = StoreOptions { credentials: &credentials, ..StoreOptions::new(address) };
    let found = open(options, &host_env()).unwrap().list("", None).await.map(|found| found.len());
    assert_eq!(
        found.as_ref().map_err(|error| error.kind),
        Err(StoreErrorKind::Credentials),
        "{found:?}"
    );
    let elsewhere = address.replacen("//", "//no-such-", 1);
    let store = open(StoreOptions::new(&elsewhere), &host_env()).unwrap();
    let error = store.list("", None).await.unwrap_err();
    assert_eq!(error.kind, StoreErrorKind::NoSuchBucket, "{error}");
    let error = store.put_small("a", Bytes::from_static(b"a")).await.unwrap_err();
    assert_eq!(error.kind, StoreErrorKind::NoSuchBucket, "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_store_meets_the_contract() {
    every_case(Arc::new(MemoryStore::new(SystemClock::shared(), 1))).await;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_str().unwrap();
    every_case(open(StoreOptions::new(&format!("file://{path}")), &host_env()).unwrap()).await;
    for address in std::env::var(STORES_VARIABLE)
        .unwrap_or_default()
        .split(',')
        .filter(|name| !name.is_empty())
    {
        let prefix = format!("run-{}/", std::process::id());
        let options = StoreOptions { prefix: &prefix, ..StoreOptions::new(address) };
        let store = open(options, &host_env()).unwrap();
        every_case(Arc::clone(&store)).await;
        crash_during_upload(address, &prefix).await;
        store.abort_and_delete("c/died").await.unwrap();
        error_responses(address).await;
        println!("{address}: ok");
    }
}

#[tokio::test]
async fn a_missing_directory_is_not_created() {
    let dir = tempfile::tempdir().unwrap();
    let address = format!("file://{}/mount", dir.path().display());
    let error = open(StoreOptions::new(&address), &host_env()).unwrap_err();
    assert_eq!(error.kind, StoreErrorKind::NoSuchBucket, "{error}");
    assert!(!dir.path().join("mount").exists());
}
