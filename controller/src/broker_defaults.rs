//! The topic defaults in each broker's own file, by which topic policies judge a topic's values.
//!
//! They are config records (see `identity_records`), which earlier releases neither read nor update.

use ottla_config::catalog;
use ottla_config::layers::Values;
use ottla_protocol::model::NodeId;

use super::decide::{Command, DecideContext, Decision};
use super::identity_records::RESOURCE;
use super::image::{ConfigResource, MetadataImage};
use super::record::{MetadataRecord, ResourceType};

fn key(broker: NodeId) -> String {
    format!("topic.defaults.{broker}")
}

fn record(broker: NodeId, value: Option<String>) -> MetadataRecord {
    let (resource, name) = (ResourceType::Broker, RESOURCE.to_owned());
    MetadataRecord::Config { resource, name, key: key(broker), value }
}

impl MetadataImage {
    /// `None` if the broker has not reported them.
    pub(super) fn broker_defaults(&self, broker: NodeId) -> Option<Values> {
        let text =
            self.config(&ConfigResource::new(ResourceType::Broker, RESOURCE), &key(broker))?;
        serde_json::from_str(text).ok()
    }

    pub(super) fn forget_broker_defaults(&self, broker: NodeId) -> Option<MetadataRecord> {
        self.broker_defaults(broker).map(|_| record(broker, None))
    }
}

/// Records the static values of a broker that topics inherit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordBrokerDefaults {
    pub broker: NodeId,
    /// `None` from a broker of an earlier release, which may have others than before its rollback.
    pub values: Option<Values>,
}

impl RecordBrokerDefaults {
    /// Those of a node's static values that it has to report.
    #[must_use]
    pub fn select(static_values: &Values) -> Values {
        let inherited = static_values.iter().filter(|(name, _)| catalog::is_topic_default(name));
        inherited.map(|(name, value)| (name.clone(), value.clone())).collect()
    }

    #[must_use]
    pub fn is_recorded(&self, image: &MetadataImage) -> bool {
        image.broker_defaults(self.broker) == self.values
    }
}

impl Command for RecordBrokerDefaults {
    type Reply = ();

    fn decide(self, image: &MetadataImage, _context: &mut DecideContext<'_>) -> Decision<()> {
        let text = self.values.as_ref().and_then(|values| serde_json::to_string(values).ok());
        let is_needed = !self.is_recorded(image) && image.broker(self.broker).is_some();
        Decision {
            records: Vec::from_iter(is_needed.then(|| record(self.broker, text))),
            reply: (),
        }
    }
}
