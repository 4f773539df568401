//! The network abstraction for peer links: opening connections and looking up addresses.
//!
//! It is independent of the protocol. A simulation replaces [`TcpDial`] with another [`Dial`].

use std::io;

use crate::wire::handshake::PeerInfo;
use futures_util::future::BoxFuture;
use ottla_platform::host::Host;
use ottla_protocol::model::NodeId;
use tokio::io::{AsyncRead, AsyncWrite};

/// A connection to a peer: TCP, TLS over TCP, or a test stream.
pub trait PeerStream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> PeerStream for T {}

/// Makes connections.
pub trait Dial: Send + Sync {
    /// Connects to `address`, which is `host:port`. The caller has a deadline of its own.
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn PeerStream>>>;
}

/// Peer links use the host's network.
impl Dial for Host {
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn PeerStream>>> {
        Box::pin(async move {
            let stream = Host::dial(self, address).await?;
            Ok(Box::new(stream) as Box<dyn PeerStream>)
        })
    }
}

/// Provides the addresses of the other brokers.
pub trait AddressBook: Send + Sync {
    /// All brokers that this one should be connected to. This node itself may be among them.
    fn nodes(&self) -> Vec<NodeId>;
    /// `host:port` of a node's controller listener.
    fn address(&self, node: NodeId) -> Option<String>;
    /// Called with the handshake information of a node that has connected.
    fn on_peer_connected(&self, _peer: &PeerInfo) {}
    /// Whether the node has announced a controlled shutdown and not registered since. Only for logging.
    fn has_announced_shutdown(&self, _node: NodeId) -> bool {
        false
    }
}

/// Connects with the operating system's TCP.
#[derive(Clone, Copy, Debug, Default)]
pub struct TcpDial;

impl Dial for TcpDial {
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn PeerStream>>> {
        Box::pin(async move {
            let stream = tokio::net::TcpStream::connect(address).await?;
            // Frames are already batched before they are written, so Nagle's algorithm only adds latency.
            stream.set_nodelay(true)?;
            Ok(Box::new(stream) as Box<dyn PeerStream>)
        })
    }
}
