//! The admin requests that several modules send: metadata, health, configs and elections.
//!
//! The callers decide when to send and whether to retry.

use std::fmt;
use std::io::{self, Error, ErrorKind};
use std::time::Duration;

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{
    BrokerId, DescribeClusterRequest, DescribeConfigsRequest, ElectLeadersRequest,
    IncrementalAlterConfigsRequest, MetadataRequest, TopicName,
};
use ottla_balancer::Report;
use ottla_balancer::admin::{Request, Response, TAG};
use ottla_protocol::ErrorCode;
use ottla_protocol::extensions::CLIENT_LIST;
use uuid::Uuid;

use super::applications;
use super::ledger::announces_loss;
use super::world::World;
use crate::client::{Connection, Target, text};
use crate::workload::Workload;

pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
/// For what a broker answers from memory.
const SHORT_TIMEOUT: Duration = Duration::from_millis(500);
/// The resource types of configs.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;

/// One broker's Metadata response.
#[derive(Clone, Debug, Default)]
pub(super) struct View {
    pub unfenced: Vec<i32>,
    pub controller: i32,
    pub partitions: Vec<PartitionView>,
}

impl View {
    pub(super) fn find(&self, target: Target<'_>) -> Option<&PartitionView> {
        self.partitions
            .iter()
            .find(|one| one.topic == target.topic && one.index == target.partition)
    }
}

#[derive(Clone, Debug)]
pub(super) struct PartitionView {
    /// Such as `t0-1`.
    pub name: String,
    pub topic: String,
    pub topic_id: Uuid,
    pub index: i32,
    pub leader: i32,
    pub epoch: i32,
    pub replicas: Vec<i32>,
    pub isr: Vec<i32>,
}

impl PartitionView {
    pub(super) fn target(&self) -> Target<'_> {
        Target { topic: &self.topic, partition: self.index }
    }

    pub(super) fn topic_name(&self) -> TopicName {
        TopicName(text(&self.topic))
    }
}

impl fmt::Display for PartitionView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, leader, epoch, replicas, isr, .. } = self;
        write!(f, "{name} leader={leader} epoch={epoch} replicas={replicas:?} isr={isr:?}")
    }
}

pub(super) fn ids(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|id| id.0).collect()
}

pub(super) async fn connect_to(node: i32) -> io::Result<Connection> {
    Connection::open(&Workload::host(node), SHORT_TIMEOUT).await
}

/// Connects to a random broker, if possible one without a fault, whose view is likely to be current.
pub(super) async fn connect(world: &World) -> io::Result<Connection> {
    let reachable = world.reachable();
    let mut intact = reachable.clone();
    intact.retain(|node| !world.has_fault(*node, |_| true));
    let node = world.pick(&intact).or_else(|| world.pick(&reachable));
    connect_to(node.ok_or(ErrorKind::HostUnreachable)?).await
}

/// Kafka's admin clients change topics only through the controller that Metadata names among its brokers. With
/// combined nodes any broker is asked, so that forwarding is tested too.
pub(super) async fn connect_as_admin(world: &World) -> io::Result<Connection> {
    let mut connection = connect(world).await?;
    if !world.setup.has_dedicated_controllers {
        return Ok(connection);
    }
    let View { unfenced, controller, .. } = view(&mut connection).await?;
    if !unfenced.contains(&controller) {
        let message = format!("Metadata names controller {controller}, and brokers {unfenced:?}");
        world.note(&message);
        return Err(Error::other(message));
    }
    connect_to(controller).await
}

pub(super) async fn view(connection: &mut Connection) -> io::Result<View> {
    let request = MetadataRequest::default().with_topics(None);
    let response = connection.call(12, &request, SHORT_TIMEOUT).await?;
    let mut view = View { controller: response.controller_id.0, ..View::default() };
    view.unfenced.extend(response.brokers.iter().map(|broker| broker.node_id.0));
    view.unfenced.sort_unstable();
    for topic in &response.topics {
        let name = topic.name.as_ref().map_or("", |name| name.0.as_str());
        view.partitions.extend(topic.partitions.iter().map(|one| PartitionView {
            name: format!("{name}-{}", one.partition_index),
            topic: name.to_owned(),
            topic_id: topic.topic_id,
            index: one.partition_index,
            leader: one.leader_id.0,
            epoch: one.leader_epoch,
            replicas: ids(&one.replica_nodes),
            isr: ids(&one.isr_nodes),
        }));
    }
    view.partitions.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(view)
}

pub(super) async fn refresh_view(world: &World) -> Option<View> {
    let view = view(&mut connect(world).await.ok()?).await.ok()?;
    world.view.replace(view.clone());
    Some(view)
}

pub(super) async fn ask_balancer(
    world: &World,
    request: &impl serde::Serialize,
) -> io::Result<Response> {
    let body = serde_json::to_vec(request)?;
    let request = DescribeClusterRequest::default().with_unknown_tagged_field(TAG, body.into());
    let response = connect(world).await?.call(0, &request, TIMEOUT).await?;
    let body = response.unknown_tagged_fields.get(&TAG).ok_or(ErrorKind::Unsupported)?;
    Ok(serde_json::from_slice(body)?)
}

pub(super) async fn report(world: &World) -> Option<Report> {
    let Ok(Response::Report(report)) = ask_balancer(world, &Request::Report).await else {
        return None;
    };
    world.report.replace(report.clone());
    Some(report)
}

/// Asks each broker for its clients, which must include the operator. This is a run's last step, so that it
/// changes no other.
pub(super) async fn list_clients(world: &World) {
    let tag = CLIENT_LIST.tag();
    let request = DescribeClusterRequest::default().with_unknown_tagged_field(tag, "{}".into());
    let brokers = world.view.borrow().unfenced.clone();
    for node in brokers {
        let Ok(mut connection) = connect_to(node).await else { continue };
        let Ok(response) = connection.call(0, &request, TIMEOUT).await else { continue };
        let field = response.unknown_tagged_fields.get(&tag).cloned().unwrap_or_default();
        let list: serde_json::Value = serde_json::from_slice(&field).unwrap_or_default();
        if !list["rows"].as_array().into_iter().flatten().any(|row| row["connections"] != 0) {
            world.fail("truth-clients", format!("n{node} lists no open connection: {list}"));
        }
    }
}

/// A config of a topic, or without one a default of all brokers.
pub(super) async fn config(
    broker: &mut Connection,
    topic: Option<&str>,
    key: &str,
) -> io::Result<String> {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(if topic.is_some() { TOPIC } else { BROKER })
        .with_resource_name(text(topic.unwrap_or_default()))
        .with_configuration_keys(Some(vec![text(key)]));
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let response = broker.call(4, &request, 2 * SHORT_TIMEOUT).await?;
    let mut configs = response.results.iter().flat_map(|result| &result.configs);
    let value = configs.next().and_then(|config| config.value.as_deref());
    value.map(str::to_owned).ok_or_else(|| ErrorKind::NotFound.into())
}

/// Sets configs of a topic, or without one the defaults of all brokers.
pub(super) async fn set_configs(
    world: &World,
    topic: Option<&str>,
    configs: &[(&str, &str)],
) -> io::Result<()> {
    set_configs_through(world, &mut connect(world).await?, topic, configs).await
}

pub(super) async fn set_configs_through(
    world: &World,
    connection: &mut Connection,
    topic: Option<&str>,
    configs: &[(&str, &str)],
) -> io::Result<()> {
    let resource = topic.map_or((BROKER, ""), |topic| (TOPIC, topic));
    alter_configs(connection, resource, configs).await?;
    world.note(format!("set {configs:?} for {}", topic.unwrap_or("all brokers")));
    Ok(())
}

pub(super) async fn set_broker_configs(
    world: &World,
    broker: i32,
    configs: &[(&str, &str)],
) -> io::Result<()> {
    alter_configs(&mut connect_to(broker).await?, (BROKER, &broker.to_string()), configs).await?;
    world.note(format!("set {configs:?} for n{broker}"));
    Ok(())
}

async fn alter_configs(
    connection: &mut Connection,
    (kind, name): (i8, &str),
    configs: &[(&str, &str)],
) -> io::Result<()> {
    let entries = configs.iter().map(|(key, value)| {
        AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)))
    });
    let resource = AlterConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configs(entries.collect());
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let response = connection.call(1, &request, TIMEOUT).await?;
    let code = response.responses.first().ok_or(ErrorKind::UnexpectedEof)?.error_code;
    check_code(ErrorCode::from_code(code))
}

pub(super) fn check_code(code: ErrorCode) -> io::Result<()> {
    if code == ErrorCode::None { Ok(()) } else { Err(Error::other(format!("{code:?}"))) }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(i8)]
pub(super) enum Election {
    Preferred = 0,
    Unclean = 1,
}

/// Returns the result and its message.
pub(super) async fn request_election(
    world: &World,
    view: &PartitionView,
    election: Election,
) -> io::Result<(ErrorCode, String)> {
    if election == Election::Unclean {
        world.model.note_unclean_election(view);
    }
    let topic =
        TopicPartitions::default().with_topic(view.topic_name()).with_partitions(vec![view.index]);
    let request = ElectLeadersRequest::default()
        .with_election_type(election as i8)
        .with_topic_partitions(Some(vec![topic]))
        .with_timeout_ms(8_000);
    let response = connect(world).await?.call(2, &request, 2 * TIMEOUT).await.ok();
    let topics = response.iter().flat_map(|response| &response.replica_election_results);
    let result = topics.flat_map(|topic| &topic.partition_result).next();
    let code =
        result.map_or(ErrorCode::RequestTimedOut, |one| ErrorCode::from_code(one.error_code));
    let message = result.and_then(|one| one.error_message.as_deref()).unwrap_or_default();
    world.note(format!("{election:?} election of {view}: {code:?} {message}"));
    Ok((code, message.to_owned()))
}

/// As [`request_election`], and tells the ledger about an accepted loss.
pub(super) async fn elect(
    world: &World,
    view: &PartitionView,
    election: Election,
) -> io::Result<(ErrorCode, String)> {
    let events = world.history.len();
    let (code, message) = request_election(world, view, election).await?;
    let is_refused = matches!(
        code,
        ErrorCode::ElectionNotNeeded
            | ErrorCode::EligibleLeadersNotAvailable
            | ErrorCode::UnknownTopicOrPartition
    );
    if election == Election::Unclean && !is_refused && announces_loss(&message) {
        // An election without a response may still happen, and replicas that are cut off may still commit.
        let is_over = code == ErrorCode::None
            && !world.faults.borrow().iter().any(|fault| fault.kind.separates_brokers());
        let partition = world.partition(view);
        if let Some(partition) = &partition {
            let last_value = if is_over { world.next_value() } else { u64::MAX };
            partition.ledger.borrow_mut().accept_loss(&message, last_value);
        }
        if world.setup.topics.iter().all(|spec| spec.name != view.topic) {
            applications::end_history(world, events);
        }
        if let Some(topic) = world.mirror_topic(&view.topic) {
            topic.accept_loss(is_over);
        } else if view.topic == "__transaction_state" {
            world.transactions_damaged.set(true);
        }
    }
    Ok((code, message))
}
