//! [`Failure`], the type of every error that the CLI shows: what failed, why, and how to fix it.
//!
//! This module formats errors as text and JSON, but does not print them.
//! Invariant: a failure names the object that it concerns, and `fix` is a sentence that the user can act on.

pub(crate) mod denial;

use std::time::Duration;

use ottla_client::configs::Resource;
use ottla_client::error::ClientError;
use ottla_client::leaders::PartitionError;
use ottla_client::offsets::Partition;
use ottla_client::producer::ProduceError;
use ottla_protocol::error_code::ErrorCode;
use serde::Serialize;

use crate::exit::Exit;
use crate::glob::Glob;
use crate::units;

/// One error. In JSON output it is an entry of `errors`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Failure {
    /// The affected topic, `topic-partition`, group, address or option. Empty for the command as a whole.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) target: String,
    /// Kafka's error name, or an Ottla name in the same style.
    pub(crate) code: String,
    /// What happened and why, one sentence each.
    pub(crate) message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) fix: Option<String>,
    #[serde(skip)]
    pub(crate) exit: Exit,
    /// The topic, group or transactional id to name in the fix of a denial.
    #[serde(skip)]
    pub(crate) resource_name: Option<Box<str>>,
}

impl Failure {
    /// A mistake on the command line or in a setting.
    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::new("USAGE", message, Exit::Usage)
    }

    /// The failure of one item among several.
    pub(crate) fn item(target: impl Into<String>, code: &str, message: impl Into<String>) -> Self {
        Self { target: target.into(), ..Self::new(code, message, Exit::ItemFailed) }
    }

    /// An item that the broker rejected, with Kafka's error name and the broker's message.
    pub(crate) fn rejected(
        target: impl Into<String>,
        code: ErrorCode,
        error_message: Option<&str>,
    ) -> Self {
        let message = error_message
            .filter(|error_message| !error_message.is_empty())
            .unwrap_or_else(|| code.message());
        let target: String = target.into();
        Self::item(&target, code.name(), message).with_resource_name(Some(&target))
    }

    /// A client error, with the subject of a rejection as the target.
    pub(crate) fn targeted(error: ClientError) -> Self {
        match error {
            ClientError::Rejected { what, code, message } => {
                Self::rejected(what, code, message.as_deref())
            }
            error => error.into(),
        }
    }

    /// Separates the rejection of one item, which a report lists, from an error that ends the command.
    pub(crate) fn rejection(result: Result<(), ClientError>) -> Result<Option<Self>, ClientError> {
        match result {
            Err(error @ ClientError::Rejected { .. }) => Ok(Some(Self::targeted(error))),
            result => result.map(|()| None),
        }
    }

    /// A partition for which a request failed.
    pub(crate) fn partition((topic, index): &Partition, error: impl Into<PartitionError>) -> Self {
        let error = error.into();
        let name = (error.code == ErrorCode::TopicAuthorizationFailed).then_some(topic.as_str());
        Self::rejected(format!("{topic}-{index}"), error.code, Some(&error.to_string()))
            .with_resource_name(name)
    }

    /// A failed DescribeConfigs request. A denial names the missing permission.
    pub(crate) fn describing_configs(resource: &Resource, error: ClientError) -> Self {
        let failure = Self::from(error);
        if matches!(resource, Resource::Topic(name) if Glob::is_pattern(name)) {
            return failure.fix(format!(
                "--topic takes one topic; `ottla topic describe '{}' --section configs` shows the \
                 non-default settings of several",
                resource.name()
            ));
        }
        if !failure.code.ends_with("_AUTHORIZATION_FAILED") {
            return failure;
        }
        let on = match resource {
            Resource::Topic(name) => format!("topic:{name}"),
            Resource::Group(name) => format!("group:{name}"),
            Resource::Broker(_) | Resource::BrokerLogger(_) => "cluster".to_owned(),
        };
        let message = format!("reading the settings needs the DescribeConfigs permission on {on}");
        Self { message, ..failure }.fix(denial::grant_hint("describe-configs", &on))
    }

    /// Formats the failure as a warning, for a command that still has a result.
    pub(crate) fn warning(&self) -> String {
        format!("warning: {}: {}", self.target, self.message)
    }

    pub(crate) fn new(code: &str, message: impl Into<String>, exit: Exit) -> Self {
        Self {
            target: String::new(),
            code: code.to_owned(),
            message: message.into(),
            fix: None,
            exit,
            resource_name: None,
        }
    }

    /// The command was interrupted by a signal.
    pub(crate) fn interrupted() -> Self {
        Self::new("INTERRUPTED", "interrupted", Exit::Interrupted)
    }

    #[must_use]
    pub(crate) fn with_target(mut self, target: impl Into<String>) -> Self {
        self.target = target.into();
        self
    }

    #[must_use]
    pub(crate) fn fix(mut self, fix: impl Into<String>) -> Self {
        self.fix = Some(fix.into());
        self
    }

    #[must_use]
    pub(crate) fn with_resource_name(mut self, name: Option<&str>) -> Self {
        self.resource_name = name.map(Box::from);
        self
    }

    /// Gives a denial that has no fix yet the permission that `command` needs.
    pub(crate) fn explain_denial(&mut self, command: &str) {
        if self.fix.is_none() {
            self.fix = denial::hint(command, &self.code, self.resource_name.as_deref());
        }
    }

    /// Names the topic and the permission that a denied producer lacks. Other failures are unchanged.
    #[must_use]
    pub(crate) fn explain_denied_write(self, topic: Option<&str>) -> Self {
        // A user who may write to no topic is denied a producer id, with the cluster's error code.
        let denials = [ErrorCode::TopicAuthorizationFailed, ErrorCode::ClusterAuthorizationFailed];
        if denials.iter().all(|code| self.code != code.name()) {
            return self;
        }
        let message = match topic {
            Some(topic) => format!("you may not write to topic {topic}"),
            None => "you may not write to any topic".to_owned(),
        };
        Self { message, ..self }.fix(denial::grant_hint("--produce", topic.unwrap_or("TOPIC")))
    }

    /// Says how long to wait after exceeding the controller mutation quota. Other failures are unchanged.
    #[must_use]
    pub(crate) fn explain_throttle(self, throttle_time_ms: i32) -> Self {
        let seconds = u64::try_from(throttle_time_ms).unwrap_or(0).div_ceil(1000);
        if seconds == 0 || self.code != ErrorCode::ThrottlingQuotaExceeded.name() {
            return self;
        }
        let wait = units::duration(Duration::from_secs(seconds));
        self.fix(format!("retry in about {wait}; `ottla quota list` shows the mutations quota"))
    }

    /// Formats the failure for stderr.
    pub(crate) fn text(&self) -> String {
        let mut text = String::from("error: ");
        if !self.target.is_empty() {
            text.push_str(&self.target);
            text.push_str(": ");
        }
        text.push_str(&self.message);
        if self.code != "USAGE" {
            text.push_str(" [");
            text.push_str(&self.code);
            text.push(']');
        }
        if let Some(fix) = &self.fix {
            text.push_str("\n  ");
            text.push_str(fix);
        }
        text
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        let exit = match &error {
            ClientError::NoMajority { .. }
            | ClientError::NotKafka { .. }
            | ClientError::Unavailable { .. } => Exit::Unreachable,
            error if error.is_connection_error() => Exit::Unreachable,
            _ => Exit::ItemFailed,
        };
        let failure = Self::new(error.code(), error.to_string(), exit);
        if let Some(fix) = error.hint() {
            return failure.fix(fix);
        }
        match error {
            ClientError::Unreachable(tried) if tried.iter().any(|one| one.broker.is_some()) => {
                failure.fix("start that broker, or check its address with `ottla doctor`")
            }
            ClientError::Unreachable(_) => failure.fix(
                "check that a broker is running at the address in -b; `ottla doctor` tests each \
                 connection step",
            ),
            ClientError::NotKafka { .. } => {
                failure.fix("check the port: it may be an HTTP or TLS port")
            }
            ClientError::NoMajority { .. } => {
                failure.fix("start them; until then nothing can be created, moved or set. If their disks are lost for \
                 good, run `ottla cluster recover` on a surviving node")
            }
            ClientError::TimedOut { .. } => {
                failure.fix("raise --timeout, or run `ottla doctor` to see which step hangs")
            }
            ClientError::Rejected { what, code, .. } => {
                failure.with_resource_name(denial::resource_name(&what, code))
            }
            _ => failure,
        }
    }
}

impl From<ProduceError> for Failure {
    fn from(error: ProduceError) -> Self {
        let text = error.to_string();
        match error {
            ProduceError::Client(error) => error.into(),
            ProduceError::Rejected { topic, partition, code, words: error_message } => {
                let failure = Self::rejected(format!("{topic}-{partition}"), code, error_message.as_deref());
                match code {
                    ErrorCode::MessageTooLarge => failure.fix(
                        "send smaller records or batches (-X batch.size), or raise \
                         max.message.bytes of the topic",
                    ),
                    _ => failure.with_resource_name(None).explain_denied_write(Some(&topic)),
                }
            }
            ProduceError::NoPartition { topic, .. } => {
                Self::item(topic, "UNKNOWN_TOPIC_OR_PARTITION", text)
                    .fix("choose another partition with -p, or partition by key with --repartition")
            }
            ProduceError::Fenced(id) => Self::item(id, "PRODUCER_FENCED", text)
                .fix("producers with the same transactional id fence each other: give each its \
                     own id"),
            ProduceError::TransactionTimedOut { id, .. } => Self::item(id, "PRODUCER_FENCED", text).fix(
                "commit sooner with --commit-every, or allow more with -X transaction.timeout.ms; give each \
                 producer an id of its own",
            ),
            ProduceError::Build(_) => Self::item("", "RECORD_TOO_LARGE", text),
            ProduceError::SenderFailed(_) => Self::item("", "INTERNAL", text),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_quota_failure_gets_the_throttle_time_rounded_up() {
        let fix = |code, millis| Failure::rejected("t", code, None).explain_throttle(millis).fix;
        assert!(fix(ErrorCode::ThrottlingQuotaExceeded, 61_001).unwrap().contains(" 1m2s;"));
        assert_eq!(fix(ErrorCode::ThrottlingQuotaExceeded, 0), None);
        assert_eq!(fix(ErrorCode::TopicAlreadyExists, 1000), None);
    }

    #[test]
    fn text_names_target_code_and_fix() {
        let failure = Failure::rejected("orders", ErrorCode::TopicAlreadyExists, Some("Exists."))
            .fix("choose another name");
        assert_eq!(
            failure.text(),
            "error: orders: Exists. [TOPIC_ALREADY_EXISTS]\n  choose another name"
        );
        assert_eq!(failure.exit, Exit::ItemFailed);
        assert_eq!(Failure::usage("no such option").text(), "error: no such option");
    }
}
