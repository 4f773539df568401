//! What every object store has to do, asked of each that is there: memory, a folder, and those whose addresses
//! `OTTLA_TEST_STORES` has, with commas between them. `tests/compat/objects` names a real S3 server there.

#![allow(clippy::unwrap_used, reason = "all of it is a test")]

use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use ottla_config::Secret;
use ottla_gate::Machine;
use ottla_objects::memory::MemoryStore;
use ottla_objects::{Access, FOUND_MAX, ObjectStore, Parts, Trouble, open};
use ottla_platform::clock::SystemClock;
use ottla_platform::host::Host;
use tokio::sync::oneshot;

const NAMED: &str = "OTTLA_TEST_STORES";
/// More than two parts of an upload.
const LONG: u64 = 17 << 20;

/// Pieces of an object that is nowhere whole.
struct Long {
    left: u64,
    said: u64,
    fails: bool,
}

impl Long {
    const fn new(bytes: u64) -> Self {
        Self { left: bytes, said: bytes, fails: false }
    }
}

/// The byte at a place of a [`Long`] object.
fn byte(at: u64) -> u8 {
    (at ^ (at >> 8) ^ (at >> 16)) as u8
}

#[async_trait]
impl Parts for Long {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        let at = self.said - self.left;
        if self.fails && at > LONG / 2 {
            return Err(io::Error::other("the disk is gone"));
        }
        let len = self.left.min(1_500_000);
        self.left -= len;
        Ok((len > 0).then(|| (at..at + len).map(byte).collect()))
    }

    fn bytes(&self) -> u64 {
        self.said
    }
}

fn machine() -> Machine {
    Machine { clock: SystemClock::shared(), host: Host::System }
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
    assert!(store.get_small("a/two").await.unwrap_err().is_absent());
    assert!(store.get("a/two", 0..1).await.unwrap_err().is_absent());
    assert_eq!(store.size("a/two").await, Ok(None));
}

async fn only_the_first_creates(store: &dyn ObjectStore) {
    assert_eq!(store.create("b/owner", Bytes::from_static(b"me")).await, Ok(true));
    assert_eq!(store.create("b/owner", Bytes::from_static(b"you")).await, Ok(false));
    assert_eq!(store.get_small("b/owner").await.as_deref(), Ok(&b"me"[..]));
}

async fn long_objects(store: &dyn ObjectStore) {
    store.put("c/long", &mut Long::new(LONG)).await.unwrap();
    assert_eq!(store.size("c/long").await, Ok(Some(LONG)));
    let from = (8 << 20) - 500;
    let part = store.get("c/long", from..from + 1_000).await.unwrap();
    assert!(part.iter().zip(from..).all(|(found, at)| *found == byte(at)) && part.len() == 1_000);
    assert_eq!(store.get("c/long", LONG - 3..LONG).await.unwrap().len(), 3);
    let flow = store.flow("c/long", 5..LONG).await.unwrap();
    let flowed = flow.try_collect::<Vec<_>>().await.unwrap().concat();
    assert!(flowed.iter().copied().eq((5..LONG).map(byte)));
    // What fails leaves nothing, whether it is seen or not.
    let mut failing = Long { fails: true, ..Long::new(LONG) };
    let error = store.put("c/failed", &mut failing).await.unwrap_err();
    assert_eq!(error.trouble, Trouble::Source, "{error}");
    let mut short = Long { left: LONG - 1, ..Long::new(LONG) };
    assert_eq!(store.put("c/failed", &mut short).await.unwrap_err().trouble, Trouble::Source);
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
            for number in (first..FOUND_MAX + 5).step_by(8) {
                store.put_small(&name(number), Bytes::new()).await.unwrap();
            }
        });
    }
    writing.join_all().await;
    let found = store.list("g/", None).await.unwrap();
    assert_eq!((found.len(), &found[FOUND_MAX - 1].name), (FOUND_MAX, &name(FOUND_MAX - 1)));
    let rest = store.list("g/", Some(&name(FOUND_MAX - 1))).await.unwrap();
    assert_eq!(rest.len(), 5);
}

async fn deletions(store: &dyn ObjectStore) {
    store.delete("a/one").await.unwrap();
    store.delete("a/one").await.unwrap();
    assert_eq!(store.size("a/one").await, Ok(None));
    store.clear("a/none").await.unwrap();
    store.clear("a/none").await.unwrap();
    assert_eq!(store.size("a/none").await, Ok(None));
}

async fn every_case(store: Arc<dyn ObjectStore>) {
    small_objects(&*store).await;
    only_the_first_creates(&*store).await;
    long_objects(&*store).await;
    lists(&*store).await;
    deletions(&*store).await;
    long_lists(&store).await;
}

/// An object of which no more comes; it tells when that is so.
struct Stuck(Long, Option<oneshot::Sender<()>>);

#[async_trait]
impl Parts for Stuck {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        // Behind the first part, which is on its way or there.
        if self.0.said - self.0.left > LONG / 2 {
            self.1.take().map(|told| told.send(()));
            std::future::pending::<()>().await;
        }
        self.0.next().await
    }

    fn bytes(&self) -> u64 {
        self.0.said
    }
}

/// A process that dies in the middle leaves parts behind. `tests/compat/objects` looks whether they are gone.
async fn parts_of_the_dead_are_cleared(address: &str, prefix: &str) {
    let (address, own) = (address.to_owned(), prefix.to_owned());
    let dies = move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let store = open(Access { prefix: &own, ..Access::to(&address) }, &machine()).unwrap();
            let (tell, told) = oneshot::channel();
            let mut stuck = Stuck(Long::new(LONG), Some(tell));
            tokio::select! {
                _ = store.put("c/died", &mut stuck) => panic!("there is no more of it"),
                told = told => told.unwrap(),
            }
        });
        // What it would have cleared away itself ends with it.
        runtime.shutdown_background();
    };
    tokio::task::spawn_blocking(dies).await.unwrap();
}

/// What a server has against wrong settings, in words.
async fn refusals(address: &str) {
    let credentials = [
        ("aws_access_key_id", Secret::new("nobody")),
        ("aws_secret_access_key", Secret::new("nothing")),
    ];
    let access = Access { credentials: &credentials, ..Access::to(address) };
    let found = open(access, &machine()).unwrap().list("", None).await.map(|found| found.len());
    assert_eq!(found.as_ref().map_err(|error| error.trouble), Err(Trouble::Key), "{found:?}");
    let elsewhere = address.replacen("//", "//no-such-", 1);
    let store = open(Access::to(&elsewhere), &machine()).unwrap();
    let error = store.list("", None).await.unwrap_err();
    assert_eq!(error.trouble, Trouble::Bucket, "{error}");
    let error = store.put_small("a", Bytes::from_static(b"a")).await.unwrap_err();
    assert_eq!(error.trouble, Trouble::Bucket, "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_store_keeps_its_word() {
    every_case(Arc::new(MemoryStore::new(SystemClock::shared(), 1))).await;
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().to_str().unwrap();
    every_case(open(Access::to(&format!("file://{path}")), &machine()).unwrap()).await;
    for address in std::env::var(NAMED).unwrap_or_default().split(',').filter(|it| !it.is_empty()) {
        let prefix = format!("run-{}/", std::process::id());
        let access = Access { prefix: &prefix, ..Access::to(address) };
        let store = open(access, &machine()).unwrap();
        every_case(Arc::clone(&store)).await;
        parts_of_the_dead_are_cleared(address, &prefix).await;
        store.clear("c/died").await.unwrap();
        refusals(address).await;
        println!("{address}: ok");
    }
}

#[tokio::test]
async fn a_folder_that_is_not_there_is_not_made() {
    let folder = tempfile::tempdir().unwrap();
    let address = format!("file://{}/mount", folder.path().display());
    let error = open(Access::to(&address), &machine()).unwrap_err();
    assert_eq!(error.trouble, Trouble::Bucket, "{error}");
    assert!(!folder.path().join("mount").exists());
}
