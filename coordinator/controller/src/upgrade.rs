//! Finalizes an upgrade, and holds back new formats until then, so that it can be rolled back.
//!
//! The caller asks the running nodes for their releases. Registrations cannot tell: dedicated controllers
//! have none, and a controller of 0.1.0 drops the features that it does not know.
//! Invariant: the finalized release never falls, and no broker of an earlier one registers.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::model::{NodeId, Offset};

use super::decide::{Command, DecideContext, Decision, Validation};
use super::error::ControllerError;
use super::image::MetadataImage;
use super::record::MetadataRecord;
use super::release::{RELEASE_FEATURE, Release, StoredFormat};

impl MetadataImage {
    /// The oldest release that can run this cluster.
    #[must_use]
    pub fn finalized_release(&self) -> Release {
        Release::from_level(self.feature_level(RELEASE_FEATURE))
    }

    /// Checks that the cluster may write `format`.
    ///
    /// # Errors
    /// The upgrade to the format's release is not finalized.
    pub fn require_format(&self, format: StoredFormat) -> Result<(), ControllerError> {
        if format.since() <= self.finalized_release() {
            return Ok(());
        }
        Err(ControllerError::InvalidRequest(format!(
            "{} would prevent a rollback to {}: upgrade all nodes, then run `ottla cluster finalize-upgrade`.",
            format.operation(),
            self.finalized_release()
        )))
    }
}

pub(super) fn finalizing_record() -> MetadataRecord {
    MetadataRecord::Feature { name: RELEASE_FEATURE.to_owned(), level: Release::CURRENT.level() }
}

pub(super) fn check_registration(
    image: &MetadataImage,
    features: &BTreeMap<String, (i16, i16)>,
) -> Result<(), ControllerError> {
    let release = Release::from_level(features.get(RELEASE_FEATURE).map_or(0, |(_, max)| *max));
    let finalized = image.finalized_release();
    if release < finalized { Err(ControllerError::ReleaseTooOld { finalized }) } else { Ok(()) }
}

/// Finalizes this release. Writes nothing if that was done before.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FinalizeUpgrade {
    /// The nodes that must run this release besides the registered brokers, such as dedicated controllers.
    pub nodes: BTreeSet<NodeId>,
    /// The release of each node that responded.
    pub releases: BTreeMap<NodeId, Release>,
    /// The metadata's end before the nodes were asked. A broker that registered since may be another program.
    pub asked_at: Offset,
    pub validation: Validation,
}

impl Command for FinalizeUpgrade {
    /// The release that was finalized before.
    type Reply = Result<Release, ControllerError>;

    fn decide(
        mut self,
        image: &MetadataImage,
        _context: &mut DecideContext<'_>,
    ) -> Decision<Self::Reply> {
        let before = image.finalized_release();
        if before == Release::CURRENT {
            return Decision::reply_only(Ok(before));
        }
        self.nodes.extend(image.brokers().map(|broker| broker.registration.id));
        let has_restarted = |node| {
            image.broker(node).is_some_and(|broker| broker.registration.epoch >= self.asked_at.0)
        };
        let problem = |node: &NodeId| match self.releases.get(node) {
            None => Some(format!(
                "node {node} does not respond, so its release is unknown: start or remove it"
            )),
            Some(release) if *release < Release::CURRENT => {
                Some(format!("node {node} runs {release}: upgrade it"))
            }
            Some(_) => {
                has_restarted(*node).then(|| format!("node {node} has just restarted: try again"))
            }
        };
        let problems: Vec<String> = self.nodes.iter().filter_map(problem).collect();
        if !problems.is_empty() {
            let text =
                format!("Every node must run {}, but {}.", Release::CURRENT, problems.join("; "));
            return Decision::reply_only(Err(ControllerError::InvalidRequest(text)));
        }
        Decision { records: vec![finalizing_record()], reply: Ok(before) }
            .validated(self.validation)
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::model::Uuid;

    use super::*;
    use crate::testing::{Cluster, code_and_message};
    use crate::{RegisterBroker, UnregisterBroker};

    /// Brokers 0 and 1 and the controller 9 have reported this release.
    fn finalize(cluster: &Cluster) -> FinalizeUpgrade {
        FinalizeUpgrade {
            nodes: [NodeId(9)].into(),
            releases: [0, 1, 9].map(|id| (NodeId(id), Release::CURRENT)).into(),
            asked_at: cluster.image.end(),
            validation: Validation::AndApply,
        }
    }

    #[test]
    fn an_older_silent_or_restarted_node_prevents_finalizing() {
        let mut cluster = Cluster::new(2).unfinalized();
        for id in [1, 9] {
            let mut command = finalize(&cluster);
            command.releases.insert(NodeId(id), Release::V0_1);
            assert!(
                code_and_message(cluster.run(command.clone()))
                    .1
                    .contains(&format!("node {id} runs 0.1.0"))
            );
            command.releases.remove(&NodeId(id));
            assert!(
                code_and_message(cluster.run(command))
                    .1
                    .contains(&format!("node {id} does not respond"))
            );
        }
        let outdated = finalize(&cluster);
        cluster.add_broker(1, None);
        assert!(code_and_message(cluster.run(outdated)).1.contains("node 1 has just restarted"));
        assert_eq!(cluster.image.finalized_release(), Release::V0_1);
    }

    #[test]
    fn finalizing_allows_new_formats_and_refuses_older_brokers() {
        let older = RegisterBroker {
            id: NodeId(5),
            incarnation: Uuid::from_u128(5),
            rack: None,
            endpoints: Vec::new(),
            features: BTreeMap::new(),
            directories: Vec::new(),
        };
        let refusal = Err(ControllerError::ReleaseTooOld { finalized: Release::CURRENT });
        assert_eq!(Cluster::new(2).run(older.clone()), refusal, "a new cluster is finalized");

        let mut cluster = Cluster::new(2).unfinalized();
        assert_eq!(
            cluster.run(FinalizeUpgrade { validation: Validation::Only, ..finalize(&cluster) }),
            Ok(Release::V0_1)
        );
        assert!(cluster.image.require_format(StoredFormat::ProtobufEdition).is_err());
        cluster.run(older.clone()).unwrap();
        cluster.run(UnregisterBroker { id: older.id }).unwrap();

        assert_eq!(cluster.run(finalize(&cluster)), Ok(Release::V0_1));
        assert!(cluster.log.last().unwrap().encode().unwrap().starts_with(br#"{"v":5,"#));
        assert_eq!(cluster.image.require_format(StoredFormat::ProtobufEdition), Ok(()));
        assert_eq!(cluster.run(older), refusal);
        let repeated = FinalizeUpgrade { releases: BTreeMap::new(), ..finalize(&cluster) };
        assert_eq!((cluster.run(repeated), cluster.delta.records), (Ok(Release::CURRENT), 0));
        cluster.check_replay();
    }
}
