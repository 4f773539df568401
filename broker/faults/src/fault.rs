//! Fault definitions: which requests a fault matches, how often it fires, and its effect.
//!
//! [`RequestFilter`] and [`Fault`] hold no runtime state. Validation rejects a fault that can never be hit.

use std::fmt;
use std::time::Duration;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::guard;

use crate::error_fields;
use crate::history::Seen;

/// A request filter. An unset field matches any request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestFilter {
    /// Kafka's name of the API, such as `Produce`.
    pub api: Option<String>,
    pub topic: Option<String>,
    /// Only for Produce and Fetch.
    pub partition: Option<i32>,
    pub group: Option<String>,
    /// A transactional id.
    pub transaction: Option<String>,
    /// A client id.
    pub client: Option<String>,
    /// The node id of the broker that receives the request.
    pub broker: Option<i32>,
}

/// The outcome of a request after any delay or hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum End {
    /// The request is served normally.
    #[default]
    Served,
    Error(ErrorCode),
    /// The connection is closed.
    Disconnect,
    /// Neither this request nor later ones on the connection get a response.
    Silence,
}

/// A fault to inject into matching requests. Created with [`on`]; fires once by default.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    pub which: RequestFilter,
    /// How many matching requests pass before the fault fires.
    pub skip: u64,
    /// How many times the fault fires; `None` for no limit.
    pub times: Option<u64>,
    pub delay: Duration,
    /// Whether a request waits until it is released.
    pub hold: bool,
    pub end: End,
    /// Whether the request takes effect before the fault fires.
    pub after: bool,
}

/// Starts a fault for the API with this Kafka name: `on("Produce").error(ErrorCode::NotLeaderOrFollower)`.
#[must_use]
pub fn on(api: &str) -> Fault {
    Fault {
        which: RequestFilter { api: Some(api.to_owned()), ..RequestFilter::default() },
        ..Fault::default()
    }
}

impl Default for Fault {
    fn default() -> Self {
        Self {
            which: RequestFilter::default(),
            skip: 0,
            times: Some(1),
            delay: Duration::ZERO,
            hold: false,
            end: End::Served,
            after: false,
        }
    }
}

/// Why a fault or a request filter is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidFault {
    #[error("unknown API {0:?}: use Kafka's name, such as Produce{1}")]
    Api(String, String),
    #[error("partition requires api Produce or Fetch: other requests are matched by topic")]
    Partition,
    #[error("the fault has no effect: set error, delay, hold, disconnect or silence")]
    Nothing,
    #[error("the fault would never fire: times is 0")]
    Never,
}

impl RequestFilter {
    /// # Errors
    /// The filter can never match a request.
    pub fn check(&self) -> Result<(), InvalidFault> {
        if let Some(name) = self.api.as_deref().filter(|name| api_key(name).is_none()) {
            let similar = error_fields::supported_api_keys()
                .filter_map(api_name)
                .find(|known| is_similar(known, name));
            let similar = similar.map(|known| format!(", or {known}?")).unwrap_or_default();
            return Err(InvalidFault::Api(name.to_owned(), similar));
        }
        let has_partitions = |name: &str| ["produce", "fetch"].contains(&&*name.to_lowercase());
        if self.partition.is_some() && !self.api.as_deref().is_none_or(has_partitions) {
            return Err(InvalidFault::Partition);
        }
        Ok(())
    }

    /// Whether the filter matches a request.
    #[must_use]
    pub fn matches(&self, seen: &Seen) -> bool {
        let is = |wanted: &Option<String>, found: Option<&str>| {
            wanted.is_none() || wanted.as_deref() == found
        };
        let among = |wanted: &Option<String>, found: &[String]| {
            wanted.as_ref().is_none_or(|wanted| found.contains(wanted))
        };
        self.api.as_deref().is_none_or(|api| api.eq_ignore_ascii_case(seen.api))
            && self.broker.is_none_or(|broker| broker == seen.broker)
            && is(&self.client, seen.client.as_deref())
            && among(&self.group, &seen.names.groups)
            && among(&self.transaction, &seen.names.transactions)
            && (self.topic.is_none() && self.partition.is_none()
                || seen.names.topics.iter().any(|topic| self.matches_topic(topic)))
    }

    fn matches_topic(&self, topic: &crate::TopicNames) -> bool {
        let all = self.partition.is_none();
        self.topic.as_ref().is_none_or(|wanted| *wanted == topic.name)
            && (all
                || topic.partitions.iter().any(|index| self.matches_partition(&topic.name, *index)))
    }

    /// Whether the filter selects this partition of a matching request.
    pub(crate) fn matches_partition(&self, topic: &str, partition: i32) -> bool {
        self.topic.as_ref().is_none_or(|wanted| wanted == topic)
            && self.partition.is_none_or(|wanted| wanted == partition)
    }
}

/// The key of the API with this name, ignoring case.
fn api_key(name: &str) -> Option<i16> {
    error_fields::supported_api_keys()
        .find(|key| api_name(*key).is_some_and(|known| known.eq_ignore_ascii_case(name)))
}

fn api_name(key: i16) -> Option<&'static str> {
    guard::shape(key).map(guard::RequestShape::name)
}

/// Whether `name` is a likely mistake for `known`: `Commit` for `OffsetCommit`, `Produced` for
/// `Produce`.
fn is_similar(known: &str, name: &str) -> bool {
    let (known, name) = (known.to_lowercase(), name.to_lowercase());
    name.len() >= 4 && (known.contains(&name) || name.contains(&known))
}

impl Fault {
    /// The error code with a name such as `NOT_LEADER_OR_FOLLOWER`.
    #[must_use]
    pub fn code_of(name: &str) -> Option<ErrorCode> {
        ErrorCode::all().find(|code| code.name() == name && !code.is_none())
    }

    /// # Errors
    /// The fault can never be hit, or has no effect.
    pub fn check(&self) -> Result<(), InvalidFault> {
        self.which.check()?;
        if self.times == Some(0) {
            return Err(InvalidFault::Never);
        }
        if self.end == End::Served && !self.hold && self.delay.is_zero() {
            return Err(InvalidFault::Nothing);
        }
        Ok(())
    }

    /// Only requests that name this topic. Their other topics are served.
    #[must_use]
    pub fn topic(mut self, topic: &str) -> Self {
        self.which.topic = Some(topic.to_owned());
        self
    }

    /// Only this partition. Applies to Produce and Fetch.
    #[must_use]
    pub fn partition(mut self, partition: i32) -> Self {
        self.which.partition = Some(partition);
        self
    }

    #[must_use]
    pub fn group(mut self, group: &str) -> Self {
        self.which.group = Some(group.to_owned());
        self
    }

    /// Only requests with this transactional id.
    #[must_use]
    pub fn transaction(mut self, id: &str) -> Self {
        self.which.transaction = Some(id.to_owned());
        self
    }

    /// Only requests with this client id.
    #[must_use]
    pub fn client(mut self, id: &str) -> Self {
        self.which.client = Some(id.to_owned());
        self
    }

    /// Only requests to this broker.
    #[must_use]
    pub fn broker(mut self, node: i32) -> Self {
        self.which.broker = Some(node);
        self
    }

    /// Lets this many matching requests pass first.
    #[must_use]
    pub fn skip(mut self, requests: u64) -> Self {
        self.skip = requests;
        self
    }

    #[must_use]
    pub fn times(mut self, times: u64) -> Self {
        self.times = Some(times);
        self
    }

    /// Fires on every matching request until the fault is removed.
    #[must_use]
    pub fn always(mut self) -> Self {
        self.times = None;
        self
    }

    /// Responds with this error.
    #[must_use]
    pub fn error(mut self, code: ErrorCode) -> Self {
        self.end = End::Error(code);
        self
    }

    #[must_use]
    pub fn delay(mut self, span: Duration) -> Self {
        self.delay = span;
        self
    }

    /// Holds requests until [`crate::FaultHandle::release`].
    #[must_use]
    pub fn hold(mut self) -> Self {
        self.hold = true;
        self
    }

    /// Closes the connection instead of responding.
    #[must_use]
    pub fn disconnect(mut self) -> Self {
        self.end = End::Disconnect;
        self
    }

    /// Never responds.
    #[must_use]
    pub fn silence(mut self) -> Self {
        self.end = End::Silence;
        self
    }

    /// Lets the request take effect before the fault fires.
    #[must_use]
    pub fn after(mut self) -> Self {
        self.after = true;
        self
    }
}

/// The description used in test failure messages.
impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RequestFilter { api, topic, partition, group, transaction, client, broker } =
            &self.which;
        f.write_str(api.as_deref().unwrap_or("any request"))?;
        for (label, name) in
            [("topic", topic), ("group", group), ("transaction", transaction), ("client", client)]
        {
            if let Some(name) = name {
                write!(f, ", {label} {name}")?;
            }
        }
        for (label, number) in [("partition", partition), ("broker", broker)] {
            if let Some(number) = number {
                write!(f, ", {label} {number}")?;
            }
        }
        match self.end {
            End::Error(code) => write!(f, ": {}", code.name()),
            End::Disconnect => f.write_str(": disconnect"),
            End::Silence => f.write_str(": silence"),
            End::Served if self.hold => f.write_str(": hold"),
            End::Served => write!(f, ": delay {:?}", self.delay),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_that_can_never_be_hit_is_rejected() {
        let error = on("Commit").hold().check().expect_err("no API");
        assert!(error.to_string().ends_with("or OffsetCommit?"), "{error}");
        assert_eq!(on("Heartbeat").partition(1).hold().check(), Err(InvalidFault::Partition));
        assert_eq!(on("Produce").check(), Err(InvalidFault::Nothing));
        assert_eq!(on("Produce").hold().times(0).check(), Err(InvalidFault::Never));
        assert_eq!(on("produce").partition(1).hold().check(), Ok(()));
    }

    #[test]
    fn a_fault_displays_its_filter_and_effect() {
        let fault =
            on("Produce").topic("orders").partition(1).error(ErrorCode::NotLeaderOrFollower);
        assert_eq!(fault.to_string(), "Produce, topic orders, partition 1: NOT_LEADER_OR_FOLLOWER");
    }
}
