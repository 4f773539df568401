//! Cluster formation: decides whether an empty node forms a new cluster, joins one or waits.
//!
//! [`decide`] uses the listed peers' responses from one round. This module sends and writes nothing; the
//! caller must persist a [`Formation`] before reporting it to any peer.
//!
//! Only the node with the lowest id in the list may form a cluster, and only if every listed peer reported in
//! the same round that it is empty and has the same list. That node persists the formation; the others
//! discover it by polling, and persist it before they act on it. Two formations would therefore need two
//! lowest ids. A node with data never forms a cluster, and an empty node that finds one joins it.
//!
//! A majority of empty nodes is not enough, even with a configured cluster id: they cannot tell a node that
//! has never started from one that is down and has the only copy of a cluster's data.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::model::{NodeId, Uuid};
use serde::{Deserialize, Serialize};

/// A voter of the metadata quorum, with its address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Voter {
    pub node: i32,
    /// The log directory with the node's metadata log. A disk that comes back empty is a different voter.
    pub directory: u128,
    /// `host:port` of its controller listener.
    pub address: String,
}

/// A cluster as it was formed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Formation {
    pub cluster_id: String,
    pub voters: Vec<Voter>,
    /// Whether brokers must authenticate. Clusters formed by older releases stay open until an operator
    /// closes them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub closed: bool,
    /// The last recovery from a lost majority. After one, `voters` is only a source of addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<Recovery>,
}

/// A restart of the metadata quorum from one node's log (`ottla cluster recover`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovery {
    /// Counts the cluster's recoveries from 1.
    pub number: u32,
    /// The survivor's metadata directory.
    pub directory: u128,
    /// The nodes that were given up. Empty on a node that learned of the recovery from a link id.
    pub lost: Vec<i32>,
}

/// Separates the cluster id from the recovery in a link id.
const RECOVERY_SEPARATOR: &str = "+recovery.";

impl Formation {
    /// The cluster id that brokers show each other. A recovery changes it, so nodes with the metadata from
    /// before cannot connect, whichever release they run. Clients keep seeing `cluster_id`.
    #[must_use]
    pub fn link_id(&self) -> String {
        match &self.recovery {
            None => self.cluster_id.clone(),
            Some(recovery) => {
                format!(
                    "{}{RECOVERY_SEPARATOR}{}.{:x}",
                    self.cluster_id, recovery.number, recovery.directory
                )
            }
        }
    }

    /// How often the cluster was recovered.
    #[must_use]
    pub fn recoveries(&self) -> u32 {
        self.recovery.as_ref().map_or(0, |recovery| recovery.number)
    }
}

impl Recovery {
    /// The later recovery, if two link ids are of one cluster before and after it. `None` for different
    /// clusters, and for two survivors that were recovered independently.
    #[must_use]
    pub fn between(one: &str, other: &str) -> Option<Self> {
        fn parse(id: &str) -> Option<(&str, u32, u128)> {
            let Some((cluster, rest)) = id.rsplit_once(RECOVERY_SEPARATOR) else {
                return Some((id, 0, 0));
            };
            let (number, directory) = rest.split_once('.')?;
            Some((cluster, number.parse().ok()?, u128::from_str_radix(directory, 16).ok()?))
        }
        let (one, other) = (parse(one)?, parse(other)?);
        let (_, number, directory) = one.max(other);
        (one.0 == other.0 && one.1 != other.1).then_some(Self {
            number,
            directory,
            lost: Vec::new(),
        })
    }
}

/// A node's response to a formation probe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormationStatus {
    pub node: i32,
    pub directory: u128,
    /// Random for each start of a process: two processes never share it.
    pub incarnation: u128,
    /// The sorted addresses of the nodes that should form the cluster.
    pub list: Vec<String>,
    /// The cluster that the node belongs to.
    pub formation: Option<Formation>,
    /// The address at which peers reach the node.
    #[serde(default)]
    pub address: String,
    /// The level of its release. 0.3.0 and earlier ones do not send it.
    #[serde(default)]
    pub release: Option<i16>,
}

/// The local node, which sends the probes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FormingNode {
    pub node: NodeId,
    pub directory: Uuid,
    pub incarnation: Uuid,
    /// The configured controller addresses, sorted and deduplicated.
    pub list: Vec<String>,
}

/// Each listed peer's response or error in one round.
pub type ProbeRound = BTreeMap<String, Result<FormationStatus, String>>;

/// The decision after one round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FormationDecision {
    /// Retry later. The reasons are for the log.
    Wait(Vec<String>),
    /// This node forms the cluster with these voters.
    Form(Vec<Voter>),
    /// Join this existing cluster.
    Join(Formation),
    /// Formation is impossible until an operator fixes the configuration.
    Reject(String),
}

/// Decides the next step of the empty node `local` from one round of responses. The node recognises its own
/// response by the incarnation.
#[must_use]
pub fn decide(local: &FormingNode, round: &ProbeRound) -> FormationDecision {
    let incarnation = local.incarnation.as_u128();
    let responses: BTreeMap<&str, &FormationStatus> = round
        .iter()
        .filter_map(|(address, status)| Some((address.as_str(), status.as_ref().ok()?)))
        .collect();
    for (address, status) in &responses {
        if status.node == local.node.0 && status.incarnation != incarnation {
            return FormationDecision::Reject(format!(
                "node {} already runs at {address}, and this process has the same id: give one of \
                 them another node.id",
                local.node
            ));
        }
    }
    if let Some(decision) = find_existing_cluster(&responses) {
        return decision;
    }
    let mut reasons: Vec<String> = round
        .iter()
        .filter_map(|(address, status)| Some(format!("{address}: {}", status.as_ref().err()?)))
        .collect();
    for (address, status) in &responses {
        if status.list != local.list {
            reasons.push(format!(
                "node {} at {address} has a different list of controllers ({}) than this node \
                 ({}): set controller.quorum.bootstrap.servers or controller.quorum.voters to the \
                 same value on both",
                status.node,
                status.list.join(","),
                local.list.join(",")
            ));
        }
    }
    if !reasons.is_empty() {
        return FormationDecision::Wait(reasons);
    }
    form(local, &responses)
}

/// Whether most of the listed controllers, but not all, are up, empty and have the same list. Kafka would
/// start now. This is only for the log, and must not decide a formation.
#[must_use]
pub fn awaits_minority(local: &FormingNode, round: &ProbeRound) -> bool {
    let responses = round.values().flatten();
    let empty = responses.filter(|one| one.formation.is_none() && one.list == local.list).count();
    empty > local.list.len() / 2 && empty < local.list.len()
}

/// Looks for a cluster that a peer already belongs to.
fn find_existing_cluster(
    responses: &BTreeMap<&str, &FormationStatus>,
) -> Option<FormationDecision> {
    let mut found: Option<(&str, &Formation)> = None;
    for (address, status) in responses {
        let Some(formation) = &status.formation else { continue };
        match found {
            Some((other, known)) if known.cluster_id != formation.cluster_id => {
                return Some(FormationDecision::Reject(format!(
                    "{other} belongs to cluster {} and {address} to cluster {}: list the \
                     controllers of one cluster",
                    known.cluster_id, formation.cluster_id
                )));
            }
            Some((_, known)) if known.recoveries() >= formation.recoveries() => {}
            _ => found = Some((address, formation)),
        }
    }
    found.map(|(_, formation)| FormationDecision::Join(formation.clone()))
}

fn form(local: &FormingNode, responses: &BTreeMap<&str, &FormationStatus>) -> FormationDecision {
    let mut ids = BTreeSet::new();
    if let Some((address, duplicate)) =
        responses.iter().find(|(_, status)| !ids.insert(status.node))
    {
        return FormationDecision::Reject(format!(
            "node {} appears in the list of controllers twice, the second time at {address}: give \
             each node its own node.id, and name each once",
            duplicate.node
        ));
    }
    let complete = local.list.iter().all(|address| responses.contains_key(address.as_str()));
    if !complete || responses.is_empty() {
        return FormationDecision::Wait(vec![
            "not every listed controller has been queried".to_owned(),
        ]);
    }
    let lowest = responses.values().min_by_key(|status| status.node);
    match lowest {
        Some(lowest) if lowest.incarnation == local.incarnation.as_u128() => {
            let voter = |(address, status): (&&str, &&FormationStatus)| Voter {
                node: status.node,
                directory: status.directory,
                address: (*address).to_owned(),
            };
            let mut voters: Vec<Voter> = responses.iter().map(voter).collect();
            voters.sort();
            FormationDecision::Form(voters)
        }
        Some(lowest) => {
            FormationDecision::Wait(vec![format!("node {} forms the cluster", lowest.node)])
        }
        None => FormationDecision::Wait(Vec::new()),
    }
}

#[cfg(test)]
mod tests;
