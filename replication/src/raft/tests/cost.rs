//! Tests the memory, tasks and wake-ups of an idle group.

use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use super::cluster::simulate;
use super::network::{Factory, Net};
use crate::raft::Group;

/// Bytes of memory that the process holds.
fn resident() -> u64 {
    let text = std::fs::read_to_string("/proc/self/statm").unwrap();
    let pages: u64 = text.split(' ').nth(1).unwrap().parse().unwrap();
    pages * 4096
}

async fn start(net: &Net) -> Arc<Group> {
    let parts = super::suite::parts();
    let me = parts.replica;
    Group::start_with_network(parts, Factory { net: net.clone(), me }).await.unwrap()
}

/// Memory is measured per process, so this test runs in its own.
#[test]
fn an_idle_replica_costs_a_bounded_number_of_tasks_and_bytes() {
    const ALONE: &str = "OTTLA_TEST_ALONE";
    if std::env::var_os(ALONE).is_some() {
        return simulate(count_tasks_and_bytes());
    }
    let (_, here) = module_path!().split_once("::").unwrap();
    let name = format!("{here}::an_idle_replica_costs_a_bounded_number_of_tasks_and_bytes");
    let mut alone = Command::new(std::env::current_exe().unwrap());
    let ran = alone.args(["--exact", &name, "--nocapture"]).env(ALONE, "").output().unwrap();
    let stderr = String::from_utf8_lossy(&ran.stderr);
    assert!(ran.status.success() && stderr.contains("an idle replica: "), "{stderr}");
}

async fn count_tasks_and_bytes() {
    const GROUPS: u64 = 100;
    let mut groups = Vec::new();
    let net = Net::new(1);
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks() as u64;
    let process = resident();
    let mut before = (0, 0);
    for index in 0..GROUPS + 10 {
        if index == 10 {
            before = (resident(), tasks());
            // The one-time cost of the first group. openraft's own histograms would take 26 MB.
            let first = before.0.saturating_sub(process);
            assert!(first <= 16 << 20, "{first} bytes for the first groups");
        }
        groups.push(start(&net).await);
    }
    let bytes = resident().saturating_sub(before.0) / GROUPS;
    let tasks = (tasks() - before.1) / GROUPS;
    eprintln!("an idle replica: {tasks} tasks, {bytes} bytes with its log and journal in memory");
    // openraft's tasks form one task group.
    assert!(tasks <= 1, "{tasks} tasks");
    assert!(bytes <= 64 << 10, "{bytes} bytes");
}

#[test]
fn an_idle_replica_never_wakes() {
    simulate(async {
        let _group = start(&Net::new(1)).await;
        let parked = || tokio::runtime::Handle::current().metrics().worker_park_count(0);
        tokio::time::sleep(Duration::from_secs(10)).await;
        let before = parked();
        tokio::time::sleep(Duration::from_secs(3_600)).await;
        let woken = parked() - before;
        // The runtime itself wakes a few times during such a long sleep.
        assert!(woken < 60, "woken {woken} times in an hour");
    });
}
