//! A bounded history of received requests, for tests that check what a client sent.
//!
//! Record batches are kept without being decoded.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::streams_group_heartbeat_request::Topology;
use ottla_protocol::error_code::ErrorCode;

use crate::names::Names;

/// The oldest requests are dropped beyond this count.
const REQUESTS_MAX: usize = 100_000;
/// The oldest requests are dropped beyond this many bytes of records.
const BYTES_MAX: usize = 64 << 20;

/// A recorded request.
#[derive(Clone, Debug)]
pub struct Seen {
    /// A sequence number across all brokers, starting at 1.
    pub number: u64,
    /// The arrival time, in milliseconds since the Unix epoch.
    pub at_ms: i64,
    pub api: &'static str,
    pub version: i16,
    pub broker: i32,
    pub client: Option<Arc<str>>,
    /// The client's TCP port, which tells its connections apart.
    pub client_port: u16,
    pub names: Names,
    /// Produce only: 0, 1, or -1 for all.
    pub acks: Option<i16>,
    /// JoinGroup only: the session timeout in milliseconds.
    pub session_ms: Option<i32>,
    /// The topology sent by a member that joins a streams group.
    pub topology: Option<Arc<Topology>>,
    pub batches: Vec<Batch>,
    /// Whether the request has had its response, or needs none.
    pub answered: bool,
    /// The first error in the response.
    pub error: Option<ErrorCode>,
    /// Group heartbeats only: whether the response carried an assignment.
    pub assigns: bool,
    /// ApiVersions only: the name of the client's library.
    pub software: Option<String>,
    /// Whether the request is for all topics.
    pub lists_all: bool,
    /// The topics in the response to a Metadata request for all topics.
    pub listed: Option<Vec<String>>,
}

/// The records of one partition in a Produce request, as received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    pub topic: String,
    pub partition: i32,
    pub records: Bytes,
}

/// The details extracted from a request body.
#[derive(Default)]
pub(crate) struct RequestDetails {
    pub(crate) names: Names,
    pub(crate) acks: Option<i16>,
    pub(crate) software: Option<String>,
    pub(crate) session_ms: Option<i32>,
    pub(crate) topology: Option<Arc<Topology>>,
    pub(crate) batches: Vec<Batch>,
}

/// The newest requests.
#[derive(Debug, Default)]
pub(crate) struct RequestHistory {
    requests: VecDeque<Seen>,
    bytes: usize,
    last: u64,
    /// The last request of earlier tests on the same brokers.
    last_of_earlier_tests: u64,
}

fn record_bytes(seen: &Seen) -> usize {
    let listed = seen.listed.iter().flatten().map(|name| size_of::<String>() + name.len());
    seen.batches.iter().map(|batch| batch.records.len()).chain(listed).sum()
}

impl RequestHistory {
    pub(crate) const fn next_number(&self) -> u64 {
        self.last + 1
    }

    pub(crate) fn push(&mut self, seen: Seen) {
        self.last = seen.number;
        self.bytes += record_bytes(&seen);
        self.requests.push_back(seen);
        while self.requests.len() > REQUESTS_MAX || self.bytes > BYTES_MAX {
            let Some(oldest) = self.requests.pop_front() else { break };
            self.bytes -= record_bytes(&oldest);
        }
    }

    pub(crate) fn record_response(
        &mut self,
        number: u64,
        error: Option<ErrorCode>,
        assigns: bool,
        topics: Option<Vec<String>>,
    ) {
        // Requests are sorted by number, and most responses belong to the newest ones.
        let found = self.requests.iter_mut().rev().find(|seen| seen.number <= number);
        if let Some(seen) = found.filter(|seen| seen.number == number) {
            (seen.answered, seen.error, seen.assigns) = (true, error, assigns);
            if seen.lists_all {
                seen.listed = topics;
                self.bytes += record_bytes(seen);
            }
        }
    }

    pub(crate) const fn end_test(&mut self) {
        self.last_of_earlier_tests = self.last;
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &Seen> {
        self.requests.iter()
    }

    pub(crate) fn current_test(&self) -> impl Iterator<Item = &Seen> {
        self.iter().skip_while(|seen| seen.number <= self.last_of_earlier_tests)
    }
}
