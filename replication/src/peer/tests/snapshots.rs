//! Tests snapshot transfers over the bulk connection.

use std::sync::Arc;
use std::time::Duration;

use crate::wire::frame::{FrameKind, OutFrame};
use crate::wire::handshake::PeerChannel;
use crate::wire::heartbeat::Heartbeat;
use openraft::RaftNetworkV2;
use openraft::errors::{ReplicationClosed, StreamingError};
use openraft::network::RPCOption;
use ottla_leaders::throttle::{ThrottleSettings, ThrottledReplicas};
use ottla_protocol::model::{LeaderEpoch, NodeId};
use tokio::time::Instant;

use super::appends::client;
use super::fixture::*;
use crate::leadership::{Announcement, Announcements};
use crate::peer::link::await_response;
use crate::peer::{PeerSettings, SnapshotMeta};
use crate::raft::SNAPSHOT_STEP_TIMEOUT;

fn snapshot(len: u64) -> openraft::alias::SnapshotOf<crate::model::TypeConfig, FakeSource> {
    let snapshot = FakeSource { len, ..FakeSource::default() };
    openraft::Snapshot { meta: SnapshotMeta::default(), snapshot }
}

fn option() -> RPCOption {
    RPCOption::new(Duration::from_secs(4))
}

async fn pair(net: &Arc<Net>) -> (Vec<Node>, Arc<FakeGroup>) {
    pair_of(net, |settings| settings.bulk_bytes_per_second = 1 << 20).await
}

async fn pair_of(net: &Arc<Net>, tune: impl Fn(&mut PeerSettings)) -> (Vec<Node>, Arc<FakeGroup>) {
    let nodes: Vec<_> = (1..=2)
        .map(|id| {
            let mut spec = node_spec(id);
            tune(&mut spec.settings);
            start_in(net, spec)
        })
        .collect();
    for node in &nodes {
        set_addresses(node, &[1, 2]);
    }
    wait_connected(&nodes).await;
    let follower = Arc::new(fake_group(2, &[1, 2]));
    nodes[1].groups.insert(group_id(0), Arc::<FakeGroup>::clone(&follower));
    (nodes, follower)
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_arrives_whole_and_at_its_rate() {
    let (nodes, follower) = pair(&Arc::default()).await;
    let mut client = client(&nodes[0], 0, 2).await;
    let began = Instant::now();
    for len in [0, 1, 5 << 20] {
        let sent = client
            .full_snapshot(vote_of(1, 3), snapshot(len), std::future::pending(), option())
            .await
            .unwrap();
        assert_eq!(sent.vote, vote_of(1, 3));
    }
    // 5 MiB at 1 MiB/s, without a wait after the last chunk.
    let took = began.elapsed().as_millis();
    assert!((4_500..6_000).contains(&took), "{took}");
    let received = follower.snapshots.lock().clone();
    let expected = [0, 1, 5 << 20].map(|len| [b"head|", &snapshot_bytes(0, len)[..]].concat());
    assert!(received == expected);
    // The bulk connection closes when idle.
    let bulk = nodes[0].peers.links.link(NodeId(2), PeerChannel::Bulk);
    assert!(bulk.is_connected());
    tokio::time::sleep(Duration::from_secs(31)).await;
    assert!(!bulk.is_connected());
    assert!(nodes[0].peers.is_connected(NodeId(2)));
}

/// The lower rate leaves the connection unused for longer than its idle timeout.
#[tokio::test(start_paused = true)]
async fn a_snapshot_keeps_to_the_replication_throttle() {
    for rate in [100 << 10, 4 << 10] {
        let (nodes, follower) = pair(&Arc::default()).await;
        nodes[0].peers.links.shared.throttle.set(ThrottleSettings {
            leader_rate: Some(rate),
            leaders: [(group_id(0).topic, ThrottledReplicas::All)].into(),
            ..ThrottleSettings::default()
        });
        let (mut client, began) = (client(&nodes[0], 0, 2).await, Instant::now());
        let never = std::future::pending();
        client.full_snapshot(vote_of(1, 3), snapshot(1 << 20), never, option()).await.unwrap();
        let seconds = began.elapsed().as_secs();
        assert!(seconds.abs_diff((1 << 20) / rate) <= 1, "{seconds} s at {rate} bytes a second");
        assert_eq!(follower.snapshots.lock().len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_snapshot_leaves_nothing_behind() {
    let (nodes, follower) = pair(&Arc::default()).await;
    let mut client = client(&nodes[0], 0, 2).await;
    // More snapshots than a connection accepts unless they are cancelled.
    for _ in 0..100 {
        let cancel = async {
            tokio::time::sleep(Duration::from_millis(10)).await;
            ReplicationClosed::new("no longer the leader")
        };
        let sent = client.full_snapshot(vote_of(1, 3), snapshot(9 << 20), cancel, option()).await;
        assert!(matches!(sent, Err(StreamingError::Closed(_))), "{sent:?}");
    }
    assert!(follower.snapshots.lock().is_empty());
    let sent =
        client.full_snapshot(vote_of(1, 3), snapshot(9), std::future::pending(), option()).await;
    assert!(sent.is_ok(), "{sent:?}");
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_to_a_silent_peer_fails() {
    let net: Arc<Net> = Arc::default();
    let (nodes, follower) = pair(&net).await;
    let mut client = client(&nodes[0], 0, 2).await;
    net.set(1, 2, LinkCondition::Delayed(Duration::from_secs(3_600)));
    let sent = client
        .full_snapshot(vote_of(1, 3), snapshot(50 << 20), std::future::pending(), option())
        .await;
    assert!(matches!(sent, Err(StreamingError::Network(_) | StreamingError::Unreachable(_))));
    assert!(follower.snapshots.lock().is_empty());
}

/// A cut that closes no connection drops a snapshot's last bytes (simulation: absences 10106).
#[tokio::test(start_paused = true)]
async fn a_snapshot_without_a_response_fails_at_the_silence_timeout() {
    let net: Arc<Net> = Arc::default();
    let (nodes, _follower) = pair(&net).await;
    let mut client = client(&nodes[0], 0, 2).await;
    let sent =
        client.full_snapshot(vote_of(1, 3), snapshot(9), std::future::pending(), option()).await;
    assert!(sent.is_ok(), "{sent:?}");
    net.set(1, 2, LinkCondition::Delayed(Duration::from_secs(3_600)));
    let began = Instant::now();
    let sent =
        client.full_snapshot(vote_of(1, 3), snapshot(9), std::future::pending(), option()).await;
    assert!(matches!(sent, Err(StreamingError::Network(_) | StreamingError::Unreachable(_))));
    let silent_max = node_spec(1).settings.silence_timeout;
    assert!(began.elapsed() < silent_max * 2, "{:?}", began.elapsed());
}

/// The leader must keep reconnecting, not try once and wait out the step timeout (simulation: cluster 11).
#[tokio::test(start_paused = true)]
async fn a_peer_that_comes_back_gets_its_snapshot_soon() {
    let net: Arc<Net> = Arc::default();
    let (nodes, follower) = pair(&net).await;
    let mut client = client(&nodes[0], 0, 2).await;
    net.set(1, 2, LinkCondition::Cut);
    let back = async {
        tokio::time::sleep(Duration::from_secs(2)).await;
        net.set(1, 2, LinkCondition::Healthy);
        Instant::now()
    };
    let option = RPCOption::new(SNAPSHOT_STEP_TIMEOUT);
    let sending = client.full_snapshot(vote_of(1, 3), snapshot(9), std::future::pending(), option);
    let (back, sent) = tokio::join!(back, sending);
    assert!(sent.is_ok(), "{sent:?}");
    assert_eq!(follower.snapshots.lock().len(), 1);
    let reconnect_max = node_spec(1).settings.reconnect_max;
    assert!(back.elapsed() <= reconnect_max * 2, "{:?}", back.elapsed());
}

/// The queue takes most of the snapshot at once, and the rest waits for capacity.
#[tokio::test(start_paused = true)]
async fn a_long_snapshot_gets_over_a_slow_link() {
    let net: Arc<Net> = Arc::default();
    let (nodes, follower) = pair_of(&net, |_| {}).await;
    let mut client = client(&nodes[0], 0, 2).await;
    // 800 KB a second.
    net.set(1, 2, LinkCondition::Delayed(Duration::from_millis(20)));
    let option = RPCOption::new(SNAPSHOT_STEP_TIMEOUT);
    let len = node_spec(1).settings.queue_bytes_max as u64 + (4 << 20);
    let sent =
        client.full_snapshot(vote_of(1, 3), snapshot(len), std::future::pending(), option).await;
    assert!(sent.is_ok(), "{sent:?}");
    assert_eq!(follower.snapshots.lock()[0].len() as u64, len + 5);
}

/// As when an empty node replaces one with many compacted partitions.
#[tokio::test(start_paused = true)]
async fn any_number_of_snapshots_can_be_requested_at_once() {
    const WANTED: usize = 100;
    // The second sender has no effective limit, and only its excess snapshots are rejected.
    for (concurrency, arrive) in [(node_spec(1).settings.bulk_concurrency, WANTED), (1_000, 64)] {
        let (nodes, follower) = pair_of(&Arc::default(), |settings| {
            settings.bulk_bytes_per_second = 1 << 20;
            settings.bulk_concurrency = concurrency;
        })
        .await;
        let node = &nodes[0];
        let sending = (0..WANTED).map(|_| async move {
            let mut client = client(node, 0, 2).await;
            let never = std::future::pending();
            client.full_snapshot(vote_of(1, 3), snapshot(600_000), never, option()).await
        });
        let sent = futures_util::future::join_all(sending).await;
        let arrived = sent.iter().filter(|sent| sent.is_ok()).count();
        assert_eq!((arrived, follower.snapshots.lock().len()), (arrive, arrive), "{concurrency}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_heartbeat_on_the_bulk_connection_does_not_restore_an_old_isr() {
    let (nodes, _follower) = pair(&Arc::default()).await;
    let (leader, group, timeout) = (&nodes[0].peers, group_id(1), Duration::from_secs(4));
    let (old, new) = (vec![NodeId(1)], vec![NodeId(1), NodeId(2)]);
    for (channel, upto, isr) in [(PeerChannel::Requests, 2, new), (PeerChannel::Bulk, 1, old)] {
        let changes = vec![Announcement { group, epoch: LeaderEpoch(1), isr: Some(isr) }];
        let (wall, announcements) = (leader.shared.wall(), Announcements { upto, changes });
        let mut head = OutFrame::buffer();
        Heartbeat {
            wall,
            announcements,
            resumed_groups: 0,
            inbound_silence_ms: 0,
            condition: None,
        }
        .put(&mut head);
        let connection = leader.links.link(NodeId(2), channel).connected(timeout).await.unwrap();
        let sent =
            connection.request(&leader.shared, FrameKind::Heartbeat, (head, Vec::new()), timeout);
        await_response(sent.await.unwrap()).await.unwrap();
    }
    let claim = nodes[1].peers.leaderships().last_claim(&group).unwrap();
    assert_eq!(claim.isr, [NodeId(1), NodeId(2)]);
}
