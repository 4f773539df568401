//! Reserves a broker's ports from before its first start until the test drops it.
//!
//! A restart needs the same ports. Without a reservation, the kernel may give one of them to another socket
//! as soon as the broker closes it, which happens early in a clean shutdown.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::{Duration, Instant};

use ottla_broker::BrokerOptions;
use ottla_config::http_service;
use tokio::net::TcpSocket;

/// How often a port is drawn again because it is in use for IPv6.
const ATTEMPTS_MAX: usize = 100;
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Sockets that are bound and do not listen. Only Linux then refuses connections and lets the broker bind
/// too, so other systems reserve nothing.
#[derive(Debug, Default)]
pub struct ReservedPorts {
    sockets: BTreeMap<u16, Vec<TcpSocket>>,
}

impl ReservedPorts {
    /// Reserves a free port, for an address that must be known before its broker starts.
    ///
    /// # Errors
    /// No port is free.
    pub fn reserve(&mut self) -> io::Result<u16> {
        let mut drawn = (0..ATTEMPTS_MAX).map(|_| bind_free_port());
        let (port, sockets) = drawn.find(Result::is_ok).unwrap_or_else(bind_free_port)?;
        if cfg!(target_os = "linux") {
            self.sockets.insert(port, sockets);
        }
        Ok(port)
    }

    /// Reserves the ports in `options`, and replaces each port 0 with a free one.
    pub(crate) fn assign(&mut self, options: &mut BrokerOptions) {
        if !cfg!(target_os = "linux") {
            return;
        }
        let services = http_service::ALL.map(|service| service.key("listener"));
        let services = services.iter().map(String::as_str);
        for key in ["listeners", "ottla.http.listener"].into_iter().chain(services) {
            if let Some(value) = options.config.static_values.get_mut(key) {
                let addresses: Vec<_> = value.split(',').map(|at| self.assign_one(at)).collect();
                *value = addresses.join(",");
            }
        }
    }

    /// If no port can be reserved, the address stays as it is, and the broker reports why it cannot bind.
    fn assign_one(&mut self, address: &str) -> String {
        if let Some(chosen) = socket_address(address).filter(|chosen| chosen.port() != 0) {
            self.keep(chosen, bind(chosen.ip(), chosen.port()));
        }
        let host = address.trim_end().strip_suffix(":0");
        let assigned = host.and_then(|host| Some(format!("{host}:{}", self.reserve().ok()?)));
        assigned.unwrap_or_else(|| address.to_owned())
    }

    /// Waits until a stopped broker's address is free, and reserves it if it was given by a host name. A
    /// process that another thread is starting has a copy of the listening socket until it calls `exec`.
    pub(crate) fn reserve_closed(&mut self, address: SocketAddr) {
        if !cfg!(target_os = "linux") {
            return;
        }
        let deadline = Instant::now() + CLOSE_TIMEOUT;
        let mut bound = bind(address.ip(), address.port());
        while bound.as_ref().is_err_and(is_in_use) && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(1));
            bound = bind(address.ip(), address.port());
        }
        self.keep(address, bound);
    }

    fn keep(&mut self, address: SocketAddr, bound: io::Result<TcpSocket>) {
        if let Ok(socket) = bound {
            self.sockets.entry(address.port()).or_insert_with(|| vec![socket]);
        }
    }
}

/// The address of a URL or listener, unless it has a host name.
pub(crate) fn socket_address(url: &str) -> Option<SocketAddr> {
    url.rsplit("://").next()?.trim().parse().ok()
}

/// Binds a free port on every address, and returns its number. The machine may lack IPv6.
fn bind_free_port() -> io::Result<(u16, Vec<TcpSocket>)> {
    let ipv4 = bind(Ipv4Addr::UNSPECIFIED.into(), 0)?;
    let port = ipv4.local_addr()?.port();
    match bind(Ipv6Addr::UNSPECIFIED.into(), port) {
        Ok(ipv6) => Ok((port, vec![ipv4, ipv6])),
        Err(error) if is_in_use(&error) => Err(error),
        Err(_) => Ok((port, vec![ipv4])),
    }
}

fn bind(ip: IpAddr, port: u16) -> io::Result<TcpSocket> {
    let socket = if ip.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(SocketAddr::new(ip, port))?;
    Ok(socket)
}

fn is_in_use(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::AddrInUse
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::net::TcpListener;

    use super::*;

    /// The kernel picks a free port by the rule that it applies to a socket without `SO_REUSEADDR`.
    fn is_reserved(address: SocketAddr) -> bool {
        TcpSocket::new_v4().unwrap().bind(address).is_err()
    }

    #[test]
    fn an_assigned_port_is_reserved_as_soon_as_its_listener_closes() {
        let mut ports = ReservedPorts::default();
        let address = socket_address(&ports.assign_one("PLAINTEXT://127.0.0.1:0")).unwrap();
        drop(TcpListener::bind(address).unwrap());
        assert!(is_reserved(address));
        ports.reserve_closed(address);
        TcpListener::bind(address).unwrap();
    }

    #[test]
    fn a_chosen_port_is_kept_and_reserved() {
        let mut chooser = ReservedPorts::default();
        let chosen = chooser.assign_one("CONTROLLER://127.0.0.1:0");
        let mut ports = ReservedPorts::default();
        assert_eq!(ports.assign_one(&chosen), chosen);
        drop(chooser);
        assert!(is_reserved(socket_address(&chosen).unwrap()));
    }
}
