//! Tests that a spare follower gets small appends in batches, but at once when a commit needs it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use openraft::RaftNetworkV2;
use ottla_protocol::model::NodeId;
use tokio::time::{Instant, sleep, timeout};

use super::appends::{append, client, log_id, option, pair};
use super::commit_notify::{commit_notification, request_channel};
use super::fixture::*;

const RECORDS: u64 = 100;

/// Node 1 sends node 2 a record every 3 ms, which commits at once if `commits` returns true. Returns the
/// number of appends that node 2 received, and the delay of each record.
async fn replicate_records(
    preference: &[i32],
    commits: impl Fn(u64) -> bool,
) -> (usize, Vec<Duration>) {
    let (nodes, followers) = pair(&Arc::default(), 1).await;
    let leader = FakeGroup { in_sync: [1, 2, 3].map(NodeId).to_vec(), ..fake_group(1, preference) };
    leader.set_leader(1, 1);
    nodes[0].groups.insert(group_id(0), Arc::new(leader));
    // Wait until the leader has announced its ISR.
    sleep(Duration::from_secs(1)).await;
    let mut client = client(&nodes[0], 0, 2).await;
    let (sender, requests) = request_channel();
    let mut responses = client.stream_append(requests, option()).await.unwrap();
    let (mut made, mut delays, mut committed) = (Vec::new(), Vec::new(), None);
    for index in 1..=RECORDS + 10 {
        if index <= RECORDS {
            let mut request = append(index, index);
            request.leader_commit = committed;
            sender.send(request).unwrap();
            made.push(Instant::now());
            if commits(index) {
                committed = Some(log_id(index));
                sender.send(commit_notification(index)).unwrap();
            }
        }
        let _time_is_up = timeout(Duration::from_millis(3), async {
            while let Some(response) = responses.next().await {
                let has = response.unwrap().unwrap().unwrap().index as usize;
                delays.extend(made[delays.len()..has].iter().map(Instant::elapsed));
            }
        })
        .await;
    }
    assert_eq!(delays.len() as u64, RECORDS);
    let bytes = followers[0].bytes.load(std::sync::atomic::Ordering::Relaxed);
    assert_eq!(bytes as u64, RECORDS * u64::from(BATCH_BYTES), "each batch was received once");
    let appends = followers[0].appended.lock().iter().filter(|first| **first > 0).count();
    (appends, delays)
}

#[tokio::test(start_paused = true)]
async fn the_spare_follower_gets_batches_within_the_linger_time() {
    let (appends, delays) = replicate_records(&[1, 3, 2], |_| true).await;
    assert!((18..30).contains(&appends), "{appends} appends");
    assert!(delays.iter().all(|delays| delays.as_millis() <= 21), "{delays:?}");
}

#[tokio::test(start_paused = true)]
async fn the_next_leader_candidate_gets_each_record_at_once() {
    let (appends, delays) = replicate_records(&[1, 2, 3], |_| true).await;
    assert_eq!((appends as u64, delays.iter().max()), (RECORDS, Some(&Duration::ZERO)));
}

#[tokio::test(start_paused = true)]
async fn an_uncommitted_record_is_not_held_for_batching() {
    let (_, delays) = replicate_records(&[1, 3, 2], |index| index < 50).await;
    let (before, after) = delays.split_at(49);
    assert!(before.iter().any(|delays| delays.as_millis() > 10), "{before:?}");
    assert!(after.iter().all(|delays| delays.as_millis() <= 3), "{after:?}");
    assert!(after.iter().filter(|delays| !delays.is_zero()).count() <= 3, "{after:?}");
}
