//! The machine that a broker runs on: the operating system's, or one that a simulation plays.
//!
//! Owns: where sockets come from and on which thread work waits for a disk. Never: what is said over
//! a socket, or what the work is. Invariant: on a simulated host no thread is started, so that one
//! seed gives one history.

use std::fmt;
use std::future::Future;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::pin::Pin;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use ottla_replication::peer::{Dial, PeerStream};
use ottla_replication::workers::outside;
use tokio::net::TcpStream;
use tokio::sync::oneshot;

use crate::stream::{ByteStream, Stream};

/// A future that a [`SimulatedNetwork`] hands out.
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send + 'a>>;

/// Where a broker runs.
#[derive(Clone, Debug, Default)]
pub enum Host {
    /// Sockets and threads of the operating system.
    #[default]
    System,
    /// The caller's network, and no thread but the caller's.
    Simulated(Arc<dyn SimulatedNetwork>),
}

/// Where a system keeps its name: as the kernel has it, which is a container's own, and as it was at the
/// start.
const NAMES: [&str; 2] = ["/proc/sys/kernel/hostname", "/etc/hostname"];

/// The name of this machine, as others in its network usually know it; `None` where no file has it.
#[must_use]
pub fn machine_name() -> Option<String> {
    let names = NAMES.iter().filter_map(|path| std::fs::read_to_string(path).ok());
    names.map(|name| name.trim().to_owned()).find(|name| !name.is_empty())
}

/// Links between brokers are dialed where the broker runs.
impl Dial for Host {
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn PeerStream>>> {
        Box::pin(async move {
            let stream = Host::dial(self, address).await?;
            Ok(Box::new(stream) as Box<dyn PeerStream>)
        })
    }
}

/// A network in place of the operating system's.
pub trait SimulatedNetwork: Send + Sync + fmt::Debug {
    /// Listens at one address of this host.
    fn bind(&self, address: SocketAddr) -> Pending<'_, Box<dyn SimulatedListener>>;
    /// Connects to `host:port`.
    fn dial<'a>(&'a self, to: &'a str) -> Pending<'a, Box<dyn ByteStream>>;
}

/// A listening socket of a [`SimulatedNetwork`].
pub trait SimulatedListener: Send + Sync + fmt::Debug {
    fn address(&self) -> SocketAddr;
    /// The next connection, its own address and its peer's.
    fn accept(&self) -> Pending<'_, Accepted>;
}

/// A connection that came in.
#[derive(Debug)]
pub struct Accepted {
    pub stream: Box<dyn ByteStream>,
    pub local: SocketAddr,
    pub peer: SocketAddr,
}

/// The work panicked, or the runtime is gone; the panic was told by the runtime.
#[derive(Debug, thiserror::Error)]
#[error("work on a disk did not end")]
pub struct Unfinished;

impl Host {
    /// Connects to a peer, `host:port`.
    ///
    /// # Errors
    /// Those of the network.
    pub async fn dial(&self, to: &str) -> io::Result<Stream> {
        match self {
            Self::System => {
                let stream = connect(to, |to| Ok(to.to_socket_addrs()?.collect())).await?;
                stream.set_nodelay(true)?;
                Ok(Stream::Tcp(stream))
            }
            Self::Simulated(network) => Ok(Stream::Custom(network.dial(to).await?)),
        }
    }

    /// Runs work that waits for a disk, where it holds up nobody else.
    ///
    /// # Errors
    /// When the work panicked.
    pub async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Unfinished> {
        match self {
            Self::System => {
                tokio::task::spawn_blocking(|| outside(work)).await.map_err(|_| Unfinished)
            }
            Self::Simulated(_) => Ok(work()),
        }
    }

    /// As [`Self::on_disk`], for work that nobody waits for.
    pub fn start_on_disk(&self, work: impl FnOnce() + Send + 'static) {
        match self {
            Self::System => drop(tokio::task::spawn_blocking(|| outside(work))),
            Self::Simulated(_) => drop(tokio::spawn(async move { work() })),
        }
    }
}

/// Connects to `host:port`. The system may look for a name for most of a minute while no name server
/// answers, and nothing ends that. On a thread of its own it takes none from work on disks, and a process
/// that stops does not wait for it, as it would for one of the runtime's.
async fn connect(
    to: &str,
    look_up: impl FnOnce(&str) -> io::Result<Vec<SocketAddr>> + Send + 'static,
) -> io::Result<TcpStream> {
    if let Ok(address) = to.parse::<SocketAddr>() {
        return TcpStream::connect(address).await;
    }
    let (told, answer) = oneshot::channel();
    let name = to.to_owned();
    let look = move || drop(told.send(look_up(&name)));
    std::thread::Builder::new().name("name lookup".to_owned()).spawn(look)?;
    let found = answer.await.map_err(io::Error::other)??;
    TcpStream::connect(found.as_slice()).await
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_name_that_nobody_resolves_holds_up_no_end() {
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
        let (answer, silence) = mpsc::channel::<()>();
        let (ended, end) = mpsc::channel();
        let (begun, begin) = oneshot::channel();
        let look_up = move |_: &str| {
            begun.send(()).unwrap();
            // It ends at some time, so that a runtime that waits for it fails the test.
            let _late = silence.recv_timeout(Duration::from_secs(10));
            let _gone = ended.send(());
            Ok(Vec::new())
        };
        runtime.block_on(async {
            tokio::select! {
                _ = connect("nowhere:9093", look_up) => panic!("nobody said where it is"),
                begun = begin => begun.unwrap(),
            }
        });
        drop(runtime);
        assert_eq!(end.try_recv(), Err(mpsc::TryRecvError::Empty), "the lookup was waited for");
        drop(answer);
    }
}
