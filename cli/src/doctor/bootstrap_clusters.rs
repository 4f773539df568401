//! Checks that all bootstrap addresses lead to one cluster. A client uses whichever responds first.
//!
//! Invariant: an address whose metadata cannot be read is reported as not checked.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::messages::MetadataRequest;
use ottla_client::connection::Connection;

use super::{Outcome, Step, StepTimer};

const FIX: &str = "list the brokers of only one cluster in bootstrap.servers or -b; to form one cluster, \
                   start the nodes without data and with the same controller.quorum.voters";

/// The cluster behind one or more addresses.
struct Cluster {
    id: Option<String>,
    brokers: BTreeSet<i32>,
    addresses: Vec<String>,
}

/// A failed step if the connections lead to several clusters.
pub(super) async fn check(connections: Vec<Connection>, timeout: Duration) -> Option<Step> {
    if connections.len() < 2 {
        return None;
    }
    let timer = StepTimer::start("cluster", "bootstrap addresses");
    let found = join_all(connections.into_iter().map(|connection| identify(connection, timeout)));
    let found = found.await;
    let is_incomplete = found.iter().any(Option::is_none);
    let clusters = merge(found.into_iter().flatten());
    if clusters.len() < 2 {
        return is_incomplete.then(|| timer.not_checked("some of them do not name their cluster"));
    }
    let each = clusters.iter().map(|cluster| {
        let brokers: Vec<String> = cluster.brokers.iter().map(i32::to_string).collect();
        let (id, addresses) = (cluster.id.as_deref().unwrap_or("?"), cluster.addresses.join(", "));
        format!("{id} with broker {} at {addresses}", brokers.join(", "))
    });
    let each = each.collect::<Vec<_>>().join("; ");
    let detail = format!("they lead to {} different clusters: {each}", clusters.len());
    Some(timer.finish(Outcome::Failed, detail).fix(FIX))
}

async fn identify(connection: Connection, timeout: Duration) -> Option<Cluster> {
    let request = MetadataRequest::default().with_topics(Some(Vec::new()));
    let version = connection.version_of::<MetadataRequest>().ok()?;
    let response = connection.call(version, &request, timeout).await.ok()?;
    let brokers: BTreeSet<i32> = response.brokers.iter().map(|broker| broker.node_id.0).collect();
    let id = response.cluster_id.map(|id| id.to_string());
    let addresses = vec![connection.address().to_owned()];
    (!brokers.is_empty()).then_some(Cluster { id, brokers, addresses })
}

/// Nodes that run alone may have been given the same cluster id, so a broker in common is needed too.
fn merge(found: impl Iterator<Item = Cluster>) -> Vec<Cluster> {
    let mut clusters: Vec<Cluster> = Vec::new();
    for next in found {
        let is_same =
            |known: &&mut Cluster| known.id == next.id && !known.brokers.is_disjoint(&next.brokers);
        match clusters.iter_mut().find(is_same) {
            Some(known) => {
                known.brokers.extend(next.brokers);
                known.addresses.extend(next.addresses);
            }
            None => clusters.push(next),
        }
    }
    clusters
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_cluster_has_one_id_and_brokers_in_common() {
        let count = |found: &[(&str, &[i32])]| {
            let clusters = found.iter().map(|(id, brokers)| Cluster {
                id: Some((*id).to_owned()),
                brokers: brokers.iter().copied().collect(),
                addresses: Vec::new(),
            });
            merge(clusters).len()
        };
        assert_eq!(count(&[("a", &[1, 2]), ("a", &[2, 3]), ("a", &[3])]), 1);
        assert_eq!(count(&[("a", &[1]), ("b", &[1])]), 2);
        assert_eq!(count(&[("a", &[1]), ("a", &[2]), ("a", &[1])]), 2);
    }
}
