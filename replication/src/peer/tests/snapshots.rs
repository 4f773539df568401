//! Snapshots on their own connection.

use std::sync::Arc;
use std::time::Duration;

use openraft::RaftNetworkV2;
use openraft::errors::{ReplicationClosed, StreamingError};
use openraft::network::RPCOption;
use ottla_protocol::model::NodeId;
use ottla_wire::hello::Lane;
use tokio::time::Instant;

use super::appends::client;
use super::nodes::*;
use crate::peer::{PeerSettings, SnapshotMeta};
use crate::raft::SNAPSHOT_STEP_MAX;

fn snapshot(len: u64) -> openraft::alias::SnapshotOf<crate::raft::TypeConfig, FakeSource> {
    openraft::Snapshot { meta: SnapshotMeta::default(), snapshot: FakeSource { len } }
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
            let mut make = make(id);
            tune(&mut make.settings);
            start_in(net, make)
        })
        .collect();
    for node in &nodes {
        introduce(node, &[1, 2]);
    }
    all_met(&nodes).await;
    let follower = Arc::new(fake(2, &[1, 2]));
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
    // Five MiB at one a second, the last chunk of which is not waited out.
    let took = began.elapsed().as_millis();
    assert!((4_500..6_000).contains(&took), "{took}");
    let came = follower.snapshots.lock().clone();
    let expected = [0, 1, 5 << 20].map(|len| [b"head|", &snapshot_bytes(0, len)[..]].concat());
    assert!(came == expected);
    // The connection for snapshots goes when it is not used.
    let bulk = nodes[0].peers.links.link(NodeId(2), Lane::Bulk);
    assert!(bulk.is_connected());
    tokio::time::sleep(Duration::from_secs(31)).await;
    assert!(!bulk.is_connected());
    assert!(nodes[0].peers.is_connected(NodeId(2)));
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_snapshot_leaves_nothing_behind() {
    let (nodes, follower) = pair(&Arc::default()).await;
    let mut client = client(&nodes[0], 0, 2).await;
    // More than a connection would hold, were they not taken back.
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
async fn a_snapshot_that_meets_silence_is_given_up() {
    let net: Arc<Net> = Arc::default();
    let (nodes, follower) = pair(&net).await;
    let mut client = client(&nodes[0], 0, 2).await;
    net.set(1, 2, Weather::Late(Duration::from_secs(3_600)));
    let sent = client
        .full_snapshot(vote_of(1, 3), snapshot(50 << 20), std::future::pending(), option())
        .await;
    assert!(matches!(sent, Err(StreamingError::Network(_) | StreamingError::Unreachable(_))));
    assert!(follower.snapshots.lock().is_empty());
}

/// A cut that ends no connection takes the last bytes of one (simulation: absences 10106).
#[tokio::test(start_paused = true)]
async fn a_snapshot_that_is_never_answered_is_given_up_once_the_connection_is_silent() {
    let net: Arc<Net> = Arc::default();
    let (nodes, _follower) = pair(&net).await;
    let mut client = client(&nodes[0], 0, 2).await;
    let sent =
        client.full_snapshot(vote_of(1, 3), snapshot(9), std::future::pending(), option()).await;
    assert!(sent.is_ok(), "{sent:?}");
    net.set(1, 2, Weather::Late(Duration::from_secs(3_600)));
    let began = Instant::now();
    let sent =
        client.full_snapshot(vote_of(1, 3), snapshot(9), std::future::pending(), option()).await;
    assert!(matches!(sent, Err(StreamingError::Network(_) | StreamingError::Unreachable(_))));
    let silent_max = make(1).settings.silent_max;
    assert!(began.elapsed() < silent_max * 2, "{:?}", began.elapsed());
}

/// Its leader tried to reach it once and waited out the time for a step (simulation: cluster 11).
#[tokio::test(start_paused = true)]
async fn a_peer_that_comes_back_gets_its_snapshot_soon() {
    let net: Arc<Net> = Arc::default();
    let (nodes, follower) = pair(&net).await;
    let mut client = client(&nodes[0], 0, 2).await;
    net.set(1, 2, Weather::Cut);
    let back = async {
        tokio::time::sleep(Duration::from_secs(2)).await;
        net.set(1, 2, Weather::Fine);
        Instant::now()
    };
    let option = RPCOption::new(SNAPSHOT_STEP_MAX);
    let sending = client.full_snapshot(vote_of(1, 3), snapshot(9), std::future::pending(), option);
    let (back, sent) = tokio::join!(back, sending);
    assert!(sent.is_ok(), "{sent:?}");
    assert_eq!(follower.snapshots.lock().len(), 1);
    let reconnect_max = make(1).settings.reconnect_max;
    assert!(back.elapsed() <= reconnect_max * 2, "{:?}", back.elapsed());
}

/// The queue takes most of it at once, and the rest waits for room.
#[tokio::test(start_paused = true)]
async fn a_long_snapshot_gets_over_a_slow_link() {
    let net: Arc<Net> = Arc::default();
    let (nodes, follower) = pair_of(&net, |_| {}).await;
    let mut client = client(&nodes[0], 0, 2).await;
    // 800 KB a second.
    net.set(1, 2, Weather::Late(Duration::from_millis(20)));
    let option = RPCOption::new(SNAPSHOT_STEP_MAX);
    let len = make(1).settings.queue_bytes_max as u64 + (4 << 20);
    let sent =
        client.full_snapshot(vote_of(1, 3), snapshot(len), std::future::pending(), option).await;
    assert!(sent.is_ok(), "{sent:?}");
    assert_eq!(follower.snapshots.lock()[0].len() as u64, len + 5);
}

/// As when an empty node takes the place of one with many compacted partitions.
#[tokio::test(start_paused = true)]
async fn any_number_of_snapshots_may_be_wanted_at_a_time() {
    const WANTED: usize = 100;
    // The second keeps to no bound, and is refused what is too much, and nothing else.
    for (at_once, arrive) in [(make(1).settings.bulk_at_once, WANTED), (1_000, 64)] {
        let (nodes, follower) = pair_of(&Arc::default(), |settings| {
            settings.bulk_bytes_per_second = 1 << 20;
            settings.bulk_at_once = at_once;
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
        assert_eq!((arrived, follower.snapshots.lock().len()), (arrive, arrive), "{at_once}");
    }
}
