//! A simulated firewall that blocks or throttles the connections that one broker opens to another.
//!
//! A proxy applies the rules. Turmoil's partitions cannot tell which side opened a connection, and refuse new
//! ones at once, whereas a firewall leaves them waiting. Clients are not affected.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, DuplexStream};
use turmoil::net::TcpStream;

use crate::workload::Workload;

/// Writes succeed until this much is waiting, as with a socket.
const SOCKET_BUFFER_BYTES: usize = 256 << 10;
const PACKET_BYTES: usize = 1_500;
const RETRANSMISSION: Duration = Duration::from_millis(200);

/// What happens to packets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// Packets are dropped, and retransmitted once the rule is removed.
    Drop,
    Throttle {
        bytes_per_milli: u64,
    },
}

/// The rules for one broker's outgoing connections, by target host; clones share them.
#[derive(Clone, Debug, Default)]
pub struct Firewall(Arc<Mutex<BTreeMap<String, Rule>>>);

impl Firewall {
    pub fn set(&self, target: i32, rule: Rule) {
        self.0.lock().insert(Workload::host(target), rule);
    }

    pub fn clear(&self) {
        self.0.lock().clear();
    }

    pub(crate) async fn connect(&self, to: &str) -> io::Result<DuplexStream> {
        let host = to.split_once(':').map_or(to, |(host, _)| host).to_owned();
        self.admit(&host, 0).await;
        let (from_peer, to_peer) = TcpStream::connect(to).await?.into_split();
        let (broker, proxy) = tokio::io::duplex(SOCKET_BUFFER_BYTES);
        let (from_broker, to_broker) = tokio::io::split(proxy);
        let firewall = self.clone();
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = firewall.forward(&host, from_broker, to_peer) => {}
                () = firewall.forward(&host, from_peer, to_broker) => {}
            }
        });
        Ok(broker)
    }

    /// Forwards one direction until it is closed. The close is subject to the rules too.
    async fn forward(
        &self,
        host: &str,
        mut from: impl AsyncRead + Unpin,
        mut to: impl AsyncWrite + Unpin,
    ) {
        let mut packet = vec![0; PACKET_BYTES];
        loop {
            let bytes = from.read(&mut packet).await.unwrap_or(0);
            self.admit(host, bytes as u64).await;
            if bytes == 0 || to.write_all(&packet[..bytes]).await.is_err() {
                return;
            }
        }
    }

    async fn admit(&self, host: &str, bytes: u64) {
        loop {
            let rule = self.0.lock().get(host).copied();
            match rule {
                None => return,
                Some(Rule::Drop) => tokio::time::sleep(RETRANSMISSION).await,
                Some(Rule::Throttle { bytes_per_milli }) => {
                    return tokio::time::sleep(Duration::from_millis(bytes / bytes_per_milli))
                        .await;
                }
            }
        }
    }
}
