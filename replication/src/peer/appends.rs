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
//! **A spare follower** ([`Spare`]) gets small appends many at once. Requests that wait are joined: openraft
//! takes one answer for all that it covers.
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
use std::sync::Arc;
use std::task::Poll;

use futures_util::{Stream, StreamExt};
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, StreamAppendError};
use ottla_leaders::spare::{Offer, Spare};
use ottla_protocol::model::MonoTime;
use ottla_wire::error::PeerError;
use ottla_wire::primitives::WireReader;
use tokio::time::Sleep;

use super::calls::{Answer, Waiting};
use super::groups::SnapshotSource;
use super::network::{AppendResult, ReplicaClient, RpcError, rpc_error};
use super::raft_codec::{self as codec, APPEND_ENTRIES_MAX, AppendPart};
use crate::raft::defects::Defect;
use crate::raft::{Batch, Entry, LogId, Payload, Probe, TypeConfig};

type Request = AppendEntriesRequest<TypeConfig>;

/// To send, check and write so many bytes takes about as long as an append without any does.
const SMALL_BYTES: usize = 64 << 10;
const SMALL_ENTRIES: usize = 128;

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
        Payload::Batch(Batch::Proposed(_) | Batch::LogStart(_) | Batch::Probe(_))
        | Payload::Blank
        | Payload::Membership(_) => 0,
    }
}

fn last_of(part: &AppendPart<'_>) -> Option<LogId> {
    let last = part.entries.last().map(|entry| LogId::new(entry.term, entry.index));
    last.or(part.prev)
}

/// Whether `next` begins where `before` ends, and is of the same leader.
fn goes_on(before: &Request, next: &Request) -> bool {
    let whole = AppendPart { request: before, prev: before.prev_log_id, entries: &before.entries };
    before.vote == next.vote && last_of(&whole) == next.prev_log_id
}

/// Records alone, and few.
fn is_small(entries: &[Entry]) -> bool {
    entries.iter().all(|entry| matches!(entry.payload, Payload::Batch(Batch::Stored { .. })))
        && entries.len() < SMALL_ENTRIES
        && (1..SMALL_BYTES).contains(&entries.iter().map(payload_bytes).sum())
}

/// A request that waits for company, and until when.
struct Held {
    request: Request,
    until: MonoTime,
    due: Pin<Box<Sleep>>,
}

/// A part that was sent.
struct Sent {
    prev: Option<LogId>,
    last: Option<LogId>,
    bytes: usize,
    waiting: Waiting,
    /// Nothing is sent behind it before its answer.
    is_waited_for: bool,
    /// When it went, if it is small and has waited for nothing.
    raced_at: Option<MonoTime>,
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
    /// A commit that the follower has not heard of, or entries that it is not needed for.
    held: Option<Held>,
    spare: Spare,
    /// What the stream's last request stands for.
    probe: Option<Arc<Probe>>,
    /// What sending came to; told after the answers to what was sent before.
    failed: Option<RpcError>,
}

/// What a stream waits for.
enum Event {
    Answered(Result<Answer, tokio::sync::oneshot::error::RecvError>),
    Came(Option<Request>),
    Due,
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
            held: None,
            spare: Spare::new(client.gather_for()),
            probe: None,
            failed: None,
        }
    }

    pub(super) async fn next(&mut self) -> Option<AppendResult> {
        loop {
            let is_over = self.sent.is_empty() && self.input.is_none();
            if is_over && self.held.is_none() {
                return self.failed.take().map(Err);
            }
            // Boxed: a quiet group waits for the next request for days.
            match if is_over { Event::Due } else { self.event().await } {
                Event::Answered(answered) => return self.take(answered),
                Event::Came(None) => self.input = None,
                Event::Came(Some(mut request)) => {
                    if let Some(probe) = Probe::take(&mut request.entries) {
                        (self.probe, self.input) = (Some(probe), None);
                    }
                    if self.held.as_ref().is_some_and(|held| !goes_on(&held.request, &request)) {
                        Box::pin(self.release()).await;
                    }
                    if self.failed.is_none()
                        && let Some((request, has_waited)) = self.hold(request)
                    {
                        Box::pin(self.send(request, has_waited)).await;
                    }
                    if Defect::HeldIsAnswered.is_active()
                        && self.sent.is_empty()
                        && let Some(last) =
                            self.held.as_ref().and_then(|it| it.request.entries.last())
                    {
                        return Some(Ok(Ok(Some(LogId::new(last.term, last.index)))));
                    }
                }
                Event::Due => Box::pin(self.release()).await,
            }
        }
    }

    /// Joins a request with what is held, and holds that or gives it back, with whether entries have waited.
    fn hold(&mut self, mut request: Request) -> Option<(Request, bool)> {
        let (now, mut timer) = (self.client.links.shared.now(), None);
        let (mut has_waited, fresh) = (false, request.entries.len());
        if let Some(Held { request: mut before, until, due }) = self.held.take() {
            has_waited = !before.entries.is_empty();
            before.entries.append(&mut request.entries);
            request = Request { leader_commit: request.leader_commit, ..before };
            timer = Some((until, due));
        }
        let until = if self.is_news(&request) {
            let latest = now.plus(self.client.commit_news_after);
            Some(timer.as_ref().map_or(latest, |timer| timer.0))
        } else {
            self.spared(&request, now)
        };
        let Some(until) = until else {
            self.spare.release(now);
            return Some((request, has_waited));
        };
        self.client.links.shared.traffic.gathered(fresh);
        let sleep = || Box::pin(tokio::time::sleep(until.since(now)));
        let due = timer.filter(|timer| timer.0 == until).map_or_else(sleep, |timer| timer.1);
        self.held = Some(Held { request, until, due });
        None
    }

    /// Until when the follower can do without these entries.
    fn spared(&mut self, request: &Request, now: MonoTime) -> Option<MonoTime> {
        if !self.spare.is_ready() || !is_small(&request.entries) {
            return None;
        }
        if !self.client.is_spare() {
            self.spare.race();
            return None;
        }
        let (last, committed) = (request.entries.last()?, request.leader_commit);
        self.spare.hold(Offer { last: last.index, committed: committed.map(|id| id.index) }, now)
    }

    async fn release(&mut self) {
        if let Some(held) = self.held.take() {
            self.spare.release(self.client.links.shared.now());
            self.send(held.request, true).await;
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
            match &mut self.held {
                Some(held) if may_send => held.due.as_mut().poll(cx).map(|()| Event::Due),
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
    fn is_news(&self, request: &Request) -> bool {
        !self.client.commit_news_after.is_zero()
            && request.entries.is_empty()
            && self.sent.is_empty()
            && self.covered.is_some()
            && request.prev_log_id == self.covered
    }

    async fn send(&mut self, request: Request, has_waited: bool) {
        let races = !has_waited && is_small(&request.entries);
        let raced_at = races.then(|| self.client.links.shared.now());
        for part in parts(&request, self.client.links.shared.settings.append_bytes_max) {
            self.client.hold_back(&part).await;
            match self.client.send_append(&part).await {
                Ok(waiting) => {
                    let (prev, last) = (part.prev, last_of(&part));
                    let bytes = part.entries.iter().map(payload_bytes).sum();
                    self.sent_bytes += bytes;
                    self.covered = last;
                    let is_waited_for = (1..SMALL_BYTES).contains(&bytes) && self.client.is_near();
                    let sent = Sent { prev, last, bytes, waiting, is_waited_for, raced_at };
                    self.sent.push_back(sent);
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
        if let Some(at) = sent.raced_at {
            self.spare.answered(at, self.client.links.shared.now());
        }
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
        } else if let Some(probe) = &self.probe {
            probe.confirm();
        }
        Some(result)
    }

    fn end(&mut self) {
        self.input = None;
        self.held = None;
        self.failed = None;
        self.sent.clear();
        self.sent_bytes = 0;
    }
}
