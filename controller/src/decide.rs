//! The interface of all controller commands: [`Command`], [`Decision`] and [`DecideContext`].
//!
//! A command does not append, wait or send requests.
//! Invariant: a decision depends only on the image, the command and the context. Applying its records to that
//! image succeeds and keeps the image valid.

use std::collections::BTreeMap;

use ottla_protocol::model::{NodeId, Timestamp, Uuid};

use super::capacity::{BrokerFull, CapacityTracker};
use super::image::MetadataImage;
use super::placement::ReplicaCounts;
use super::random::Random;
use super::record::MetadataRecord;
use super::settings::ControllerSettings;

/// The maximum number of records from one client command (Kafka's `MAX_RECORDS_PER_USER_OP`).
pub const RECORDS_PER_COMMAND_MAX: usize = 10_000;

/// The inputs of a decision besides the image and the command.
#[derive(Debug)]
pub struct DecideContext<'a> {
    pub settings: &'a ControllerSettings,
    /// Has a fresh seed for every command.
    pub random: Random,
    pub(super) now: Timestamp,
    /// Whether the schema registry owns `_schemas`. That can depend on its records, which the image lacks.
    pub(super) registry_owns_topic: bool,
    /// The number of metadata voters, which the image lacks too.
    pub(super) voters: usize,
    /// Replica counts by node and log directory, computed at the first placement.
    load: Option<BTreeMap<(NodeId, Uuid), usize>>,
    /// The brokers' partitions, with those that this command has placed, by whether their topics are
    /// internal.
    pub(super) replica_counts: BTreeMap<bool, ReplicaCounts>,
    capacity: CapacityTracker,
}

impl<'a> DecideContext<'a> {
    #[must_use]
    pub fn new(settings: &'a ControllerSettings, seed: u128) -> Self {
        Self {
            settings,
            random: Random::new(seed),
            now: Timestamp(0),
            registry_owns_topic: false,
            voters: 1,
            load: None,
            replica_counts: BTreeMap::new(),
            capacity: CapacityTracker::default(),
        }
    }

    /// Sets whether the schema registry owns `_schemas`.
    #[must_use]
    pub const fn with_registry(mut self, owns_topic: bool) -> Self {
        self.registry_owns_topic = owns_topic;
        self
    }

    /// Sets the number of metadata voters.
    #[must_use]
    pub const fn with_voters(mut self, voters: usize) -> Self {
        self.voters = voters;
        self
    }

    /// Sets the wall time of the decision.
    #[must_use]
    pub const fn with_time(mut self, now: Timestamp) -> Self {
        self.now = now;
        self
    }

    /// Limits new replicas to the bytes that each of these brokers has for all of its replicas.
    #[must_use]
    pub fn with_replica_memory(mut self, bytes: BTreeMap<NodeId, u64>) -> Self {
        self.capacity.replica_memory = bytes;
        self
    }

    /// Checks that the brokers have capacity for new partitions, in addition to this command's earlier ones.
    pub(super) fn admit(
        &mut self,
        image: &MetadataImage,
        partitions: &[Vec<NodeId>],
    ) -> Result<(), BrokerFull> {
        let topics =
            image.topics.values().map(|topic| topic.partitions.iter().map(|state| &state.replicas));
        let features_of = |node| image.broker(node).map(|broker| &broker.registration.features);
        self.capacity.admit(partitions, topics, features_of)
    }

    /// As [`Self::admit`], for the replicas that a reassignment adds.
    pub(super) fn admit_replicas(
        &mut self,
        image: &MetadataImage,
        adding: &[NodeId],
    ) -> Result<(), BrokerFull> {
        let topics =
            image.topics.values().map(|topic| topic.partitions.iter().map(|state| &state.replicas));
        let features_of = |node| image.broker(node).map(|broker| &broker.registration.features);
        self.capacity.admit_replicas(adding, topics, features_of)
    }

    /// The log directory of a new sole replica. A broker with several chooses itself (Kafka's
    /// `DirectoryId.UNASSIGNED`), unless one of them is cordoned.
    pub(super) fn sole_directory(&mut self, image: &MetadataImage, node: NodeId) -> Uuid {
        let online = image.broker(node).map_or(0, |broker| broker.registration.directories.len());
        if online > 1 && image.uncordoned_directories(node).len() == online {
            return Uuid::nil();
        }
        self.choose_directory(image, node)
    }

    /// Picks the node's uncordoned log directory with the fewest replicas for a new replica.
    pub(super) fn choose_directory(&mut self, image: &MetadataImage, node: NodeId) -> Uuid {
        let known = image.broker(node).map(|broker| broker.registration.directories.as_slice());
        let uncordoned = image.uncordoned_directories(node);
        // A replica that the broker has already must go somewhere.
        let directories =
            match known.map(|all| if uncordoned.is_empty() { all } else { &uncordoned }) {
                Some([only]) => return *only,
                Some(several) if !several.is_empty() => several,
                _ => return Uuid::nil(),
            };
        let load = self.load.get_or_insert_with(|| {
            let mut load = BTreeMap::new();
            for state in image.topics().flat_map(|topic| &topic.partitions) {
                for replica in state.replicas.iter().copied().zip(state.directories.iter().copied())
                {
                    *load.entry(replica).or_default() += 1;
                }
            }
            load
        });
        let load_of = |id: &Uuid| load.get(&(node, *id)).copied().unwrap_or_default();
        let chosen = directories.iter().copied().min_by_key(load_of).unwrap_or_default();
        *load.entry((node, chosen)).or_default() += 1;
        chosen
    }
}

/// The records to append, and the reply to send once they are durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision<R> {
    /// Appended atomically, as one batch.
    pub records: Vec<MetadataRecord>,
    pub reply: R,
}

impl<R> Decision<R> {
    /// A decision without records.
    pub const fn reply_only(reply: R) -> Self {
        Self { records: Vec::new(), reply }
    }

    /// Drops the records if the request is validate-only.
    #[must_use]
    pub fn validated(mut self, mode: Validation) -> Self {
        if mode == Validation::Only {
            self.records.clear();
        }
        self
    }
}

/// Whether a command is applied or only validated (`validate_only` of several requests).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Validation {
    #[default]
    AndApply,
    Only,
}

impl Validation {
    /// From the field of the request.
    #[must_use]
    pub const fn from_validate_only(validate_only: bool) -> Self {
        if validate_only { Self::Only } else { Self::AndApply }
    }
}

/// A requested change of the cluster's metadata, which may be rejected.
pub trait Command {
    type Reply;

    /// Computes the records and the reply, without applying anything. The log needs those of
    /// [`MetadataImage::decide`].
    fn decide(
        self,
        image: &MetadataImage,
        context: &mut DecideContext<'_>,
    ) -> Decision<Self::Reply>;
}

impl MetadataImage {
    /// Decides a command, and adds the records that follow from those of any command.
    pub fn decide<C: Command>(
        &self,
        command: C,
        context: &mut DecideContext<'_>,
    ) -> Decision<C::Reply> {
        let mut decision = command.decide(self, context);
        decision.records.extend(self.table_records_after(&decision.records));
        decision.records.extend(self.witness_records_after(&decision.records));
        decision
    }
}
