//! Limits on the number of connections and their creation rate (Kafka's `ConnectionQuotas`, KIP-402,
//! KIP-612).
//!
//! Counts open connections in total, per listener and per IP address. It does not accept or close sockets.
//! Invariant: every admitted connection is counted once, until its permit is dropped.
//!
//! As in Kafka, new connections wait when the broker or listener is full, and are closed when their address
//! has too many. A connection to the inter-broker listener of a full broker evicts a client connection. All
//! limits can change at runtime.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::future::Future;
use std::net::{IpAddr, ToSocketAddrs};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ottla_config::BrokerConfig;
use ottla_config::broker::ListenerLimits;
use ottla_config::listener::ListenerRole;
use ottla_platform::limits::{Limit, LimitUsage};
use ottla_platform::memory::{Pool, Reservation};
use ottla_protocol::model::MonoTime;
use ottla_security::quota::rate::{SampledRate, Windows};
use ottla_storage::fs::os::DescriptorBudget;
use parking_lot::Mutex;
use tokio::sync::Notify;

mod eviction;

pub use eviction::{Evictable, EvictionHandle, EvictionList};

/// The memory of an idle connection, without and with TLS.
const PLAINTEXT_BYTES: usize = 4 * 1024;
const TLS_BYTES: usize = 12 * 1024;
/// So many connections are admitted with any memory budget.
const GUARANTEED_CONNECTIONS: u64 = 256;

/// How many connections are allowed.
#[derive(Clone, Debug)]
pub struct ConnectionLimits {
    /// `max.connections` and `max.connection.creation.rate`
    pub broker: ListenerLimits,
    /// The same limits per listener, from `listener.name.X.`
    pub listeners: BTreeMap<String, ListenerLimits>,
    /// The inter-broker listener, which administrators also use, if clients have another one. Connections on
    /// other listeners cannot block it.
    pub protected: Option<String>,
    /// `max.connections.per.ip`
    pub per_ip: usize,
    /// `max.connections.per.ip.overrides`, with host names resolved.
    pub per_ip_overrides: BTreeMap<IpAddr, usize>,
    pub tls_listeners: BTreeSet<String>,
}

impl ConnectionLimits {
    /// Reads the limits from a configuration. May resolve the host names of overrides through DNS.
    pub fn from_config(config: &BrokerConfig) -> Self {
        let connections = &config.connections;
        let all = config.listeners.listeners.iter();
        let has_tls = |name: &String| {
            config.security.listener(name).is_some_and(|security| security.tls.is_some())
        };
        let tls_listeners =
            all.clone().map(|listener| listener.name.clone()).filter(has_tls).collect();
        let clients = all.filter(|listener| listener.role == ListenerRole::Broker).count();
        Self {
            broker: ListenerLimits {
                // Clients must not take the descriptors that logs and links between brokers need.
                connections_max: connections
                    .connections_max
                    .min(DescriptorBudget::for_process().connections),
                connection_rate_max: connections.connection_rate_max,
            },
            listeners: connections.listeners.clone(),
            protected: (clients > 1).then(|| config.listeners.inter_broker.clone()),
            per_ip: connections.connections_per_ip_max as usize,
            per_ip_overrides: resolve_overrides(&connections.connections_per_ip_overrides),
            tls_listeners,
        }
    }

    fn for_listener(&self, name: &str) -> ListenerLimits {
        self.listeners.get(name).copied().unwrap_or(self.broker)
    }

    fn for_ip(&self, ip: IpAddr) -> usize {
        self.per_ip_overrides.get(&ip).copied().unwrap_or(self.per_ip)
    }

    fn protects(&self, listener: &str) -> bool {
        self.protected.as_deref() == Some(listener)
    }
}

/// Limits by address; a host name stands for all of its addresses.
fn resolve_overrides(overrides: &BTreeMap<String, u32>) -> BTreeMap<IpAddr, usize> {
    let mut limits = BTreeMap::new();
    for (host, limit) in overrides {
        match (host.as_str(), 0).to_socket_addrs() {
            Ok(addresses) => {
                limits.extend(addresses.map(|a| (a.ip().to_canonical(), *limit as usize)));
            }
            Err(error) => {
                tracing::warn!(host, %error, "max.connections.per.ip.overrides names an unknown host");
            }
        }
    }
    limits
}

/// Why a connection is not admitted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LimitExceeded {
    #[error("max.connections={0} is reached; the next connections wait (`ulimit -n` also caps it)")]
    Full(u32),
    #[error(
        "ottla.memory.bytes has no room for more than {0} connections; the next connections wait"
    )]
    Memory(u64),
    #[error("max.connections.per.ip={allowed} is reached for {ip}")]
    PerIp { ip: IpAddr, allowed: usize },
    #[error("connection_creation_rate of {ip} is reached: closing the connection after {wait:?}")]
    RateLimited { ip: IpAddr, wait: Duration },
}

/// Open connections, for the limits and the metrics.
#[derive(Debug)]
pub struct ConnectionTable {
    memory: Pool,
    counts: Mutex<Counts>,
    next_id: AtomicU64,
    open: AtomicU64,
    freed: Notify,
    rates: Mutex<CreationRates>,
    /// The connections that can be evicted for those of the protected listener.
    pub eviction: EvictionList,
}

#[derive(Debug, Default)]
struct Counts {
    by_ip: HashMap<IpAddr, usize>,
    by_listener: HashMap<Arc<str>, u32>,
    /// As a listener has last read them.
    limits: Option<ConnectionLimits>,
}

/// The connection creation rates of the broker and each listener.
#[derive(Debug)]
struct CreationRates {
    windows: Windows,
    broker: SampledRate,
    listeners: HashMap<Arc<str>, SampledRate>,
}

impl CreationRates {
    /// Records new connections on a listener. A negative `count` undoes that.
    fn record(
        &mut self,
        listener: &Arc<str>,
        count: f64,
        is_protected: bool,
        now_ms: i64,
    ) -> &mut SampledRate {
        if !is_protected {
            self.broker.record(count, now_ms);
        }
        let windows = self.windows;
        let rate = self.listeners.entry(Arc::clone(listener));
        let rate = rate.or_insert_with(|| SampledRate::new(windows));
        rate.record(count, now_ms);
        rate
    }
}

impl ConnectionTable {
    /// Creation rates are measured over `windows`.
    pub fn new(windows: Windows, memory: Pool) -> Self {
        let broker = SampledRate::new(windows);
        Self {
            memory,
            counts: Mutex::default(),
            next_id: AtomicU64::default(),
            open: AtomicU64::default(),
            freed: Notify::default(),
            rates: Mutex::new(CreationRates { windows, broker, listeners: HashMap::new() }),
            eviction: EvictionList::default(),
        }
    }

    /// The number of open connections.
    #[must_use]
    pub fn open(&self) -> u64 {
        self.open.load(Ordering::Relaxed)
    }

    /// Sets the limits that [`Self::usage`] compares with.
    pub fn set_limits(&self, limits: ConnectionLimits) {
        self.counts.lock().limits = Some(limits);
    }

    /// How close the connections are to their limits.
    #[must_use]
    pub fn usage(&self) -> Vec<LimitUsage> {
        let counts = self.counts.lock();
        let Some(limits) = &counts.limits else { return Vec::new() };
        let broker_max = limits.broker.connections_max;
        let listeners = counts.by_listener.iter().filter_map(|(name, count)| {
            let max = limits.for_listener(name).connections_max;
            (max < broker_max).then_some((u64::from(*count), u64::from(max)))
        });
        let ips = counts.by_ip.iter().map(|(ip, count)| (*count as u64, limits.for_ip(*ip) as u64));
        let all = [
            LimitUsage::fullest(Limit::Connections, [(self.open(), broker_max.into())]),
            LimitUsage::fullest(Limit::ListenerConnections, listeners),
            LimitUsage::fullest(Limit::IpConnections, ips),
        ];
        all.into_iter().flatten().collect()
    }

    /// Allocates a connection id.
    pub fn next_id(&self) -> u64 {
        self.next_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Counts a new connection and returns its permit.
    ///
    /// # Errors
    /// The connection would exceed a limit.
    pub fn admit(
        self: &Arc<Self>,
        listener: &Arc<str>,
        ip: IpAddr,
        limits: &ConnectionLimits,
    ) -> Result<ConnectionPermit, LimitExceeded> {
        let ip = ip.to_canonical();
        let mut counts = self.counts.lock();
        let listener_count = counts.by_listener.get(listener).copied().unwrap_or_default();
        let listener_max = limits.for_listener(listener).connections_max;
        if listener_count >= listener_max {
            return Err(LimitExceeded::Full(listener_max));
        }
        let broker_max = limits.broker.connections_max;
        if !limits.protects(listener) && self.open() >= broker_max.into() {
            return Err(LimitExceeded::Full(broker_max));
        }
        let allowed = limits.for_ip(ip);
        let count = counts.by_ip.get(&ip).copied().unwrap_or_default();
        if count >= allowed {
            return Err(LimitExceeded::PerIp { ip, allowed });
        }
        let bytes =
            if limits.tls_listeners.contains(&**listener) { TLS_BYTES } else { PLAINTEXT_BYTES };
        let memory = if limits.protects(listener)
            && u64::from(listener_count) < GUARANTEED_CONNECTIONS
            || self.open() < GUARANTEED_CONNECTIONS
        {
            self.memory.charge(bytes)
        } else {
            self.memory.try_reserve(bytes).ok_or_else(|| LimitExceeded::Memory(self.open()))?
        };
        counts.by_ip.insert(ip, count + 1);
        counts.by_listener.insert(Arc::clone(listener), listener_count + 1);
        let before = self.open.fetch_add(1, Ordering::Relaxed);
        drop(counts);
        let is_protected = limits.protects(listener);
        if is_protected && before >= broker_max.into() {
            self.eviction.evict_idlest();
        }
        let is_evictable = limits.protected.is_some() && !is_protected;
        Ok(ConnectionPermit {
            table: Arc::clone(self),
            memory,
            listener: Arc::clone(listener),
            ip,
            is_evictable,
        })
    }

    /// Completes when a connection closes after this call.
    pub fn wait_for_free_slot(&self) -> impl Future<Output = ()> + '_ {
        let mut freed = Box::pin(self.freed.notified());
        freed.as_mut().enable();
        freed
    }

    /// Records a new connection. Returns how long it and later connections on its listener must wait: until
    /// the rate is within the limit, but at most one window.
    pub fn throttle(
        &self,
        listener: &Arc<str>,
        limits: &ConnectionLimits,
        now: MonoTime,
    ) -> Duration {
        let now = millis(now);
        let is_protected = limits.protects(listener);
        let mut rates = self.rates.lock();
        let limit = limits.for_listener(listener).connection_rate_max;
        let rate = rates.record(listener, 1.0, is_protected, now);
        let mut wait = rate.throttle_ms(limit.into(), now);
        if !is_protected {
            let limit = limits.broker.connection_rate_max;
            wait = wait.max(rates.broker.throttle_ms(limit.into(), now));
        }
        Duration::from_millis(wait.clamp(0, rates.windows.size_ms).unsigned_abs())
    }

    /// Removes a connection recorded by `throttle` from the creation rates.
    pub fn unrecord(&self, listener: &Arc<str>, limits: &ConnectionLimits, now: MonoTime) {
        self.rates.lock().record(listener, -1.0, limits.protects(listener), millis(now));
    }
}

/// Counts one connection against the limits until dropped.
#[derive(Debug)]
pub struct ConnectionPermit {
    table: Arc<ConnectionTable>,
    memory: Reservation,
    listener: Arc<str>,
    ip: IpAddr,
    /// Whether the connection can be evicted for one on the protected listener.
    pub is_evictable: bool,
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut counts = self.table.counts.lock();
        if let Some(count) = counts.by_ip.get_mut(&self.ip) {
            *count -= 1;
            if *count == 0 {
                counts.by_ip.remove(&self.ip);
            }
        }
        if let Some(count) = counts.by_listener.get_mut(&self.listener) {
            *count -= 1;
        }
        self.table.open.fetch_sub(1, Ordering::Relaxed);
        drop(counts);
        self.memory.resize(0);
        self.table.freed.notify_waiters();
    }
}

/// Milliseconds on the broker's monotonic clock.
#[must_use]
pub fn millis(now: MonoTime) -> i64 {
    i64::try_from(now.since_start().as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);
    const NO_LIMIT: ListenerLimits =
        ListenerLimits { connections_max: u32::MAX, connection_rate_max: u32::MAX };

    fn table() -> Arc<ConnectionTable> {
        Arc::new(ConnectionTable::new(Windows::default(), Pool::unlimited()))
    }

    fn limits(connections_max: u32, per_ip: usize) -> ConnectionLimits {
        ConnectionLimits {
            broker: ListenerLimits { connections_max, ..NO_LIMIT },
            listeners: BTreeMap::new(),
            protected: None,
            per_ip,
            per_ip_overrides: BTreeMap::new(),
            tls_listeners: BTreeSet::new(),
        }
    }

    fn name(name: &str) -> Arc<str> {
        Arc::from(name)
    }

    fn at(millis: u64) -> MonoTime {
        MonoTime::from_start(Duration::from_millis(millis))
    }

    #[test]
    fn limits_hold_until_a_connection_ends() {
        let (table, listener) = (table(), name("A"));
        let first = table.admit(&listener, HERE, &limits(9, 1)).unwrap();
        let error = table.admit(&listener, HERE, &limits(9, 1)).unwrap_err();
        assert_eq!(error, LimitExceeded::PerIp { ip: HERE, allowed: 1 });
        let other = IpAddr::V6(std::net::Ipv6Addr::LOCALHOST);
        assert_eq!(
            table.admit(&listener, other, &limits(1, 1)).unwrap_err(),
            LimitExceeded::Full(1)
        );
        drop(first);
        assert_eq!(table.open(), 0);
        assert!(table.admit(&listener, HERE, &limits(1, 1)).is_ok());
    }

    #[test]
    fn an_address_may_have_a_limit_of_its_own() {
        let (table, listener) = (table(), name("A"));
        let mut limits = limits(9, 0);
        limits.per_ip_overrides.insert(HERE, 2);
        let mapped = "::ffff:127.0.0.1".parse().unwrap();
        let _first = table.admit(&listener, HERE, &limits).unwrap();
        let _second = table.admit(&listener, mapped, &limits).unwrap();
        assert!(table.admit(&listener, HERE, &limits).is_err());
        assert!(table.admit(&listener, "10.0.0.1".parse().unwrap(), &limits).is_err());
    }

    #[test]
    fn the_protected_listener_is_exempt_from_the_broker_limit() {
        let (table, clients, brokers) = (table(), name("CLIENTS"), name("BROKERS"));
        let mut limits = limits(2, 99);
        let two = ListenerLimits { connections_max: 2, ..NO_LIMIT };
        limits.listeners = [("CLIENTS", NO_LIMIT), ("BROKERS", two)]
            .map(|(name, limits)| (name.to_owned(), limits))
            .into();
        limits.protected = Some("BROKERS".to_owned());
        let held: Vec<_> = (0..2).map(|_| table.admit(&clients, HERE, &limits).unwrap()).collect();
        assert_eq!(table.admit(&clients, HERE, &limits).unwrap_err(), LimitExceeded::Full(2));
        let _first = table.admit(&brokers, HERE, &limits).unwrap();
        let _second = table.admit(&brokers, HERE, &limits).unwrap();
        drop(held);
        assert_eq!(table.admit(&brokers, HERE, &limits).unwrap_err(), LimitExceeded::Full(2));
    }

    /// A burst of ten seconds' quota is allowed. After that the rate limit applies.
    #[test]
    fn connections_beyond_the_rate_wait() {
        let (table, listener) = (table(), name("A"));
        let mut limits = limits(9, 9);
        limits.broker.connection_rate_max = 2;
        let mut now = 5_000;
        for _ in 0..20 {
            assert_eq!(table.throttle(&listener, &limits, at(now)), Duration::ZERO);
        }
        assert_eq!(table.throttle(&listener, &limits, at(now)), Duration::from_millis(500));
        let mut came = 0;
        while now < 125_000 {
            let wait = table.throttle(&listener, &limits, at(now));
            now += u64::try_from(wait.as_millis()).unwrap().max(1);
            came += 1;
        }
        assert!((220..=260).contains(&came), "{came} in two minutes");
    }

    #[test]
    fn a_listener_has_a_rate_of_its_own() {
        let (table, slow, fast) = (table(), name("SLOW"), name("FAST"));
        let mut limits = limits(9, 9);
        let one = ListenerLimits { connection_rate_max: 1, ..NO_LIMIT };
        limits.listeners.insert("SLOW".to_owned(), one);
        for _ in 0..10 {
            assert_eq!(table.throttle(&slow, &limits, at(0)), Duration::ZERO);
        }
        table.unrecord(&slow, &limits, at(0));
        assert_eq!(table.throttle(&slow, &limits, at(0)), Duration::ZERO);
        assert_eq!(table.throttle(&slow, &limits, at(0)), Duration::from_secs(1));
        assert_eq!(table.throttle(&fast, &limits, at(0)), Duration::ZERO);
    }

    #[test]
    fn connections_are_limited_by_their_pool() {
        let (table, mut limits) = (table(), limits(u32::MAX, usize::MAX));
        limits.protected = Some("BROKERS".to_owned());
        let admit = |listener| table.admit(&name(listener), HERE, &limits);
        for (capacity, count) in [(0, GUARANTEED_CONNECTIONS), (300 * PLAINTEXT_BYTES, 300)] {
            table.memory.set_capacity(capacity);
            let _held: Vec<_> = (0..count).map(|_| admit("CLIENTS").unwrap()).collect();
            assert_eq!(admit("CLIENTS").unwrap_err(), LimitExceeded::Memory(count));
            admit("BROKERS").unwrap();
        }
        assert_eq!(table.memory.usage().used, 0);
    }
}
