//! The appends of one group that are on their way to one replica.
//!
//! Owns: the window of what is sent ahead, where a request is cut, and how long the news of a commit may wait
//! for company. Never: frames and connections (`network.rs`).
//!
//! A stream of appends has no task of its own: it is driven by the replication task that polls it. It
//! sends ahead, up to a window, and gives the answers in order.
//!
//! **Small appends** cost both sides more than their bytes do. To a follower that is near, none is sent
//! behind one that is unanswered: it would wait for the follower's next sync in any case, and all that comes
//! meanwhile goes in one.
//!
//! **News of a commit.** openraft has a request without entries for each commit that no request has taken
//! along: under a sparse load that is a second round trip for each record, to each follower. Here such news
//! waits for the next entries, at most for `commit_news_after`. openraft takes the answer to the next request
//! for the answer to both, and counts the lease from when it *made* the later one; so news must not be made
//! while an earlier request is unanswered, whose answer would then count as one to the news. That is why the
//! input is left alone meanwhile, unless there are entries to send ahead.

use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::task::Poll;

use futures_util::{Stream, StreamExt};
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, StreamAppendError};
use tokio::time::Sleep;

use super::calls::{Answer, Waiting};
use super::groups::SnapshotSource;
use super::network::{AppendResult, ReplicaClient, RpcError, rpc_error};
use super::raft_codec::{self as codec, APPEND_ENTRIES_MAX, AppendPart};
use crate::raft::{Batch, Entry, LogId, Payload, TypeConfig};
use ottla_wire::error::PeerError;
use ottla_wire::primitives::WireReader;

type Request = AppendEntriesRequest<TypeConfig>;

/// To send, check and write so many bytes takes about as long as an append without any does.
const SMALL_BYTES: usize = 64 << 10;

/// Where the entries of a request are cut, so that no frame is too large.
fn parts(request: &Request, bytes_max: usize) -> impl Iterator<Item = AppendPart<'_>> {
    let mut left = request.entries.as_slice();
    let mut prev = request.prev_log_id;
    let mut first = true;
    std::iter::from_fn(move || {
        if left.is_empty() && !std::mem::take(&mut first) {
            return None;
        }
        first = false;
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            let before = bytes;
            bytes += payload_bytes(entry);
            before == 0 || bytes <= bytes_max
        };
        let count = left.iter().take(APPEND_ENTRIES_MAX).take_while(fits).count();
        let (entries, rest) = left.split_at_checked(count).unwrap_or((left, &[]));
        let part = AppendPart { request, prev, entries };
        prev = last_of(&part);
        left = rest;
        Some(part)
    })
}

pub(super) fn payload_bytes(entry: &Entry) -> usize {
    match &entry.payload {
        Payload::Batch(Batch::Stored { bytes, .. }) => *bytes as usize,
        Payload::Batch(Batch::Received(bytes)) => bytes.len(),
        Payload::Batch(Batch::Remote(mark)) => mark.note.len(),
        Payload::Batch(Batch::Proposed(_) | Batch::LogStart(_))
        | Payload::Blank
        | Payload::Membership(_) => 0,
    }
}

fn last_of(part: &AppendPart<'_>) -> Option<LogId> {
    let last = part.entries.last().map(|entry| LogId::new(entry.term, entry.index));
    last.or(part.prev)
}

/// A part that was sent.
struct Sent {
    prev: Option<LogId>,
    last: Option<LogId>,
    bytes: usize,
    waiting: Waiting,
    /// Nothing is sent behind it before its answer.
    is_waited_for: bool,
}

/// A stream of appends to one replica.
pub(super) struct Appends<'s, S, I> {
    client: &'s ReplicaClient<S>,
    input: Option<I>,
    /// The input was asked and has nothing: it wakes this task when there is something.
    is_quiet: bool,
    sent: VecDeque<Sent>,
    sent_bytes: usize,
    /// The last entry that was sent.
    covered: Option<LogId>,
    /// A commit that the follower has not heard of, and until when that may stay so.
    news: Option<(Request, Pin<Box<Sleep>>)>,
    /// What sending came to; told after the answers to what was sent before.
    failed: Option<RpcError>,
}

/// What a stream waits for.
enum Event {
    Answered(Result<Answer, tokio::sync::oneshot::error::RecvError>),
    Came(Option<Request>),
    NewsDue,
}

impl<'s, S: SnapshotSource, I> Appends<'s, S, I>
where
    I: Stream<Item = Request> + Unpin,
{
    pub(super) fn new(client: &'s ReplicaClient<S>, input: I) -> Self {
        Self {
            client,
            input: Some(input),
            is_quiet: false,
            sent: VecDeque::new(),
            sent_bytes: 0,
            covered: None,
            news: None,
            failed: None,
        }
    }

    pub(super) async fn next(&mut self) -> Option<AppendResult> {
        loop {
            if self.sent.is_empty() && self.input.is_none() {
                let Some((news, _)) = self.news.take() else { return self.failed.take().map(Err) };
                Box::pin(self.send(news)).await;
                continue;
            }
            match self.event().await {
                Event::Answered(answered) => return self.take(answered),
                Event::Came(None) => self.input = None,
                Event::Came(Some(request)) if self.may_wait(&request) => {
                    let after = self.client.commit_news_after;
                    let due = self.news.take().map(|(_, due)| due);
                    let due = due.unwrap_or_else(|| Box::pin(tokio::time::sleep(after)));
                    self.news = Some((request, due));
                }
                // Boxed: a quiet group waits for the next request for days.
                Event::Came(Some(request)) => {
                    self.news = None;
                    Box::pin(self.send(request)).await;
                }
                Event::NewsDue => {
                    if let Some((news, _)) = self.news.take() {
                        Box::pin(self.send(news)).await;
                    }
                }
            }
        }
    }

    async fn event(&mut self) -> Event {
        let settings = &self.client.links.shared.settings;
        let may_send = self.sent.len() < settings.append_window
            && self.sent_bytes < settings.append_window_bytes
            && !self.sent.back().is_some_and(|last| last.is_waited_for)
            && self.failed.is_none();
        poll_fn(|cx| {
            if let Some(front) = self.sent.front_mut()
                && let Poll::Ready(answered) = Pin::new(&mut front.waiting).poll(cx)
            {
                return Poll::Ready(Event::Answered(answered));
            }
            let is_asked = may_send && (!self.is_quiet || self.sent.is_empty() || self.has_more());
            if is_asked && let Some(input) = &mut self.input {
                let came = input.poll_next_unpin(cx);
                self.is_quiet = came.is_pending();
                if let Poll::Ready(request) = came {
                    return Poll::Ready(Event::Came(request));
                }
            }
            match &mut self.news {
                Some((_, due)) if may_send => due.as_mut().poll(cx).map(|()| Event::NewsDue),
                _ => Poll::Pending,
            }
        })
        .await
    }

    /// Whether there are entries that were not sent.
    fn has_more(&self) -> bool {
        let group = self.client.links.shared.groups.get(&self.client.group);
        let newest = group.and_then(|group| group.last_index());
        let covered = self.covered.map(|last| last.index);
        newest.is_none_or(|newest| covered.is_none_or(|covered| newest > covered))
    }

    /// Whether a request says no more than that something was committed which the follower has.
    fn may_wait(&self, request: &Request) -> bool {
        !self.client.commit_news_after.is_zero()
            && request.entries.is_empty()
            && self.sent.is_empty()
            && self.covered.is_some()
            && request.prev_log_id == self.covered
    }

    async fn send(&mut self, request: Request) {
        for part in parts(&request, self.client.links.shared.settings.append_bytes_max) {
            self.client.hold_back(&part).await;
            match self.client.send_append(&part).await {
                Ok(waiting) => {
                    let (prev, last) = (part.prev, last_of(&part));
                    let bytes = part.entries.iter().map(payload_bytes).sum();
                    self.sent_bytes += bytes;
                    self.covered = last;
                    let is_waited_for = (1..SMALL_BYTES).contains(&bytes) && self.client.is_near();
                    self.sent.push_back(Sent { prev, last, bytes, waiting, is_waited_for });
                }
                Err(error) => {
                    self.failed = Some(rpc_error(&error));
                    self.input = None;
                    return;
                }
            }
        }
    }

    /// The answer to the oldest part. After a failure nothing follows.
    fn take(
        &mut self,
        answered: Result<Answer, tokio::sync::oneshot::error::RecvError>,
    ) -> Option<AppendResult> {
        let sent = self.sent.pop_front()?;
        self.sent_bytes -= sent.bytes;
        self.client.links.shared.note_append();
        let read = answered
            .unwrap_or(Err(PeerError::Stopping))
            .and_then(|head| Ok(codec::append_answer(&mut WireReader::new(head))?));
        let result = match read {
            Ok(AppendEntriesResponse::Success) => Ok(Ok(sent.last)),
            Ok(AppendEntriesResponse::PartialSuccess(upto)) => {
                self.end();
                Ok(Ok(upto))
            }
            Ok(AppendEntriesResponse::HigherVote(vote)) => {
                Ok(Err(StreamAppendError::HigherVote(vote)))
            }
            Ok(AppendEntriesResponse::Conflict) => match sent.prev {
                Some(prev) => Ok(Err(StreamAppendError::Conflict(prev))),
                // The very beginning conflicts with nothing.
                None => Err(rpc_error(&PeerError::Unsendable("a senseless conflict".to_owned()))),
            },
            Err(error) => Err(rpc_error(&error)),
        };
        if !matches!(result, Ok(Ok(_))) {
            self.end();
        }
        Some(result)
    }

    fn end(&mut self) {
        self.input = None;
        self.news = None;
        self.failed = None;
        self.sent.clear();
        self.sent_bytes = 0;
    }
}
