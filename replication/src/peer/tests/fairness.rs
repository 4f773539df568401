//! Tests that busy groups do not delay others on a slow link. The clock is simulated.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use openraft::RaftNetworkV2;
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use ottla_storage::disk_queue::{Waiter, Writer};
use ottla_storage::flush::FlushCoordinator;
use ottla_storage::fs::{SimFileSystem, SimOptions};
use ottla_storage::log_dir::DirHealth;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::appends::{append, client, option, pair};
use super::fixture::*;
use crate::dir_handle::LogDirHandle;
use crate::model::{Batch, Payload, TypeConfig, Vote};

/// Each connection carries 16 MB/s.
pub(super) const SLOW: LinkCondition = LinkCondition::Delayed(Duration::from_millis(1));

pub(super) fn sized(index: u64, bytes: usize) -> AppendEntriesRequest<TypeConfig> {
    let mut request = append(index, index);
    request.entries[0].payload = Payload::Batch(Batch::Received(vec![0; bytes].into()));
    request
}

/// Sends appends of these sizes, and checks that the last is acknowledged.
pub(super) async fn send(node: &Node, group: i32, sizes: Vec<usize>) -> JoinHandle<()> {
    let (mut client, count) = (client(node, group, 2).await, sizes.len() as u64);
    tokio::spawn(async move {
        let requests =
            futures_util::stream::iter((1..).zip(sizes).map(|(at, bytes)| sized(at, bytes)));
        let mut responses: Vec<_> =
            client.stream_append(requests, option()).await.unwrap().collect().await;
        assert_eq!(responses.pop().unwrap().unwrap().unwrap().unwrap().index, count);
    })
}

#[tokio::test(start_paused = true)]
async fn retries_carry_no_batches_while_the_replica_has_not_started() {
    let net: Arc<Net> = Arc::default();
    let (nodes, _) = pair(&net, 1).await;
    let mut client = client(&nodes[0], 5, 2).await;
    for _retry in 0..10 {
        assert!(client.append_entries(sized(1, 100_000), option()).await.is_err());
    }
    assert_eq!(nodes[0].peers.traffic().bytes_out / 100_000, 1);
}

#[tokio::test(start_paused = true)]
async fn small_and_medium_appends_overtake_a_backlog() {
    let net: Arc<Net> = Arc::default();
    let (nodes, followers) = pair(&net, 13).await;
    net.set(1, 2, SLOW);
    let mut busy = Vec::new();
    for group in 1..13 {
        busy.push(send(&nodes[0], group, vec![256 << 10; 40]).await);
    }
    wait_until("a backlog", || followers[1].bytes.load(Ordering::Relaxed) > 1 << 20).await;
    // The backlog is worth more than a second.
    for (bytes, millis) in [(100, 10), (100 << 10, 300)] {
        let began = Instant::now();
        send(&nodes[0], 0, vec![bytes]).await.await.unwrap();
        assert!(began.elapsed().as_millis() < millis, "{bytes} bytes: {:?}", began.elapsed());
    }
    for stream in busy {
        stream.await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_vote_does_not_wait_for_a_connection_that_is_full_of_appends() {
    let (nodes, followers) = pair(&Arc::default(), 21).await;
    // No other connection can be opened, and no append is answered, as on a saturated disk.
    nodes[0].book.0.lock().clear();
    let mut busy = Vec::new();
    for (group, follower) in (0..).zip(&followers).skip(1) {
        follower.responding.send_replace(false);
        busy.push(send(&nodes[0], group, vec![2_000_000]).await);
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    let request = VoteRequest::new(Vote::new(7, replica(1)), None);
    let began = Instant::now();
    let response = client(&nodes[0], 0, 2).await.vote(request, option()).await;
    assert!(response.unwrap().vote_granted && began.elapsed() < Duration::from_millis(10));
    assert!(followers.iter().skip(1).any(|one| one.appended.lock().is_empty()), "it is not full");
    busy.iter().for_each(JoinHandle::abort);
}

#[tokio::test(start_paused = true)]
async fn appends_keep_their_order_when_they_change_the_connection() {
    let net: Arc<Net> = Arc::default();
    let (nodes, followers) = pair(&net, 12).await;
    nodes[0].peers.set_append_connections(2);
    net.set(1, 2, SLOW);
    let sizes: Vec<usize> = (1..200).map(|at| if at % 50 == 0 { 500_000 } else { 100 }).collect();
    for (group, follower) in (0..).zip(&followers) {
        send(&nodes[0], group, sizes.clone()).await.await.unwrap();
        assert!(follower.appended.lock().is_sorted(), "{:?}", follower.appended.lock());
        assert_eq!(follower.bytes.load(Ordering::Relaxed), sizes.iter().sum::<usize>());
    }
    assert_eq!(net.dialled.load(Ordering::Relaxed), 6 + 2);
}

#[tokio::test(start_paused = true)]
async fn large_appends_use_the_request_connection_if_no_other_can_be_opened() {
    let (nodes, _followers) = pair(&Arc::default(), 1).await;
    nodes[0].book.0.lock().clear();
    let began = Instant::now();
    for _ in 0..10 {
        send(&nodes[0], 0, vec![500_000; 3]).await.await.unwrap();
    }
    assert!(began.elapsed() < Duration::from_secs(1), "only the first append waits");
}

fn disk_with_limit(unsynced_bytes: u64) -> LogDirHandle {
    let fs = Arc::new(SimFileSystem::new(1, SimOptions::default()));
    let (flusher, health) = (FlushCoordinator::inline(fs, "/".into()), DirHealth::new("/".into()));
    flusher.disk_queue().fix_limit(Some(unsynced_bytes));
    LogDirHandle { flusher, health: Arc::new(health), failure_signal: Arc::default() }
}

#[tokio::test(start_paused = true)]
async fn a_voter_passes_the_producers_that_have_filled_its_disk_and_a_new_replica_does_not() {
    for is_voter in [true, false] {
        let ((nodes, followers), disk) = (pair(&Arc::default(), 1).await, disk_with_limit(100));
        followers[0].is_voter.store(is_voter, Ordering::Relaxed);
        *followers[0].busy_disk.lock() = Some(disk.clone());
        let _admitted =
            disk.flusher.disk_queue().enqueue(Writer::Producer { compacted_bytes: 0 }, 100);
        let began = Instant::now();
        send(&nodes[0], 0, vec![300_000]).await.await.unwrap();
        assert_eq!(began.elapsed() < Waiter::RECHECK_INTERVAL, is_voter, "{:?}", began.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn large_appends_wait_in_order_for_a_disk_that_is_behind_and_small_ones_go_on() {
    let net: Arc<Net> = Arc::default();
    let (nodes, followers) = pair(&net, 2).await;
    let disk = disk_with_limit(0);
    followers.iter().for_each(|follower| *follower.busy_disk.lock() = Some(disk.clone()));
    let began = Instant::now();
    let large = send(&nodes[0], 1, vec![300_000; 8]).await;
    wait_until("a waiting append", || disk.flusher.disk_queue().status().waits > 0).await;
    send(&nodes[0], 0, vec![100]).await.await.unwrap();
    assert!(followers[1].appended.lock().is_empty());
    // It would fail if the leader took the waiting heartbeats for a dead connection.
    large.await.unwrap();
    assert!(began.elapsed() >= Duration::from_secs(16), "each one waits until its timeout");
    assert_eq!(*followers[1].appended.lock(), [1, 2, 3, 4, 5, 6, 7, 8]);
}
