//! The requests that came, for tests that ask what a client did.
//!
//! Owns: what is kept of a request, and how many are. Never: a record that is decoded.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::StreamsTopology;

use crate::names::Names;

/// What is older than the newest so many requests is forgotten,
const REQUESTS_MAX: usize = 100_000;
/// and what is older than so many bytes of records.
const BYTES_MAX: usize = 64 << 20;

/// One request.
#[derive(Clone, Debug)]
pub struct Seen {
    /// Counts all requests of all brokers, from 1.
    pub number: u64,
    /// When it came, in milliseconds since 1970.
    pub at_ms: i64,
    pub api: &'static str,
    pub version: i16,
    pub broker: i32,
    pub client: Option<Arc<str>>,
    /// The client's TCP port, which tells its connections apart.
    pub client_port: u16,
    pub names: Names,
    /// Of Produce: 0, 1 or -1 for all.
    pub acks: Option<i16>,
    /// Of JoinGroup: after how many milliseconds of silence the member is taken for dead.
    pub session_ms: Option<i32>,
    /// Of a member that joins a streams group.
    pub topology: Option<Arc<StreamsTopology>>,
    pub batches: Vec<Batch>,
    /// Whether there was an answer, or none is due.
    pub answered: bool,
    /// The first error of its answer.
    pub error: Option<ErrorCode>,
    /// Of a group heartbeat: whether the response carried an assignment.
    pub assigns: bool,
}

/// What Produce brought for one partition, as it came.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    pub topic: String,
    pub partition: i32,
    pub records: Bytes,
}

/// What a request says of itself.
#[derive(Default)]
pub(crate) struct Looked {
    pub(crate) names: Names,
    pub(crate) acks: Option<i16>,
    pub(crate) session_ms: Option<i32>,
    pub(crate) topology: Option<Arc<StreamsTopology>>,
    pub(crate) batches: Vec<Batch>,
}

/// The newest requests.
#[derive(Debug, Default)]
pub(crate) struct Journal {
    requests: VecDeque<Seen>,
    bytes: usize,
    last: u64,
    /// The last request of earlier tests on the same brokers.
    last_of_earlier_tests: u64,
}

fn weight(seen: &Seen) -> usize {
    seen.batches.iter().map(|batch| batch.records.len()).sum()
}

impl Journal {
    pub(crate) const fn next_number(&self) -> u64 {
        self.last + 1
    }

    pub(crate) fn note(&mut self, seen: Seen) {
        self.last = seen.number;
        self.bytes += weight(&seen);
        self.requests.push_back(seen);
        while self.requests.len() > REQUESTS_MAX || self.bytes > BYTES_MAX {
            let Some(oldest) = self.requests.pop_front() else { break };
            self.bytes -= weight(&oldest);
        }
    }

    pub(crate) fn answer(&mut self, number: u64, error: Option<ErrorCode>, assigns: bool) {
        // They are in order, and most answers are to the newest.
        let found = self.requests.iter_mut().rev().find(|seen| seen.number <= number);
        if let Some(seen) = found.filter(|seen| seen.number == number) {
            (seen.answered, seen.error, seen.assigns) = (true, error, assigns);
        }
    }

    pub(crate) const fn end_test(&mut self) {
        self.last_of_earlier_tests = self.last;
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &Seen> {
        self.requests.iter()
    }

    pub(crate) fn of_this_test(&self) -> impl Iterator<Item = &Seen> {
        self.iter().skip_while(|seen| seen.number <= self.last_of_earlier_tests)
    }
}
