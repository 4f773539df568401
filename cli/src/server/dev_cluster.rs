//! Configures a cluster of several brokers in one process, for `ottla dev --brokers 3`.
//!
//! A setting that the user made is never overridden.
//!
//! One command starts and stops all brokers, so they are not separate processes. The harnesses in `tests/`
//! that kill brokers start their own processes.

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use rustix::net::{AddressFamily, SocketType, bind, getsockname, socket, sockopt};

use super::DevArgs;
use super::config::ServerConfig;
use crate::exit::Exit;
use crate::failure::Failure;

/// More brokers are not useful on one machine.
const BROKERS_MAX: u16 = 32;
/// The keys that are generated for each broker.
const PER_BROKER_KEYS: [&str; 5] = [
    "node.id",
    "listeners",
    "controller.listener.names",
    "controller.quorum.voters",
    "controller.quorum.bootstrap.servers",
];
/// The default replication factor.
const DEFAULT_REPLICAS: u16 = 3;
/// The dedicated controller that two brokers get, so that the controllers have a majority without either.
const TIEBREAKER_ID: u16 = 101;

/// Parses the broker count of `--brokers`.
pub(super) fn parse_count(text: &str) -> Result<u16, Failure> {
    text.parse().ok().filter(|count| (1..=BROKERS_MAX).contains(count)).ok_or_else(|| {
        Failure::usage(format!(
            "--brokers {text}: write the number of brokers, up to {BROKERS_MAX}"
        ))
    })
}

/// Builds each broker's configuration: node ids from 1, consecutive client ports, controllers on free ports,
/// and a separate data directory. That of a dedicated controller comes last.
pub(super) fn broker_configs(
    base: &ServerConfig,
    args: &DevArgs,
    brokers: u16,
) -> Result<Vec<ServerConfig>, Vec<Failure>> {
    if brokers == 1 {
        return Ok(vec![base.clone()]);
    }
    check_conflicts(base, args, brokers).map_err(|failure| vec![failure])?;
    let ids = Vec::from_iter((1..=brokers).chain((brokers == 2).then_some(TIEBREAKER_ID)));
    let ports = reserve_ports(ids.len())
        .map_err(|error| vec![Failure::new("NOT_STARTED", error.to_string(), Exit::ItemFailed)])?;
    let voter = |(id, port): (u16, &ReservedPort)| format!("{id}@{}", port.address);
    let voters: Vec<String> = ids.iter().copied().zip(&ports).map(voter).collect();
    let replicas = brokers.min(DEFAULT_REPLICAS).to_string();
    let configure = |(id, port): (u16, &ReservedPort)| {
        let mut configured =
            ServerConfig { port_reservation: port.reservation.clone(), ..base.clone() };
        let values = &mut configured.loaded.values;
        values.insert("node.id".to_owned(), id.to_string());
        let mut listeners = format!("CONTROLLER://{}", port.address);
        if id != TIEBREAKER_ID {
            let client = if args.port == 0 { 0 } else { args.port + (id - 1) };
            listeners = format!("PLAINTEXT://localhost:{client},{listeners}");
        }
        values.insert("listeners".to_owned(), listeners);
        values.insert("controller.listener.names".to_owned(), "CONTROLLER".to_owned());
        values.insert("controller.quorum.voters".to_owned(), voters.join(","));
        // The controllers listen on loopback only, and all of them are in this process.
        values
            .entry("ottla.cluster.allow.unauthenticated".to_owned())
            .or_insert_with(|| "true".to_owned());
        for key in [
            "default.replication.factor",
            "offsets.topic.replication.factor",
            "transaction.state.log.replication.factor",
        ] {
            if !base.loaded.origins.contains_key(key) {
                values.insert(key.to_owned(), replicas.clone());
            }
        }
        if id > 1 {
            values.insert("ottla.http.listener".to_owned(), String::new());
            for service in ottla_config::http_service::ALL {
                if let Some(listener) = values.get_mut(&service.key("listener"))
                    && let Some((host, _)) = listener.rsplit_once(':')
                {
                    *listener = format!("{host}:0");
                }
            }
            configured.notes.clear();
        }
        if id == TIEBREAKER_ID {
            make_controller(&mut configured);
        }
        if let Some(data) = &args.data {
            let role = if id == TIEBREAKER_ID { "controller" } else { "broker" };
            let data = data.join(format!("{role}-{id}"));
            configured.loaded.values.insert("log.dirs".to_owned(), data.display().to_string());
        }
        configured
    };
    Ok(ids.into_iter().zip(&ports).map(configure).collect())
}

/// Removes the settings that need a client listener.
fn make_controller(configured: &mut ServerConfig) {
    let values = &mut configured.loaded.values;
    values.insert("process.roles".to_owned(), "controller".to_owned());
    values.remove("advertised.listeners");
    for service in ottla_config::http_service::ALL {
        values.remove(&service.key("listener"));
    }
}

/// Rejects user settings that cannot apply to several brokers.
fn check_conflicts(base: &ServerConfig, args: &DevArgs, brokers: u16) -> Result<(), Failure> {
    let is_set = |key: &str| base.loaded.origins.contains_key(key);
    if let Some(key) = PER_BROKER_KEYS.into_iter().find(|key| is_set(key)) {
        let failure = Failure::usage(format!(
            "--brokers {brokers} gives every broker a {key} of its own: leave {key} out, or run \
             `ottla serve` once for each broker"
        ));
        let secure = "to secure it, set listener.security.protocol.map=PLAINTEXT:SASL_SSL,CONTROLLER:PLAINTEXT";
        return Err(if key == "listeners" { failure.fix(secure) } else { failure });
    }
    if args.data.is_none() && (is_set("log.dirs") || is_set("log.dir")) {
        return Err(Failure::usage(format!(
            "--brokers {brokers} needs a directory for every broker: give a parent directory \
             with --data DIR instead of log.dirs"
        )));
    }
    if args.port.checked_add(brokers - 1).is_none() {
        return Err(Failure::usage(format!(
            "--port {}: {brokers} brokers need {brokers} consecutive ports, and the highest \
             port is 65535",
            args.port
        )));
    }
    Ok(())
}

/// A port reserved for a controller listener.
struct ReservedPort {
    address: SocketAddr,
    /// A bound socket that keeps other processes off the port. It does not listen, so Linux lets the broker
    /// bind the port too. Other systems do not allow that, and have `None`.
    reservation: Option<Arc<OwnedFd>>,
}

/// Reserves free ports, because the controllers must know each other's ports before they start.
fn reserve_ports(count: usize) -> io::Result<Vec<ReservedPort>> {
    let ip = ottla_broker::host::loopback();
    let family = if ip.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let reserve = || {
        let reservation = socket(family, SocketType::STREAM, None)?;
        sockopt::set_socket_reuseaddr(&reservation, true)?;
        bind(&reservation, &SocketAddr::new(ip, 0))?;
        let address: SocketAddr = getsockname(&reservation)?.try_into()?;
        io::Result::Ok((address, Arc::new(reservation)))
    };
    // Bind all sockets at the same time, so that the ports are distinct.
    let all = (0..count).map(|_| reserve()).collect::<io::Result<Vec<_>>>()?;
    let port = |(address, reservation)| {
        let reservation = cfg!(target_os = "linux").then_some(reservation);
        ReservedPort { address, reservation }
    };
    Ok(all.into_iter().map(port).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn only_its_broker_can_bind_a_reserved_port() {
        let port = reserve_ports(1).expect("a port").remove(0);
        assert!(port.reservation.is_some());
        let broker = std::net::TcpListener::bind(port.address).expect("its own");
        assert!(std::net::TcpListener::bind(port.address).is_err());
        drop(broker);
    }

    #[test]
    fn the_broker_count_is_parsed() {
        assert_eq!(parse_count("3").ok(), Some(3));
        assert!(parse_count("0").is_err() && parse_count("localhost:9092").is_err());
    }
}
