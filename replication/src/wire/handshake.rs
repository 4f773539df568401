//! The handshake between two brokers: its messages, and the checks that accept or reject a peer.
//!
//! This module uses no sockets and does not evaluate clock skew.
//!
//! The connecting side sends [`MAGIC`] and a `Hello`. The other side responds with its own `PeerInfo` or with
//! a [`HandshakeRejection`].

use bytes::Bytes;
use ottla_protocol::model::{NodeId, Timestamp, Uuid};

use crate::wire::error::HandshakeRejection;
use crate::wire::primitives::{CodecError, WireReader, WireWrite, put_option};

/// The first bytes of a connection between brokers. As a Kafka frame they would announce 1.3 GB.
pub const MAGIC: [u8; 8] = *b"OTTLAPR1";

/// The version of the protocol after [`MAGIC`].
pub const VERSION: u16 = 2;

/// The size limit for handshake frames, whose sender is still unknown.
pub const HELLO_BYTES_MAX: usize = 256 * 1024;

/// The purpose of a connection.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum PeerChannel {
    /// Appends, votes, heartbeats, control calls.
    Requests,
    /// Snapshots and segments, which are large and may wait.
    Bulk,
    /// A single request to an address whose node is unknown, without heartbeats.
    Probe,
    /// A request to relay a connection to the node in `to`. All bytes after the welcome belong to the relayed
    /// connection.
    Relay,
}

/// Replaces a directory index if the replica has its own id, which then follows.
pub const BY_KEY: u8 = u8::MAX;

/// A broker's description of itself in the handshake.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerInfo {
    pub node: NodeId,
    /// None while it belongs to no cluster.
    pub cluster: Option<String>,
    /// The ids of its log directories. Requests refer to a directory by its index here.
    pub directories: Vec<Uuid>,
    /// Differs for each start of the process.
    pub incarnation: u64,
    /// Its clock when it sent this.
    pub wall: Timestamp,
    /// The result of `ControlService::node_info`.
    pub node_info: Bytes,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Hello {
    pub version: u16,
    pub channel: PeerChannel,
    /// The node that is expected at the address, if it is known.
    pub to: Option<NodeId>,
    pub from: PeerInfo,
}

impl Hello {
    /// Appends the wire encoding.
    pub fn put(&self, out: &mut Vec<u8>) {
        out.put_varint(u64::from(self.version));
        out.push(match self.channel {
            PeerChannel::Requests => 0,
            PeerChannel::Bulk => 1,
            PeerChannel::Probe => 2,
            PeerChannel::Relay => 3,
        });
        put_option(out, self.to.as_ref(), |out, node| out.put_node(*node));
        put_info(out, &self.from);
    }

    /// Decodes the output of [`Self::put`].
    pub fn read(head: Bytes) -> Result<Self, CodecError> {
        let mut read = WireReader::new(head);
        let version = u16::try_from(read.varint("a version")?)
            .map_err(|_| CodecError::Overflow("a version"))?;
        let channel = match read.u8("a channel")? {
            0 => PeerChannel::Requests,
            1 => PeerChannel::Bulk,
            2 => PeerChannel::Probe,
            3 => PeerChannel::Relay,
            tag => return Err(CodecError::Tag { what: "a channel", tag }),
        };
        let to = read.option("a node", WireReader::node)?;
        let from = read_info(&mut read)?;
        // Trailing bytes come from a later version, which may add fields but not change them.
        Ok(Self { version, channel, to, from })
    }

    /// Checks whether node `me` accepts the sender of this hello.
    ///
    /// # Errors
    /// The reason for the rejection.
    pub fn check(&self, me: &PeerInfo) -> Result<(), HandshakeRejection> {
        if self.version < VERSION {
            return Err(HandshakeRejection::Version { ours: VERSION, theirs: self.version });
        }
        check_cluster(me, &self.from)?;
        if let Some(expected) = self.to.filter(|expected| *expected != me.node) {
            return Err(HandshakeRejection::Node { expected, actual: me.node });
        }
        if self.from.node == me.node && self.from.incarnation != me.incarnation {
            return Err(HandshakeRejection::DuplicateNode { node: me.node });
        }
        Ok(())
    }
}

/// Checks whether node `me` accepts the node that responded to its hello.
///
/// # Errors
/// The reason for the rejection.
pub fn check_hello_response(
    me: &PeerInfo,
    expected: Option<NodeId>,
    peer: &PeerInfo,
) -> Result<(), HandshakeRejection> {
    if let Some(expected) = expected.filter(|expected| *expected != peer.node) {
        return Err(HandshakeRejection::Node { expected, actual: peer.node });
    }
    if peer.node == me.node && peer.incarnation != me.incarnation {
        return Err(HandshakeRejection::DuplicateNode { node: me.node });
    }
    check_cluster(me, peer)
}

fn check_cluster(me: &PeerInfo, peer: &PeerInfo) -> Result<(), HandshakeRejection> {
    match (&me.cluster, &peer.cluster) {
        (Some(ours), Some(theirs)) if ours != theirs => Err(HandshakeRejection::Cluster {
            node: peer.node,
            ours: ours.clone(),
            theirs: theirs.clone(),
        }),
        _ => Ok(()),
    }
}

/// Appends the wire encoding of `info`.
pub fn put_info(out: &mut Vec<u8>, info: &PeerInfo) {
    out.put_node(info.node);
    put_option(out, info.cluster.as_ref(), |out, id| out.put_bytes(id.as_bytes()));
    out.put_len(info.directories.len());
    for id in &info.directories {
        out.put_uuid(*id);
    }
    out.put_varint(info.incarnation);
    out.put_signed(info.wall.get());
    out.put_bytes(&info.node_info);
}

/// Decodes the output of [`put_info`].
pub fn read_info(read: &mut WireReader) -> Result<PeerInfo, CodecError> {
    Ok(PeerInfo {
        node: read.node()?,
        cluster: read.option("a cluster id", |read| read.text("a cluster id"))?,
        directories: read.list("directories", 16, WireReader::uuid)?,
        incarnation: read.varint("an incarnation")?,
        wall: Timestamp(read.signed("a clock")?),
        node_info: read.bytes("a card")?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn info(node: i32, cluster: Option<&str>) -> PeerInfo {
        PeerInfo {
            node: NodeId(node),
            cluster: cluster.map(str::to_owned),
            directories: vec![Uuid::from_u128(7), Uuid::from_u128(8)],
            incarnation: 99,
            wall: Timestamp(1_700_000_000_000),
            node_info: Bytes::from_static(b"empty"),
        }
    }

    fn hello(from: PeerInfo) -> Hello {
        Hello { version: VERSION, channel: PeerChannel::Requests, to: Some(NodeId(2)), from }
    }

    #[test]
    fn a_hello_round_trips_and_allows_trailing_fields() {
        let sent = hello(info(1, Some("abc")));
        let mut out = Vec::new();
        sent.put(&mut out);
        assert_eq!(Hello::read(out.clone().into()), Ok(sent.clone()));
        out.extend_from_slice(b"later");
        assert_eq!(Hello::read(out.clone().into()), Ok(sent));
        for len in 0..out.len() - 5 {
            assert!(Hello::read(out[..len].to_vec().into()).is_err(), "{len}");
        }
    }

    #[test]
    fn nodes_of_the_same_cluster_or_of_none_are_accepted() {
        for (ours, theirs) in
            [(None, None), (Some("a"), None), (None, Some("a")), (Some("a"), Some("a"))]
        {
            assert_eq!(hello(info(1, theirs)).check(&info(2, ours)), Ok(()));
            assert_eq!(
                check_hello_response(&info(1, theirs), Some(NodeId(2)), &info(2, ours)),
                Ok(())
            );
        }
    }

    #[test]
    fn each_wrong_peer_is_rejected_with_its_cause() {
        let cluster = hello(info(1, Some("a"))).check(&info(2, Some("b"))).unwrap_err();
        assert!(cluster.to_string().contains("belongs to cluster a and not to b"), "{cluster}");

        let node = hello(info(1, None)).check(&info(3, None)).unwrap_err();
        assert_eq!(node, HandshakeRejection::Node { expected: NodeId(2), actual: NodeId(3) });

        let mut twin = info(2, None);
        twin.incarnation = 100;
        let refusal = hello(twin.clone()).check(&info(2, None)).unwrap_err();
        assert_eq!(refusal, HandshakeRejection::DuplicateNode { node: NodeId(2) });
        assert_eq!(check_hello_response(&info(2, None), None, &twin).unwrap_err(), refusal);

        let mut old = hello(info(1, None));
        old.version = 0;
        assert_eq!(
            old.check(&info(2, None)),
            Err(HandshakeRejection::Version { ours: VERSION, theirs: 0 })
        );
    }
}
