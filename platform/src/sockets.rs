//! Binds listening sockets and accepts connections.
//!
//! It does not read from connections or apply the configured limits on their number.

use std::fmt::Display;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::sync::Arc;

use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};
use tokio::net::TcpListener;

use crate::host::{Accepted, Host, SimulatedListener};
use crate::stream::Stream;

/// The listen backlog if none is configured.
const DEFAULT_BACKLOG: u32 = 1024;

/// Connections leave this many descriptors to files. A broker halts if it cannot open its metadata log.
const RESERVED_DESCRIPTORS: u64 = 12;

/// A bound socket with the name of its listener.
#[derive(Debug)]
pub struct BoundListener {
    pub name: Arc<str>,
    pub socket: ListenSocket,
    pub address: SocketAddr,
}

impl BoundListener {
    /// The listener's name and bound address.
    #[must_use]
    pub fn name_and_address(&self) -> (Arc<str>, SocketAddr) {
        (Arc::clone(&self.name), self.address)
    }
}

/// A real or simulated listening socket.
#[derive(Debug)]
pub enum ListenSocket {
    /// The primary socket and an optional IPv6 socket; see [`ListenAddresses`].
    Tcp(TcpListener, Option<TcpListener>),
    Simulated(Box<dyn SimulatedListener>),
}

/// An accepted connection with its local and peer addresses.
#[derive(Debug)]
pub struct Incoming {
    pub stream: Stream,
    pub local: Option<SocketAddr>,
    pub peer: SocketAddr,
}

impl ListenSocket {
    /// # Errors
    /// An operating system error, such as too many open files.
    pub async fn accept(&self) -> io::Result<Incoming> {
        match self {
            Self::Tcp(socket, ipv6) => {
                check_reserve(socket)?;
                let (stream, peer) = match ipv6 {
                    None => socket.accept().await?,
                    Some(ipv6) => tokio::select! {
                        accepted = socket.accept() => accepted?,
                        accepted = ipv6.accept() => accepted?,
                    },
                };
                let local = stream.local_addr().ok();
                // Requests and responses are whole messages: waiting for more only adds latency.
                if let Err(error) = stream.set_nodelay(true) {
                    tracing::debug!(%peer, %error, "TCP_NODELAY not set");
                }
                Ok(Incoming { stream: Stream::Tcp(stream), local, peer })
            }
            Self::Simulated(listener) => {
                let Accepted { stream, local, peer } = listener.accept().await?;
                Ok(Incoming { stream: Stream::Custom(stream), local: Some(local), peer })
            }
        }
    }
}

/// Fails as `accept` would if the reserved descriptors did not exist, so connections stay in the backlog.
fn check_reserve(socket: &TcpListener) -> io::Result<()> {
    // A new descriptor gets the lowest free number.
    let next = u64::from(socket.as_fd().try_clone_to_owned()?.as_raw_fd().unsigned_abs());
    match getrlimit(Resource::Nofile).current {
        Some(limit) if next + RESERVED_DESCRIPTORS >= limit => Err(Errno::MFILE.into()),
        _ => Ok(()),
    }
}

/// Options for a listening socket and the connections that it accepts.
#[derive(Clone, Copy, Debug, Default)]
pub struct SocketOptions {
    /// `socket.listen.backlog.size`
    pub backlog: Option<u32>,
    /// `socket.receive.buffer.bytes`; without it the operating system adapts the buffer.
    pub receive_buffer: Option<usize>,
    /// `socket.send.buffer.bytes`; likewise.
    pub send_buffer: Option<usize>,
    /// `IPV6_V6ONLY`: leaves the IPv4 port to another socket.
    pub only_v6: bool,
}

/// The addresses that a listener binds.
#[derive(Clone, Copy, Debug)]
pub struct ListenAddresses {
    pub primary: SocketAddr,
    /// The equivalent address for IPv6 clients, bound to the same port.
    pub ipv6: Option<SocketAddr>,
}

/// Formats `host:port`, with brackets around an IPv6 address.
#[must_use]
pub fn join_host_port(host: &str, port: impl Display) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Binds a listener. A simulated network ignores the additional IPv6 address.
///
/// # Errors
/// An operating system error, such as a port in use.
pub async fn bind(
    host: &Host,
    name: &str,
    addresses: ListenAddresses,
    options: SocketOptions,
) -> io::Result<BoundListener> {
    let (socket, address) = match host {
        Host::System => {
            // Linux refuses such an address by itself.
            if !cfg!(target_os = "linux") && overlaps_wildcard_listener(addresses.primary) {
                return Err(io::ErrorKind::AddrInUse.into());
            }
            let socket = bind_socket(addresses.primary, options)?;
            let address = socket.local_addr()?;
            let ipv6 = addresses.ipv6.map(|ipv6| bind_ipv6(ipv6, address.port(), options));
            (ListenSocket::Tcp(socket, ipv6.transpose()?.flatten()), address)
        }
        Host::Simulated(network) => {
            let listener = network.bind(addresses.primary).await?;
            let address = listener.address();
            (ListenSocket::Simulated(listener), address)
        }
    };
    Ok(BoundListener { name: Arc::from(name), socket, address })
}

/// Whether `address` is a specific one, and a process listens on all addresses at its port. With
/// `SO_REUSEADDR`, macOS would let the broker bind it, and give it that process's clients.
fn overlaps_wildcard_listener(address: SocketAddr) -> bool {
    let is_in_use = |wildcard: SocketAddr| {
        let domain = socket2::Domain::for_address(wildcard);
        let bound = socket2::Socket::new(domain, socket2::Type::STREAM, None).and_then(|socket| {
            socket.set_reuse_address(true)?;
            socket.bind(&wildcard.into())
        });
        bound.is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse)
    };
    let port = address.port();
    port != 0
        && !address.ip().is_unspecified()
        && (is_in_use((Ipv4Addr::UNSPECIFIED, port).into())
            || is_in_use((Ipv6Addr::UNSPECIFIED, port).into()))
}

/// Binds the additional IPv6 socket. Returns `None` if the machine has no IPv6, or an automatically assigned
/// port is taken on IPv6.
fn bind_ipv6(
    requested: SocketAddr,
    port: u16,
    options: SocketOptions,
) -> io::Result<Option<TcpListener>> {
    let address = SocketAddr::new(requested.ip(), port);
    match bind_socket(address, SocketOptions { only_v6: true, ..options }) {
        Ok(socket) => Ok(Some(socket)),
        // Clients that try IPv6 first would reach another process.
        Err(error) if error.kind() == io::ErrorKind::AddrInUse && requested.port() != 0 => {
            Err(error)
        }
        Err(_) => Ok(None),
    }
}

/// Binds a real socket to one address.
///
/// # Errors
/// An operating system error.
pub fn bind_socket(address: SocketAddr, options: SocketOptions) -> io::Result<TcpListener> {
    let domain = socket2::Domain::for_address(address);
    let socket = socket2::Socket::new(domain, socket2::Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    if options.only_v6 {
        socket.set_only_v6(true)?;
    }
    // Accepted connections inherit the buffers.
    if let Some(bytes) = options.receive_buffer {
        socket.set_recv_buffer_size(bytes)?;
    }
    if let Some(bytes) = options.send_buffer {
        socket.set_send_buffer_size(bytes)?;
    }
    socket.bind(&address.into())?;
    let backlog = options.backlog.unwrap_or(DEFAULT_BACKLOG);
    socket.listen(i32::try_from(backlog).unwrap_or(i32::MAX))?;
    TcpListener::from_std(socket.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_port_of_a_listener_on_all_addresses_is_in_use() {
        let kafka = std::net::TcpListener::bind("0.0.0.0:0").unwrap();
        let primary = SocketAddr::from((Ipv4Addr::LOCALHOST, kafka.local_addr().unwrap().port()));
        assert!(overlaps_wildcard_listener(primary));
        assert!(!overlaps_wildcard_listener((Ipv4Addr::LOCALHOST, 0).into()));
        let addresses = ListenAddresses { primary, ipv6: None };
        let bound = bind(&Host::System, "PLAINTEXT", addresses, SocketOptions::default()).await;
        assert_eq!(bound.unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }
}
