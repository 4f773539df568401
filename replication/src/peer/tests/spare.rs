//! A follower that no commit needs gets small appends many at once, and at once when it is needed.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use openraft::RaftNetworkV2;
use ottla_protocol::model::NodeId;
use tokio::time::{Instant, sleep, timeout};

use super::appends::{append, client, log_id, option, pair};
use super::commit_news::{given, news};
use super::nodes::*;

const RECORDS: u64 = 100;

/// Node 1 has a record for node 2 every 3 ms, which the group commits at once if `commits` says so. Gives how
/// many appends node 2 got, and how long it lacked each record.
async fn followed(preference: &[i32], commits: impl Fn(u64) -> bool) -> (usize, Vec<Duration>) {
    let (nodes, followers) = pair(&Arc::default(), 1).await;
    let leader = FakeGroup { in_sync: [1, 2, 3].map(NodeId).to_vec(), ..fake(1, preference) };
    leader.set_leader(1, 1);
    nodes[0].groups.insert(group_id(0), Arc::new(leader));
    // Until the leader has said who is in sync.
    sleep(Duration::from_secs(1)).await;
    let mut client = client(&nodes[0], 0, 2).await;
    let (give, requests) = given();
    let mut answers = client.stream_append(requests, option()).await.unwrap();
    let (mut made, mut lacked, mut committed) = (Vec::new(), Vec::new(), None);
    for index in 1..=RECORDS + 10 {
        if index <= RECORDS {
            let mut request = append(index, index);
            request.leader_commit = committed;
            give.send(request).unwrap();
            made.push(Instant::now());
            if commits(index) {
                committed = Some(log_id(index));
                give.send(news(index)).unwrap();
            }
        }
        let _time_is_up = timeout(Duration::from_millis(3), async {
            while let Some(answer) = answers.next().await {
                let has = answer.unwrap().unwrap().unwrap().index as usize;
                lacked.extend(made[lacked.len()..has].iter().map(Instant::elapsed));
            }
        })
        .await;
    }
    assert_eq!(lacked.len() as u64, RECORDS);
    let bytes = followers[0].bytes.load(std::sync::atomic::Ordering::Relaxed);
    assert_eq!(bytes as u64, RECORDS * u64::from(BATCH_BYTES), "each came once");
    let appends = followers[0].appended.lock().iter().filter(|first| **first > 0).count();
    (appends, lacked)
}

#[tokio::test(start_paused = true)]
async fn the_last_of_three_gets_many_records_at_once_and_none_late() {
    let (appends, lacked) = followed(&[1, 3, 2], |_| true).await;
    assert!((18..30).contains(&appends), "{appends} appends");
    assert!(lacked.iter().all(|lacked| lacked.as_millis() <= 21), "{lacked:?}");
}

#[tokio::test(start_paused = true)]
async fn the_one_that_would_lead_next_gets_each_at_once() {
    let (appends, lacked) = followed(&[1, 2, 3], |_| true).await;
    assert_eq!((appends as u64, lacked.iter().max()), (RECORDS, Some(&Duration::ZERO)));
}

#[tokio::test(start_paused = true)]
async fn a_record_that_is_not_committed_waits_no_longer_for_company() {
    let (_, lacked) = followed(&[1, 3, 2], |index| index < 50).await;
    let (before, after) = lacked.split_at(49);
    assert!(before.iter().any(|lacked| lacked.as_millis() > 10), "{before:?}");
    assert!(after.iter().all(|lacked| lacked.as_millis() <= 3), "{after:?}");
    assert!(after.iter().filter(|lacked| !lacked.is_zero()).count() <= 3, "{after:?}");
}
