//! The connections of the test controls, which need no login whatever a test broker's security settings are.
//!
//! A broker recognizes one by its source address, which a socket of the same process holds exclusively. Only
//! brokers with fault injection look for it: those of tests and `ottla dev --apply`, not of `ottla serve`.
//! Invariant: an address is listed only while its socket is open.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsFd as _;
use std::pin::Pin;
use std::task::{Context, Poll};

use ottla_security::Principal;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpSocket, TcpStream};

use crate::TESTKIT_CLIENT_ID;

/// Global, as the ports of a process are.
static OPEN: Mutex<BTreeMap<SocketAddr, Privilege>> = Mutex::new(BTreeMap::new());

/// Where a connection gets the permissions of [`control_principal`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Privilege {
    Everywhere,
    /// Only on a listener that requires TLS or a login. On others it is anonymous, like any client.
    OnSecuredListeners,
}

/// The super user of the controls. No login yields a principal of this type.
#[must_use]
pub fn control_principal() -> Principal {
    Principal::new("TestControl", TESTKIT_CLIENT_ID)
}

/// The privilege of the connection from `peer`; `None` unless it is a [`ControlSocket`].
#[must_use]
pub fn privilege_of(peer: SocketAddr) -> Option<Privilege> {
    OPEN.lock().get(&SocketAddr::new(peer.ip().to_canonical(), peer.port())).copied()
}

/// A connection of a control to a test broker in this process.
#[derive(Debug)]
pub struct ControlSocket {
    /// Declared first, so that it is dropped while the port is still held.
    _listed: Listed,
    stream: TcpStream,
}

#[derive(Debug)]
struct Listed(SocketAddr);

impl Drop for Listed {
    fn drop(&mut self) {
        OPEN.lock().remove(&self.0);
    }
}

impl ControlSocket {
    /// Connects to the first address of `host:port` that accepts.
    ///
    /// # Errors
    /// The error of the last address.
    pub async fn connect(address: &str, privilege: Privilege) -> io::Result<Self> {
        let mut result = Err(io::Error::new(io::ErrorKind::NotFound, "resolves to no address"));
        for target in tokio::net::lookup_host(address).await? {
            result = Self::connect_to(target, privilege).await;
            if result.is_ok() {
                break;
            }
        }
        result
    }

    async fn connect_to(target: SocketAddr, privilege: Privilege) -> io::Result<Self> {
        let socket = if target.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        let source = match target.ip() {
            ip if !ip.is_loopback() && !ip.is_unspecified() => ip,
            ip if ip.is_ipv4() => Ipv4Addr::LOCALHOST.into(),
            _ => Ipv6Addr::LOCALHOST.into(),
        };
        // A listener's address is one of this machine, unless a gateway forwards it. Then it stays anonymous.
        let _is_local = socket.bind(SocketAddr::new(source, 0));
        // A failed attempt closes the socket, so a second handle keeps the port until it is unlisted.
        let _port = socket.as_fd().try_clone_to_owned()?;
        let listed = Listed(socket.local_addr()?);
        OPEN.lock().insert(listed.0, privilege);
        let stream = socket.connect(target).await?;
        stream.set_nodelay(true)?;
        Ok(Self { _listed: listed, stream })
    }
}

impl AsyncRead for ControlSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for ControlSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn only_an_open_control_socket_is_privileged() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let _client = TcpStream::connect(&address).await.unwrap();
        assert_eq!(privilege_of(listener.accept().await.unwrap().1), None);
        let control = ControlSocket::connect(&address, Privilege::Everywhere).await.unwrap();
        let (_accepted, peer) = listener.accept().await.unwrap();
        assert_eq!(privilege_of(peer), Some(Privilege::Everywhere));
        drop(control);
        assert_eq!(privilege_of(peer), None);
    }
}
