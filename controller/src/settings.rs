//! [`ControllerSettings`]: the controller's settings, built once from the node's static configuration.
//!
//! Dynamic configs are in the image.

use ottla_config::balance::{BalanceConfig, BalanceMode};
use ottla_config::layers::Values;
use ottla_config::security::{DelegationConfig, InitialUser};
use ottla_config::{BrokerConfig, ConfigError, ConfigLayers};
use ottla_protocol::model::NodeId;
use ottla_quorum::QuorumRule;

use super::balance_state::SAFE_FACTOR;
use super::image::{ConfigResource, MetadataImage};
use super::new_topic::NewTopic;
use super::topic_name;

/// The keys that shape an auto-created topic, or their prefixes. Kafka takes them from the broker that a
/// client asked, so its users do not set them on dedicated controllers.
const AUTO_CREATION_KEYS: [&str; 5] = [
    "num.partitions",
    "default.replication.factor",
    "offsets.topic.",
    "transaction.state.log.",
    "share.coordinator.state.topic.",
];

/// The lower bound of `segment.bytes`. The broker keys for internal topics accept less, as Kafka's do, and a
/// topic with such a value could never be created.
const SEGMENT_BYTES_MIN: u64 = 1 << 20;

/// Defaults and limits for commands. These keys are read-only while the node runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControllerSettings {
    pub node_id: NodeId,
    /// `num.partitions`
    pub num_partitions: i32,
    /// `default.replication.factor`
    pub default_replication_factor: i16,
    /// `delete.topic.enable`
    pub delete_topic_enable: bool,
    /// `delegation.token.…`
    pub delegation: Option<DelegationConfig>,
    /// False if the node was started with `ottla.balance=off`.
    pub(super) forms_balanced_cluster: bool,
    /// `ottla.cluster.scram.users`
    pub(super) initial_users: Vec<InitialUser>,
    offsets: InternalTopic,
    transactions: InternalTopic,
    /// `transaction.state.log.min.isr`
    transactions_min_isr: i32,
    share_states: InternalTopic,
    /// `share.coordinator.state.topic.min.isr`
    share_states_min_isr: i32,
    /// Holds only the static values.
    static_layers: ConfigLayers,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct InternalTopic {
    partitions: i32,
    replication_factor: i16,
    segment_bytes: u64,
}

impl ControllerSettings {
    /// Builds the settings from a node's configuration and its static values.
    #[must_use]
    pub fn new(config: &BrokerConfig, static_values: Values) -> Self {
        Self {
            node_id: NodeId(config.node.node_id),
            num_partitions: config.topics.partitions_default,
            default_replication_factor: config.topics.replication_factor_default,
            delete_topic_enable: config.topics.delete_enabled,
            delegation: config.security.delegation.clone(),
            forms_balanced_cluster: config.balance.mode != Some(BalanceMode::Off),
            initial_users: config.security.initial_users.clone(),
            offsets: InternalTopic {
                partitions: config.offsets.topic_partitions,
                replication_factor: config.offsets.topic_replication_factor,
                segment_bytes: config.offsets.topic_segment_bytes.bytes(),
            },
            transactions: InternalTopic {
                partitions: config.transactions.topic_partitions,
                replication_factor: config.transactions.topic_replication_factor,
                segment_bytes: config.transactions.topic_segment_bytes.bytes(),
            },
            transactions_min_isr: config.transactions.topic_min_isr,
            share_states: InternalTopic {
                partitions: config.shares.coordinator.topic_partitions,
                replication_factor: config.shares.coordinator.topic_replication_factor,
                segment_bytes: config.shares.coordinator.topic_segment_bytes.bytes(),
            },
            share_states_min_isr: config.shares.coordinator.topic_min_isr,
            static_layers: ConfigLayers { static_values, ..ConfigLayers::default() },
        }
    }

    /// Builds the settings from a node's static values.
    ///
    /// # Errors
    /// A value is invalid.
    pub fn from_static(static_values: Values) -> Result<Self, ConfigError> {
        let layers = ConfigLayers::from_static(static_values);
        let config = BrokerConfig::from_layers(&layers)?;
        Ok(Self::new(&config, layers.static_values))
    }

    /// All layers of a broker's configuration as the image has them. Static values are this node's.
    #[must_use]
    pub fn layers(&self, image: &MetadataImage, broker: NodeId) -> ConfigLayers {
        let dynamic = |resource: &ConfigResource| {
            image.configs(resource).map(|map| (**map).clone()).unwrap_or_default()
        };
        ConfigLayers {
            static_values: self.static_values().clone(),
            dynamic_default: dynamic(&ConfigResource::cluster_default()),
            dynamic_broker: dynamic(&ConfigResource::broker(broker)),
        }
    }

    /// The values that the node was started with.
    #[must_use]
    pub const fn static_values(&self) -> &Values {
        &self.static_layers.static_values
    }

    /// `None` while the balancer is off. It parses the whole configuration, so it is not for every request.
    pub(super) fn balancing(&self, image: &MetadataImage) -> Option<BalanceConfig> {
        let config = BrokerConfig::from_layers(&self.layers(image, self.node_id)).ok()?.balance;
        (image.balance_mode(&config) != BalanceMode::Off).then_some(config)
    }

    /// Whether the number of brokers decides the replication factor of a topic that names none.
    pub(super) fn has_automatic_factor(&self, image: &MetadataImage) -> bool {
        image.has_balanced_defaults()
            && !self.static_values().contains_key("default.replication.factor")
    }

    /// The replication factor that a new topic gets now if it names none. `voters` are the metadata's.
    #[must_use]
    pub fn default_factor(&self, image: &MetadataImage, voters: usize) -> i16 {
        if !self.has_automatic_factor(image) {
            return self.default_replication_factor;
        }
        match image.usable_broker_count() {
            2 if two_replicas_survive(image, voters) && self.allows_one_replica_in_sync(image) => 2,
            ..=2 => 1,
            _ => SAFE_FACTOR,
        }
    }

    fn allows_one_replica_in_sync(&self, image: &MetadataImage) -> bool {
        const KEY: &str = "min.insync.replicas";
        let own = || self.static_values().get(KEY).map(String::as_str);
        let value = image.config(&ConfigResource::cluster_default(), KEY).or_else(own);
        value.is_none_or(|value| value.trim() == "1")
    }

    /// Whether share groups may auto-create a dead letter topic with this name.
    fn is_auto_dead_letter_topic(&self, image: &MetadataImage, name: &str) -> bool {
        let config = BrokerConfig::from_layers(&self.layers(image, self.node_id));
        config.is_ok_and(|config| {
            let dead_letters = config.shares.dead_letters;
            dead_letters.auto_create && name.starts_with(&dead_letters.prefix)
        })
    }

    /// The values that this node was started with and that shape auto-created topics.
    #[must_use]
    pub fn auto_creation_values(&self) -> Values {
        let mut values = self.static_values().clone();
        values.retain(|key, _| is_auto_creation_key(key));
        values
    }

    /// The definitions of the topics that a broker wants auto-created. `its_values` are its
    /// [`Self::auto_creation_values`], which outrank this node's.
    #[must_use]
    pub fn auto_created_topics(
        &self,
        image: &MetadataImage,
        names: &[String],
        mut its_values: Values,
        voters: usize,
    ) -> Vec<NewTopic> {
        let own = self.static_values();
        its_values.retain(|key, value| is_auto_creation_key(key) && own.get(key) != Some(value));
        let merged = (!its_values.is_empty()).then(|| {
            let mut values = own.clone();
            values.extend(its_values.clone());
            Self::from_static(values)
        });
        // The broker has validated its values, so only a later release can have one that is invalid here.
        let settings = merged.as_ref().and_then(|merged| merged.as_ref().ok()).unwrap_or(self);
        let definition = |name: &String| {
            let mut topic =
                settings.auto_created_topic(image, name, image.usable_broker_count(), voters);
            if topic.partitions < 0 && its_values.contains_key("num.partitions") {
                topic.partitions = settings.num_partitions;
            }
            if topic.replication_factor < 0 && its_values.contains_key("default.replication.factor")
            {
                topic.replication_factor = settings.default_replication_factor;
            }
            topic
        };
        names.iter().map(definition).collect()
    }

    /// The definition of an auto-created topic. An internal topic gets the configs that its coordinator needs
    /// (Kafka's `AutoTopicCreationManager`); other topics get the defaults.
    ///
    /// `brokers` is the number of brokers that can hold replicas, and caps the replication factor of internal
    /// topics. Kafka fails instead, but a single node must work without configuration.
    #[must_use]
    pub fn auto_created_topic(
        &self,
        image: &MetadataImage,
        name: &str,
        brokers: usize,
        voters: usize,
    ) -> NewTopic {
        let internal = match name {
            topic_name::CONSUMER_OFFSETS => Some((&self.offsets, "producer")),
            topic_name::TRANSACTION_STATE => Some((&self.transactions, "uncompressed")),
            topic_name::SHARE_GROUP_STATE => Some((&self.share_states, "producer")),
            _ => None,
        };
        let Some((topic, compression)) = internal else {
            let mut topic = NewTopic::with_defaults(name);
            // Without this config a share group could not use the topic for dead letters.
            if self.is_auto_dead_letter_topic(image, name) {
                let enabled = "errors.deadletterqueue.group.enable".to_owned();
                topic.configs.push((enabled, Some("true".to_owned())));
            }
            return topic;
        };
        // The balancer adds the other replicas later. Until then, the topic must not need both of two.
        let is_raised_later =
            image.has_balanced_defaults() && topic.replication_factor >= SAFE_FACTOR;
        let is_interim_pair = is_raised_later && brokers == 2;
        let brokers =
            if is_interim_pair && !two_replicas_survive(image, voters) { 1 } else { brokers };
        let max_factor = i16::try_from(brokers.max(1)).unwrap_or(i16::MAX);
        // The creation adds those of `internal_topics`.
        let mut configs = vec![
            ("compression.type".to_owned(), Some(compression.to_owned())),
            (
                "segment.bytes".to_owned(),
                Some(topic.segment_bytes.max(SEGMENT_BYTES_MIN).to_string()),
            ),
        ];
        let min_isr = match name {
            _ if is_interim_pair && brokers == 2 => Some(1),
            topic_name::TRANSACTION_STATE => Some(self.transactions_min_isr),
            topic_name::SHARE_GROUP_STATE => Some(self.share_states_min_isr),
            _ => None,
        };
        if let Some(min_isr) = min_isr {
            let replicas = i32::from(topic.replication_factor.min(max_factor));
            let min_isr = min_isr.min(replicas).to_string();
            configs.push(("min.insync.replicas".to_owned(), Some(min_isr)));
        }
        if name == topic_name::TRANSACTION_STATE {
            configs.push(("unclean.leader.election.enable".to_owned(), Some("false".to_owned())));
        }
        NewTopic {
            partitions: topic.partitions,
            replication_factor: topic.replication_factor.min(max_factor),
            configs,
            ..NewTopic::with_defaults(name)
        }
    }
}

/// Whether two replicas survive the loss of a broker, which may be one of the metadata's `voters` too.
fn two_replicas_survive(image: &MetadataImage, voters: usize) -> bool {
    image.uses_witness() && QuorumRule::majority_of(voters).tolerated_failures() > 0
}

fn is_auto_creation_key(key: &str) -> bool {
    AUTO_CREATION_KEYS.iter().any(|prefix| key.starts_with(prefix))
}
