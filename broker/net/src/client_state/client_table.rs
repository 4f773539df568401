//! The broker's client connections, and a summary of those that closed in the last minute.
//!
//! Builds this broker's part of the client list. It does not authorize viewers or look for trouble.
//! Invariant: the table's lock is not held while a list is built.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use ottla_client::clients::{Application, BrokerClients, Query, application_name};
use ottla_platform::memory::Pool;
use ottla_protocol::model::{MonoTime, NodeId};
use parking_lot::Mutex;

use super::activity::{Activity, RECENT, RecentCount, Visibility};

/// The applications and hosts whose closed connections are kept. Failed logins may take half of the places.
const CLOSED_MAX: usize = 1024;
/// The rows of one response.
const ROWS_MAX: usize = 20_000;
/// A row and its JSON, as a multiple of the memory that its connection has reserved.
const RESPONSE_FACTOR: usize = 6;

/// What is known of a connection once its login has ended.
#[derive(Debug)]
pub struct Identity {
    /// `None` if the login failed.
    pub user: Option<String>,
    pub peer: SocketAddr,
    pub listener: Arc<str>,
    /// As in `security.protocol`.
    pub protocol: &'static str,
    pub mechanism: Option<&'static str>,
    pub opened: MonoTime,
}

#[derive(Clone, Debug)]
struct Entry {
    identity: Arc<Identity>,
    activity: Arc<Activity>,
}

/// An application's closed connections from one host, with the identity of the latest.
#[derive(Clone, Debug)]
struct Closed {
    entry: Entry,
    short: RecentCount,
    at: MonoTime,
}

#[derive(Debug, Default)]
struct State {
    open: BTreeMap<u64, Entry>,
    /// By user, application name and host.
    closed: BTreeMap<(Option<String>, String, IpAddr), Closed>,
    expired_at: MonoTime,
}

#[derive(Debug)]
pub struct ClientTable {
    broker: NodeId,
    memory: Pool,
    state: Mutex<State>,
}

/// Keeps a connection in the table until it is dropped.
#[derive(Debug)]
pub struct Listed<'a> {
    table: &'a ClientTable,
    id: u64,
}

impl Listed<'_> {
    /// Moves the connection to the closed ones.
    pub fn close(self, now: MonoTime) {
        self.table.close(self.id, now);
    }
}

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        self.table.state.lock().open.remove(&self.id);
    }
}

impl ClientTable {
    #[must_use]
    pub fn new(broker: NodeId, memory: Pool) -> Self {
        Self { broker, memory, state: Mutex::default() }
    }

    /// Lists a connection. Its memory is charged, because the connection has been admitted.
    pub fn open(&self, id: u64, identity: Identity, activity: Arc<Activity>) -> Listed<'_> {
        self.insert(id, identity, activity);
        Listed { table: self, id }
    }

    /// As [`Self::open`], for an owner that calls [`Self::close`] when it is dropped.
    pub fn insert(&self, id: u64, identity: Identity, activity: Arc<Activity>) {
        activity.start_tracking(self.memory.charge(entry_bytes(&identity)));
        self.state.lock().open.insert(id, Entry { identity: Arc::new(identity), activity });
    }

    /// Moves a connection to the closed ones.
    pub fn close(&self, id: u64, now: MonoTime) {
        let entry = self.state.lock().open.remove(&id);
        if let Some(Entry { identity, activity }) = entry {
            self.record_closed(identity, &activity, now);
        }
    }

    /// Adds a connection to its application's closed ones, if there is room.
    pub fn record_closed(&self, identity: Arc<Identity>, activity: &Activity, now: MonoTime) {
        if !activity.is_used() {
            return;
        }
        let name = application_name(&activity.client_id());
        let key = (identity.user.clone(), name, identity.peer.ip().to_canonical());
        let mut state = self.state.lock();
        state.expire(now);
        if state.closed.get(&key).is_none_or(|closed| now.since(closed.at) >= RECENT) {
            let places = if identity.user.is_some() { CLOSED_MAX } else { CLOSED_MAX / 2 };
            let bytes = entry_bytes(&identity) + size_of::<Closed>() + key.1.len();
            let memory = self.memory.try_reserve_for_new_client(bytes);
            let Some(memory) = memory.filter(|_| state.closed.len() < places) else { return };
            let entry = Entry { identity: Arc::clone(&identity), activity: Arc::default() };
            entry.activity.start_tracking(memory);
            state.closed.insert(key.clone(), Closed { entry, short: Default::default(), at: now });
        }
        let Some(closed) = state.closed.get_mut(&key) else { return };
        if now.since(identity.opened) < RECENT {
            closed.short.add(now);
        }
        closed.entry.activity.absorb(activity, now);
        (closed.entry.identity, closed.at) = (identity, now);
    }

    /// The connections that match the query's user.
    pub fn select(&self, query: Query, now: MonoTime) -> Selection {
        let mut state = self.state.lock();
        state.expire(now);
        let matches = |entry: &Entry| query.matches_user(entry.identity.user.as_deref());
        let open = state.open.values().filter(|entry| matches(entry)).cloned().collect();
        let closed = state.closed.values().filter(|closed| {
            !query.per_connection && now.since(closed.at) < RECENT && matches(&closed.entry)
        });
        let closed = closed.cloned().collect();
        Selection { broker: self.broker, open, closed, query }
    }
}

impl State {
    fn expire(&mut self, now: MonoTime) {
        if now.since(self.expired_at).as_secs() > 0 {
            self.expired_at = now;
            self.closed.retain(|_, closed| now.since(closed.at) < RECENT);
        }
    }
}

fn entry_bytes(identity: &Identity) -> usize {
    let user = identity.user.as_ref().map_or(0, String::len);
    Activity::BYTES + size_of::<Identity>() + 2 * size_of::<Entry>() + user
}

/// The connections of one list.
#[derive(Debug)]
pub struct Selection {
    broker: NodeId,
    open: Vec<Entry>,
    closed: Vec<Closed>,
    query: Query,
}

impl Selection {
    /// An estimate of the memory that building and encoding the list takes.
    #[must_use]
    pub fn response_bytes(&self) -> usize {
        let entries = self.open.iter().chain(self.closed.iter().map(|closed| &closed.entry));
        RESPONSE_FACTOR * entries.map(|entry| entry.activity.reserved_bytes()).sum::<usize>()
    }

    pub fn list(&self, visibility: &mut dyn Visibility, now: MonoTime) -> BrokerClients {
        let (mut rows, mut applications) = (Vec::new(), self.query.grouping());
        for entry in &self.open {
            let mut row = self.describe(entry, visibility, now);
            row.connections = 1;
            row.age_ms = Some(now.since(entry.identity.opened).as_millis() as u64);
            if self.query.per_connection { rows.push(row) } else { applications.add(row) }
        }
        for Closed { entry, short, .. } in &self.closed {
            let row = self.describe(entry, visibility, now);
            applications.add(Application { short_connections: short.total(now), ..row });
        }
        rows.extend(applications.into_rows());
        let omitted = rows.len().saturating_sub(ROWS_MAX);
        rows.truncate(ROWS_MAX);
        BrokerClients { rows, omitted }
    }

    fn describe(&self, entry: &Entry, view: &mut dyn Visibility, now: MonoTime) -> Application {
        let Identity { user, peer, listener, protocol, mechanism, .. } = &*entry.identity;
        let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
        let mut row = entry.activity.describe(view, now);
        row.user.clone_from(user);
        row.name = application_name(row.client_id());
        let has_port = self.query.per_connection;
        row.addresses.insert(if has_port { peer.to_string() } else { peer.ip().to_string() });
        row.brokers.insert(self.broker.0);
        row.listeners.insert(listener.to_string());
        row.protocols.insert((*protocol).to_owned());
        row.mechanisms.extend(mechanism.map(str::to_owned));
        row
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ottla_client::clients::Acks;
    use ottla_protocol::error_code::ErrorCode;
    use ottla_protocol::model::Uuid;

    use super::super::activity::SentError;
    use super::*;

    struct Everything;

    impl Visibility for Everything {
        fn topic_name(&mut self, id: Uuid) -> Option<String> {
            Some(id.as_u128().to_string())
        }

        fn shows_group(&mut self, _group: &str) -> bool {
            true
        }
    }

    fn at(seconds: u64) -> MonoTime {
        MonoTime::from_start(Duration::from_secs(seconds))
    }

    fn connect<'a>(
        table: &'a ClientTable,
        id: u64,
        client_id: &str,
        opened: MonoTime,
    ) -> (Listed<'a>, Arc<Activity>) {
        let (user, peer) = (Some("ann".to_owned()), ([127, 0, 0, 1], 1).into());
        let identity =
            Identity { user, peer, listener: "L".into(), protocol: "SSL", mechanism: None, opened };
        let activity = Arc::<Activity>::default();
        activity.set_client_id(client_id);
        activity.record_request(10);
        (table.open(id, identity, Arc::clone(&activity)), activity)
    }

    fn rows(table: &ClientTable, now: MonoTime) -> Vec<Application> {
        table.select(Query::default(), now).list(&mut Everything, now).rows
    }

    #[test]
    fn closed_connections_count_for_a_minute_and_then_free_their_memory() {
        let pool = Pool::unlimited();
        let table = ClientTable::new(NodeId(1), pool.clone());
        for id in 0..3 {
            let opened = at(if id == 0 { 0 } else { 99 });
            let (listed, activity) = connect(&table, id, &format!("producer-{id}"), opened);
            activity.record_write(Uuid::from_u128(7), Acks::Leader, 2, 100, at(100));
            activity.record_error(SentError::RequestRejected, at(100));
            listed.close(at(100));
        }
        let [row] = &rows(&table, at(159))[..] else { panic!("not one application") };
        assert_eq!((row.connections, row.age_ms, row.requests), (0, None, 3));
        assert_eq!(row.client_id(), "producer-*");
        assert_eq!((row.short_connections, row.recent_errors), (2, 3));
        assert_eq!((row.writes["7"].records, row.writes["7"].acks), (6, Acks::Leader));
        assert!(pool.usage().used > 0);
        assert!(rows(&table, at(160)).is_empty());
        assert_eq!(pool.usage().used, 0);
    }

    #[test]
    fn errors_leave_the_count_after_a_minute_and_rebalances_are_none() {
        let table = ClientTable::new(NodeId(1), Pool::unlimited());
        let (_listed, activity) = connect(&table, 1, "app", at(0));
        for second in [0, 5, 30] {
            activity.record_error(SentError::Response(0, ErrorCode::InvalidRecord), at(second));
        }
        activity.record_error(SentError::Response(12, ErrorCode::RebalanceInProgress), at(31));
        let counts = [59, 60, 90].map(|second| rows(&table, at(second))[0].recent_errors);
        assert_eq!(counts, [3, 1, 0]);
        let last = rows(&table, at(90)).remove(0).last_error.unwrap();
        assert_eq!((&*last.error, last.api.as_deref()), ("INVALID_RECORD", Some("Produce")));
        assert_eq!(last.ago_ms, 60_000);
    }

    #[test]
    fn a_connection_with_too_many_names_is_marked_and_stays_within_the_budget() {
        for (capacity, topics) in [(1 << 30, 1024..=1024), (16 << 10, 1..=200)] {
            let pool = Pool::new(capacity);
            let table = ClientTable::new(NodeId(1), pool.clone());
            let (_listed, activity) = connect(&table, 1, &"é".repeat(16_000), at(0));
            activity.record_reads((0..2000).map(|id| (Uuid::from_u128(id), 1)), at(1));
            let row = rows(&table, at(1)).remove(0);
            assert!(row.is_incomplete && topics.contains(&row.reads.len()), "{}", row.reads.len());
            assert_eq!(row.client_id().len(), 200);
            assert!((row.reads.len() * 64..=capacity).contains(&pool.usage().used));
        }
    }

    #[test]
    fn unused_topics_and_groups_give_way_to_new_ones() {
        let table = ClientTable::new(NodeId(1), Pool::unlimited());
        let (_listed, activity) = connect(&table, 1, "app", at(0));
        (0..20).for_each(|group| activity.record_group(&group.to_string(), at(0)));
        assert_eq!(rows(&table, at(0))[0].groups.len(), 16);
        activity.record_reads((0..2000).map(|id| (Uuid::from_u128(id), 1)), at(60));
        activity.record_reads([(Uuid::from_u128(5000), 1); 2].into_iter(), at(660));
        activity.record_group("new", at(660));
        let row = rows(&table, at(660)).remove(0);
        assert_eq!((row.reads.len(), row.reads["5000"].bytes), (1, 2));
        assert_eq!(Vec::from_iter(row.groups), ["new"]);
        assert!(!row.is_incomplete);
    }

    #[test]
    fn a_filtered_list_keeps_the_hosts_of_one_client_id_apart() {
        let table = ClientTable::new(NodeId(1), Pool::unlimited());
        for host in [1, 2] {
            let (user, peer) = (Some("ann".to_owned()), ([10, 0, 0, host], 1).into());
            let (listener, opened) = ("L".into(), at(0));
            let identity =
                Identity { user, peer, listener, protocol: "SSL", mechanism: None, opened };
            let activity = Arc::<Activity>::default();
            let listed = table.open(host.into(), identity, Arc::clone(&activity));
            activity.set_client_id("rdkafka");
            activity.record_request(10);
            activity.record_reads([(Uuid::from_u128(host.into()), 1)].into_iter(), at(0));
            listed.close(at(0));
        }
        let query = Query { topic: Some("1".to_owned()), ..Query::default() };
        let listed = table.select(query, at(0)).list(&mut Everything, at(0)).rows;
        let reader = listed.iter().find(|row| row.reads.contains_key("1")).unwrap();
        assert_eq!(Vec::from_iter(&reader.addresses), ["10.0.0.1"]);
        assert_eq!(rows(&table, at(0)).len(), 1);
    }

    #[test]
    fn the_closed_applications_are_limited() {
        let table = ClientTable::new(NodeId(1), Pool::unlimited());
        for id in 0..2000 {
            connect(&table, id, &format!("app{id}"), at(0)).0.close(at(0));
        }
        assert_eq!(rows(&table, at(0)).len(), CLOSED_MAX);
    }
}
