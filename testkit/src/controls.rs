//! Test controls that use only ordinary Kafka requests (create a topic, move a leader, expire a transaction),
//! and those that wait for a client's requests.
//!
//! They implement no broker logic. The controls for group members are in `members`.
//! Invariant: a control returns only after it has taken effect, or with an error that says why it has not.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use futures_util::future::BoxFuture;
use ottla_client::admin::{self, ApplyMode, NewTopic};
use ottla_client::error::ClientError;
use ottla_client::handshake::{Dial, Socket};
use ottla_client::offsets::Partition;
use ottla_client::replicas::{self, ElectionType};
use ottla_client::{Client, ClientOptions, transactions};
use ottla_config::key::Scope;
use ottla_config::units;
use ottla_faults::{
    ControlSocket, FaultHandle, Faults, InvalidFault, Privilege, RequestFilter, Seen,
    TESTKIT_CLIENT_ID,
};
use ottla_protocol::error_code::ErrorCode;

/// The default timeout of a control.
pub const CONTROL_TIMEOUT: Duration = Duration::from_secs(30);
/// The delay between two checks of an awaited condition.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Why a control had no effect.
#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("{0}")]
    Refused(String),
}

pub(crate) fn rejected(reason: impl Into<String>) -> ControlError {
    ControlError::Refused(reason.into())
}

/// Connects without a login, whatever the listener requires of clients.
#[derive(Debug)]
struct ControlDialer;

impl Dial for ControlDialer {
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, std::io::Result<Socket>> {
        Box::pin(async move {
            let socket = ControlSocket::connect(address, Privilege::Everywhere).await?;
            Ok(Socket::Custom(Box::new(socket)))
        })
    }
}

pub(crate) async fn connect(bootstrap: &str) -> Result<Arc<Client>, ControlError> {
    Ok(connect_client(bootstrap).await?)
}

pub(crate) async fn connect_client(bootstrap: &str) -> Result<Arc<Client>, ClientError> {
    let mut options = ClientOptions::to(bootstrap.split(','));
    TESTKIT_CLIENT_ID.clone_into(&mut options.client_id);
    options.api_timeout = CONTROL_TIMEOUT;
    options.dialer = Some(Arc::new(ControlDialer));
    Client::connect(options).await
}

/// Waits until a fault has been hit `wanted` times.
///
/// # Errors
/// It has not after `within`.
pub async fn wait_for_hits(
    fault: &FaultHandle,
    wanted: u64,
    within: Duration,
) -> Result<(), ControlError> {
    let waited = tokio::time::timeout(within, fault.wait(wanted)).await;
    waited.map_err(|_| rejected(format!("{} hits within {within:?}, not {wanted}", fault.hits())))
}

/// Waits until `count` matching requests have a response, and returns all matching requests.
///
/// # Errors
/// There are fewer after `within`, or the filter can never match.
pub async fn wait_for_requests(
    faults: &Faults,
    which: &RequestFilter,
    count: usize,
    within: Duration,
) -> Result<Vec<Seen>, ControlError> {
    let invalid = |error: InvalidFault| rejected(error.to_string());
    if let Ok(found) = tokio::time::timeout(within, faults.wait_for(which, count)).await {
        return found.map_err(invalid);
    }
    let found = faults.seen(which).map_err(invalid)?.len();
    Err(rejected(format!("{found} requests within {within:?}, not {count}")))
}

/// Creates a topic, waits until it has leaders, and returns its partition count. With `keep`, an existing
/// topic is not an error.
///
/// # Errors
/// The broker's error.
pub async fn create_topic(
    bootstrap: &str,
    mut topic: NewTopic,
    keep: bool,
) -> Result<usize, ControlError> {
    for (key, value) in &mut topic.configs {
        *value =
            units::expand_setting(Scope::Topic, key, std::mem::take(value)).map_err(rejected)?;
    }
    let client = connect(bootstrap).await?;
    let name = topic.name.clone();
    let response = admin::create_topics(&client, &[topic], ApplyMode::Apply).await?;
    for result in response.topics {
        let code = ErrorCode::from_code(result.error_code);
        let is_kept = keep && code == ErrorCode::TopicAlreadyExists;
        if !code.is_none() && !is_kept {
            let message = result.error_message.map(|message| message.to_string());
            let message = message.unwrap_or_else(|| code.message().to_owned());
            return Err(rejected(format!("topic {name}: {}: {message}", code.name())));
        }
    }
    client.await_topics(&[&name]).await?;
    let view = client.metadata(Some(&[&name])).await?;
    Ok(view.topic(&name).map_or(0, |topic| topic.partitions.len()))
}

/// Makes a broker the leader of a partition, first assigning it a replica if it has none. Waits until
/// every broker in `bootstrap` reports it, so all of them must be running.
///
/// # Errors
/// The partition or broker does not exist, or the broker did not become leader in time.
pub async fn move_leader(
    bootstrap: &str,
    (topic, partition): (&str, i32),
    broker: i32,
) -> Result<(), ControlError> {
    if bootstrap.is_empty() {
        return Err(rejected("no broker is running"));
    }
    let client = connect(bootstrap).await?;
    let view = client.metadata(Some(&[topic])).await?;
    if !view.brokers.iter().any(|known| known.id == broker) {
        return Err(rejected(format!("broker {broker} is not in the cluster, or is not running")));
    }
    let found = view.topic(topic).and_then(|topic| topic.partition(partition));
    let Some(found) = found else {
        return Err(rejected(format!("there is no {topic}-{partition}")));
    };
    let mut wanted = found.replicas.clone();
    let index = wanted.iter().position(|id| *id == broker);
    match index {
        Some(index) => wanted[..=index].rotate_right(1),
        None => {
            // Keep the replication factor: the last replica is dropped.
            wanted.insert(0, broker);
            wanted.pop();
        }
    }
    let key = (topic.to_owned(), partition);
    let mut is_assigned = wanted == found.replicas;
    let deadline = Instant::now() + CONTROL_TIMEOUT;
    while !is_assigned || !is_leader_everywhere(bootstrap, &key, broker).await? {
        if Instant::now() >= deadline {
            return Err(rejected(format!(
                "{topic}-{partition}: broker {broker} did not become leader in time"
            )));
        }
        // The request is repeated, because it fails while a new controller is elected.
        if !is_assigned {
            let results =
                replicas::reassign(&client, &[(key.clone(), Some(wanted.clone()))]).await?;
            is_assigned = results.iter().all(|result| result.code.is_none());
            check_results(results, &[])?;
        }
        let ignored = [ErrorCode::ElectionNotNeeded, ErrorCode::PreferredLeaderNotAvailable];
        check_results(
            replicas::elect(&client, ElectionType::Preferred, std::slice::from_ref(&key)).await?,
            &ignored,
        )?;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

fn check_results(
    results: Vec<replicas::PartitionOutcome>,
    ignored: &[ErrorCode],
) -> Result<(), ControlError> {
    let bad = |result: &replicas::PartitionOutcome| {
        !(result.code.is_none() || ignored.contains(&result.code))
    };
    match results.into_iter().find(|result| bad(result) && !result.code.retriable()) {
        None => Ok(()),
        Some(result) => {
            let what = format!("{}-{}", result.partition.0, result.partition.1);
            Err(ClientError::Rejected { what, code: result.code, message: result.message }.into())
        }
    }
}

/// Whether every broker in `bootstrap` reports `broker` as the partition's leader.
async fn is_leader_everywhere(
    bootstrap: &str,
    target: &Partition,
    broker: i32,
) -> Result<bool, ControlError> {
    for address in bootstrap.split(',') {
        let node_client = connect(address).await?;
        let view = node_client.metadata(Some(&[&target.0])).await?;
        let leader = view.topic(&target.0).and_then(|topic| topic.partition(target.1));
        if leader.is_none_or(|partition| partition.leader != broker) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Aborts a transaction that would time out within the given duration, and fences its producer.
///
/// # Errors
/// The transaction is not open, or would not time out by then.
pub async fn expire_transaction(
    bootstrap: &str,
    id: &str,
    elapsed: Duration,
) -> Result<(), ControlError> {
    let client = connect(bootstrap).await?;
    let found = transactions::describe(&client, id).await?;
    if !found.is_open() {
        return Err(rejected(format!("transaction {id} is not open: {}", found.state)));
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default() + elapsed;
    let due = found.started.saturating_add(i64::from(found.timeout_ms));
    if i64::try_from(now.as_millis()).unwrap_or(i64::MAX) < due {
        let timeout = Duration::from_millis(u64::try_from(found.timeout_ms).unwrap_or(0));
        return Err(rejected(format!(
            "transaction {id} has a timeout of {timeout:?}, longer than {elapsed:?}"
        )));
    }
    Ok(transactions::fence(&client, id).await?)
}
