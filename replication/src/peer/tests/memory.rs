//! Tests that appends stay within the memory for peer traffic.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::RaftNetworkV2;
use ottla_platform::memory::{Pool, Purpose};

use super::appends::{client, option, pair};
use super::fairness::{SLOW, send, sized};
use super::fixture::*;

const APPEND: usize = 200_000;

fn limited(node: &Node, purpose: Purpose) -> Pool {
    let pool = node.peers.links.shared.settings.memory.pool(purpose);
    pool.set_capacity(10 * APPEND);
    pool.clone()
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_catches_up_takes_only_its_part_of_the_leaders_memory() {
    let net: Arc<Net> = Arc::default();
    let (nodes, _followers) = pair(&net, 60).await;
    nodes[2].groups.insert(group_id(0), Arc::new(fake_group(3, &[1, 3])));
    let pool = limited(&nodes[0], Purpose::PeerSend);
    net.set(1, 2, SLOW);
    let mut streams = Vec::new();
    for group in 0..60 {
        streams.push(send(&nodes[0], group, vec![APPEND]).await);
    }
    wait_until("a backlog", || pool.usage().used > APPEND).await;
    let mut other = client(&nodes[0], 0, 3).await;
    other.append_entries(sized(1, APPEND), option()).await.unwrap().unwrap();
    assert!(streams.iter().filter(|stream| !stream.is_finished()).count() > 30);
    for stream in streams {
        assert!(pool.usage().used <= 4 * APPEND, "{:?}", pool.usage());
        stream.await.unwrap();
    }
    assert_eq!(pool.usage().used, 0);
}

#[tokio::test(start_paused = true)]
async fn a_slow_follower_stops_reading_large_appends() {
    let (nodes, followers) = pair(&Arc::default(), 40).await;
    let pool = limited(&nodes[1], Purpose::PeerReceive);
    let mut streams = Vec::new();
    for (group, follower) in (0..).zip(&followers) {
        follower.responding.send_replace(false);
        streams.push(send(&nodes[0], group, vec![APPEND]).await);
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    let received: usize = followers.iter().map(|group| group.bytes.load(Ordering::Relaxed)).sum();
    assert_eq!((received, pool.usage().used / APPEND), (10 * APPEND, 10));
    for follower in &followers {
        follower.responding.send_replace(true);
    }
    for stream in streams {
        stream.await.unwrap();
    }
    assert_eq!(pool.usage().used, 0);
}
