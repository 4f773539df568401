//! A row of the client list, and how connections are grouped into applications.
//!
//! Invariant: rows can be merged in any order, so brokers and viewers use the same code. Times are relative,
//! because the brokers' clocks may differ.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Trouble {
    /// `acks=0`, `acks=1`, `tiny-batches`, `reconnects` or `errors`.
    pub kind: &'static str,
    pub cause: String,
    pub fix: &'static str,
}

/// The connections of one user with the same [`application_name`], or a single connection. The counters
/// include connections that have closed recently.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Application {
    /// `None` for failed logins.
    pub user: Option<String>,
    pub name: String,
    pub client_ids: BTreeSet<String>,
    /// IP addresses. The row of a single connection has the port too.
    pub addresses: BTreeSet<String>,
    pub brokers: BTreeSet<i32>,
    pub listeners: BTreeSet<String>,
    /// As in `security.protocol`.
    pub protocols: BTreeSet<String>,
    pub mechanisms: BTreeSet<String>,
    /// Name and version, from the clients that report them.
    pub software: BTreeSet<String>,
    /// The open connections.
    pub connections: u64,
    /// Of the oldest open connection.
    pub age_ms: Option<u64>,
    pub requests: u64,
    pub bytes_in: u64,
    pub bytes_out: u64,
    /// How long the brokers have paused the connections.
    pub throttled_ms: u64,
    /// The connections that closed in the last minute, and were open for less than one.
    pub short_connections: u64,
    /// The most errors that one connection got in the last minute. A broker's closed ones count as one.
    pub recent_errors: u64,
    pub last_error: Option<LastError>,
    /// By topic.
    pub writes: BTreeMap<String, Writes>,
    pub reads: BTreeMap<String, Reads>,
    pub groups: BTreeSet<String>,
    /// Some topics or groups were not recorded, because of a limit or a lack of memory.
    pub is_incomplete: bool,
    #[serde(skip_deserializing)]
    pub trouble: Vec<Trouble>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastError {
    pub error: String,
    /// `None` if the broker refused the login or closed the connection.
    pub api: Option<String>,
    pub ago_ms: u64,
}

/// From the weakest to the strongest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Acks {
    #[serde(rename = "0")]
    None,
    #[serde(rename = "1")]
    Leader,
    #[default]
    #[serde(rename = "all")]
    All,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Writes {
    pub batches: u64,
    pub records: u64,
    pub bytes: u64,
    /// The weakest setting that was used.
    pub acks: Acks,
    /// See [`super::is_tiny`].
    pub has_tiny_batches: bool,
    pub idle_ms: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Reads {
    pub bytes: u64,
    /// Since the last fetch, with or without records.
    pub idle_ms: u64,
}

impl Application {
    /// The client id if there is only one, otherwise the pattern.
    #[must_use]
    pub fn client_id(&self) -> &str {
        self.client_ids.first().filter(|_| self.client_ids.len() == 1).unwrap_or(&self.name)
    }

    /// What the connections of one client have in common, on all brokers. Many applications keep their
    /// library's default client id, so the host is a part of it.
    pub(super) fn instance(&self) -> Instance {
        let host = |address: &String| {
            address.parse().map_or_else(|_| address.clone(), |at: SocketAddr| at.ip().to_string())
        };
        (self.user.clone(), self.client_ids.clone(), self.addresses.iter().map(host).collect())
    }

    fn merge(&mut self, other: Self) {
        self.client_ids.extend(other.client_ids);
        self.addresses.extend(other.addresses);
        self.brokers.extend(other.brokers);
        self.listeners.extend(other.listeners);
        self.protocols.extend(other.protocols);
        self.mechanisms.extend(other.mechanisms);
        self.software.extend(other.software);
        self.groups.extend(other.groups);
        self.connections += other.connections;
        self.age_ms = self.age_ms.max(other.age_ms);
        self.requests += other.requests;
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
        self.throttled_ms += other.throttled_ms;
        self.short_connections += other.short_connections;
        self.recent_errors = self.recent_errors.max(other.recent_errors);
        let errors = self.last_error.take().into_iter().chain(other.last_error);
        self.last_error = errors.min_by_key(|error| error.ago_ms);
        self.is_incomplete |= other.is_incomplete;
        for (topic, more) in other.writes {
            let empty = Writes { idle_ms: more.idle_ms, ..Writes::default() };
            let writes = self.writes.entry(topic).or_insert(empty);
            writes.batches += more.batches;
            writes.records += more.records;
            writes.bytes += more.bytes;
            writes.acks = writes.acks.min(more.acks);
            writes.has_tiny_batches |= more.has_tiny_batches;
            writes.idle_ms = writes.idle_ms.min(more.idle_ms);
        }
        for (topic, more) in other.reads {
            let reads = self.reads.entry(topic).or_insert(Reads { bytes: 0, ..more });
            reads.bytes += more.bytes;
            reads.idle_ms = reads.idle_ms.min(more.idle_ms);
        }
    }
}

/// The user, the client ids and the hosts.
pub(super) type Instance = (Option<String>, BTreeSet<String>, BTreeSet<String>);

/// Groups rows by user and name.
#[derive(Debug, Default)]
pub struct Applications {
    rows: BTreeMap<(Option<String>, String, Option<Instance>), Application>,
    separates_instances: bool,
}

impl Applications {
    pub(super) const fn new(separates_instances: bool) -> Self {
        Self { rows: BTreeMap::new(), separates_instances }
    }

    pub fn add(&mut self, row: Application) {
        let instance = self.separates_instances.then(|| row.instance());
        match self.rows.entry((row.user.clone(), row.name.clone(), instance)) {
            Entry::Occupied(known) => known.into_mut().merge(row),
            Entry::Vacant(new) => drop(new.insert(row)),
        }
    }

    pub fn into_rows(self) -> impl Iterator<Item = Application> {
        self.rows.into_values()
    }
}

/// Whether this is how Kubernetes ends the name of a pod: five characters without vowels, 0, 1 or 3.
fn is_pod_suffix(part: &str) -> bool {
    part.len() == 5 && part.bytes().all(|byte| b"bcdfghjklmnpqrstvwxz2456789".contains(&byte))
}

/// Whether this is the hash of a Deployment's pod template, which precedes a pod's suffix.
fn is_template_hash(part: &str) -> bool {
    (6..=10).contains(&part.len()) && part.bytes().all(|byte| b"456789bcdf".contains(&byte))
}

/// A client id with `*` for the numbers, UUIDs, random hex ids and pod suffixes of each instance and thread.
#[must_use]
pub fn application_name(client_id: &str) -> String {
    const UUID: [usize; 5] = [8, 4, 4, 4, 12];
    let is_hex = |(part, length): (&&str, usize)| {
        part.len() == length && part.bytes().all(|byte| byte.is_ascii_hexdigit())
    };
    let parts: Vec<&str> = client_id.split('-').collect();
    let (mut rest, mut name) = (&parts[..], Vec::new());
    while let Some(part) = rest.first() {
        let is_uuid = rest.len() >= UUID.len() && rest.iter().zip(UUID).all(is_hex);
        let digits = part.bytes().filter(u8::is_ascii_digit).count();
        let is_hex_id = part.len() >= UUID[0] && is_hex((part, part.len()));
        let is_number = digits > 0 && (digits == part.len() || is_hex_id);
        // A suffix without a digit could be a word, such as `https`.
        let is_pod = is_pod_suffix(part) && (digits > 0 || name.last() == Some(&"*"))
            || is_template_hash(part) && rest.get(1).is_some_and(|next| is_pod_suffix(next));
        name.push(if is_uuid || is_number || is_pod { "*" } else { part });
        rest = &rest[if is_uuid { UUID.len() } else { 1 }..];
    }
    name.join("-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instances_of_an_application_have_one_name() {
        for (client_id, name) in [
            ("producer-17", "producer-*"),
            ("consumer-billing-2", "consumer-billing-*"),
            (
                "count-0b9d8a4e-1234-4c3b-9a6f-5e2d7c8b9a01-StreamThread-1-consumer",
                "count-*-StreamThread-*-consumer",
            ),
            ("job-0b9d8a4e", "job-*"),
            ("cart-7d9f8b6c5d-x2k4q", "cart-*-*"),
            ("cart-b6c5dfc-xkzqp-producer-1", "cart-*-*-producer-*"),
            ("agent-x2k4q", "agent-*"),
            ("edge-https", "edge-https"),
            ("s3-sink-v2-db1-deadbeef", "s3-sink-v2-db1-deadbeef"),
            ("-é--", "-é--"),
            ("", ""),
        ] {
            assert_eq!(application_name(client_id), name);
        }
    }

    #[test]
    fn a_merged_row_has_the_weakest_acks_and_the_latest_error_in_any_order() {
        let row = |acks, error: &str, ms| Application {
            connections: 1,
            age_ms: Some(ms),
            last_error: Some(LastError { error: error.to_owned(), api: None, ago_ms: ms }),
            writes: [("t".to_owned(), Writes { acks, bytes: 5, idle_ms: ms, ..Writes::default() })]
                .into(),
            ..Application::default()
        };
        let (old, new) = (row(Acks::Leader, "OLD", 9), row(Acks::All, "NEW", 2));
        let (mut merged, mut reversed) = (old.clone(), new.clone());
        merged.merge(new);
        reversed.merge(old);
        assert_eq!(merged, reversed);
        assert_eq!((merged.connections, merged.age_ms), (2, Some(9)));
        assert_eq!(merged.last_error.unwrap().error, "NEW");
        let writes = Writes { acks: Acks::Leader, bytes: 10, idle_ms: 2, ..Writes::default() };
        assert_eq!(merged.writes["t"], writes);
    }
}
