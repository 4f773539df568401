//! Tests the offer that precedes a snapshot, also to a peer of release 0.4.0.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use openraft::RaftNetworkV2;
use openraft::network::RPCOption;
use ottla_protocol::model::NodeId;
use ottla_storage::SnapshotOffer;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::appends::client;
use super::fixture::*;
use crate::peer::control::SNAPSHOT_OFFER;
use crate::peer::dial::{Dial, PeerStream};
use crate::peer::{MAGIC, SnapshotMeta};
use crate::wire::frame::{FRAME_HEAD, FrameKind, FrameReader, OutFrame};
use crate::wire::primitives::WireWrite;

/// Gives offers a kind that the peer does not know, so that its control service refuses them as in 0.4.0.
struct UnknownOffers(NetDial);

impl Dial for UnknownOffers {
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn PeerStream>>> {
        Box::pin(async move {
            let (mut from_peer, to_peer) = tokio::io::split(self.0.dial(address).await?);
            let (mine, proxy) = tokio::io::duplex(64 << 10);
            let (from_me, mut to_me) = tokio::io::split(proxy);
            tokio::spawn(async move { tokio::io::copy(&mut from_peer, &mut to_me).await });
            tokio::spawn(forward_frames(from_me, to_peer));
            Ok(Box::new(mine) as Box<dyn PeerStream>)
        })
    }
}

async fn forward_frames(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
) -> Option<()> {
    let (mut magic, mut offer_kind) = (MAGIC, Vec::<u8>::new());
    offer_kind.put_varint(SNAPSHOT_OFFER.0.into());
    from.read_exact(&mut magic).await.ok()?;
    to.write_all(&magic).await.ok()?;
    let mut frames = FrameReader::new(1 << 20);
    for sequence in 0.. {
        let (frame, mut head) = (frames.next(&mut from, || ()).await.ok()?, OutFrame::buffer());
        head.extend_from_slice(&frame.head);
        if frame.kind == FrameKind::Control && frame.head.starts_with(&offer_kind) {
            head[FRAME_HEAD + 1] += 1;
        }
        let frame = OutFrame::new(frame.kind, frame.correlation, head, vec![frame.payload]);
        to.write_all(&Vec::from_iter(frame.into_buffers(sequence)).concat()).await.ok()?;
    }
    None
}

/// An offer whose offsets are all 5. A fake group answers with the first one.
fn offer() -> SnapshotOffer {
    let bytes = [&5_i64.to_be_bytes().repeat(7)[..], &[0; 4], b"0\n0\n"].concat();
    SnapshotOffer::decode(&bytes).unwrap()
}

/// The head and the bytes that arrive of an offered snapshot.
async fn received(net: &Arc<Net>, dial: Arc<dyn Dial>) -> Vec<Vec<u8>> {
    let nodes = [start(node_spec(1), dial), start_in(net, node_spec(2))];
    net.listen(&address(1), &nodes[0].peers);
    nodes.iter().for_each(|node| set_addresses(node, &[1, 2]));
    wait_connected(&nodes).await;
    let follower = Arc::new(fake_group(2, &[1, 2]));
    nodes[1].groups.insert(group_id(0), Arc::<FakeGroup>::clone(&follower));
    let snapshot = FakeSource { len: 3, offer: Some(offer()), from: None };
    let snapshot = openraft::Snapshot { meta: SnapshotMeta::default(), snapshot };
    let (mut client, option) =
        (client(&nodes[0], 0, 2).await, RPCOption::new(Duration::from_secs(4)));
    client.full_snapshot(vote_of(1, 3), snapshot, std::future::pending(), option).await.unwrap();
    std::mem::take(&mut *follower.snapshots.lock())
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_begins_where_the_answer_to_its_offer_says() {
    let net = Arc::<Net>::default();
    let dial = NetDial { net: Arc::clone(&net), me: NodeId(1) };
    assert_eq!(received(&net, Arc::new(dial)).await, [b"from 5|\x00\x01\x02"]);
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_knows_no_offers_gets_the_whole_snapshot() {
    let net = Arc::<Net>::default();
    let dial = UnknownOffers(NetDial { net: Arc::clone(&net), me: NodeId(1) });
    assert_eq!(received(&net, Arc::new(dial)).await, [b"head|\x00\x01\x02"]);
}
