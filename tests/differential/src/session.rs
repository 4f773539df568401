//! Sends requests to one broker and records the normalized responses in a transcript.
//!
//! Values that a broker chooses (ids, ports, times) are replaced by aliases or placeholders, so that
//! `compare` can compare two transcripts.
//! Invariant: a scenario that takes the same steps produces transcripts with the same labels.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::{Map, Value, json};

use crate::batch;
use crate::codec;
use crate::connection::{Connection, Received, decode_response};
use crate::schema::Schemas;

/// Longer than any wait that a request specifies.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long to wait for a broker that is not expected to respond.
const SHORT_TIMEOUT: Duration = Duration::from_millis(1500);

/// Configs whose values are specific to one process: addresses and directories.
const LOCAL_CONFIGS: [&str; 6] = [
    "advertised.listeners",
    "listeners",
    "controller.quorum.bootstrap.servers",
    "controller.quorum.voters",
    "log.dir",
    "log.dirs",
];
const DESCRIBE_QUORUM: i16 = 55;

/// One request and its result.
#[derive(Debug, Clone)]
pub struct Entry {
    pub scenario: String,
    pub label: String,
    pub api: String,
    pub version: i16,
    pub response: Value,
}

#[derive(Debug)]
pub struct Session {
    address: String,
    /// The user to authenticate as, if the broker requires authentication.
    user: Option<String>,
    connections: BTreeMap<(Option<String>, u8), Connection>,
    pending: BTreeMap<u8, (i16, i16, i32, String)>,
    aliases: BTreeMap<String, String>,
    scenario: String,
    /// The alias for the member id in the next response.
    member_alias: Option<String>,
    /// Whether error messages are compared too.
    compares_messages: bool,
    pub transcript: Vec<Entry>,
}

impl Session {
    #[must_use]
    pub fn new(address: &str) -> Session {
        Session {
            address: address.to_owned(),
            user: None,
            connections: BTreeMap::new(),
            pending: BTreeMap::new(),
            aliases: BTreeMap::new(),
            scenario: String::new(),
            member_alias: None,
            compares_messages: false,
            transcript: Vec::new(),
        }
    }

    /// Starts a scenario, with fresh connections.
    pub fn begin(&mut self, scenario: &str) {
        scenario.clone_into(&mut self.scenario);
        self.connections.clear();
        self.pending.clear();
        self.compares_messages = false;
    }

    /// Sends later requests as this user, on separate connections. The password is the user name.
    pub fn set_user(&mut self, user: &str) {
        self.user = Some(user.to_owned());
    }

    /// Requires equal error messages for the rest of the scenario.
    pub fn compare_error_messages(&mut self) {
        self.compares_messages = true;
    }

    fn connection(&mut self, slot: u8) -> Result<&mut Connection> {
        let key = (self.user.clone(), slot);
        if !self.connections.contains_key(&key) {
            let mut connection = Connection::open(&self.address)?;
            if let Some(user) = &self.user {
                connection.authenticate(user, RESPONSE_TIMEOUT)?;
            }
            self.connections.insert(key.clone(), connection);
        }
        self.connections.get_mut(&key).context("just opened")
    }

    /// Sends a request on the first connection and records the response. Returns null if there was none.
    ///
    /// # Errors
    /// The request cannot be encoded, or the broker is unreachable.
    pub fn call(&mut self, label: &str, api: &str, version: i16, body: &Value) -> Result<Value> {
        self.send(0, label, api, version, body)?;
        self.receive(0, RESPONSE_TIMEOUT)
    }

    /// As `call`, for requests to which Kafka does not respond.
    ///
    /// # Errors
    /// As `call`.
    pub fn call_with_short_timeout(
        &mut self,
        label: &str,
        api: &str,
        version: i16,
        body: &Value,
    ) -> Result<Value> {
        self.send(0, label, api, version, body)?;
        self.receive(0, SHORT_TIMEOUT)
    }

    /// As `call`, without a transcript entry. Used for setup and polling.
    ///
    /// # Errors
    /// As `call`.
    pub fn call_unrecorded(&mut self, api: &str, version: i16, body: &Value) -> Result<Value> {
        let before = self.transcript.len();
        let response = self.call("quiet", api, version, body);
        self.transcript.truncate(before);
        response
    }

    /// Sends a request on a numbered connection without waiting, so that several can be in flight.
    /// `receive_on` gets the response.
    ///
    /// # Errors
    /// As `call`.
    pub fn send(
        &mut self,
        slot: u8,
        label: &str,
        api: &str,
        version: i16,
        body: &Value,
    ) -> Result<()> {
        let key = Schemas::get().request_by_name(api).key;
        let correlation =
            self.connection(slot)?.send(key, version, body).with_context(|| label.to_owned())?;
        self.pending.insert(slot, (key, version, correlation, label.to_owned()));
        Ok(())
    }

    /// Receives the response on a numbered connection.
    ///
    /// # Errors
    /// No request is in flight there, or the socket fails.
    pub fn receive_on(&mut self, slot: u8) -> Result<Value> {
        self.receive(slot, RESPONSE_TIMEOUT)
    }

    /// As `receive_on`, but gives the response's member id an alias before recording it.
    ///
    /// # Errors
    /// As `receive_on`.
    pub fn receive_named(&mut self, slot: u8, name: &str) -> Result<Value> {
        self.member_alias = Some(name.to_owned());
        self.receive(slot, RESPONSE_TIMEOUT)
    }

    /// Joins a group and gives the new member id an alias.
    ///
    /// # Errors
    /// As `call`.
    pub fn join_named(
        &mut self,
        label: &str,
        version: i16,
        body: &Value,
        name: &str,
    ) -> Result<Value> {
        self.send(0, label, "JoinGroup", version, body)?;
        self.receive_named(0, name)
    }

    fn receive(&mut self, slot: u8, timeout: Duration) -> Result<Value> {
        let (key, version, correlation, label) =
            self.pending.remove(&slot).context("nothing was sent")?;
        let received = self.connection(slot)?.receive(timeout)?;
        let (recorded, response) = match received {
            Received::Response(frame) => match decode_response(key, version, correlation, &frame) {
                Ok(response) => {
                    self.alias_topic_ids(&response);
                    if let (Some(name), Some(id)) =
                        (self.member_alias.take(), response["MemberId"].as_str())
                    {
                        self.set_alias(id, &name);
                    }
                    let quorum = key == DESCRIBE_QUORUM;
                    (self.normalize(if quorum { "quorum" } else { "" }, &response), response)
                }
                Err(e) => (json!({"undecodable": format!("{e:#}")}), Value::Null),
            },
            Received::Closed => (json!("closed"), Value::Null),
            Received::TimedOut => (json!("silent"), Value::Null),
        };
        if response.is_null() {
            self.connections.remove(&(self.user.clone(), slot));
        }
        self.record(&label, &Schemas::get().request(key).name, version, recorded);
        Ok(response)
    }

    /// Sends raw bytes on a new connection and records the result without decoding it.
    ///
    /// # Errors
    /// The broker is unreachable.
    pub fn call_raw(&mut self, label: &str, api: &str, bytes: &[u8]) -> Result<()> {
        let mut connection = Connection::open(&self.address)?;
        connection.send_raw(bytes);
        let recorded = match connection.receive(SHORT_TIMEOUT)? {
            Received::Response(frame) => {
                json!({"answer": codec::hex(&frame[..frame.len().min(6)])})
            }
            Received::Closed => json!("closed"),
            Received::TimedOut => json!("silent"),
        };
        self.record(label, api, -1, recorded);
        Ok(())
    }

    fn record(&mut self, label: &str, api: &str, version: i16, response: Value) {
        self.transcript.push(Entry {
            scenario: self.scenario.clone(),
            label: label.to_owned(),
            api: api.to_owned(),
            version,
            response,
        });
    }

    /// Sets the alias under which a value that the broker chose appears in the transcript.
    pub fn set_alias(&mut self, value: &str, name: &str) {
        if !value.is_empty() {
            self.aliases.insert(value.to_owned(), format!("<{name}>"));
        }
    }

    /// Derives an alias for each topic id that appears together with its topic name.
    fn alias_topic_ids(&mut self, value: &Value) {
        match value {
            Value::Array(items) => items.iter().for_each(|v| self.alias_topic_ids(v)),
            Value::Object(map) => {
                let topic =
                    ["Name", "TopicName", "Topic"].iter().find_map(|k| map.get(*k)?.as_str());
                let topic = topic.filter(|name| !name.is_empty());
                if let (Some(topic), Some(id)) = (topic, map.get("TopicId").and_then(Value::as_str))
                    && id.bytes().any(|b| b != b'0')
                {
                    self.aliases.insert(id.to_owned(), format!("<id of {topic}>"));
                }
                map.values().for_each(|v| self.alias_topic_ids(v));
            }
            _ => {}
        }
    }

    fn normalize(&self, field: &str, value: &Value) -> Value {
        match value {
            Value::Array(items) => {
                let mut items: Vec<Value> =
                    items.iter().map(|v| self.normalize(field, v)).collect();
                // A quota entity's components are the key of its entry, so they need a fixed order.
                if field == "Entity" {
                    items.sort_by_cached_key(Value::to_string);
                }
                items.into()
            }
            Value::Object(map) => {
                let local = map
                    .get("Name")
                    .and_then(Value::as_str)
                    .is_some_and(|n| LOCAL_CONFIGS.contains(&n));
                let quorum = field == "quorum";
                map.iter()
                    .map(|(k, v)| match k.as_str() {
                        "Value" if local && !v.is_null() => (k.clone(), "<local>".into()),
                        "HighWatermark" | "LogEndOffset" | "LeaderEpoch" if quorum => {
                            (k.clone(), (v.as_i64() >= Some(0)).into())
                        }
                        // Which node it is differs from run to run, but clients must find it in the list.
                        "ControllerId" if is_listed(v, map.get("Brokers")) => {
                            (k.clone(), "<a listed broker>".into())
                        }
                        "LeaderId" if is_listed(v, map.get("CurrentVoters")) => {
                            (k.clone(), "<a voter>".into())
                        }
                        _ if quorum && (v.is_array() || v.is_object()) => {
                            (k.clone(), self.normalize("quorum", v))
                        }
                        _ => (k.clone(), self.normalize(k, v)),
                    })
                    .collect::<Map<_, _>>()
                    .into()
            }
            Value::String(text) => self.normalize_text(field, text),
            Value::Number(number) => normalize_number(field, number.as_i64().unwrap_or(-1), value),
            other => other.clone(),
        }
    }

    fn normalize_text(&self, field: &str, text: &str) -> Value {
        if let Some(name) = self.aliases.get(text) {
            return name.clone().into();
        }
        let varies = match field {
            "Records" => {
                let bytes = codec::from_hex(text).unwrap_or_default();
                return batch::summary(&bytes).unwrap_or_else(|e| json!(format!("{e:#}")));
            }
            "TopicId" | "VoterDirectoryId" | "ReplicaDirectoryId" => {
                text.bytes().any(|b| b != b'0')
            }
            "MemberId" | "Leader" | "ClusterId" | "LogDir" => !text.is_empty(),
            "ErrorMessage" if self.compares_messages => return without_controller_id(text).into(),
            // Each cluster of the production layout has its own subnet.
            "ClientHost" => text.starts_with("/10."),
            "ErrorMessage" | "BatchIndexErrorMessage" | "Documentation" | "Host" => true,
            _ => false,
        };
        if varies { format!("<{field}>").into() } else { text.into() }
    }
}

/// Any controller may be the active one.
fn without_controller_id(message: &str) -> String {
    const BEFORE: &str = "Local controller ";
    let Some((head, tail)) = message.split_once(BEFORE) else { return message.to_owned() };
    format!("{head}{BEFORE}<id>{}", tail.trim_start_matches(|c: char| c.is_ascii_digit()))
}

fn is_listed(id: &Value, nodes: Option<&Value>) -> bool {
    let has_id = |node: &Value| ["NodeId", "BrokerId", "ReplicaId"].iter().any(|k| node[k] == *id);
    nodes.and_then(Value::as_array).is_some_and(|nodes| nodes.iter().any(has_id))
}

/// Replaces numbers that a broker chooses. All others, including throttle times, must be equal.
fn normalize_number(field: &str, number: i64, value: &Value) -> Value {
    let varies = match field {
        "Port" | "TotalBytes" | "UsableBytes" | "FinalizedFeaturesEpoch" => number >= 0,
        "ProducerId" | "SessionId" => number > 0 || field == "ProducerId" && number == 0,
        "LogAppendTimeMs"
        | "TransactionStartTimeMs"
        | "LastTimestamp"
        | "LastFetchTimestamp"
        | "LastCaughtUpTimestamp" => batch::stamped_by_broker(number),
        _ => false,
    };
    if varies { format!("<{field}>").into() } else { value.clone() }
}
