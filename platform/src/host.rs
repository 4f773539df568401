//! The host that a broker runs on: the real operating system or a simulation.
//!
//! Provides sockets and decides which thread runs blocking disk work. It knows nothing about the traffic or
//! the work itself.
//! Invariant: a simulated host starts no threads, so a seed always produces the same history.

use std::any::Any;
use std::fmt;
use std::future::Future;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::pin::Pin;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::preemption;
use crate::stream::{ByteStream, Stream};
use crate::threads::off_worker;

/// A future returned by a [`SimulatedNetwork`].
pub type NetworkFuture<'a, T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send + 'a>>;

/// Where a broker runs.
#[derive(Clone, Debug, Default)]
pub enum Host {
    /// Sockets and threads of the operating system.
    #[default]
    System,
    /// A simulated network. All work runs on the caller's thread.
    Simulated(Arc<dyn SimulatedNetwork>),
}

/// This machine's host name, or in a container the container's; `None` if it has none.
#[must_use]
pub fn read_hostname() -> Option<String> {
    let system = rustix::system::uname();
    system.nodename().to_str().ok().filter(|name| !name.is_empty()).map(str::to_owned)
}

/// A network in place of the operating system's.
pub trait SimulatedNetwork: Send + Sync + fmt::Debug {
    /// Listens at one address of this host.
    fn bind(&self, address: SocketAddr) -> NetworkFuture<'_, Box<dyn SimulatedListener>>;
    /// Connects to `host:port`.
    fn dial<'a>(&'a self, to: &'a str) -> NetworkFuture<'a, Box<dyn ByteStream>>;
}

/// A listening socket of a [`SimulatedNetwork`].
pub trait SimulatedListener: Send + Sync + fmt::Debug {
    fn address(&self) -> SocketAddr;
    /// Accepts the next connection, with its local and peer addresses.
    fn accept(&self) -> NetworkFuture<'_, Accepted>;
}

/// An accepted connection.
#[derive(Debug)]
pub struct Accepted {
    pub stream: Box<dyn ByteStream>,
    pub local: SocketAddr,
    pub peer: SocketAddr,
}

/// A blocking task panicked, or the runtime has shut down. The runtime has already reported any panic.
#[derive(Debug, thiserror::Error)]
#[error("a blocking disk task panicked or was cancelled")]
pub struct BlockingTaskFailed;

impl Host {
    /// Connects to `host:port`.
    ///
    /// # Errors
    /// Name resolution or the connection fails.
    pub async fn dial(&self, to: &str) -> io::Result<Stream> {
        match self {
            Self::System => {
                let stream = connect(to, |to| Ok(to.to_socket_addrs()?.collect())).await?;
                stream.set_nodelay(true)?;
                // Data that waits in the broker's queue, and not in the socket, can still be overtaken.
                #[cfg(target_os = "linux")]
                let _optional = socket2::SockRef::from(&stream).set_tcp_notsent_lowat(256 << 10);
                Ok(Stream::Tcp(stream))
            }
            Self::Simulated(network) => Ok(Stream::Custom(network.dial(to).await?)),
        }
    }

    /// The cores that this process may use.
    #[must_use]
    pub fn cores(&self) -> usize {
        match self {
            Self::System => std::thread::available_parallelism().map_or(1, usize::from),
            Self::Simulated(_) => 1,
        }
    }

    /// The bytes of memory that this process may use, if that is known.
    #[must_use]
    pub fn usable_memory(&self) -> Option<u64> {
        match self {
            Self::System => crate::memory::usable_memory(),
            Self::Simulated(_) => None,
        }
    }

    /// The bytes of memory that this process uses, if that is known.
    #[must_use]
    pub fn resident_memory(&self) -> Option<u64> {
        match self {
            Self::System => crate::memory::resident_memory(),
            Self::Simulated(_) => None,
        }
    }

    /// Applies blocking `work` to each item, on up to `threads` threads including this one.
    pub fn map_blocking<T: Sync, R: Send>(
        &self,
        items: &[T],
        threads: usize,
        work: impl Fn(&T) -> R + Sync,
    ) -> Vec<R> {
        let threads = if matches!(self, Self::System) { threads } else { 1 };
        ottla_storage::parallel::map(items, threads, work)
    }

    /// Runs work that blocks on disk I/O, off the worker threads.
    ///
    /// # Errors
    /// The work panicked.
    pub async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, BlockingTaskFailed> {
        match self {
            Self::System => {
                let output = spawn_erased(Box::new(|| Box::new(work()))).await;
                let output = output.map_err(|_| BlockingTaskFailed)?;
                Ok(*output.downcast().expect("the task returns the output of the work"))
            }
            Self::Simulated(_) => {
                let site = std::any::type_name_of_val(&work);
                let output = run_simulated(site, Box::new(|| Box::new(work()))).await?;
                Ok(*output.downcast().expect("the job returns the output of the work"))
            }
        }
    }

    /// Like [`Self::run_blocking`], without waiting for the result.
    pub fn spawn_blocking(&self, work: impl FnOnce() + Send + 'static) {
        match self {
            Self::System => drop(spawn_erased(Box::new(|| {
                work();
                Box::new(())
            }))),
            Self::Simulated(_) => {
                spawn_simulated(std::any::type_name_of_val(&work), Box::new(work))
            }
        }
    }
}

type AnyOutput = Box<dyn Any + Send>;

/// Not generic, because tokio compiles all its task code again for each type of task.
fn spawn_erased(work: Box<dyn FnOnce() -> AnyOutput + Send>) -> JoinHandle<AnyOutput> {
    tokio::task::spawn_blocking(|| off_worker(work))
}

fn run_simulated(
    site: &'static str,
    work: Box<dyn FnOnce() -> AnyOutput + Send>,
) -> BoxFuture<'static, Result<AnyOutput, BlockingTaskFailed>> {
    Box::pin(async move {
        let Some(scheduler) = preemption::scheduler() else { return Ok(work()) };
        let (sender, mut receiver) = oneshot::channel();
        (scheduler.run_blocking)(site, Box::new(move || drop(sender.send(work())))).await;
        receiver.try_recv().map_err(|_| BlockingTaskFailed)
    })
}

fn spawn_simulated(site: &'static str, work: preemption::Job) {
    let work = || -> AnyOutput {
        work();
        Box::new(())
    };
    drop(tokio::spawn(run_simulated(site, Box::new(work))));
}

/// Connects to `host:port`. If no name server responds, a DNS lookup can block for most of a minute and
/// cannot be cancelled. It runs on a dedicated thread, so that it takes no thread from disk work and does not
/// delay shutdown, as a runtime thread would.
async fn connect(
    to: &str,
    resolve: impl FnOnce(&str) -> io::Result<Vec<SocketAddr>> + Send + 'static,
) -> io::Result<TcpStream> {
    if let Ok(address) = to.parse::<SocketAddr>() {
        return TcpStream::connect(address).await;
    }
    let (sender, receiver) = oneshot::channel();
    let name = to.to_owned();
    let task = move || drop(sender.send(resolve(&name)));
    std::thread::Builder::new().name("name lookup".to_owned()).spawn(task)?;
    let found = receiver.await.map_err(io::Error::other)??;
    ottla_dial::connect_any(found).await
}

/// This machine's loopback address: 127.0.0.1, or `::1` if it has only that one.
#[must_use]
pub fn loopback() -> IpAddr {
    let both: [IpAddr; 2] = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
    both.into_iter().find(|ip| UdpSocket::bind((*ip, 0)).is_ok()).unwrap_or(both[0])
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_hanging_dns_lookup_does_not_delay_shutdown() {
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
        let (answer, silence) = mpsc::channel::<()>();
        let (ended, end) = mpsc::channel();
        let (begun, begin) = oneshot::channel();
        let resolve = move |_: &str| {
            begun.send(()).unwrap();
            // The lookup ends eventually, so a runtime that waits for it fails the test instead of hanging.
            let _late = silence.recv_timeout(Duration::from_secs(10));
            let _gone = ended.send(());
            Ok(Vec::new())
        };
        runtime.block_on(async {
            tokio::select! {
                _ = connect("nowhere:9093", resolve) => panic!("the host was not resolved"),
                begun = begin => begun.unwrap(),
            }
        });
        drop(runtime);
        assert_eq!(end.try_recv(), Err(mpsc::TryRecvError::Empty), "drop waited for the lookup");
        drop(answer);
    }
}
