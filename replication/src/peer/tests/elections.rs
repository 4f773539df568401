//! Tests the election driver: which replica campaigns when a leader fails.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::RaftNetworkV2;
use openraft::network::RPCOption;
use openraft::raft::VoteRequest;
use ottla_protocol::model::NodeId;

use super::fixture::*;
use crate::model::Vote;

/// Group `n` on all three nodes.
fn replicas(nodes: &[Node], n: i32, preference: &[i32]) -> Vec<Arc<FakeGroup>> {
    nodes
        .iter()
        .zip(1..)
        .map(|(node, id)| {
            let group = Arc::new(fake_group(id, preference));
            node.groups.insert(group_id(n), Arc::<FakeGroup>::clone(&group));
            group
        })
        .collect()
}

/// All replicas agree that `leader` leads in `epoch`.
fn set_leader(nodes: &[Node], replicas: &[Arc<FakeGroup>], leader: i32, epoch: i32) {
    for (node, group) in nodes.iter().zip(replicas) {
        group.set_leader(leader, epoch);
        node.groups.request_scan();
    }
}

fn campaign_counts(replicas: &[Arc<FakeGroup>]) -> Vec<usize> {
    replicas.iter().map(|group| group.elections.load(Ordering::Relaxed)).collect()
}

#[tokio::test(start_paused = true)]
async fn a_new_group_is_given_to_the_preferred_replica() {
    let nodes = three_nodes(&Arc::default());
    wait_connected(&nodes).await;
    let groups = replicas(&nodes, 0, &[2, 3, 1]);
    wait_until("a node campaigns", || campaign_counts(&groups).iter().sum::<usize>() > 0).await;
    assert_eq!(campaign_counts(&groups), [0, 1, 0]);
    set_leader(&nodes, &groups, 2, 1);
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(campaign_counts(&groups), [0, 1, 0]);
    let known =
        |node: &Node| node.peers.leaderships().leader(&group_id(0)).map(|claim| claim.leader);
    assert!(nodes.iter().all(|node| known(node) == Some(NodeId(2))));
}

#[tokio::test(start_paused = true)]
async fn the_next_preferred_replica_campaigns_when_the_leader_is_silent() {
    let net: Arc<Net> = Arc::default();
    let nodes = three_nodes(&net);
    wait_connected(&nodes).await;
    let groups = replicas(&nodes, 0, &[2, 3, 1]);
    set_leader(&nodes, &groups, 2, 1);
    let others = replicas(&nodes, 1, &[1, 2, 3]);
    set_leader(&nodes, &others, 1, 1);
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(campaign_counts(&groups), [0, 0, 0]);
    let began = tokio::time::Instant::now();
    net.set_both(2, 1, LinkCondition::Blackholed);
    net.set_both(2, 3, LinkCondition::Blackholed);
    wait_until("the next replica campaigns", || campaign_counts(&groups)[2] > 0).await;
    let took = began.elapsed();
    assert!(took < Duration::from_millis(1_300), "{took:?}");
    assert_eq!(campaign_counts(&groups)[0], 0);
    assert_eq!(nodes[2].peers.leaderships().leader(&group_id(0)), None);
    groups[2].set_leader(3, 2);
    nodes[2].groups.request_scan();
    let known = || nodes[0].peers.leaderships().leader(&group_id(0)).map(|claim| claim.leader);
    wait_until("the leader is known", || known() == Some(NodeId(3))).await;
    // The other group has its leader still.
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(campaign_counts(&others)[2], 0);
    assert_eq!(campaign_counts(&others)[0], 0);
}

/// The links return one by one, as their retransmissions fall due.
#[tokio::test(start_paused = true)]
async fn after_an_outage_of_all_links_the_leader_resumes_and_nobody_campaigns() {
    let net: Arc<Net> = Arc::default();
    let nodes = three_nodes(&net);
    wait_connected(&nodes).await;
    let groups = replicas(&nodes, 0, &[2, 3, 1]);
    set_leader(&nodes, &groups, 2, 1);
    tokio::time::sleep(Duration::from_secs(1)).await;
    let links = [(1, 3), (1, 2), (2, 3)];
    links.iter().for_each(|(a, b)| net.set_both(*a, *b, LinkCondition::Cut));
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(groups[1].is_paused.load(Ordering::Relaxed));
    assert_eq!(nodes[1].peers.leaderships().leader(&group_id(0)), None);
    for (a, b) in links {
        net.set_both(a, b, LinkCondition::Healthy);
        tokio::time::sleep(Duration::from_millis(1_500)).await;
    }
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(campaign_counts(&groups), [0, 0, 0]);
    for node in &nodes {
        let claim = node.peers.leaderships().leader(&group_id(0)).unwrap();
        assert_eq!((claim.leader, claim.epoch.get()), (NodeId(2), 1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_hears_from_the_leader_supports_no_candidate() {
    let net: Arc<Net> = Arc::default();
    let nodes = three_nodes(&net);
    wait_connected(&nodes).await;
    let groups = replicas(&nodes, 0, &[2, 3, 1]);
    set_leader(&nodes, &groups, 2, 4);
    tokio::time::sleep(Duration::from_secs(1)).await;
    let is_considered = async |voter, term| {
        let mut client = super::appends::client(&nodes[0], 0, voter).await;
        let request = VoteRequest::new(Vote::new(term, replica(1)), None);
        client.pre_vote(request, RPCOption::new(Duration::from_secs(1))).await.is_ok()
    };
    assert!(!is_considered(3, 5).await && !is_considered(2, 5).await);
    assert!(is_considered(3, 6).await, "the candidate has left the leader's term");
    [1, 3].into_iter().for_each(|other| net.set_both(2, other, LinkCondition::Blackholed));
    tokio::time::sleep(Duration::from_millis(750)).await;
    assert!(is_considered(3, 5).await, "the voter need not suspect the leader itself yet");
}

#[tokio::test(start_paused = true)]
async fn a_live_node_that_no_longer_leads_is_succeeded() {
    let net: Arc<Net> = Arc::default();
    let nodes = three_nodes(&net);
    wait_connected(&nodes).await;
    let groups = replicas(&nodes, 0, &[2, 3, 1]);
    set_leader(&nodes, &groups, 2, 1);
    tokio::time::sleep(Duration::from_secs(1)).await;
    // The leader's replica has stopped, as on a full disk, but its node is healthy.
    nodes[1].groups.stopped(&group_id(0), "no space left");
    wait_until("another stands", || campaign_counts(&groups)[0] + campaign_counts(&groups)[2] > 0)
        .await;
    assert_eq!(campaign_counts(&groups)[1], 0);
}

/// A broker's links connect before its groups start, and requests sent in between are lost.
#[tokio::test(start_paused = true)]
async fn resumed_groups_trigger_peer_up_and_new_ones_do_not() {
    let nodes = three_nodes(&Arc::default());
    wait_connected(&nodes).await;
    let groups = replicas(&nodes[..1], 0, &[1, 2, 3]);
    groups[0].set_leader(1, 4);
    tokio::time::sleep(Duration::from_secs(1)).await;
    let peer_ups = || groups[0].peer_ups.load(Ordering::Relaxed);
    let before = peer_ups();
    let new = Arc::new(fake_group(2, &[1, 2, 3]));
    nodes[1].groups.insert(group_id(1), Arc::<FakeGroup>::clone(&new));
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(peer_ups(), before, "nothing was sent to a new group");
    let late = Arc::new(fake_group(2, &[1, 2, 3]));
    late.set_leader(1, 4);
    nodes[1].groups.insert(group_id(0), Arc::<FakeGroup>::clone(&late));
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(peer_ups(), before + 1);
}

/// openraft's default pre-vote implementation would grant every request without sending it.
#[tokio::test(start_paused = true)]
async fn a_pre_vote_reaches_the_remote_replica() {
    let nodes = three_nodes(&Arc::default());
    wait_connected(&nodes).await;
    let _groups = replicas(&nodes, 0, &[1, 2, 3]);
    let mut client = super::appends::client(&nodes[0], 0, 2).await;
    let request = || VoteRequest::new(Vote::new(7, replica(1)), None);
    let option = || RPCOption::new(Duration::from_secs(1));
    assert!(!client.pre_vote(request(), option()).await.unwrap().vote_granted);
    assert!(client.vote(request(), option()).await.unwrap().vote_granted);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_may_not_be_elected_gets_no_vote() {
    let nodes = three_nodes(&Arc::default());
    wait_connected(&nodes).await;
    let _groups = replicas(&nodes, NOT_FOR_NODE_1, &[1, 2, 3]);
    let option = || RPCOption::new(Duration::from_secs(1));
    let mut refused = super::appends::client(&nodes[0], NOT_FOR_NODE_1, 2).await;
    let request = || VoteRequest::new(Vote::new(7, replica(1)), None);
    assert!(refused.pre_vote(request(), option()).await.is_err());
    assert!(refused.vote(request(), option()).await.is_err());
    let mut other = super::appends::client(&nodes[2], NOT_FOR_NODE_1, 2).await;
    let request = VoteRequest::new(Vote::new(7, replica(3)), None);
    assert!(other.vote(request, option()).await.unwrap().vote_granted);
}

/// Brokers create the replicas of a new topic at different times.
#[tokio::test(start_paused = true)]
async fn a_pre_vote_waits_for_the_replica_to_start() {
    let nodes = three_nodes(&Arc::default());
    wait_connected(&nodes).await;
    let mut client = super::appends::client(&nodes[0], 0, 2).await;
    let request = || VoteRequest::new(Vote::new(1, replica(1)), None);
    let option = || RPCOption::new(Duration::from_secs(4));
    let began = tokio::time::Instant::now();
    assert!(client.pre_vote(request(), option()).await.is_err(), "there is none");
    assert!(began.elapsed() < Duration::from_secs(1), "{:?}", began.elapsed());
    let groups = Arc::clone(&nodes[1].groups);
    let arriving = async {
        tokio::time::sleep(Duration::from_millis(200)).await;
        groups.insert(group_id(0), Arc::new(fake_group(2, &[1, 2, 3])));
    };
    let (asked, ()) = tokio::join!(client.pre_vote(request(), option()), arriving);
    assert_eq!(asked.unwrap().vote, request().vote);
}
