//! Opens an outbound peer connection and performs the handshake. Later traffic is handled elsewhere.

use std::collections::VecDeque;

use crate::wire::error::{HandshakeRejection, LinkError};
use crate::wire::frame::{FrameKind, FrameReader, OutFrame};
use crate::wire::handshake::{
    HELLO_BYTES_MAX, Hello, MAGIC, PeerChannel, PeerInfo, VERSION, check_hello_response, read_info,
};
use crate::wire::primitives::WireReader;
use ottla_protocol::model::NodeId;
use tokio::io::{AsyncWriteExt, ReadHalf, WriteHalf};

use super::dial::PeerStream;
use super::outbound::write_all;
use super::shared::Shared;

/// A connection that has completed the handshake.
pub(crate) struct Connected {
    pub(crate) info: PeerInfo,
    pub(crate) read: ReadHalf<Box<dyn PeerStream>>,
    pub(crate) write: WriteHalf<Box<dyn PeerStream>>,
    pub(crate) frames: FrameReader,
}

/// The sequence number of the first frame after the handshake, in both directions.
pub(crate) const FIRST_SEQUENCE: u32 = 1;

/// Connects to `address` and performs the handshake.
///
/// # Errors
/// The address is unreachable or belongs to the wrong peer, or the peer rejects the handshake.
pub(crate) async fn connect(
    shared: &Shared,
    address: &str,
    to: Option<NodeId>,
    channel: PeerChannel,
) -> Result<Connected, LinkError> {
    let limit = shared.settings.connect_timeout;
    let connecting =
        async { handshake(shared, shared.dial.dial(address).await?, to, channel).await };
    tokio::time::timeout(limit, connecting).await.unwrap_or(Err(LinkError::ConnectTimeout(limit)))
}

/// Connects through the node `relay` and performs the handshake.
///
/// # Errors
/// As `connect`, or the relay has no route to `to` or runs a release that does not relay.
pub(crate) async fn connect_via(
    shared: &Shared,
    relay: NodeId,
    to: NodeId,
    channel: PeerChannel,
) -> Result<Connected, LinkError> {
    let address = shared.addresses.address(relay).ok_or(LinkError::NoRoute)?;
    let Connected { read, write, .. } =
        connect(shared, &address, Some(to), PeerChannel::Relay).await?;
    let limit = shared.settings.connect_timeout;
    let connecting = handshake(shared, read.unsplit(write), Some(to), channel);
    tokio::time::timeout(limit, connecting).await.unwrap_or(Err(LinkError::ConnectTimeout(limit)))
}

async fn handshake(
    shared: &Shared,
    stream: Box<dyn PeerStream>,
    to: Option<NodeId>,
    channel: PeerChannel,
) -> Result<Connected, LinkError> {
    let (mut read, mut write) = tokio::io::split(stream);
    let me = shared.info();
    let mut head = OutFrame::buffer();
    Hello { version: VERSION, channel, to, from: me.clone() }.put(&mut head);
    let mut buffers = VecDeque::from([bytes::Bytes::from_static(&MAGIC)]);
    buffers.extend(OutFrame::new(FrameKind::Hello, 0, head, Vec::new()).into_buffers(0));
    write_all(&mut write, &mut buffers).await?;
    write.flush().await?;

    let mut frames = FrameReader::new(HELLO_BYTES_MAX);
    let response = frames.next(&mut read, || {}).await?;
    let mut reader = WireReader::new(response.head);
    let info = match response.kind {
        FrameKind::Welcome => read_info(&mut reader)?,
        FrameKind::Rejected => return Err(HandshakeRejection::read(&mut reader)?.into()),
        _ => return Err(LinkError::UnexpectedFrame),
    };
    check_hello_response(&me, to.filter(|_| channel != PeerChannel::Relay), &info)?;
    frames.set_frame_bytes_max(shared.settings.frame_bytes_max);
    Ok(Connected { info, read, write, frames })
}
