//! Tests handshake rejections and clock skew detection.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::fixture::*;
use crate::liveness::Liveness;
use crate::peer::{HandshakeRejection, PeerProblem};
use ottla_protocol::model::{NodeId, Timestamp, Uuid};

fn rejections(node: &Node) -> Vec<HandshakeRejection> {
    node.peers
        .problems()
        .into_iter()
        .filter_map(|problem| match problem {
            PeerProblem::Rejected(rejection) => Some(rejection),
            _ => None,
        })
        .collect()
}

#[tokio::test(start_paused = true)]
async fn another_cluster_is_rejected_and_both_sides_report_it() {
    let net = Arc::default();
    let ours = start_in(&net, node_spec(1));
    let theirs = start_in(&net, NodeSpec { cluster: Some("another"), ..node_spec(2) });
    set_addresses(&ours, &[2]);
    wait_until("both know", || !rejections(&ours).is_empty() && !rejections(&theirs).is_empty())
        .await;
    let text = rejections(&ours)[0].to_string();
    assert!(text.contains("cluster the-cluster") || text.contains("cluster another"), "{text}");
    assert!(text.contains("controller.quorum.voters"), "{text}");
    assert!(!ours.peers.is_connected(NodeId(2)));
    assert_eq!(ours.peers.liveness(NodeId(2)), crate::liveness::Liveness::Unknown);
}

#[tokio::test(start_paused = true)]
async fn a_wrong_address_is_distinguished_from_a_dead_node() {
    let net: Arc<Net> = Arc::default();
    let ours = start_in(&net, node_spec(1));
    let third = start_in(&net, node_spec(3));
    net.listen(&address(2), &third.peers);
    set_addresses(&ours, &[2]);
    wait_until("the wrong node is rejected", || !rejections(&ours).is_empty()).await;
    let expected = HandshakeRejection::Node { expected: NodeId(2), actual: NodeId(3) };
    assert_eq!(rejections(&ours), [expected]);
    // Correcting the address clears the problem.
    let second = start_in(&net, node_spec(2));
    wait_until("the problem is cleared", || ours.peers.problems().is_empty()).await;
    drop(second);
}

#[tokio::test(start_paused = true)]
async fn a_duplicate_node_id_is_rejected() {
    let net: Arc<Net> = Arc::default();
    let nodes = three_nodes(&net);
    wait_connected(&nodes).await;
    let duplicate = start_in(&net, NodeSpec { incarnation: 2, ..node_spec(2) });
    net.listen(&address(2), &nodes[1].peers);
    set_addresses(&duplicate, &[1, 3]);
    let expected = HandshakeRejection::DuplicateNode { node: NodeId(2) };
    wait_until("the duplicate node is rejected", || rejections(&duplicate).contains(&expected))
        .await;
    assert!(rejections(&nodes[0]).contains(&expected));
    assert!(nodes[0].peers.is_connected(NodeId(2)));
    assert!(expected.to_string().contains("node.id=2"), "{expected}");
    wait_until("the report", || nodes[0].peers.duplicate_nodes().contains(&NodeId(2))).await;
    // The node with the same id rejects the duplicate too.
    set_addresses(&nodes[1], &[1, 2, 3]);
    let own =
        duplicate.peers.probe(&address(2), std::time::Duration::from_secs(1)).await.unwrap_err();
    assert!(own.to_string().contains("two brokers run with node.id=2"), "{own}");
}

#[tokio::test(start_paused = true)]
async fn a_restarted_broker_is_accepted() {
    let net: Arc<Net> = Arc::default();
    let nodes = three_nodes(&net);
    wait_connected(&nodes).await;
    let group = fake_group(2, &[2]);
    group.set_leader(2, 1);
    nodes[1].groups.insert(group_id(0), Arc::new(group));
    let table = nodes[0].peers.leaderships();
    wait_until("the leader is announced", || table.leader(&group_id(0)).is_some()).await;
    nodes[1].peers.stop().await;
    let restarted = start_in(&net, NodeSpec { incarnation: 2, ..node_spec(2) });
    set_addresses(&restarted, &[1, 2, 3]);
    wait_until("the restarted node is connected", || {
        nodes[0].peers.is_connected(NodeId(2)) && restarted.peers.is_connected(NodeId(1))
    })
    .await;
    // Its claims from before the restart are dropped.
    assert_eq!(table.leader(&group_id(0)), None);
    assert_eq!(rejections(&restarted), []);
}

/// A dead machine's half-open connections are not confused with those of its active successor.
#[tokio::test(start_paused = true)]
async fn a_broker_is_accepted_after_a_power_loss() {
    let net: Arc<Net> = Arc::default();
    let nodes = three_nodes(&net);
    wait_connected(&nodes).await;
    for other in [1, 3] {
        net.set_both(2, other, LinkCondition::Dead);
    }
    wait_until("node 2 is no longer considered alive", || {
        nodes[0].peers.liveness(NodeId(2)) != Liveness::Alive
    })
    .await;
    nodes[1].peers.stop().await;
    for other in [1, 3] {
        net.set_both(2, other, LinkCondition::Healthy);
    }
    let restarted = start_in(&net, NodeSpec { incarnation: 2, ..node_spec(2) });
    // The others connect to the new process first. It responds while its predecessor is silent.
    for other in [&nodes[0], &nodes[2]] {
        wait_until("the others connect to node 2", || other.peers.is_connected(NodeId(2))).await;
    }
    set_addresses(&restarted, &[1, 2, 3]);
    let others = [NodeId(1), NodeId(3)];
    wait_until("the restarted node is accepted", || {
        others.iter().all(|node| restarted.peers.is_connected(*node))
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_clock_an_hour_off_is_reported_until_it_is_right() {
    let nodes = three_nodes(&Arc::default());
    wait_connected(&nodes).await;
    nodes[1].clock_skew.store(3_600_000, Ordering::Relaxed);
    let others = [&nodes[0], &nodes[2]];
    // A stale timestamp, as read after a process was paused.
    nodes[0].peers.shared.check_clock(NodeId(2), Timestamp(0));
    assert_eq!(nodes[0].peers.problems(), []);
    wait_until("others notice", || others.iter().all(|node| !node.peers.problems().is_empty()))
        .await;
    let text = nodes[0].peers.problems()[0].to_string();
    assert!(text.starts_with("the clock of node 2 is 3600 s ahead"), "{text}");
    assert!(text.contains("NTP"), "{text}");
    wait_until("node 2 detects the skew too", || nodes[1].peers.problems().len() == 2).await;
    let text = nodes[1].peers.problems()[0].to_string();
    assert!(text.starts_with("the clock of node 1 is 3600 s behind"), "{text}");
    nodes[1].clock_skew.store(0, Ordering::Relaxed);
    wait_until("the problem is cleared", || {
        nodes.iter().all(|node| node.peers.problems().is_empty())
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn an_unreachable_address_is_reported() {
    let net: Arc<Net> = Arc::default();
    let ours = start_in(&net, node_spec(1));
    set_addresses(&ours, &[2]);
    wait_until("the problem is reported", || !ours.peers.problems().is_empty()).await;
    let text = ours.peers.problems()[0].to_string();
    assert!(text.starts_with("node 2 cannot be reached at node2:9093: "), "{text}");
    let second = start_in(&net, node_spec(2));
    wait_until("the problem is cleared", || ours.peers.problems().is_empty()).await;
    drop(second);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_announced_its_shutdown_causes_no_warning() {
    let net: Arc<Net> = Arc::default();
    let ours = start_in(&net, node_spec(1));
    // No node causes a warning right after the start.
    tokio::time::advance(std::time::Duration::from_secs(60)).await;
    ours.book.1.lock().push(NodeId(2));
    set_addresses(&ours, &[2, 3]);
    wait_until("both are unreachable", || ours.peers.problems().len() == 2).await;
    let has_warned = |node| ours.peers.shared.has_warned_of(NodeId(node));
    assert_eq!([has_warned(2), has_warned(3)], [false, true]);
    ours.book.1.lock().clear();
    wait_until("a warning once it has registered again", || has_warned(2)).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_neither_connects_to_itself_nor_suspects_itself() {
    let nodes = three_nodes(&Arc::default());
    let (peers, me) = (&nodes[0].peers, NodeId(1));
    assert_eq!(peers.has_directory(me, Uuid::nil()), None);
    peers.shared.record_inbound(&peers.shared.contact(me));
    wait_connected(&nodes).await;
    assert!(!peers.is_connected(me));
    assert_eq!(peers.shared.liveness(me), Liveness::Unknown);
}

/// A paused leader's withdrawal can wait in a connection that its sender has given up.
#[tokio::test(start_paused = true)]
async fn an_abandoned_connection_cannot_withdraw_a_claim() {
    let net: Arc<Net> = Arc::default();
    let nodes = three_nodes(&net);
    wait_connected(&nodes).await;
    let group = Arc::new(fake_group(2, &[2]));
    group.set_leader(2, 1);
    nodes[1].groups.insert(group_id(0), group.clone());
    let table = nodes[0].peers.leaderships();
    wait_until("the claim", || table.leader(&group_id(0)).is_some()).await;

    let (delay, own) = (std::time::Duration::from_secs(3), nodes[1].peers.leaderships());
    net.set(2, 1, LinkCondition::Delayed(delay));
    own.withdraw_claim(&group_id(0));
    tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    net.set(2, 1, LinkCondition::Healthy);
    own.claim(group_id(0), ottla_protocol::model::LeaderEpoch(1), vec![NodeId(2)]);
    // Only the connection's other direction notices, and makes node 2 dial again.
    net.set(1, 2, LinkCondition::Cut);
    tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    net.set(1, 2, LinkCondition::Healthy);
    tokio::time::sleep(2 * delay).await;
    assert!(table.leader(&group_id(0)).is_some());
}
