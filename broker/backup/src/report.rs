//! What `ottla cluster restore` asks, and what it is told.
//!
//! Owns: both as JSON, and their place in Kafka's protocol: a tagged field of UpdateFeatures, which wants the
//! right to alter the cluster, is answered by the controller, and means nothing to brokers that do not know
//! the field. Never: does what is asked.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, Hasher as _, RandomState};

use bytes::Bytes;
use kafka_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use serde::{Deserialize, Serialize};

/// The field's number: "ot". Kafka counts its own from 0.
const TAG: i32 = 0x6f74;
/// The largest [`Question::offset_gap`]: offsets stay exact in a JSON number through many restores.
pub const OFFSET_GAP_MAX: u64 = 1_000_000_000_000;

/// What is asked, again and again until it is done.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Question {
    /// Another one for each attempt: whoever asks with the same again did not hear the answer, or waits for
    /// it.
    #[serde(default)]
    pub id: u64,
    /// The store that the person means; the brokers' own where none is named. They never open another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<String>,
    /// Which of several clusters in it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// Use the newest backup from this time or before, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub as_of: Option<i64>,
    /// How many offsets each tiered partition skips beyond its last recorded end; the brokers decide where
    /// none is given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offset_gap: Option<u64>,
    /// Only say what would come.
    #[serde(default)]
    pub dry_run: bool,
    /// Restore nothing, but see whether the store does what is asked of it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub check: bool,
}

/// How far it is.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Answer {
    Running(Progress),
    Done(Box<Report>),
    /// Nothing was changed, unless the cause says so.
    Refused {
        cause: String,
        cure: String,
    },
    /// The brokers have no object store.
    NoStore,
}

/// What is done just now.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Progress {
    /// Empty before the first one.
    pub step: String,
    pub done: u64,
    /// 0 where nobody knows.
    pub all: u64,
}

/// What came back, or would; of a check, nothing.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// The lost cluster; `None` for a Kafka, which leaves no id.
    pub cluster: Option<String>,
    /// Its name in the store, which tells it from other clusters with that id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<String>,
    /// When its backup was written, in milliseconds since 1970.
    pub taken: Option<i64>,
    pub topics: Vec<TopicReport>,
    pub groups: usize,
    /// Offsets that were beyond what is there.
    pub offsets_cut: usize,
    /// The most offsets that a tiered partition skips beyond its last recorded end.
    #[serde(default)]
    pub offset_gap: i64,
    /// The transactions that the restore aborts, by producer.
    #[serde(default)]
    pub aborted: Vec<ProducerReport>,
    pub users: usize,
    pub acls: usize,
    pub quotas: usize,
    pub settings: usize,
    /// What could not come, and why.
    pub refused: Vec<(String, String)>,
    /// What else a person should know.
    pub notes: Vec<String>,
}

/// A producer with transactions whose end is not in the object store.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ProducerReport {
    pub producer_id: i64,
    /// At most one for each partition.
    pub transactions: Vec<AbortedTransaction>,
    /// The other partitions that it has written to, as `topic-partition`. A transaction that is aborted
    /// above may be committed there.
    pub other_partitions: Vec<String>,
}

/// A transaction that the restore aborts in one partition.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct AbortedTransaction {
    pub topic: String,
    pub partition: i32,
    pub first_offset: i64,
}

/// One topic.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct TopicReport {
    pub topic: String,
    pub partitions: usize,
    /// Those that it is to have.
    pub replicas: i16,
    /// Offsets from the first to the last record that is there.
    pub records: i64,
    pub bytes: u64,
    /// Offsets that were there when the brokers were heard of last, and are gone: so many at least.
    pub gone: i64,
    /// Of the newest record that is there.
    pub newest: Option<i64>,
    /// It had a second tier; others come back empty.
    pub tiered: bool,
}

fn field<T: Serialize>(of: &T) -> BTreeMap<i32, Bytes> {
    // Strings and numbers are always JSON.
    [(TAG, serde_json::to_vec(of).unwrap_or_default().into())].into()
}

impl Question {
    /// One that nobody asked before.
    #[must_use]
    pub fn new() -> Self {
        let mut hasher = RandomState::new().build_hasher();
        hasher.write_u32(std::process::id());
        Self { id: hasher.finish(), ..Self::default() }
    }

    /// The request that asks it, in a version of UpdateFeatures.
    #[must_use]
    pub fn request(&self, version: i16) -> UpdateFeaturesRequest {
        // Version 0 has no such field; without features a broker that does not know ours changes nothing
        // anyway.
        let request = UpdateFeaturesRequest::default().with_validate_only(version > 0);
        request.with_unknown_tagged_fields(field(self))
    }

    /// What a request asks besides features.
    #[must_use]
    pub fn of(request: &UpdateFeaturesRequest) -> Option<Result<Self, serde_json::Error>> {
        Some(serde_json::from_slice(request.unknown_tagged_fields.get(&TAG)?))
    }
}

impl Answer {
    #[must_use]
    pub fn refused(cause: impl Into<String>, cure: impl Into<String>) -> Self {
        Self::Refused { cause: cause.into(), cure: cure.into() }
    }

    #[must_use]
    pub fn response(&self) -> UpdateFeaturesResponse {
        let response = UpdateFeaturesResponse::default().with_error_message(None);
        response.with_unknown_tagged_fields(field(self))
    }

    /// What a response answers; `None` where whoever answered does not know the question.
    #[must_use]
    pub fn of(response: &UpdateFeaturesResponse) -> Option<Self> {
        serde_json::from_slice(response.unknown_tagged_fields.get(&TAG)?).ok()
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kafka_protocol::protocol::{Decodable as _, Encodable as _};

    use super::*;

    #[test]
    fn question_and_answer_travel_in_every_version() {
        let question = Question { cluster: Some("c".to_owned()), ..Question::default() };
        let answer = Answer::refused("no", "yes");
        for version in 0..=2 {
            let mut wire = BytesMut::new();
            let request = question.request(version);
            request.encode(&mut wire, version).unwrap();
            let read = UpdateFeaturesRequest::decode(&mut wire.freeze(), version).unwrap();
            assert_eq!(Question::of(&read).unwrap().unwrap(), question);
            let mut wire = BytesMut::new();
            answer.response().encode(&mut wire, version).unwrap();
            let read = UpdateFeaturesResponse::decode(&mut wire.freeze(), version).unwrap();
            assert_eq!(Answer::of(&read), Some(answer.clone()));
        }
        assert!(Question::of(&UpdateFeaturesRequest::default()).is_none());
        assert_eq!(Answer::of(&UpdateFeaturesResponse::default()), None);
    }
}
