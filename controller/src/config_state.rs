//! The closed list of the state that is kept as config strings, and the check that each value can be parsed.
//!
//! A reader takes a value that it cannot parse for an absent one, so health reports such values. The list
//! is closed because [`MetadataImage::validate`] rejects any other key: new state gets a record type.

use ottla_config::layers::Values;
use ottla_protocol::model::Uuid;
use serde::de::DeserializeOwned;

use super::balance_state::{BalancerMove, MOVES, TOPICS, parse_admin_state, parse_range};
use super::formations::Election;
use super::identity_records::{
    BACKUP_DEFAULT, INCARNATION, RECOVERY, RESOURCE, SCHEMA_LOSSES, STORE_MARKER,
};
use super::image::{ConfigResource, MetadataImage};
use super::record::ResourceType;

impl MetadataImage {
    /// The resource and key of each value that cannot be parsed. A later release's keys are not among them.
    #[must_use]
    pub fn unreadable_state(&self) -> Vec<String> {
        self.state_where(Some(false))
    }

    pub(super) fn unlisted_state(&self) -> Vec<String> {
        self.state_where(None)
    }

    fn state_where(&self, wanted: Option<bool>) -> Vec<String> {
        let mut found = Vec::new();
        let names = self.config_resources(ResourceType::Broker);
        for name in names.filter(|name| !name.is_empty() && name.parse::<i32>().is_err()) {
            let values = self.configs(&ConfigResource::new(ResourceType::Broker, name));
            for (key, value) in values.into_iter().flat_map(|values| values.iter()) {
                if is_readable(name, key, value) == wanted {
                    found.push(format!("{name}/{key}"));
                }
            }
        }
        found
    }
}

fn is_json<T: DeserializeOwned>(value: &str) -> bool {
    serde_json::from_str::<T>(value).is_ok()
}

/// `None` for a key that is not listed.
fn is_readable(resource: &str, key: &str, value: &str) -> Option<bool> {
    let is_hexadecimal = u64::from_str_radix(value, 16).is_ok();
    if resource == RESOURCE && [INCARNATION, RECOVERY, SCHEMA_LOSSES, STORE_MARKER].contains(&key) {
        return Some(is_hexadecimal);
    }
    let words = Vec::from_iter(key.split('.'));
    Some(match (resource, &words[..]) {
        // Only the presence of these counts.
        (RESOURCE, _) if key == BACKUP_DEFAULT => true,
        (RESOURCE, ["balance", "default"] | ["observer" | "removed", _] | ["disk", "full", _]) => {
            true
        }
        (RESOURCE, ["disk", "epoch", _, _]) => is_hexadecimal,
        (RESOURCE, ["state", _]) => parse_admin_state(value).is_some(),
        (RESOURCE, ["topic", "defaults", _]) => is_json::<Values>(value),
        (TOPICS, [_, "replicas"]) => value.parse::<i16>().is_ok(),
        (TOPICS, [_, "pinned"]) => value.split(',').all(|range| parse_range(range).is_some()),
        (TOPICS, [_, "election", _]) => is_json::<(u32, Election)>(value),
        (MOVES, [topic, partition]) => {
            Uuid::parse_str(topic).is_ok()
                && partition.parse::<i32>().is_ok()
                && is_json::<BalancerMove>(value)
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Cluster;
    use crate::{InvalidImage, MetadataRecord};

    fn with(name: &str, key: &str) -> MetadataImage {
        let (name, key, value) = (name.to_owned(), key.to_owned(), Some("0-x".to_owned()));
        let mut image = Cluster::new(1).image;
        let record = MetadataRecord::Config { resource: ResourceType::Broker, name, key, value };
        image.apply_all([&record]).unwrap();
        image
    }

    #[test]
    fn each_value_that_cannot_be_parsed_is_named() {
        let id = Uuid::from_u128(7);
        let cluster = [INCARNATION, RECOVERY, "disk.epoch.1.ab", "state.1", "topic.defaults.1"];
        let topics =
            ["replicas", "pinned", "election.0"].map(|key| (TOPICS, format!("{id}.{key}")));
        let all = cluster.map(|key| (RESOURCE, key.to_owned())).into_iter().chain(topics);
        for (name, key) in all.chain([(MOVES, format!("{id}.0"))]) {
            assert_eq!(with(name, &key).unreadable_state(), [format!("{name}/{key}")]);
        }
    }

    #[test]
    fn a_new_kind_is_tolerated_in_a_log_but_fails_the_tests_of_its_command() {
        for (name, key) in [(RESOURCE, "new.1"), ("ottla-new", "state.1")] {
            let image = with(name, key);
            assert!(image.unreadable_state().is_empty());
            assert_eq!(image.validate(), Err(InvalidImage::ConfigState(format!("{name}/{key}"))));
        }
    }
}
