//! A follower hears of commits with the next entries, or a little later.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use openraft::raft::AppendEntriesRequest;
use openraft::{EmptyNode, RaftNetworkFactory, RaftNetworkV2};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::appends::{append, log_id, option, pair};
use super::nodes::*;
use crate::peer::network::ReplicaClient;
use crate::raft::TypeConfig;

type Request = AppendEntriesRequest<TypeConfig>;

/// What openraft says where nothing is new but that `index` is committed, which the follower has.
pub(super) fn news(index: u64) -> Request {
    let mut request = append(index, index);
    request.prev_log_id = Some(log_id(index));
    request.entries.clear();
    request.leader_commit = Some(log_id(index));
    request
}

/// A stream of requests that come when they are given.
pub(super) fn given() -> (mpsc::UnboundedSender<Request>, BoxStream<'static, Request>) {
    let (give, given) = mpsc::unbounded_channel();
    let next = |mut given: mpsc::UnboundedReceiver<Request>| async {
        let request = given.recv().await?;
        Some((request, given))
    };
    (give, futures_util::stream::unfold(given, next).boxed())
}

async fn client(node: &Node, telling: bool) -> ReplicaClient<FakeSource> {
    let network = node.peers.network::<FakeSource>(group_id(0));
    let mut network = if telling { network.telling_commits() } else { network };
    network.new_client(replica(2), &EmptyNode {}).await
}

#[tokio::test(start_paused = true)]
async fn news_of_a_commit_wait_for_the_next_entries_but_not_for_long() {
    let (nodes, followers) = pair(&Arc::default(), 1).await;
    let mut client = client(&nodes[0], false).await;
    let (give, requests) = given();
    let mut answers = client.stream_append(requests, option()).await.unwrap();
    let mut acked = async || answers.next().await.unwrap().unwrap().unwrap().unwrap().index;
    give.send(append(1, 1)).unwrap();
    assert_eq!(acked().await, 1);

    give.send(news(1)).unwrap();
    assert!(tokio::time::timeout(Duration::from_millis(50), acked()).await.is_err());
    give.send(append(2, 2)).unwrap();
    assert_eq!(acked().await, 2);
    assert_eq!(*followers[0].appended.lock(), [1, 2], "one request for both");

    let began = Instant::now();
    give.send(news(2)).unwrap();
    assert_eq!(acked().await, 2);
    assert_eq!(*followers[0].appended.lock(), [1, 2, 0]);
    let waited = began.elapsed();
    assert!((100..150).contains(&waited.as_millis()), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn a_group_whose_followers_act_on_commits_tells_them_at_once() {
    let (nodes, followers) = pair(&Arc::default(), 1).await;
    let mut client = client(&nodes[0], true).await;
    let (give, requests) = given();
    let mut answers = client.stream_append(requests, option()).await.unwrap();
    give.send(append(1, 1)).unwrap();
    answers.next().await.unwrap().unwrap().unwrap();
    let began = Instant::now();
    give.send(news(1)).unwrap();
    answers.next().await.unwrap().unwrap().unwrap();
    assert_eq!(*followers[0].appended.lock(), [1, 0]);
    assert!(began.elapsed() < Duration::from_millis(20), "{:?}", began.elapsed());
}

/// The answer to entries must not count as one to news that were made meanwhile: the leader would believe
/// that it was heard later than it was.
#[tokio::test(start_paused = true)]
async fn nothing_is_asked_for_while_an_answer_is_awaited_and_nothing_is_to_be_sent() {
    let (nodes, followers) = pair(&Arc::default(), 1).await;
    let mut leader = fake(1, &[1, 2]);
    leader.last_index = Some(1);
    nodes[0].groups.insert(group_id(0), Arc::new(leader));
    followers[0].answering.send_replace(false);
    let mut client = client(&nodes[0], false).await;
    let (give, requests) = given();
    let mut answers = client.stream_append(requests, option()).await.unwrap();
    give.send(append(1, 1)).unwrap();
    let waiting = tokio::time::timeout(Duration::from_millis(50), answers.next());
    assert!(waiting.await.is_err());
    give.send(news(1)).unwrap();
    let waiting = tokio::time::timeout(Duration::from_millis(50), answers.next());
    assert!(waiting.await.is_err());
    followers[0].answering.send_replace(true);
    answers.next().await.unwrap().unwrap().unwrap();
    assert_eq!(*followers[0].appended.lock(), [1], "the news were not taken before the answer");
}
