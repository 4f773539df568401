//! Applies `ottla.topic.policy` to what clients ask for. The rules are in `ottla_config::topic_policy`.
//!
//! Mirrors, restores and the balancer have their own commands, which do not use this module.
//! Invariant: only values that change are checked, so a topic from before a rule stays editable.

use ottla_config::describe;
use ottla_config::layers::{ConfigLayers, Values};
use ottla_config::topic_policy::{KEY, TopicFacts, TopicPolicy};

use super::error::ControllerError;
use super::image::{ConfigResource, MetadataImage};
use super::record::ResourceType;
use super::settings::ControllerSettings;

/// The current rules, and the defaults of topic configs.
#[derive(Default)]
pub(super) struct Policy {
    rules: TopicPolicy,
    layers: ConfigLayers,
}

impl Policy {
    pub(super) fn current(image: &MetadataImage, settings: &ControllerSettings) -> Self {
        if image.config(&ConfigResource::cluster_default(), KEY).is_none()
            && !settings.static_values().contains_key(KEY)
        {
            return Self::default();
        }
        Self::from_layers(settings.layers(image, settings.node_id))
    }

    fn from_layers(layers: ConfigLayers) -> Self {
        // Effective values have passed their key's validation.
        Self { rules: TopicPolicy::from_settings(&layers.effective()).unwrap_or_default(), layers }
    }

    pub(super) fn check(&self, topic: &str, facts: &TopicFacts<'_>) -> Result<(), ControllerError> {
        let messages =
            Vec::from_iter(self.rules.violations(topic, facts).iter().map(ToString::to_string));
        if messages.is_empty() { Ok(()) } else { Err(ControllerError::Policy(messages.join(" "))) }
    }

    pub(super) fn check_new_topic(
        &self,
        topic: &str,
        (partitions, replicas): (usize, Option<usize>),
        overrides: &Values,
    ) -> Result<(), ControllerError> {
        if self.rules.is_empty() {
            return Ok(());
        }
        self.check(
            topic,
            &TopicFacts::whole(partitions, replicas, &effective(&self.layers, overrides)),
        )
    }

    /// Checks a change of a topic's overrides, or of the broker defaults that topics inherit.
    pub(super) fn check_configs(
        &self,
        image: &MetadataImage,
        resource: &ConfigResource,
        (before, after): (&Values, &Values),
    ) -> Result<(), ControllerError> {
        match resource.kind {
            _ if self.rules.is_empty() => Ok(()),
            ResourceType::Topic => self.check_change(
                &resource.name,
                &effective(&self.layers, before),
                &effective(&self.layers, after),
            ),
            ResourceType::Broker => {
                let with = |values: &Values| match resource.name.is_empty() {
                    true => ConfigLayers {
                        dynamic_default: values.clone(),
                        dynamic_broker: Values::new(),
                        ..self.layers.clone()
                    },
                    false => ConfigLayers { dynamic_broker: values.clone(), ..self.layers.clone() },
                };
                Self::from_layers(with(after)).check_defaults(image, &with(before))
            }
            _ => Ok(()),
        }
    }

    fn check_defaults(
        &self,
        image: &MetadataImage,
        previous: &ConfigLayers,
    ) -> Result<(), ControllerError> {
        let defaults = [previous, &self.layers].map(|layers| effective(layers, &Values::new()));
        if defaults[0] == defaults[1] {
            return Ok(());
        }
        image.topics().try_for_each(|topic| {
            let overrides = image.configs(&ConfigResource::new(ResourceType::Topic, &*topic.name));
            let [before, after] = defaults.clone().map(|mut values| {
                values.extend(overrides.iter().flat_map(|all| Values::clone(all)));
                values
            });
            self.check_change(&topic.name, &before, &after)
        })
    }

    fn check_change(
        &self,
        topic: &str,
        before: &Values,
        after: &Values,
    ) -> Result<(), ControllerError> {
        self.check(
            topic,
            &TopicFacts {
                configs: Some(after),
                previous_configs: Some(before),
                ..TopicFacts::default()
            },
        )
    }
}

fn effective(layers: &ConfigLayers, overrides: &Values) -> Values {
    match describe::topic(layers, overrides) {
        Ok(all) => {
            all.into_iter().filter_map(|config| Some((config.name, config.value?))).collect()
        }
        // An earlier release has stored them under looser rules.
        Err(_) => overrides.clone(),
    }
}

#[cfg(test)]
mod tests;
