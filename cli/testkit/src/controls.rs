//! Controls that need no back door: what any client may ask of a cluster, done and waited for.
//!
//! Owns: a topic that is created, a leader that moves, a transaction that ends. Never: a rule of the broker,
//! or a member of a group (`members`). Invariant: a control that returns has had its effect, or says why not.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use ottla_client::admin::{self, Effect, NewTopic};
use ottla_client::error::ClientError;
use ottla_client::offsets::Partition;
use ottla_client::replicas::{self, Election};
use ottla_client::{Client, ClientOptions, transactions};
use ottla_faults::OWN_CLIENT;
use ottla_protocol::error_code::ErrorCode;

/// How long a control waits unless it is told otherwise.
pub const PATIENCE: Duration = Duration::from_secs(30);
/// Between two looks at what is waited for.
pub(crate) const LOOK_EVERY: Duration = Duration::from_millis(5);

/// Why a control had no effect.
#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("{0}")]
    Refused(String),
}

pub(crate) fn refused(why: impl Into<String>) -> ControlError {
    ControlError::Refused(why.into())
}

pub(crate) async fn connect(bootstrap: &str) -> Result<Arc<Client>, ControlError> {
    let mut options = ClientOptions::to(bootstrap.split(','));
    OWN_CLIENT.clone_into(&mut options.client_id);
    options.patience = PATIENCE;
    Ok(Client::connect(options).await?)
}

/// Makes a topic, which has leaders when this returns. With `keep` one that is there is no error.
/// Returns how many partitions it has.
///
/// # Errors
/// The broker's words.
pub async fn create_topic(
    bootstrap: &str,
    topic: NewTopic,
    keep: bool,
) -> Result<usize, ControlError> {
    let client = connect(bootstrap).await?;
    let name = topic.name.clone();
    let response = admin::create_topics(&client, &[topic], Effect::Apply).await?;
    for answer in response.topics {
        let code = ErrorCode::from_code(answer.error_code);
        let is_kept = keep && code == ErrorCode::TopicAlreadyExists;
        if !code.is_none() && !is_kept {
            let words = answer.error_message.map(|words| words.to_string());
            let words = words.unwrap_or_else(|| code.message().to_owned());
            return Err(refused(format!("topic {name}: {}: {words}", code.name())));
        }
    }
    client.await_topics(&[&name]).await?;
    let view = client.metadata(Some(&[&name])).await?;
    Ok(view.topic(&name).map_or(0, |topic| topic.partitions.len()))
}

/// Has a broker lead a partition; one without a replica of it gets one.
///
/// # Errors
/// There is no such partition or broker, or it did not take over in time.
pub async fn lead(
    bootstrap: &str,
    (topic, partition): (&str, i32),
    broker: i32,
) -> Result<(), ControlError> {
    let client = connect(bootstrap).await?;
    let view = client.metadata(Some(&[topic])).await?;
    if !view.brokers.iter().any(|of| of.id == broker) {
        return Err(refused(format!("broker {broker} is not in the cluster, or does not run")));
    }
    let found = view.topic(topic).and_then(|of| of.partition(partition));
    let Some(found) = found else {
        return Err(refused(format!("there is no {topic}-{partition}")));
    };
    let mut wanted = found.replicas.clone();
    let at = wanted.iter().position(|of| *of == broker);
    match at {
        Some(at) => wanted[..=at].rotate_right(1),
        None => {
            // As many replicas as before; the leader gives its place.
            wanted.insert(0, broker);
            wanted.pop();
        }
    }
    let of = (topic.to_owned(), partition);
    if wanted != found.replicas {
        let answers = replicas::reassign(&client, &[(of.clone(), Some(wanted))]).await?;
        accepted(answers, &[])?;
    }
    let end = Instant::now() + PATIENCE;
    while !leads(&client, &of, broker).await? {
        if Instant::now() >= end {
            return Err(refused(format!("{topic}-{partition}: broker {broker} did not take over")));
        }
        let passing = [ErrorCode::ElectionNotNeeded, ErrorCode::PreferredLeaderNotAvailable];
        accepted(
            replicas::elect(&client, Election::Preferred, std::slice::from_ref(&of)).await?,
            &passing,
        )?;
        tokio::time::sleep(LOOK_EVERY).await;
    }
    Ok(())
}

fn accepted(answers: Vec<replicas::Answer>, passing: &[ErrorCode]) -> Result<(), ControlError> {
    let bad = |of: &replicas::Answer| !(of.code.is_none() || passing.contains(&of.code));
    match answers.into_iter().find(|of| bad(of) && !of.code.retriable()) {
        None => Ok(()),
        Some(answer) => {
            let what = format!("{}-{}", answer.partition.0, answer.partition.1);
            Err(ClientError::Refused { what, code: answer.code, message: answer.words }.into())
        }
    }
}

/// Whether every broker says that this one leads.
async fn leads(client: &Client, of: &Partition, broker: i32) -> Result<bool, ControlError> {
    let brokers = client.metadata(Some(&[])).await?.brokers;
    for asked in brokers {
        let one = connect(&asked.address()).await?;
        let view = one.metadata(Some(&[&of.0])).await?;
        let leader = view.topic(&of.0).and_then(|topic| topic.partition(of.1));
        if leader.is_none_or(|partition| partition.leader != broker) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Ends a transaction that would be open for longer than it may: it is aborted, and its producer fenced.
///
/// # Errors
/// There is none, or it may take longer.
pub async fn expire_transaction(
    bootstrap: &str,
    id: &str,
    by: Duration,
) -> Result<(), ControlError> {
    let client = connect(bootstrap).await?;
    let found = transactions::describe(&client, id).await?;
    if !found.is_open() {
        return Err(refused(format!("transaction {id} is not open: {}", found.state)));
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default() + by;
    let due = found.started.saturating_add(i64::from(found.timeout_ms));
    if i64::try_from(now.as_millis()).unwrap_or(i64::MAX) < due {
        let most = Duration::from_millis(u64::try_from(found.timeout_ms).unwrap_or(0));
        return Err(refused(format!("transaction {id} may take {most:?}, longer than {by:?}")));
    }
    Ok(transactions::fence(&client, id).await?)
}
