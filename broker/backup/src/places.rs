//! Where a cluster's own copy lies in the object store.
//!
//! Owns: the names below `ottla/cluster/`. Never: what stands in the objects.
//! Invariant: a name says whose it is, so that several clusters may share a bucket.

use std::fmt::Write as _;

use ottla_coordinator::metadata::MetadataImage;
use ottla_protocol::model::{NodeId, Timestamp};

/// Below it every cluster has a folder.
pub(crate) const CLUSTERS: &str = "ottla/cluster/";

const BACKUP: &str = "backup-";
const NODE: &str = "node-";
const ALIVE: &str = "alive";
const SUCCESSOR: &str = "successor";
const NUMBERED_ALIVE: &str = "alive-";
const MARKER: &str = "store-";
/// The digits of a number in a name, which make names sort as their numbers do.
const NUMBER_DIGITS: usize = 20;
const CHECK: &str = "check-";

/// One of a cluster's objects.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Place {
    /// Topics, settings, users, rights and quotas as of some time; the last by name is the newest.
    Backup(Timestamp),
    /// What one broker knew last: offsets of groups, and how far its partitions were.
    Node(NodeId),
    /// The same as of some time, in a bucket that refuses to replace objects.
    NumberedNode(NodeId, Timestamp),
    /// Written again and again while the cluster lives.
    Alive,
    /// The same, in a bucket that refuses to replace objects.
    NumberedAlive(u64),
    /// Identifies the store to the cluster.
    Marker(u64),
    /// Which cluster took this one's place.
    Successor,
    /// Written, read and deleted by whoever wants to know whether that works; each has a number of its own.
    Check(u64),
}

/// The name of a cluster in the store: its id and its incarnation, so that two clusters with one id never
/// share a folder. A cluster from before incarnations keeps its id alone.
#[must_use]
pub(crate) fn backup_name(image: &MetadataImage) -> String {
    match image.incarnation() {
        Some(incarnation) => format!("{}_{incarnation:016x}", image.cluster_id()),
        None => image.cluster_id().to_owned(),
    }
}

/// Whether a name from [`backup_name`] belongs to a cluster with this id.
#[must_use]
pub(crate) fn has_cluster_id(name: &str, id: &str) -> bool {
    let is_incarnation =
        |text: &str| text.len() == 16 && text.bytes().all(|of| of.is_ascii_hexdigit());
    name == id || name.rsplit_once('_').is_some_and(|(of, rest)| of == id && is_incarnation(rest))
}

/// The common prefix of all objects that differ from a numbered one only in their number.
#[must_use]
pub(crate) fn series(cluster: &str, numbered: Place) -> String {
    let mut name = name(cluster, numbered);
    name.truncate(name.len().saturating_sub(NUMBER_DIGITS));
    name
}

/// The folder of a cluster.
#[must_use]
pub(crate) fn folder(cluster: &str) -> String {
    let mut folder = CLUSTERS.to_owned();
    for byte in cluster.bytes() {
        // Kafka's ids have no others; one that a person chose may.
        if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_') {
            folder.push(char::from(byte));
        } else {
            // A String takes everything.
            let _always = write!(folder, "%{byte:02X}");
        }
    }
    folder.push('/');
    folder
}

#[must_use]
pub(crate) fn name(cluster: &str, place: Place) -> String {
    let folder = folder(cluster);
    match place {
        Place::Backup(taken) => format!("{folder}{BACKUP}{:020}", taken.0.max(0)),
        Place::Node(node) => format!("{folder}{NODE}{node}"),
        Place::NumberedNode(node, at) => format!("{folder}{NODE}{node}-{:020}", at.0.max(0)),
        Place::NumberedAlive(number) => format!("{folder}{NUMBERED_ALIVE}{number:020}"),
        Place::Marker(id) => format!("{folder}{MARKER}{id:016x}"),
        Place::Alive => format!("{folder}{ALIVE}"),
        Place::Successor => format!("{folder}{SUCCESSOR}"),
        Place::Check(number) => format!("{folder}{CHECK}{number:016x}"),
    }
}

/// Whose an object is, and which; `None` for what [`name`] does not write.
#[must_use]
pub(crate) fn parse(text: &str) -> Option<(String, Place)> {
    let (id, file) = text.strip_prefix(CLUSTERS)?.split_once('/')?;
    let cluster = unescaped(id)?;
    let place = match file {
        ALIVE => Place::Alive,
        SUCCESSOR => Place::Successor,
        _ => match file.split_at_checked(file.find('-')? + 1)? {
            (BACKUP, taken) => Place::Backup(Timestamp(taken.parse().ok()?)),
            (NODE, node) => match node.split_once('-') {
                Some((node, at)) => {
                    Place::NumberedNode(NodeId(node.parse().ok()?), Timestamp(at.parse().ok()?))
                }
                None => Place::Node(NodeId(node.parse().ok()?)),
            },
            (NUMBERED_ALIVE, number) => Place::NumberedAlive(number.parse().ok()?),
            (MARKER, id) => Place::Marker(u64::from_str_radix(id, 16).ok()?),
            (CHECK, number) => Place::Check(u64::from_str_radix(number, 16).ok()?),
            _ => return None,
        },
    };
    (name(&cluster, place) == text).then_some((cluster, place))
}

fn unescaped(id: &str) -> Option<String> {
    let mut bytes = Vec::with_capacity(id.len());
    let mut rest = id.bytes();
    while let Some(byte) = rest.next() {
        if byte != b'%' {
            bytes.push(byte);
            continue;
        }
        let digits = [rest.next()?, rest.next()?];
        bytes.push(u8::from_str_radix(std::str::from_utf8(&digits).ok()?, 16).ok()?);
    }
    String::from_utf8(bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_say_whose_they_are() {
        for cluster in ["MkU3OEVBNTcwNTJENDM2Qg", "mine", "a/b c%ü", "."] {
            let all = [
                Place::Backup(Timestamp(1_766_382_000_000)),
                Place::Node(NodeId(3)),
                Place::NumberedNode(NodeId(3), Timestamp(7)),
                Place::Alive,
                Place::NumberedAlive(7),
                Place::Marker(7),
                Place::Successor,
                Place::Check(u64::MAX / 3),
            ];
            for place in all {
                let text = name(cluster, place);
                assert_eq!(parse(&text), Some((cluster.to_owned(), place)), "{text}");
                assert_eq!(text.matches('/').count(), 3, "{text}");
            }
        }
        let newest = name("c", Place::Backup(Timestamp(10)));
        assert!(newest > name("c", Place::Backup(Timestamp(9))));
    }

    #[test]
    fn other_names_are_nobodys() {
        for text in [
            "ottla/cluster/c/backup-7",
            "ottla/cluster/c/node-x",
            "ottla/cluster/c/alive/x",
            "ottla/cluster/%6/alive",
            "ottla/cluster/%FF/alive",
            "ottla/cluster/%63/alive",
            "ottla/AAAAAAAAAAAAAAAAAAAAAQ/0/list-1",
            "",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
