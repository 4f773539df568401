//! Records what one connection does, for the client list: traffic, topics, groups and errors.
//!
//! Every request passes through here, so the usual case neither allocates nor reads a clock.
//! Invariants: all memory is reserved. What exceeds a limit or the budget is left out and marked as missing;
//! no request fails for it.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use ottla_client::clients::{
    Acks, Application, LastError, Reads, Writes, application_name, is_tiny,
};
use ottla_platform::memory::Reservation;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::guard;
use ottla_protocol::model::{MonoTime, Uuid};
use parking_lot::Mutex;

/// Client ids and software names are cut to this many bytes.
const NAME_BYTES_MAX: usize = 200;
/// For writes and for reads.
const TOPICS_MAX: usize = 1024;
const GROUPS_MAX: usize = 16;
/// The span of [`RecentCount`]. After a refusal, no topic or group is added for as long.
pub(super) const RECENT: Duration = Duration::from_secs(60);
const SLOTS: usize = 6;
/// A topic or group that was unused for so long gives way to a new one.
const UNUSED_AFTER: Duration = Duration::from_secs(600);

/// Counts the events of the last minute, in steps of ten seconds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RecentCount {
    newest_slot: u64,
    /// The newest first.
    counts: [u32; SLOTS],
}

impl RecentCount {
    fn at(mut self, now: MonoTime) -> Self {
        let slot = now.since_start().as_secs() * SLOTS as u64 / RECENT.as_secs();
        let passed = slot.saturating_sub(self.newest_slot).min(SLOTS as u64) as usize;
        self.counts.rotate_right(passed);
        self.counts[..passed].fill(0);
        Self { newest_slot: slot.max(self.newest_slot), ..self }
    }

    pub(super) fn add(&mut self, now: MonoTime) {
        *self = self.at(now);
        self.counts[0] = self.counts[0].saturating_add(1);
    }

    fn absorb(&mut self, other: Self, now: MonoTime) {
        *self = self.at(now);
        for (count, more) in self.counts.iter_mut().zip(other.at(now).counts) {
            *count = count.saturating_add(more);
        }
    }

    pub(super) fn total(self, now: MonoTime) -> u64 {
        self.at(now).counts.into_iter().map(u64::from).sum()
    }
}

/// An error that a client got.
#[derive(Clone, Copy, Debug)]
pub enum SentError {
    /// The first error code of a response to the API with this key.
    Response(i16, ErrorCode),
    LoginFailed,
    /// The broker closed the connection instead of responding.
    RequestRejected,
}

/// The writes to one topic, or the reads from it.
#[derive(Clone, Copy, Debug)]
struct Usage {
    topic: Uuid,
    batches: u64,
    records: u64,
    bytes: u64,
    acks: Acks,
    first: MonoTime,
    last: MonoTime,
}

#[derive(Clone, Copy)]
enum Direction {
    Write,
    Read,
}

#[derive(Debug, Default)]
struct Details {
    client_id: Box<str>,
    software: Option<Box<str>>,
    /// By [`Direction`], ordered by [`sort_key`].
    topics: [Vec<Usage>; 2],
    /// With the time of the last use.
    groups: Vec<(Box<str>, MonoTime)>,
    errors: RecentCount,
    last_error: Option<(MonoTime, SentError)>,
    /// When a topic or group was last left out.
    refused_at: Option<MonoTime>,
    /// `None` unless the connection is listed. No topics or groups are recorded then.
    memory: Option<Reservation>,
}

impl Details {
    #[inline]
    fn usage(&mut self, direction: Direction, topic: Uuid, now: MonoTime) -> Option<&mut Usage> {
        let all = &self.topics[direction as usize];
        let index = match all.binary_search_by_key(&sort_key(topic), |one| sort_key(one.topic)) {
            Ok(index) => index,
            Err(_) => self.add_topic(direction, topic, now)?,
        };
        self.topics[direction as usize].get_mut(index)
    }

    #[cold]
    fn add_topic(&mut self, direction: Direction, topic: Uuid, now: MonoTime) -> Option<usize> {
        if !self.may_add(now) {
            return None;
        }
        let all = &mut self.topics[direction as usize];
        if all.len() == TOPICS_MAX {
            all.retain(|one| now.since(one.last) < UNUSED_AFTER);
        }
        if all.len() == all.capacity() {
            let more = all.len().max(1);
            if all.len() + more > TOPICS_MAX || !grow(&mut self.memory, more * size_of::<Usage>()) {
                self.refused_at = Some(now);
                return None;
            }
            all.reserve_exact(more);
        }
        let index = all.partition_point(|one| sort_key(one.topic) < sort_key(topic));
        let (batches, records, bytes, acks) = Default::default();
        all.insert(index, Usage { topic, batches, records, bytes, acks, first: now, last: now });
        Some(index)
    }

    fn use_group(&mut self, group: &str, now: MonoTime) {
        if let Some((_, last)) = self.groups.iter_mut().find(|(known, _)| **known == *group) {
            *last = now;
        } else if self.may_add(now) {
            let bytes = |name: &str| name.len() + size_of::<(Box<str>, MonoTime)>();
            let unused = self.groups.extract_if(.., |(_, last)| now.since(*last) >= UNUSED_AFTER);
            let freed = unused.map(|(name, _)| bytes(&name)).sum();
            drop(self.memory.as_mut().map(|memory| memory.split(freed)));
            if self.groups.len() < GROUPS_MAX && grow(&mut self.memory, bytes(group)) {
                self.groups.reserve_exact(1);
                self.groups.push((group.into(), now));
            } else {
                self.refused_at = Some(now);
            }
        }
    }

    fn may_add(&self, now: MonoTime) -> bool {
        self.memory.is_some() && self.refused_at.is_none_or(|at| now.since(at) >= RECENT)
    }
}

/// Compares in a few instructions, unlike the id itself.
#[inline]
fn sort_key(topic: Uuid) -> u128 {
    u128::from_ne_bytes(topic.into_bytes())
}

/// Leaves the last part of the pool to new connections.
fn grow(memory: &mut Option<Reservation>, bytes: usize) -> bool {
    memory.as_mut().is_some_and(|memory| !memory.pool().is_nearly_full() && memory.try_grow(bytes))
}

/// The viewer's part of the topics and groups.
pub trait Visibility {
    /// `None` if the topic is hidden or has been deleted.
    fn topic_name(&mut self, id: Uuid) -> Option<String>;
    fn shows_group(&mut self, group: &str) -> bool;
}

/// What one connection has done, or the closed connections of one application.
#[derive(Debug, Default)]
pub struct Activity {
    requests: AtomicU64,
    bytes_in: AtomicU64,
    bytes_out: AtomicU64,
    throttled_micros: AtomicU64,
    details: Mutex<Details>,
}

impl Activity {
    /// The memory without topics and groups.
    pub(super) const BYTES: usize = size_of::<Self>() + 2 * NAME_BYTES_MAX;

    #[inline]
    pub fn record_request(&self, bytes: usize) {
        self.requests.fetch_add(1, Relaxed);
        self.bytes_in.fetch_add(bytes as u64, Relaxed);
    }

    #[inline]
    pub fn record_response(&self, bytes: usize) {
        self.bytes_out.fetch_add(bytes as u64, Relaxed);
    }

    pub fn record_throttle(&self, pause: Duration) {
        self.throttled_micros.fetch_add(pause.as_micros() as u64, Relaxed);
    }

    /// Records one appended batch.
    pub fn record_write(&self, topic: Uuid, acks: Acks, records: u64, bytes: usize, now: MonoTime) {
        if let Some(usage) = self.details.lock().usage(Direction::Write, topic, now) {
            usage.batches += 1;
            usage.records += records;
            usage.bytes += bytes as u64;
            usage.acks = usage.acks.min(acks);
            usage.last = now;
        }
    }

    /// Records a fetch: each partition's topic and bytes. Neighbours with one topic share a lookup.
    #[inline]
    pub fn record_reads(&self, partitions: impl Iterator<Item = (Uuid, u64)>, now: MonoTime) {
        let mut details = self.details.lock();
        let mut current: Option<&mut Usage> = None;
        for (topic, bytes) in partitions {
            if current.as_ref().is_none_or(|usage| usage.topic != topic) {
                current = details.usage(Direction::Read, topic, now);
            }
            if let Some(usage) = &mut current {
                usage.bytes += bytes;
                usage.last = now;
            }
        }
    }

    pub fn record_group(&self, group: &str, now: MonoTime) {
        self.details.lock().use_group(group, now);
    }

    #[cold]
    pub fn record_error(&self, error: SentError, now: MonoTime) {
        use ErrorCode::{MemberIdRequired, RebalanceInProgress};
        // These are the steps of an ordinary rebalance.
        if !matches!(error, SentError::Response(_, MemberIdRequired | RebalanceInProgress)) {
            let mut details = self.details.lock();
            details.errors.add(now);
            details.last_error = Some((now, error));
        }
    }

    #[cold]
    pub fn set_client_id(&self, client_id: &str) {
        self.details.lock().client_id = truncate(client_id, NAME_BYTES_MAX).into();
    }

    pub fn set_software(&self, name: &str, version: &str) {
        let [name, version] = [name, version].map(|text| truncate(text, NAME_BYTES_MAX / 2 - 1));
        self.details.lock().software = Some(format!("{name} {version}").into());
    }

    pub(super) fn start_tracking(&self, memory: Reservation) {
        self.details.lock().memory = Some(memory);
    }

    pub(super) fn reserved_bytes(&self) -> usize {
        self.details.lock().memory.as_ref().map_or(0, Reservation::bytes)
    }

    pub(super) fn client_id(&self) -> Box<str> {
        self.details.lock().client_id.clone()
    }

    /// False for a connection that only tested the port.
    pub(super) fn is_used(&self) -> bool {
        self.requests.load(Relaxed) > 0 || self.details.lock().last_error.is_some()
    }

    /// Adds a connection that has closed.
    pub(super) fn absorb(&self, closed: &Self, now: MonoTime) {
        self.requests.fetch_add(closed.requests.load(Relaxed), Relaxed);
        self.bytes_in.fetch_add(closed.bytes_in.load(Relaxed), Relaxed);
        self.bytes_out.fetch_add(closed.bytes_out.load(Relaxed), Relaxed);
        self.throttled_micros.fetch_add(closed.throttled_micros.load(Relaxed), Relaxed);
        let (mut all, closed) = (self.details.lock(), closed.details.lock());
        let is_one_id = all.client_id.is_empty() || all.client_id == closed.client_id;
        all.client_id = match is_one_id {
            true => closed.client_id.clone(),
            false => application_name(&closed.client_id).into(),
        };
        all.software.clone_from(&closed.software);
        all.errors.absorb(closed.errors, now);
        let errors = all.last_error.into_iter().chain(closed.last_error);
        all.last_error = errors.max_by_key(|(at, _)| *at);
        for direction in [Direction::Write, Direction::Read] {
            for more in &closed.topics[direction as usize] {
                let Some(usage) = all.usage(direction, more.topic, more.last) else { continue };
                usage.batches += more.batches;
                usage.records += more.records;
                usage.bytes += more.bytes;
                usage.acks = usage.acks.min(more.acks);
                (usage.first, usage.last) =
                    (usage.first.min(more.first), usage.last.max(more.last));
            }
        }
        closed.groups.iter().for_each(|(group, last)| all.use_group(group, *last));
        all.refused_at = all.refused_at.max(closed.refused_at);
    }

    /// The part of a row that does not describe the socket or the login.
    pub(super) fn describe(&self, visibility: &mut dyn Visibility, now: MonoTime) -> Application {
        let details = self.details.lock();
        let ago_ms = |at| now.since(at).as_millis() as u64;
        let mut row = Application {
            client_ids: [details.client_id.to_string()].into(),
            software: details.software.iter().map(ToString::to_string).collect(),
            requests: self.requests.load(Relaxed),
            bytes_in: self.bytes_in.load(Relaxed),
            bytes_out: self.bytes_out.load(Relaxed),
            throttled_ms: self.throttled_micros.load(Relaxed) / 1000,
            recent_errors: details.errors.total(now),
            last_error: details.last_error.map(|(at, error)| describe_error(error, ago_ms(at))),
            is_incomplete: details.refused_at.is_some_and(|at| now.since(at) < UNUSED_AFTER),
            ..Application::default()
        };
        let [writes, reads] = &details.topics;
        for &Usage { topic, batches, records, bytes, acks, first, last } in writes {
            let Some(topic) = visibility.topic_name(topic) else { continue };
            let has_tiny_batches = is_tiny(batches, bytes, last.since(first));
            let idle_ms = ago_ms(last);
            let writes = Writes { batches, records, bytes, acks, has_tiny_batches, idle_ms };
            row.writes.insert(topic, writes);
        }
        for &Usage { topic, bytes, last, .. } in reads {
            let reads = Reads { bytes, idle_ms: ago_ms(last) };
            row.reads.extend(visibility.topic_name(topic).map(|topic| (topic, reads)));
        }
        let groups = details.groups.iter().filter(|(group, _)| visibility.shows_group(group));
        row.groups.extend(groups.map(|(group, _)| group.to_string()));
        row
    }
}

fn describe_error(error: SentError, ago_ms: u64) -> LastError {
    let (error, api) = match error {
        SentError::Response(key, code) => (code.name(), guard::shape(key).map(|api| api.name())),
        SentError::LoginFailed => ("AUTHENTICATION_FAILED", None),
        SentError::RequestRejected => ("REQUEST_REJECTED", None),
    };
    LastError { error: error.to_owned(), api: api.map(str::to_owned), ago_ms }
}

fn truncate(text: &str, bytes_max: usize) -> &str {
    (0..=bytes_max.min(text.len())).rev().find_map(|end| text.get(..end)).unwrap_or_default()
}
