//! Tests peer links under network faults.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::model::NodeId;
use tokio::time::Instant;

use super::fixture::*;
use crate::liveness::Liveness;
use crate::peer::PeerError;

/// Nodes without a third one that could relay.
fn two_nodes(net: &Arc<Net>) -> Vec<Node> {
    let nodes: Vec<_> = (1..=2).map(|id| start_in(net, node_spec(id))).collect();
    nodes.iter().for_each(|node| set_addresses(node, &[1, 2]));
    nodes
}

fn alive(node: &Node, other: i32) -> bool {
    node.peers.liveness(NodeId(other)) == Liveness::Alive
}

fn suspected(node: &Node, other: i32) -> bool {
    matches!(node.peers.liveness(NodeId(other)), Liveness::Suspected { .. })
}

#[tokio::test(start_paused = true)]
async fn a_cut_fails_pending_calls_and_the_link_recovers() {
    let net: Arc<Net> = Arc::default();
    let nodes = two_nodes(&net);
    wait_connected(&nodes).await;
    let group = Arc::new(fake_group(1, &[1, 2, 3]));
    nodes[0].groups.insert(group_id(0), Arc::<FakeGroup>::clone(&group));
    let call = nodes[0].peers.call(NodeId(2), NEVER, Bytes::new(), Duration::from_secs(60));
    let cut = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        net.set_both(1, 2, LinkCondition::Cut);
    };
    let began = Instant::now();
    let (ended, ()) = tokio::join!(call, cut);
    assert!(matches!(ended, Err(PeerError::Broken(_))), "{ended:?}");
    assert!(began.elapsed() < Duration::from_secs(1));
    wait_until("both suspect", || suspected(&nodes[0], 2) && suspected(&nodes[1], 1)).await;
    let refused = nodes[0].peers.call(NodeId(2), ECHO, Bytes::new(), Duration::from_secs(1)).await;
    assert!(matches!(refused, Err(PeerError::NotConnected(NodeId(2)))));

    net.set_both(1, 2, LinkCondition::Healthy);
    wait_connected(&nodes).await;
    wait_until("the group is notified", || group.peer_ups.load(Ordering::Relaxed) == 1).await;
}

/// The kernel reports no error, so only missing heartbeats reveal the failure.
#[tokio::test(start_paused = true)]
async fn a_half_open_connection_is_noticed_within_seconds() {
    let net: Arc<Net> = Arc::default();
    let nodes = two_nodes(&net);
    wait_connected(&nodes).await;
    let dialled = net.dialled.load(Ordering::Relaxed);
    let began = Instant::now();
    net.set_both(1, 2, LinkCondition::Blackholed);
    wait_until("both suspect", || suspected(&nodes[0], 2) && suspected(&nodes[1], 1)).await;
    let took = began.elapsed();
    assert!((900..1_300).contains(&took.as_millis()), "{took:?}");
    wait_until("the link is closed", || !nodes[0].peers.is_connected(NodeId(2))).await;
    assert!(began.elapsed() < Duration::from_secs(6));
    net.set_both(1, 2, LinkCondition::Healthy);
    wait_connected(&nodes).await;
    assert!(net.dialled.load(Ordering::Relaxed) > dialled);
}

#[tokio::test(start_paused = true)]
async fn a_one_way_cut_causes_suspicion() {
    let net: Arc<Net> = Arc::default();
    let nodes = two_nodes(&net);
    wait_connected(&nodes).await;
    // Traffic from node 2 to node 1 is dropped; the other direction works.
    net.set(2, 1, LinkCondition::Blackholed);
    wait_until("node 1 suspects", || suspected(&nodes[0], 2)).await;
    wait_until("node 2 suspects", || suspected(&nodes[1], 1)).await;
    net.set(2, 1, LinkCondition::Healthy);
    wait_connected(&nodes).await;
}

#[tokio::test(start_paused = true)]
async fn duplicated_bytes_close_a_connection_and_the_link_recovers() {
    let net: Arc<Net> = Arc::default();
    let nodes = two_nodes(&net);
    wait_connected(&nodes).await;
    net.set(1, 2, LinkCondition::Duplicated);
    wait_until("the connection ends", || !nodes[0].peers.is_connected(NodeId(2))).await;
    net.set(1, 2, LinkCondition::Healthy);
    wait_connected(&nodes).await;
    let answer = nodes[0].peers.call(NodeId(2), ECHO, Bytes::new(), Duration::from_secs(5)).await;
    assert_eq!(answer.unwrap(), "1 to 2: ");
}

#[tokio::test(start_paused = true)]
async fn a_slow_network_is_no_reason_for_suspicion() {
    let net: Arc<Net> = Arc::default();
    for (a, b) in [(1, 2), (1, 3), (2, 3)] {
        net.set_both(a, b, LinkCondition::Delayed(Duration::from_millis(200)));
    }
    let nodes = three_nodes(&net);
    wait_connected(&nodes).await;
    let dialled = net.dialled.load(Ordering::Relaxed);
    for _ in 0..200 {
        tokio::time::sleep(Duration::from_millis(50)).await;
        assert!((1..=3).all(|id| nodes.iter().all(|node| alive(node, id))));
    }
    assert_eq!(net.dialled.load(Ordering::Relaxed), dialled);
}

#[tokio::test(start_paused = true)]
async fn a_cut_link_is_relayed_without_suspicion_until_it_heals() {
    for blocked in [vec![(1, 2)], vec![(1, 2), (2, 1)]] {
        let net: Arc<Net> = Arc::default();
        let nodes = three_nodes(&net);
        wait_connected(&nodes).await;
        *net.blocked.lock() = blocked;
        for _ in 0..300 {
            tokio::time::sleep(Duration::from_millis(50)).await;
            assert!((1..=3).all(|id| nodes.iter().all(|node| alive(node, id))));
        }
        let peers = &nodes[0].peers;
        let answer = peers.call(NodeId(2), ECHO, Bytes::new(), Duration::from_secs(1)).await;
        assert_eq!(answer.unwrap(), "1 to 2: ");
        assert_eq!(
            peers.problems(),
            [crate::peer::PeerProblem::Relayed { node: NodeId(2), relay: NodeId(3) }]
        );
        net.blocked.lock().clear();
        wait_until("the direct route is used", || peers.problems().is_empty()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn only_members_are_relayed() {
    let net: Arc<Net> = Arc::default();
    let nodes = three_nodes(&net);
    wait_connected(&nodes).await;
    for outsider in [node_spec(4), NodeSpec { incarnation: 2, ..node_spec(1) }] {
        let dial = NetDial { net: Arc::clone(&net), me: NodeId(4) };
        let outsider = start(outsider, Arc::new(dial));
        let (shared, channel) =
            (&outsider.peers.shared, crate::wire::handshake::PeerChannel::Relay);
        assert!(
            crate::peer::connect::connect(shared, &address(3), Some(NodeId(2)), channel)
                .await
                .is_err()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_cannot_connect_or_be_connected_to_is_replaced() {
    for blocked in [[(1, 2), (1, 3)], [(2, 1), (3, 1)]] {
        let net: Arc<Net> = Arc::default();
        let nodes = three_nodes(&net);
        wait_connected(&nodes).await;
        let groups = [1, 2, 3].map(|id| Arc::new(fake_group(id, &[1, 2, 3])));
        for (node, group) in nodes.iter().zip(&groups) {
            group.set_leader(1, 1);
            node.groups.insert(group_id(0), Arc::<FakeGroup>::clone(group));
        }
        tokio::time::sleep(Duration::from_secs(2)).await;
        *net.blocked.lock() = blocked.to_vec();
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert!(!groups[0].leadership.lock().leads_here, "{blocked:?}");
        let stood = |node: usize| groups[node].elections.load(Ordering::Relaxed) > 0;
        assert!(stood(1) && !stood(0), "{blocked:?}");
    }
}
