//! The history of client operations and their results, which is the checker's only input.
//!
//! This module defines the events, their JSON lines format (which tests with real processes also write), and
//! the recorder with its hash. A timeout is `info`, never `fail`: `fail` means that the response proves that
//! the operation had no effect.

use std::io::{self, BufRead, Write};
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// An operation's status.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    Invoke,
    Ok,
    Fail,
    Info,
}

/// One line of a history.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Event {
    /// Nanoseconds, monotonic.
    pub t: u64,
    pub proc: String,
    #[serde(rename = "type")]
    pub kind: Kind,
    #[serde(flatten)]
    pub op: Op,
}

/// A batch that was sent: values are unique numbers.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Produce {
    pub topic: String,
    pub partition: i32,
    /// The producer session. The offsets of one session's values must increase with `seq` in each partition.
    pub session: String,
    pub seq: u64,
    pub values: Vec<u64>,
    /// The base offset, if acknowledged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offset: Option<i64>,
}

/// The result of one fetch.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Poll {
    pub topic: String,
    pub partition: i32,
    /// The broker that responded.
    pub node: i32,
    pub from: i64,
    pub records: Vec<(i64, u64)>,
    pub high_watermark: i64,
    pub log_start: i64,
}

/// A transaction that reads records of one partition and atomically writes as many to another topic.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CopyTransaction {
    /// The transactional id.
    pub session: String,
    pub topic: String,
    pub partition: i32,
    /// The input offsets are `first..next`.
    pub first: i64,
    pub next: i64,
    /// The partition and value of each output record.
    pub wrote: Vec<(i32, u64)>,
}

/// The type of a share group acknowledgement.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AckType {
    Accept,
    /// The record may be redelivered.
    Release,
    /// The record must not be redelivered.
    Reject,
    /// Extends the acquisition lock.
    Renew,
}

/// Records that a share group member has acquired.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Acquired {
    pub topic: String,
    pub partition: i32,
    /// The first offset, last offset and delivery count of each range, including this delivery.
    pub ranges: Vec<(i64, i64, i16)>,
    pub records: Vec<(i64, u64)>,
}

/// A share group member's acknowledgement of offset ranges.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Acknowledgement {
    pub topic: String,
    pub partition: i32,
    #[serde(rename = "word")]
    pub ack_type: AckType,
    pub ranges: Vec<(i64, i64)>,
}

/// Which of the two clusters of a restore.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Cluster {
    Old,
    New,
}

/// A transaction or a non-transactional batch, before or after a restore.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Written {
    pub cluster: Cluster,
    pub producer: i64,
    /// The start time, in the unit of [`Event::t`].
    pub began: u64,
    /// Partition, the offset if one was acknowledged, and value.
    pub records: Vec<(i32, Option<i64>, u64)>,
}

/// The kind of access that a client attempts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Access {
    Write,
    Read,
}

/// A commit of a member of the consumer or streams protocol.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OffsetCommit {
    pub member: String,
    pub epoch: i32,
    pub topic: String,
    pub partition: i32,
    /// The [`MemberOp::Acquire`] that gave the member the partition.
    pub acquisition: u64,
    pub offset: i64,
    /// The member knows that its id or epoch is out of date.
    pub is_stale: bool,
}

impl OffsetCommit {
    pub(crate) fn into_stale(self) -> Self {
        Self { is_stale: true, ..self }
    }
}

/// An operation of a member of the run's consumer or streams group.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "step", rename_all = "snake_case")]
pub enum MemberOp {
    /// The member has no epoch, and begins to join.
    Join {
        /// Its epoch must be at least the newest that any member has had.
        continues_epochs: bool,
    },
    Epoch {
        epoch: i32,
    },
    /// The member starts to read a partition, or an active task's. A client numbers its acquisitions.
    Acquire {
        member: String,
        topic: String,
        partition: i32,
        acquisition: u64,
    },
    Commit(OffsetCommit),
    FetchOffset {
        topic: String,
        partition: i32,
        /// `None` if the request names no member.
        acquisition: Option<u64>,
        offset: i64,
    },
}

/// An operation. Unless stated otherwise, `ok` events carry the result.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
pub enum Op {
    Produce(Produce),
    Poll(Poll),
    /// The partition's next `Poll` went to a replica that Metadata did not name as the leader.
    FollowerRead {
        topic: String,
        partition: i32,
    },
    /// A fetch that failed with OFFSET_OUT_OF_RANGE.
    OutOfRange {
        topic: String,
        partition: i32,
        node: i32,
        from: i64,
    },
    /// The whole partition, read after everything is healed.
    FinalRead(Poll),
    DeleteRecords {
        topic: String,
        partition: i32,
        before: i64,
    },
    /// A replica's log and commit point, with the base offset and digest of each batch.
    Replica {
        topic: String,
        partition: i32,
        node: i32,
        log_start: i64,
        committed: i64,
        batches: Vec<(i64, u64)>,
    },
    /// A group member received its assignment.
    Assigned {
        group: String,
        member: String,
        generation: i32,
        partitions: Vec<(String, i32)>,
    },
    /// The member revoked all its partitions, or knows that it was fenced.
    Revoked {
        group: String,
        member: String,
        generation: i32,
    },
    Commit {
        group: String,
        member: String,
        generation: i32,
        topic: String,
        partition: i32,
        offset: i64,
    },
    FetchCommitted {
        group: String,
        topic: String,
        partition: i32,
        offset: i64,
    },
    Member(MemberOp),
    /// A broker's wall clock jumps.
    ClockJump,
    /// A share group's lock duration and delivery limit for a topic.
    #[serde(rename = "queue")]
    ShareConfig {
        topic: String,
        lock_millis: u64,
        deliveries_max: i16,
        /// The least wait after a release.
        #[serde(default)]
        backoff_millis: u64,
    },
    /// A share fetch: `invoke` is the request, and `ok` has the acquired records.
    #[serde(rename = "take")]
    ShareFetch(Acquired),
    /// A share acknowledgement. `fail` means that the broker responded that the member does not hold the
    /// records.
    #[serde(rename = "say")]
    ShareAcknowledge(Acknowledgement),
    /// The member closes its connection, which releases its records. With `invoke` it starts to close its
    /// session.
    #[serde(rename = "left")]
    ShareClose,
    /// The leader epoch that a node reported on the client's connection.
    #[serde(rename = "leads")]
    LeaderEpoch {
        topic: String,
        partition: i32,
        node: i32,
        epoch: i32,
    },
    /// An entry of the dead letter topic at the end of the run, for a record that no member accepted.
    #[serde(rename = "letter")]
    DeadLetter {
        topic: String,
        partition: i32,
        offset: i64,
        deliveries: i16,
    },
    /// A tiered partition's first offset on a disk, and the sorted offset ranges in the object store at that
    /// time.
    Disk {
        topic: String,
        partition: i32,
        node: i32,
        #[serde(rename = "begins")]
        local_start: i64,
        stored: Vec<(i64, i64)>,
    },
    /// A topic's `retention.bytes`. Retention must delete only the excess.
    #[serde(rename = "keeps")]
    RetentionBytes {
        topic: String,
        bytes: u64,
    },
    /// A leader's local log start offset, queried first, and the end of its uploaded offsets.
    #[serde(rename = "tiers")]
    TieredOffsets {
        topic: String,
        partition: i32,
        node: i32,
        #[serde(rename = "begins")]
        local_start: i64,
        copied: i64,
    },
    /// `invoke` precedes the commit request. `fail` means that no commit was or will be requested.
    Copy(CopyTransaction),
    /// A fetch with `read_committed`.
    PollCommitted(Poll),
    /// The whole partition with `read_committed`, at the end of the run.
    FinalCommitted(Poll),
    /// The final committed offset of an input partition.
    CopiedUpTo {
        topic: String,
        partition: i32,
        offset: i64,
    },
    /// The scenario corrupts this partition's only replica. Its records may be lost, but their offsets must
    /// never be reused.
    #[serde(rename = "rotten")]
    Corrupted {
        topic: String,
        partition: i32,
    },
    /// A node restarts, one of `cluster_size`. Records deleted by retention may reappear, and on a
    /// single node also those deleted by request, because log start offsets are only checkpointed
    /// periodically, as in Kafka.
    Started {
        node: i32,
        #[serde(rename = "of")]
        cluster_size: usize,
    },
    /// The topic is compacted: only the last value of each key must remain (see [`key_of`]).
    Compacted {
        topic: String,
    },
    /// One partition of a multi-topic Fetch. This is not a `Poll`, because a partition's polls are assumed to
    /// be sequential, and this fetch may overlap them.
    MultiFetch {
        topic: String,
        partition: i32,
        records: Vec<(i64, u64)>,
    },
    /// One partition of a multi-topic ShareFetch.
    ShareRead {
        topic: String,
        partition: i32,
        records: Vec<(i64, u64)>,
    },
    /// `ok` means committed. `fail` means that no commit was requested.
    Write(Written),
    /// The old cluster is lost. It had to upload each record within this time.
    Lost {
        bound_millis: u64,
    },
    /// The report of a restore: partition, producer and first offset of the transactions that it aborted.
    Restored {
        aborted: Vec<(i32, i64, i64)>,
    },
    /// A whole partition of the restored cluster, with `read_uncommitted` and with `read_committed`.
    ReadBack {
        partition: i32,
        all: Vec<(i64, u64)>,
        committed: Vec<(i64, u64)>,
    },
    /// From now on every partition has a connected, healthy majority, and no client may wait longer than
    /// this.
    /// `None` ends that.
    Bound {
        millis: Option<u64>,
    },
    /// With `invoke` a client begins to try; with `ok` it has succeeded, after any number of retries.
    Progress {
        topic: String,
        partition: i32,
        access: Access,
    },
    /// A partition in one broker's Metadata, and where each replica's log ends on its disk just afterwards.
    Isr {
        topic: String,
        partition: i32,
        node: i32,
        leader: i32,
        isr: Vec<i32>,
        log_ends: Vec<(i32, i64)>,
    },
    /// A response that a correct broker never gives in that situation.
    Unexpected {
        what: String,
    },
    /// A note for human readers, such as a fault or a crash.
    Note {
        text: String,
    },
}

/// The key of a value in a topic whose records have keys.
#[must_use]
pub const fn key_of(value: u64) -> u64 {
    const KEYS: u64 = 12;
    value % KEYS
}

/// Records a history. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct History {
    inner: Arc<Mutex<Recorded>>,
}

#[derive(Debug)]
struct Recorded {
    events: Vec<Event>,
    hash: u64,
    prints: bool,
    has_ended: bool,
}

impl Default for Recorded {
    fn default() -> Self {
        Self { events: Vec::new(), hash: 0xcbf2_9ce4_8422_2325, prints: false, has_ended: false }
    }
}

impl History {
    /// Also prints every event as it happens.
    #[must_use]
    pub fn printing() -> Self {
        let history = Self::default();
        history.inner.lock().prints = true;
        history
    }

    pub fn record(&self, proc: &str, kind: Kind, op: Op) {
        let t = now();
        let event = Event { t, proc: proc.to_owned(), kind, op };
        let line = to_json(&event);
        let mut inner = self.inner.lock();
        inner.hash = fnv1a(inner.hash, line.as_bytes());
        if inner.prints {
            let mut out = io::stderr().lock();
            // A closed pipe stops the printing, but not the run.
            inner.prints = writeln!(out, "{line}").is_ok();
        }
        if !inner.has_ended || matches!(event.op, Op::Note { .. }) {
            inner.events.push(event);
        }
    }

    /// Keeps only notes after the first `len` events, now and in future.
    pub fn end_at(&self, len: usize) {
        let mut inner = self.inner.lock();
        let len = len.min(inner.events.len());
        let later = inner.events.split_off(len);
        inner.events.extend(later.into_iter().filter(|event| matches!(event.op, Op::Note { .. })));
        inner.has_ended = true;
    }

    pub fn note(&self, text: impl Into<String>) {
        self.record("nemesis", Kind::Info, Op::Note { text: text.into() });
    }

    /// The loss of this partition's records is allowed.
    pub fn mark_corrupt(&self, topic: &str, partition: i32) {
        let op = Op::Corrupted { topic: topic.to_owned(), partition };
        self.record("nemesis", Kind::Info, op);
    }

    pub fn started(&self, node: i32, cluster_size: usize) {
        self.record("nemesis", Kind::Info, Op::Started { node, cluster_size });
    }

    /// A hash of all events and their times.
    #[must_use]
    pub fn hash(&self) -> u64 {
        self.inner.lock().hash
    }

    /// Lends the events; `read` must not record any.
    pub fn with_events<T>(&self, read: impl FnOnce(&[Event]) -> T) -> T {
        read(&self.inner.lock().events)
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.inner.lock().events.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Writes the history as JSON lines.
    ///
    /// # Errors
    /// The writer fails.
    pub fn write(&self, mut to: impl Write) -> io::Result<()> {
        for event in &self.inner.lock().events {
            writeln!(to, "{}", to_json(event))?;
        }
        Ok(())
    }
}

/// Reads JSON lines, skipping empty ones.
///
/// # Errors
/// A line is not an event. The error has the line number.
pub fn read(from: impl BufRead) -> io::Result<Vec<Event>> {
    let mut events = Vec::new();
    for (number, line) in (1..).zip(from.lines()) {
        let line = line?;
        if line.trim().is_empty() {
            continue;
        }
        let event = serde_json::from_str(&line).map_err(|error| {
            io::Error::new(io::ErrorKind::InvalidData, format!("line {number}: {error}"))
        })?;
        events.push(event);
    }
    Ok(events)
}

fn to_json(event: &Event) -> String {
    serde_json::to_string(event).unwrap_or_else(|error| error.to_string())
}

/// FNV-1a.
#[must_use]
pub fn fnv1a(hash: u64, bytes: &[u8]) -> u64 {
    bytes.iter().fold(hash, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

/// Simulated time since the start.
pub(crate) fn now() -> u64 {
    let elapsed = turmoil::sim_elapsed().unwrap_or_else(crate::clock::elapsed);
    u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX)
}
