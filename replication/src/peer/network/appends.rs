//! Pipelines and batches the AppendEntries requests of one Raft group to one follower.
//!
//! Manages the in-flight window, splits large requests and delays commit notifications. `network.rs` handles
//! frames and connections.
//!
//! The stream has no task of its own: the replication task polls it. It sends ahead up to the window and
//! yields the responses in order. To keep that order, it changes the connection only while nothing is in
//! flight.
//!
//! **Small appends** cost both sides more in overhead than in bytes. For a nearby follower, nothing is sent
//! while a small append is in flight. The next one would wait for the follower's next sync anyway, and all
//! entries that arrive meanwhile go in one request.
//!
//! **A spare follower** ([`SpareFollower`]) gets small appends in batches. Held requests are merged: openraft
//! accepts one response for all entries that it covers.
//!
//! **Commit notifications.** openraft creates an empty request for each commit that no other request carried.
//! Under sparse load that is a second round trip per record and follower. So a notification waits for the
//! next entries, or for the first tick after `commit_notify_delay`. While a request is in flight, the input
//! is polled only if there are entries to send ahead, so that openraft creates no notification meanwhile.

use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use crate::wire::error::PeerError;
use crate::wire::primitives::WireReader;
use futures_util::{Stream, StreamExt};
use openraft::raft::AppendEntriesRequest;
use ottla_leaders::spare::{LeaderProgress, SpareFollower};
use ottla_planted_bugs::PlantedBug;
use ottla_protocol::model::MonoTime;
use tokio::time::Sleep;

use super::{AppendResult, ReplicaClient, RpcError, rpc_error};
use crate::model::{Batch, Entry, LogId, Payload, Probe, TypeConfig};
use crate::peer::calls::{CallResult, ResponseReceiver};
use crate::peer::groups::SnapshotSource;
use crate::peer::link::{Connection, await_response};
use crate::peer::raft_codec::{self as codec, APPEND_ENTRIES_MAX, AppendPart};

type Request = AppendEntriesRequest<TypeConfig>;

/// Sending, verifying and writing this many bytes takes about as long as an empty append.
const SMALL_BYTES: usize = 64 << 10;
const SMALL_ENTRIES: usize = 128;
/// Followers act on the commit of an entry without records, such as a deletion, so they learn of it sooner.
const RECORDLESS_NOTIFY_DELAY: Duration = Duration::from_millis(100);

/// Other notifications leave at multiples of this, so that those of many groups share wake-ups and writes. A
/// longer interval would make bursts that delay records.
const NOTIFY_TICK_MS: u64 = 50;

fn next_notify_tick(earliest: MonoTime) -> MonoTime {
    let millis = earliest.since_start().as_millis() as u64;
    MonoTime::from_start(Duration::from_millis(millis.next_multiple_of(NOTIFY_TICK_MS)))
}

/// Splits the entries of a request so that no frame is too large.
fn split_request(request: &Request, bytes_max: usize) -> impl Iterator<Item = AppendPart<'_>> {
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
        prev = last_log_id(&part);
        left = rest;
        Some(part)
    })
}

pub(super) fn payload_bytes(entry: &Entry) -> usize {
    match &entry.payload {
        Payload::Batch(Batch::Stored { bytes, .. }) => *bytes as usize,
        Payload::Batch(Batch::Received(bytes)) => bytes.len(),
        Payload::Batch(Batch::Remote(mark)) => mark.upload_state.len(),
        Payload::Batch(Batch::Proposed(_) | Batch::LogStart(_) | Batch::Probe(_))
        | Payload::Blank
        | Payload::Membership(_) => 0,
    }
}

fn last_log_id(part: &AppendPart<'_>) -> Option<LogId> {
    let last = part.entries.last().map(|entry| LogId::new(entry.term, entry.index));
    last.or(part.prev)
}

/// Whether `next` begins where `before` ends and has the same leader.
fn is_continuation(before: &Request, next: &Request) -> bool {
    let whole = AppendPart { request: before, prev: before.prev_log_id, entries: &before.entries };
    before.vote == next.vote && last_log_id(&whole) == next.prev_log_id
}

const fn has_records(entry: &Entry) -> bool {
    matches!(entry.payload, Payload::Batch(Batch::Stored { .. }))
}

/// Whether the entries are all record batches, and few and small.
fn is_small(entries: &[Entry]) -> bool {
    entries.iter().all(has_records)
        && entries.len() < SMALL_ENTRIES
        && (1..SMALL_BYTES).contains(&entries.iter().map(payload_bytes).sum())
}

/// A request that is held for merging, with its deadline.
struct HeldRequest {
    request: Request,
    until: MonoTime,
    due: Pin<Box<Sleep>>,
}

/// A part that was sent.
struct SentPart {
    /// Where a conflict is reported. Without it, a conflict is an error, after which openraft backs off.
    prev: Option<LogId>,
    last: Option<LogId>,
    bytes: usize,
    connection: Arc<Connection>,
    correlation: u64,
    waiting: ResponseReceiver,
    /// Nothing more is sent until its response arrives.
    blocks_pipeline: bool,
    /// The send time, if the part is small and was not held.
    sent_eagerly_at: Option<MonoTime>,
}

/// A stream of appends to one replica.
pub(super) struct AppendStream<'s, S, I> {
    client: &'s ReplicaClient<S>,
    input: Option<I>,
    /// The input was polled and is pending. It wakes this task when it has a request.
    input_idle: bool,
    sent: VecDeque<SentPart>,
    sent_bytes: usize,
    /// The last entry that was sent.
    last_sent: Option<LogId>,
    /// The index of the last sent entry without records, until its commit is sent too.
    unnotified_recordless: Option<u64>,
    /// A delayed commit notification, or entries that can commit without this follower.
    held: Option<HeldRequest>,
    spare: SpareFollower,
    /// The probe that the stream's last request represents.
    probe: Option<Arc<Probe>>,
    /// A send error, yielded after the responses to the earlier requests.
    failed: Option<RpcError>,
}

/// An event that the stream waits for.
enum Event {
    Response(Result<CallResult, tokio::sync::oneshot::error::RecvError>),
    Input(Option<Request>),
    Due,
}

impl<'s, S: SnapshotSource, I> AppendStream<'s, S, I>
where
    I: Stream<Item = Request> + Unpin,
{
    pub(super) fn new(client: &'s ReplicaClient<S>, input: I) -> Self {
        Self {
            client,
            input: Some(input),
            input_idle: false,
            sent: VecDeque::new(),
            sent_bytes: 0,
            last_sent: None,
            unnotified_recordless: None,
            held: None,
            spare: SpareFollower::new(client.spare_linger()),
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
            // Boxed to keep the future small: an idle group may wait here for days.
            match if is_over { Event::Due } else { self.next_event().await } {
                Event::Response(response) => return self.handle_response(response),
                Event::Input(None) => self.input = None,
                Event::Input(Some(mut request)) => {
                    if let Some(probe) = Probe::take(&mut request.entries) {
                        (self.probe, self.input) = (Some(probe), None);
                    }
                    if self
                        .held
                        .as_ref()
                        .is_some_and(|held| !is_continuation(&held.request, &request))
                    {
                        Box::pin(self.release()).await;
                    }
                    if self.failed.is_none()
                        && let Some((request, has_waited)) = self.hold(request)
                    {
                        if self.should_change_connection(&request) {
                            self.hold_until_answered(request);
                        } else {
                            Box::pin(self.send(request, has_waited)).await;
                        }
                    }
                    if PlantedBug::AckDeferredEntries.is_active()
                        && self.sent.is_empty()
                        && let Some(last) =
                            self.held.as_ref().and_then(|held| held.request.entries.last())
                    {
                        return Some(Ok(Ok(Some(LogId::new(last.term, last.index)))));
                    }
                }
                Event::Due => Box::pin(self.release()).await,
            }
        }
    }

    /// Merges a request with the held one. Either holds the result, or returns it with whether any of its
    /// entries were delayed.
    fn hold(&mut self, mut request: Request) -> Option<(Request, bool)> {
        let (now, mut timer) = (self.client.links.shared.now(), None);
        let (mut has_waited, new_entries) = (false, request.entries.len());
        if let Some(HeldRequest { request: mut before, until, due }) = self.held.take() {
            has_waited = !before.entries.is_empty();
            before.entries.append(&mut request.entries);
            request = Request { leader_commit: request.leader_commit, ..before };
            timer = Some((until, due));
        }
        let until = if self.is_commit_only(&request) {
            let delay = self.client.commit_notify_delay;
            let latest = match self.unnotified_recordless {
                Some(_) => now.plus(delay.min(RECORDLESS_NOTIFY_DELAY)),
                None => next_notify_tick(now.plus(delay)),
            };
            Some(timer.as_ref().map_or(latest, |timer| timer.0))
        } else {
            self.spare_deadline(&request, now)
        };
        let Some(until) = until else {
            self.spare.release(now);
            return Some((request, has_waited));
        };
        self.client.links.shared.traffic.record_gathered(new_entries);
        let sleep = || Box::pin(tokio::time::sleep(until.since(now)));
        let due = timer.filter(|timer| timer.0 == until).map_or_else(sleep, |timer| timer.1);
        self.held = Some(HeldRequest { request, until, due });
        None
    }

    fn should_change_connection(&self, request: &Request) -> bool {
        self.sent.back().is_some_and(|last| {
            let bytes = self.sent_bytes + request.entries.iter().map(payload_bytes).sum::<usize>();
            self.client.route(bytes).is_ok_and(|route| !route.is(&last.connection))
        })
    }

    /// Holds a request until all earlier ones have their responses.
    fn hold_until_answered(&mut self, request: Request) {
        if let Some(last) = self.sent.back_mut() {
            last.blocks_pipeline = true;
        }
        let due = Box::pin(tokio::time::sleep(Duration::ZERO));
        self.held = Some(HeldRequest { request, until: self.client.links.shared.now(), due });
    }

    /// How long these entries can be held for a spare follower.
    fn spare_deadline(&mut self, request: &Request, now: MonoTime) -> Option<MonoTime> {
        if !self.spare.is_ready() || !is_small(&request.entries) {
            return None;
        }
        if !self.client.is_spare() {
            self.spare.send_eagerly();
            return None;
        }
        let (last, committed) = (request.entries.last()?, request.leader_commit);
        self.spare
            .hold(LeaderProgress { last: last.index, committed: committed.map(|id| id.index) }, now)
    }

    async fn release(&mut self) {
        if let Some(held) = self.held.take() {
            self.spare.release(self.client.links.shared.now());
            self.send(held.request, true).await;
        }
    }

    async fn next_event(&mut self) -> Event {
        let settings = &self.client.links.shared.settings;
        // Many busy groups get smaller windows, so that the connection keeps capacity for another one.
        let in_flight = self.sent.back().map_or(0, |last| last.connection.bytes_in_flight());
        let may_send = self.sent.len() < settings.append_window
            && self.sent_bytes < settings.append_window_bytes
            && self.sent_bytes <= settings.queue_bytes_max.saturating_sub(in_flight) / 2
            && !self.sent.back().is_some_and(|last| last.blocks_pipeline)
            && self.failed.is_none();
        poll_fn(|cx| {
            if let Some(front) = self.sent.front_mut()
                && let Poll::Ready(response) = Pin::new(&mut front.waiting).poll(cx)
            {
                return Poll::Ready(Event::Response(response));
            }
            let should_poll =
                may_send && (!self.input_idle || self.sent.is_empty() || self.has_unsent_entries());
            if should_poll && let Some(input) = &mut self.input {
                let polled = input.poll_next_unpin(cx);
                self.input_idle = polled.is_pending();
                if let Poll::Ready(request) = polled {
                    return Poll::Ready(Event::Input(request));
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
    fn has_unsent_entries(&self) -> bool {
        let group = self.client.links.shared.groups.get(&self.client.group);
        let newest = group.and_then(|group| group.last_index());
        let last_sent = self.last_sent.map(|last| last.index);
        newest.is_none_or(|newest| last_sent.is_none_or(|last_sent| newest > last_sent))
    }

    /// Whether a request only reports the commit of entries that the follower already has.
    fn is_commit_only(&self, request: &Request) -> bool {
        !self.client.commit_notify_delay.is_zero()
            && request.entries.is_empty()
            && self.sent.is_empty()
            && self.last_sent.is_some()
            && request.prev_log_id == self.last_sent
    }

    async fn send(&mut self, request: Request, has_waited: bool) {
        let recordless =
            request.entries.iter().rfind(|entry| !has_records(entry)).map(|entry| entry.index);
        let committed = request.leader_commit.map(|id| id.index);
        self.unnotified_recordless =
            recordless.or(self.unnotified_recordless).filter(|index| Some(*index) > committed);
        let is_eager = !has_waited && is_small(&request.entries);
        let sent_eagerly_at = is_eager.then(|| self.client.links.shared.now());
        for part in split_request(&request, self.client.links.shared.settings.append_bytes_max) {
            let sent = match self.send_if_accepted(&part, sent_eagerly_at).await {
                Err(PeerError::Unsendable(_)) => Box::pin(self.send_around_damage(part)).await,
                sent => sent,
            };
            if let Err(error) = sent {
                self.client.is_failing.store(true, Ordering::Relaxed);
                self.failed = Some(rpc_error(&error));
                self.input = None;
                return;
            }
        }
    }

    /// After a failure, an empty append goes first. A broker that is still starting, or whose disk hangs,
    /// would otherwise get a whole window of batches with each retry.
    async fn send_if_accepted(
        &mut self,
        part: &AppendPart<'_>,
        sent_eagerly_at: Option<MonoTime>,
    ) -> Result<(), PeerError> {
        let client = self.client;
        if client.is_failing.load(Ordering::Relaxed)
            && self.sent.is_empty()
            && part.entries.iter().map(payload_bytes).sum::<usize>() >= SMALL_BYTES
        {
            let ask = async {
                let (connection, question) =
                    (client.route(0)?.connection().await, AppendPart { entries: &[], ..*part });
                await_response(client.send_append(&connection, 0, &question).await?.1).await
            };
            Box::pin(ask).await?;
        }
        client.throttle(part).await;
        self.send_part(part, part.prev, sent_eagerly_at).await
    }

    /// Sends the readable entries, and only asks whether the follower has each other one. A new leader
    /// resends its last entries, so a damaged one would otherwise keep it from ever committing.
    async fn send_around_damage(&mut self, part: AppendPart<'_>) -> Result<(), PeerError> {
        let mut left = vec![part];
        while let Some(part) = left.pop() {
            match (self.send_part(&part, part.prev, None).await, part.entries.len()) {
                (Err(PeerError::Unsendable(_)), 1) => {
                    let question = AppendPart { prev: last_log_id(&part), entries: &[], ..part };
                    self.send_part(&question, None, None).await?;
                }
                (Err(PeerError::Unsendable(_)), count @ 2..) => {
                    let (first, second) = part.entries.split_at(count / 2);
                    let first = AppendPart { entries: first, ..part };
                    left.extend([
                        AppendPart { prev: last_log_id(&first), entries: second, ..part },
                        first,
                    ]);
                }
                (sent, _) => sent?,
            }
        }
        Ok(())
    }

    async fn send_part(
        &mut self,
        part: &AppendPart<'_>,
        prev: Option<LogId>,
        sent_eagerly_at: Option<MonoTime>,
    ) -> Result<(), PeerError> {
        let (connection, after) = match self.sent.back() {
            Some(last) => (Arc::clone(&last.connection), last.correlation),
            None => {
                let whole = part.request.entries.iter().map(payload_bytes).sum();
                (self.client.route(whole)?.connection().await, 0)
            }
        };
        let (correlation, waiting) = self.client.send_append(&connection, after, part).await?;
        let (last, bytes) = (last_log_id(part), part.entries.iter().map(payload_bytes).sum());
        self.sent_bytes += bytes;
        self.last_sent = last;
        let blocks_pipeline = (1..SMALL_BYTES).contains(&bytes) && self.client.is_near();
        self.sent.push_back(SentPart {
            prev,
            last,
            bytes,
            connection,
            correlation,
            waiting,
            blocks_pipeline,
            sent_eagerly_at,
        });
        Ok(())
    }

    /// Handles the response to the oldest part. A failure ends the stream.
    fn handle_response(
        &mut self,
        response: Result<CallResult, tokio::sync::oneshot::error::RecvError>,
    ) -> Option<AppendResult> {
        let sent = self.sent.pop_front()?;
        self.sent_bytes -= sent.bytes;
        self.client.links.shared.count_append();
        if let Some(at) = sent.sent_eagerly_at {
            self.spare.on_response(at, self.client.links.shared.now());
        }
        let read = response
            .unwrap_or(Err(PeerError::Stopping))
            .and_then(|head| Ok(codec::read_append_response(&mut WireReader::new(head))?));
        self.client.is_failing.store(read.is_err(), Ordering::Relaxed);
        let unreadable =
            || PeerError::Unsendable("the follower lacks an entry that cannot be read".to_owned());
        let result = read
            .and_then(|response| response.into_result(sent.prev, sent.last).ok_or_else(unreadable))
            .map_err(|error| rpc_error(&error));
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
