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
use super::witnesses;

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

    /// Whether [`StoredFormat::MirrorProgress`] may be written.
    #[must_use]
    pub fn stores_mirror_progress(&self) -> bool {
        StoredFormat::MirrorProgress.since() <= self.finalized_release()
    }
}

pub(super) fn finalizing_record(release: Release) -> MetadataRecord {
    MetadataRecord::Feature { name: RELEASE_FEATURE.to_owned(), level: release.level() }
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
        context: &mut DecideContext<'_>,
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
        let mut records = vec![finalizing_record(Release::CURRENT)];
        // Two replicas could then acknowledge on one disk, which the operator has to ask for.
        records.extend(witnesses::default_record(context.settings, false));
        Decision { records, reply: Ok(before) }.validated(self.validation)
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::model::{Timestamp, Uuid};

    use super::*;
    use crate::backup::Backup;
    use crate::testing::{Cluster, code_and_message};
    use crate::{RegisterBroker, UnregisterBroker};

    const EARLIER: [Release; 5] =
        [Release::V0_1, Release::V0_2, Release::V0_3, Release::V0_4, Release::V0_5];
    const FORMATS_OF_0_2: [StoredFormat; 4] = [
        StoredFormat::CompactedRestorePoint,
        StoredFormat::ProtobufEdition,
        StoredFormat::Mirror,
        StoredFormat::IcebergKey,
    ];

    /// Brokers 0 and 1 and the controller 9 have reported this release.
    fn finalize(cluster: &Cluster) -> FinalizeUpgrade {
        FinalizeUpgrade {
            nodes: [NodeId(9)].into(),
            releases: [0, 1, 9].map(|id| (NodeId(id), Release::CURRENT)).into(),
            asked_at: cluster.image.end(),
            validation: Validation::AndApply,
        }
    }

    /// The registration of broker 5. 0.1.0 does not name its release.
    fn register(release: Release) -> RegisterBroker {
        let mut features = BTreeMap::new();
        if release > Release::V0_1 {
            features.insert(RELEASE_FEATURE.to_owned(), (0, release.level()));
        }
        RegisterBroker {
            id: NodeId(5),
            incarnation: Uuid::from_u128(5),
            rack: None,
            endpoints: Vec::new(),
            features,
            directories: Vec::new(),
        }
    }

    /// The highest format version among the records.
    fn newest_version(records: &[MetadataRecord]) -> u64 {
        let version = |record: &MetadataRecord| {
            let json: serde_json::Value =
                serde_json::from_slice(&record.encode().unwrap()).unwrap();
            json["v"].as_u64().unwrap()
        };
        records.iter().map(version).max().unwrap()
    }

    #[test]
    fn an_older_silent_or_restarted_node_prevents_finalizing() {
        for (release, name) in
            EARLIER.into_iter().zip(["0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0"])
        {
            let mut cluster = Cluster::new(2).formed_by(release);
            for id in [1, 9] {
                let mut command = finalize(&cluster);
                command.releases.insert(NodeId(id), release);
                assert_eq!(
                    code_and_message(cluster.run(command.clone())).1,
                    format!("Every node must run 0.6.0, but node {id} runs {name}: upgrade it.")
                );
                command.releases.remove(&NodeId(id));
                let refusal = code_and_message(cluster.run(command)).1;
                assert!(refusal.contains(&format!("node {id} does not respond")), "{refusal}");
            }
            let outdated = finalize(&cluster);
            cluster.set_state(1, crate::BrokerState::Fenced);
            cluster.add_broker(1, None);
            let refusal = code_and_message(cluster.run(outdated)).1;
            assert!(refusal.contains("node 1 has just restarted"), "{refusal}");
            assert_eq!(cluster.image.finalized_release(), release);
        }
    }

    #[test]
    fn a_new_cluster_is_finalized() {
        let mut cluster = Cluster::new(2);
        for release in EARLIER {
            let refusal = cluster.run(register(release)).unwrap_err().to_string();
            assert!(refusal.contains("has finalized release 0.6.0"), "{refusal}");
        }
        cluster.run(register(Release::CURRENT)).unwrap();
    }

    #[test]
    fn the_finalized_release_can_return_until_this_one_is_finalized() {
        for release in EARLIER {
            let mut cluster = Cluster::new(2).formed_by(release);
            let dry_run = FinalizeUpgrade { validation: Validation::Only, ..finalize(&cluster) };
            assert_eq!(cluster.run(dry_run), Ok(release));
            for joining in [Release::CURRENT, Release::V0_5, release] {
                cluster.run(register(joining)).unwrap();
                cluster.run(UnregisterBroker { id: NodeId(5) }).unwrap();
            }
            let readable = u64::from(release.record_version());
            assert!(newest_version(&cluster.log) <= readable);
            assert!(newest_version(&cluster.image.snapshot()) <= readable);

            assert_eq!(cluster.run(finalize(&cluster)), Ok(release));
            assert_eq!(newest_version(&cluster.log), 9);
            assert_eq!(newest_version(&cluster.image.snapshot()), 9);
            let refusal = Err(ControllerError::ReleaseTooOld { finalized: Release::CURRENT });
            assert_eq!(cluster.run(register(release)), refusal);
            let repeated = FinalizeUpgrade { releases: BTreeMap::new(), ..finalize(&cluster) };
            assert_eq!((cluster.run(repeated), cluster.delta.records), (Ok(Release::CURRENT), 0));
            cluster.check_replay();
        }
    }

    #[test]
    fn a_format_needs_only_its_own_release_to_be_finalized() {
        let mut oldest = Cluster::new(2).formed_by(Release::V0_1);
        let mut previous = Cluster::new(2).formed_by(Release::V0_2);
        for format in FORMATS_OF_0_2 {
            let refusal = code_and_message(oldest.image.require_format(format)).1;
            assert!(refusal.contains("would prevent a rollback to 0.1.0"), "{refusal}");
            assert_eq!(previous.image.require_format(format), Ok(()));
        }
        let refusal = Err(ControllerError::ReleaseTooOld { finalized: Release::V0_2 });
        assert_eq!(previous.run(register(Release::V0_1)), refusal);

        oldest.run(finalize(&oldest)).unwrap();
        for format in FORMATS_OF_0_2 {
            assert_eq!(oldest.image.require_format(format), Ok(()));
        }
    }

    #[test]
    fn a_backup_omits_the_finalized_release() {
        let backup = Backup::encode(&Cluster::new(2).image, Timestamp(7), "0.3.0").unwrap();
        let image = Backup::decode(&backup).unwrap().image;
        assert_eq!(image.finalized_release(), Release::V0_1);
    }
}
