//! Checks that many clusters in one process leak no threads or file descriptors.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use ottla_client::producer::{Producer, ProducerSettings, Target};
use ottla_client::{Client, ClientOptions};
use ottla_harness::{ErrorCode, TestCluster, on};
use ottla_protocol::model::Timestamp;
use ottla_protocol::records::NewRecord;

/// How long exited threads and closed files may take to disappear from /proc.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);
const CONCURRENCY: usize = 16;

/// Runs 200 tests (or `MANY_TESTS`), 16 at a time. The process must then have as many threads and open files
/// as after the first test, which may have started permanent threads such as a runtime's.
#[test]
fn hundreds_of_clusters_leak_no_threads_or_files() {
    run_in_own_process!();
    let tests = std::env::var("MANY_TESTS").map_or(200, |tests| tests.parse().unwrap());
    one_test();
    let before = (count("task"), count("fd"));
    let begun = AtomicUsize::new(0);
    std::thread::scope(|all| {
        for _ in 0..CONCURRENCY {
            all.spawn(|| {
                while begun.fetch_add(1, Ordering::Relaxed) < tests {
                    one_test();
                }
            });
        }
    });
    let deadline = Instant::now() + CLEANUP_TIMEOUT;
    while (count("task") > before.0 || count("fd") > before.1) && Instant::now() < deadline {
        std::thread::yield_now();
    }
    let after = (count("task"), count("fd"));
    assert!(after.0 <= before.0, "threads: {} before, {} after", before.0, after.0);
    assert!(after.1 <= before.1, "open files: {} before, {} after", before.1, after.1);
}

/// Uses its own runtime, as every `#[tokio::test]` does.
#[tokio::main(flavor = "current_thread")]
async fn one_test() {
    let cluster = TestCluster::builder().topic("orders", 1).start().await.unwrap();
    let fault = cluster.fault(on("Produce").error(ErrorCode::NotLeaderOrFollower));
    let client = Client::connect(ClientOptions::to([cluster.bootstrap()])).await.unwrap();
    let mut producer = Producer::open(client, ProducerSettings::default()).await.unwrap();
    producer.add_topic("orders", 1);
    let record = NewRecord { value: Some(b"first"), ..NewRecord::at(Timestamp(0)) };
    producer.push("orders", Target::Any, record).await.unwrap();
    producer.finish().await.1.unwrap();
    assert_eq!((fault.hits(), cluster.records("orders").await.unwrap().len()), (1, 1));
}

fn count(directory: &str) -> usize {
    std::fs::read_dir(format!("/proc/self/{directory}")).unwrap().count()
}
