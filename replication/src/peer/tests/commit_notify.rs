//! Tests that a follower learns of commits with the next entries, or after a short delay.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use openraft::raft::AppendEntriesRequest;
use openraft::{EmptyNode, RaftNetworkFactory, RaftNetworkV2};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::appends::{append, log_id, option, pair};
use super::fixture::*;
use crate::model::TypeConfig;
use crate::peer::network::ReplicaClient;

type Request = AppendEntriesRequest<TypeConfig>;

/// The request with which openraft reports only the commit of `index`, which the follower already has.
pub(super) fn commit_notification(index: u64) -> Request {
    let mut request = append(index, index);
    request.prev_log_id = Some(log_id(index));
    request.entries.clear();
    request.leader_commit = Some(log_id(index));
    request
}

/// A request stream that is fed through a channel.
pub(super) fn request_channel() -> (mpsc::UnboundedSender<Request>, BoxStream<'static, Request>) {
    let (sender, receiver) = mpsc::unbounded_channel();
    let next = |mut receiver: mpsc::UnboundedReceiver<Request>| async {
        let request = receiver.recv().await?;
        Some((request, receiver))
    };
    (sender, futures_util::stream::unfold(receiver, next).boxed())
}

async fn client(node: &Node, eager: bool) -> ReplicaClient<FakeSource> {
    let network = node.peers.network::<FakeSource>(group_id(0));
    let mut network = if eager { network.with_eager_commit_notify() } else { network };
    network.new_client(replica(2), &EmptyNode {}).await
}

#[tokio::test(start_paused = true)]
async fn a_commit_notification_waits_briefly_for_the_next_entries() {
    let (nodes, followers) = pair(&Arc::default(), 1).await;
    let mut client = client(&nodes[0], false).await;
    let (sender, requests) = request_channel();
    let mut responses = client.stream_append(requests, option()).await.unwrap();
    let mut acked = async || responses.next().await.unwrap().unwrap().unwrap().unwrap().index;
    sender.send(append(1, 1)).unwrap();
    assert_eq!(acked().await, 1);

    sender.send(commit_notification(1)).unwrap();
    assert!(tokio::time::timeout(Duration::from_millis(50), acked()).await.is_err());
    sender.send(append(2, 2)).unwrap();
    assert_eq!(acked().await, 2);
    assert_eq!(*followers[0].appended.lock(), [1, 2], "one request for both");

    let began = Instant::now();
    sender.send(commit_notification(2)).unwrap();
    assert_eq!(acked().await, 2);
    assert_eq!(*followers[0].appended.lock(), [1, 2, 0]);
    let waited = began.elapsed();
    assert!((500..550).contains(&waited.as_millis()), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn eager_commit_notifications_are_sent_at_once() {
    let (nodes, followers) = pair(&Arc::default(), 1).await;
    let mut client = client(&nodes[0], true).await;
    let (sender, requests) = request_channel();
    let mut responses = client.stream_append(requests, option()).await.unwrap();
    sender.send(append(1, 1)).unwrap();
    responses.next().await.unwrap().unwrap().unwrap();
    let began = Instant::now();
    sender.send(commit_notification(1)).unwrap();
    responses.next().await.unwrap().unwrap().unwrap();
    assert_eq!(*followers[0].appended.lock(), [1, 0]);
    assert!(began.elapsed() < Duration::from_millis(20), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn the_input_is_not_polled_while_only_a_response_is_pending() {
    let (nodes, followers) = pair(&Arc::default(), 1).await;
    let mut leader = fake_group(1, &[1, 2]);
    leader.last_index = Some(1);
    nodes[0].groups.insert(group_id(0), Arc::new(leader));
    followers[0].responding.send_replace(false);
    let mut client = client(&nodes[0], false).await;
    let (sender, requests) = request_channel();
    let mut responses = client.stream_append(requests, option()).await.unwrap();
    sender.send(append(1, 1)).unwrap();
    let waiting = tokio::time::timeout(Duration::from_millis(50), responses.next());
    assert!(waiting.await.is_err());
    sender.send(commit_notification(1)).unwrap();
    let waiting = tokio::time::timeout(Duration::from_millis(50), responses.next());
    assert!(waiting.await.is_err());
    followers[0].responding.send_replace(true);
    responses.next().await.unwrap().unwrap().unwrap();
    assert_eq!(
        *followers[0].appended.lock(),
        [1],
        "the commit notification waits for the response"
    );
}

#[tokio::test(start_paused = true)]
async fn commit_notifications_leave_on_a_shared_tick() {
    let (nodes, _followers) = pair(&Arc::default(), 1).await;
    let mut client = client(&nodes[0], false).await;
    let (sender, requests) = request_channel();
    let mut responses = client.stream_append(requests, option()).await.unwrap();
    let mut notified = Vec::new();
    for (index, pause_ms) in [(1, 0), (2, 13), (3, 31)] {
        tokio::time::advance(Duration::from_millis(pause_ms)).await;
        for request in [append(index, index), commit_notification(index)] {
            sender.send(request).unwrap();
            responses.next().await.unwrap().unwrap().unwrap();
        }
        notified.push(Instant::now());
    }
    let phases: Vec<_> = notified.iter().map(|at| (*at - notified[0]).as_millis() % 50).collect();
    assert_eq!(phases, [0, 0, 0]);
}
