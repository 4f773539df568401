//! What the controller asks the brokers before a change whose safety its metadata cannot show.
//!
//! Only a broker can load the files that its security settings name, and only the partitions' leaders know
//! of open transactions. Both sides of these calls are here.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::{DescribeShareGroupOffsetsRequest, ListGroupsRequest};
use ottla_config::ConfigError;
use ottla_config::layers::{IGNORED_DYNAMIC, Values};
use ottla_config::security::is_security_key;
use ottla_config::value::split_list;
use ottla_coordinator::metadata::topic_name::{
    CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE,
};
use ottla_coordinator::metadata::{ConfigResource, ControllerError, TopicImage};
use ottla_platform::live_config::Configuration;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::extensions::BROKER_CHECK;
use ottla_protocol::model::NodeId;
use serde::{Deserialize, Serialize};

use super::handler::RequestContext;
use super::wire;
use crate::cluster::broker_client::BrokerClient;
use crate::cluster::service_call::{CallError, Method, encode};
use crate::services::Services;

const TIMEOUT: Duration = Duration::from_secs(5);
/// Longer than the checks and the commit of a deletion take.
const PAUSE_MAX: Duration = Duration::from_secs(15);
const OPEN_TRANSACTION: &str = "a transaction is open, and would never end. Stop the producers, \
    and see `ottla txn list` and `ottla txn hanging`";

#[derive(Clone, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
enum Check {
    /// All dynamic configs that this broker, or all brokers, would have.
    Security {
        is_default: bool,
        values: Values,
        /// The security keys that get a new value. Without any, the change only removes values.
        set: Vec<String>,
    },
    /// Also pauses new transactions, until the deletion, [`Self::ResumeTransactions`] or [`PAUSE_MAX`].
    OpenTransactions,
    ResumeTransactions,
}

/// Why the change is unsafe on a broker. It is empty if nothing speaks against it.
type Objections = Vec<String>;

const CHECK: Method<Check, Objections> = Method::new(&BROKER_CHECK, |check| encode(&check));

pub(super) fn serve(ctx: &RequestContext, call: Bytes) -> BoxFuture<'static, Bytes> {
    let services = Arc::clone(&ctx.services);
    Box::pin(async move {
        let Ok(check) = serde_json::from_slice(&call) else { return Bytes::new() };
        let host = services.host.clone();
        let objections = host.run_blocking(move || objections(&services, check)).await;
        CHECK.respond_if_finished(objections.ok().as_ref())
    })
}

/// It may wait for a disk.
fn objections(services: &Services, check: Check) -> Objections {
    match check {
        Check::Security { is_default, values, set } => {
            security_objections(services, is_default, values, &set)
        }
        Check::OpenTransactions => Vec::from_iter(open_transaction(services)),
        Check::ResumeTransactions => {
            services.transactions.pause.end();
            Vec::new()
        }
    }
}

/// The configuration in which the broker would apply these keys, as it does after its next ordinary start.
fn without_ignoring(
    current: &Configuration,
    keys: &[String],
) -> Result<Configuration, ConfigError> {
    let mut layers = current.layers.clone();
    if let Some(list) = layers.static_values.get_mut(IGNORED_DYNAMIC) {
        let mut names = split_list(list);
        names.retain(|name| !keys.contains(name));
        *list = names.join(",");
    }
    let mut changed = Configuration::from_layers(layers)?;
    changed.ignored.clone_from(&current.ignored);
    Ok(changed)
}

fn security_objections(
    services: &Services,
    is_default: bool,
    values: Values,
    set: &[String],
) -> Objections {
    let only_removes = set.is_empty();
    let current = services.configuration();
    let now = services.clock.now().wall;
    let problems = services.access.unusable_settings(&current.broker, now);
    // Several settings may have to go, one after another.
    if only_removes && !(problems.is_empty() && current.ignored.is_empty()) {
        return Vec::new();
    }
    let names = Vec::from_iter(values.keys().cloned());
    let changed = without_ignoring(&current, set);
    let mut found = match changed.and_then(|base| base.with_dynamic(is_default, values)) {
        Ok(changed) => {
            let unused = names
                .iter()
                .filter(|_| !only_removes)
                .find_map(|name| unused_key(name, changed.effective()));
            services.access.unusable_settings(&changed, now).into_iter().chain(unused).collect()
        }
        Err(error) => vec![error.to_string()],
    };
    // An unusable mechanism must not prevent the removal of another one's user.
    found.retain(|problem| !problems.contains(problem));
    found
}

/// The listener would go on with the key of its key store.
fn unused_key(name: &str, effective: &Values) -> Option<String> {
    const CHAIN: &str = "ssl.keystore.certificate.chain";
    let own_chain = format!("{}{CHAIN}", name.strip_suffix("ssl.keystore.key")?);
    let has_chain = effective.contains_key(&own_chain) || effective.contains_key(CHAIN);
    (!has_chain).then(|| format!("{name} needs {own_chain}"))
}

fn open_transaction(services: &Services) -> Option<String> {
    let end = services.clock.now().mono.plus(PAUSE_MAX);
    if services.transactions.pause.begin(end) || services.transactions.has_unfinished() {
        return Some(OPEN_TRANSACTION.to_owned());
    }
    // A coordinator may be unable to load its state, which is a reason to delete it.
    for topic in services.topics.all().iter() {
        // A mirror's transactions end in its source.
        let own = topic.partitions().filter(|(index, _)| !topic.is_read_only(*index));
        for (_, partition) in own.filter(|(_, partition)| partition.is_leader()) {
            match partition.try_inspect(|log, _| log.abortable_transactions().is_empty()) {
                Ok(true) => {}
                Ok(false) => return Some(OPEN_TRANSACTION.to_owned()),
                Err(_) => return Some(unchecked(&"a leader's log cannot be read")),
            }
        }
    }
    None
}

fn client(services: &Services) -> &BrokerClient {
    &services.share_partitions.persister.requests
}

fn running_brokers(services: &Services) -> Vec<NodeId> {
    let image = services.metadata.image();
    image.brokers().filter(|broker| !broker.fenced).map(|broker| broker.registration.id).collect()
}

async fn ask(services: &Services, node: NodeId, check: &Check) -> Result<Objections, CallError> {
    client(services).call(node, &CHECK.request(check.clone()), TIMEOUT).await
}

/// Refuses new dynamic configs of a broker, or of all, with which a listener could not authenticate clients.
///
/// A broker that is down cannot object, because this may be its repair. It keeps such a listener closed.
pub(super) async fn check_security(
    services: &Services,
    resource: &ConfigResource,
    values: Values,
) -> Result<(), ControllerError> {
    let before = services.metadata.image().configs(resource).map(|stored| (**stored).clone());
    let before = before.unwrap_or_default();
    let is_changed = |key: &&String| is_security_key(key) && before.get(*key) != values.get(*key);
    if !before.keys().chain(values.keys()).any(|key| is_changed(&key)) {
        return Ok(());
    }
    let set = Vec::from_iter(values.keys().filter(is_changed).cloned());
    let only_removes = set.is_empty();
    let is_default = resource.name.is_empty();
    let mut nodes = running_brokers(services);
    nodes.retain(|node| is_default || *resource == ConfigResource::broker(*node));
    let check = Check::Security { is_default, values, set };
    let answers = join_all(nodes.iter().map(|node| ask(services, *node, &check))).await;
    for (node, answer) in nodes.iter().zip(answers) {
        let reason = match answer {
            Ok(objections) => objections.into_iter().next(),
            // An earlier release took any value.
            Err(CallError::NoService(_)) => None,
            Err(_) if only_removes => None,
            Err(error) => Some(format!("they could not be checked, because {error}")),
        };
        if let Some(reason) = reason {
            let text = format!("Broker {node} cannot use these settings: {reason}");
            return Err(ControllerError::InvalidRequest(text));
        }
    }
    Ok(())
}

/// Refuses to delete an internal topic while that would strand a transaction or skip a share group's records.
pub(super) async fn check_deletion(
    services: &Services,
    topic: &str,
) -> Result<(), ControllerError> {
    let refuse =
        |reason| ControllerError::Policy(format!("{topic} cannot be deleted now: {reason}."));
    // Its offsets are all that such a cluster loses, and that is what the operator has asked for.
    if topic == CONSUMER_OFFSETS && services.metadata.image().topic(SHARE_GROUP_STATE).is_none() {
        return Ok(());
    }
    if has_leaderless_partition(services) {
        let cause = "a partition has no leader; follow the advice of `ottla cluster health` first";
        return Err(refuse(unchecked(&cause)));
    }
    let check = async |node| match topic {
        TRANSACTION_STATE => match ask(services, node, &Check::OpenTransactions).await {
            Ok(objections) => objections.into_iter().next(),
            Err(error) => Some(unchecked(&error)),
        },
        // A share group that is formed again starts anew, even if its stored progress is left.
        _ => unfinished_records(services, node, topic).await.unwrap_or_else(Some),
    };
    let brokers = running_brokers(services);
    let reasons = join_all(brokers.iter().copied().map(check)).await;
    let Some(reason) = reasons.into_iter().flatten().next() else { return Ok(()) };
    if topic == TRANSACTION_STATE {
        join_all(brokers.iter().map(|node| ask(services, *node, &Check::ResumeTransactions))).await;
    }
    Err(refuse(reason))
}

/// Whether no broker answers for a partition that may have an open transaction, a share group or its records.
fn has_leaderless_partition(services: &Services) -> bool {
    let image = services.metadata.image();
    // Only `__consumer_offsets` tells which share groups exist.
    let is_needed = |name: &str| name != TRANSACTION_STATE && name != SHARE_GROUP_STATE;
    let mut topics = image.topics().filter(|topic| is_needed(&topic.name));
    let lacks_leader = |topic: &TopicImage| {
        topic
            .iter()
            .any(|(index, state)| services.leaders.view(topic.id, index, state).leader.is_none())
    };
    topics.any(|topic| lacks_leader(topic))
}

fn unchecked(cause: &dyn std::fmt::Display) -> String {
    format!("its use could not be checked, because {cause}")
}

/// Of the share groups that `node` coordinates. Share state that cannot be loaded does not prevent its own
/// deletion, which is the repair.
async fn unfinished_records(
    services: &Services,
    node: NodeId,
    deleted: &str,
) -> Result<Option<String>, String> {
    let is_loading = |code| ErrorCode::from_code(code) == ErrorCode::CoordinatorLoadInProgress;
    let request = ListGroupsRequest::default().with_types_filter(vec![wire::text("share")]);
    let listed = client(services).send(node, 5, &request, TIMEOUT).await;
    let listed = listed.map_err(|error| unchecked(&error))?;
    if is_loading(listed.error_code) {
        return Err(unchecked(&format_args!("broker {node} is loading its groups")));
    }
    if listed.groups.is_empty() {
        return Ok(None);
    }
    let groups = listed.groups.into_iter().map(|group| {
        DescribeShareGroupOffsetsRequestGroup::default()
            .with_group_id(group.group_id)
            .with_topics(None)
    });
    let request = DescribeShareGroupOffsetsRequest::default().with_groups(groups.collect());
    let described = client(services).send(node, 1, &request, 4 * TIMEOUT).await;
    let groups = described.map_err(|error| unchecked(&error))?.groups;
    let topics = groups.iter().flat_map(|group| &group.topics);
    let partitions = topics.flat_map(|topic| &topic.partitions);
    let lags: Vec<i64> = partitions.map(|partition| partition.lag).collect();
    if deleted != SHARE_GROUP_STATE && lags.iter().any(|lag| *lag < 0) {
        return Err(unchecked(&"the lag of a share group is unknown; see `ottla group lag`"));
    }
    let records: i64 = lags.iter().filter(|lag| **lag > 0).sum();
    Ok((records > 0).then(|| {
        format!(
            "share groups would skip {records} unfinished records. Let them finish or delete them; \
             `ottla group lag` shows which"
        )
    }))
}
