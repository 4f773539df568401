//! Applies `ottla.topic.policy` to what clients ask for. The rules are in `ottla_config::topic_policy`.
//!
//! Mirrors, restores and the balancer have their own commands, which do not use this module.
//! Invariant: only values that change are checked, so a topic from before a rule stays editable.

use ottla_config::describe;
use ottla_config::layers::{ConfigLayers, Values};
use ottla_config::topic_policy::{KEY, TopicFacts, TopicPolicy};
use ottla_protocol::model::NodeId;

use super::error::ControllerError;
use super::image::{ConfigResource, MetadataImage};
use super::record::ResourceType;
use super::settings::ControllerSettings;

/// The current rules, and the defaults of topic configs.
#[derive(Default)]
pub(super) struct Policy {
    rules: TopicPolicy,
    /// The controller's own configuration, which has the rules.
    own: ConfigLayers,
    /// The configuration of the brokers, as far as topics inherit it. Equal ones are listed together.
    brokers: Vec<(Vec<NodeId>, ConfigLayers)>,
}

impl Policy {
    pub(super) fn current(image: &MetadataImage, settings: &ControllerSettings) -> Self {
        if image.config(&ConfigResource::cluster_default(), KEY).is_none()
            && !settings.static_values().contains_key(KEY)
        {
            return Self::default();
        }
        let own = settings.layers(image, settings.node_id);
        let mut brokers: Vec<(Vec<NodeId>, ConfigLayers)> = Vec::new();
        // A fenced broker counts too: it keeps its replicas, and can get new ones.
        for broker in image.brokers() {
            let id = broker.registration.id;
            let mut layers = settings.layers(image, id);
            match image.broker_defaults(id) {
                Some(defaults) => layers.static_values = defaults,
                // It may be about to report them, and the controller's could refuse a valid topic.
                None if broker.fenced => continue,
                // A standalone node, or an earlier release, reports none.
                None => {}
            }
            match brokers.iter_mut().find(|(_, known)| *known == layers) {
                Some((ids, _)) => ids.push(id),
                None => brokers.push((vec![id], layers)),
            }
        }
        if brokers.is_empty() {
            brokers.push((vec![settings.node_id], own.clone()));
        }
        Self { rules: rules_of(&own), own, brokers }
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
        self.check_on_each_broker(|layers| {
            self.check(
                topic,
                &TopicFacts::whole(partitions, replicas, &effective(layers, overrides)),
            )
        })
    }

    /// If only some brokers fail the check, the error names them: a stopped one cannot be asked for its
    /// defaults.
    fn check_on_each_broker(
        &self,
        check: impl Fn(&ConfigLayers) -> Result<(), ControllerError>,
    ) -> Result<(), ControllerError> {
        let mut failures =
            self.brokers.iter().filter_map(|(ids, layers)| Some((ids, check(layers).err()?)));
        let Some((ids, error)) = failures.next() else { return Ok(()) };
        let fails_on_all = 1 + failures.count() == self.brokers.len();
        match error {
            ControllerError::Policy(message) if !fails_on_all => {
                let ids = Vec::from_iter(ids.iter().map(|id| format!("broker {id}"))).join(", ");
                Err(ControllerError::Policy(format!("{message} The default is that of {ids}.")))
            }
            error => Err(error),
        }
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
            ResourceType::Topic => self.check_on_each_broker(|layers| {
                self.check_change(
                    &resource.name,
                    &effective(layers, before),
                    &effective(layers, after),
                )
            }),
            ResourceType::Broker => {
                self.check_broker_configs(image, &resource.name, [before, after])
            }
            _ => Ok(()),
        }
    }

    /// An empty `name` stands for all brokers. The same change may alter the rules.
    fn check_broker_configs(
        &self,
        image: &MetadataImage,
        name: &str,
        values: [&Values; 2],
    ) -> Result<(), ControllerError> {
        let with = |layers: &ConfigLayers, values: &Values| match name {
            "" => ConfigLayers { dynamic_default: values.clone(), ..layers.clone() },
            _ => ConfigLayers { dynamic_broker: values.clone(), ..layers.clone() },
        };
        let changed = Self { rules: rules_of(&with(&self.own, values[1])), ..Self::default() };
        let is_named = |ids: &[NodeId]| ids.iter().any(|id| id.to_string() == name);
        let named = self.brokers.iter().find(|(ids, _)| is_named(ids));
        // A broker that is not listed may have the defaults of any other.
        let affected = named.map_or(&self.brokers[..], std::slice::from_ref);
        affected.iter().try_for_each(|(_, layers)| {
            changed.check_defaults(image, values.map(|values| with(layers, values)))
        })
    }

    fn check_defaults(
        &self,
        image: &MetadataImage,
        before_and_after: [ConfigLayers; 2],
    ) -> Result<(), ControllerError> {
        let defaults = before_and_after.map(|layers| effective(&layers, &Values::new()));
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

fn rules_of(layers: &ConfigLayers) -> TopicPolicy {
    // Effective values have passed their key's validation.
    TopicPolicy::from_settings(&layers.effective()).unwrap_or_default()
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
