//! Incremental fetch sessions (KIP-227).
//!
//! Tracks session ids and epochs, each session's partitions and the offsets last sent for them, and evicts
//! sessions. It does not read logs. The rules follow Kafka's `FetchSession` classes.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use indexmap::IndexMap;
use ottla_platform::memory::{Pool, Reservation};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{LeaderEpoch, MonoTime, Offset, Uuid};
use parking_lot::Mutex;

/// The epoch of a request that wants no session, or ends one.
const FINAL_EPOCH: i32 = -1;
/// The epoch of a request that starts a session.
const INITIAL_EPOCH: i32 = 0;

/// A partition as a fetch names it: by id from version 13 on, by name before.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct PartitionKey {
    pub topic_id: Uuid,
    /// Empty if the request uses topic ids.
    pub topic: Arc<str>,
    pub partition: i32,
}

/// The fetch parameters of one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RequestedPartition {
    pub key: PartitionKey,
    pub offset: Offset,
    pub bytes_max: u32,
    pub leader_epoch: LeaderEpoch,
    pub last_fetched_epoch: LeaderEpoch,
}

/// The offsets of one partition that were last sent to the client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct SentOffsets {
    high_watermark: Offset,
    log_start: Offset,
}

const NOT_SENT: SentOffsets = SentOffsets { high_watermark: Offset::NONE, log_start: Offset::NONE };

/// The fields of a partition's response that matter to the session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PartitionUpdate {
    pub high_watermark: Offset,
    pub log_start: Offset,
    pub bytes: u64,
    /// An error or a diverging epoch: always sent.
    pub must_send: bool,
}

#[derive(Debug)]
pub struct FetchSession {
    id: i32,
    epoch: i32,
    uses_ids: bool,
    partitions: IndexMap<PartitionKey, (RequestedPartition, SentOffsets)>,
    /// Where the next fetch starts, so that a busy partition does not starve those behind it.
    start: usize,
}

/// Whether a response is full or incremental, and its session.
#[derive(Debug)]
pub enum SessionMode {
    /// All partitions, no session.
    Sessionless,
    /// All partitions, in a newly opened session.
    Opened(Arc<Mutex<FetchSession>>),
    /// Only the partitions that changed.
    Incremental(Arc<Mutex<FetchSession>>),
}

#[derive(Debug)]
struct Slot {
    session: Arc<Mutex<FetchSession>>,
    last_used: MonoTime,
    created: MonoTime,
    partitions: usize,
    memory: Reservation,
}

/// All fetch sessions of a broker, at most `slots_max`. They leave a quarter of their pool to share
/// sessions, because only a fetch also works without a session.
#[derive(Debug)]
pub struct FetchSessions {
    pool: Pool,
    slots_max: usize,
    evict_after: Duration,
    slots: Mutex<HashMap<i32, Slot>>,
}

/// The session part of a request.
#[derive(Clone, Copy, Debug)]
pub struct SessionRequest {
    pub id: i32,
    pub epoch: i32,
    pub uses_ids: bool,
}

impl FetchSessions {
    pub fn new(slots_max: usize, evict_after: Duration, pool: Pool) -> Self {
        Self { pool, slots_max, evict_after, slots: Mutex::new(HashMap::new()) }
    }

    /// How many sessions there are, and how many partitions they hold.
    pub fn counts(&self) -> (usize, usize) {
        let slots = self.slots.lock();
        (slots.len(), slots.values().map(|slot| slot.partitions).sum())
    }

    /// Applies a request to its session and returns the partitions to fetch.
    ///
    /// # Errors
    /// A top-level FETCH_SESSION_ID_NOT_FOUND, INVALID_FETCH_SESSION_EPOCH or FETCH_SESSION_TOPIC_ID_ERROR.
    pub fn begin(
        &self,
        request: SessionRequest,
        requested: Vec<RequestedPartition>,
        forgotten: &[PartitionKey],
        now: MonoTime,
        new_id: i32,
    ) -> Result<(SessionMode, Vec<RequestedPartition>), ErrorCode> {
        if matches!(request.epoch, FINAL_EPOCH | INITIAL_EPOCH) {
            if request.id != 0 {
                self.slots.lock().remove(&request.id);
            }
            if request.epoch == FINAL_EPOCH || requested.is_empty() {
                return Ok((SessionMode::Sessionless, requested));
            }
            return Ok(match self.open(request.uses_ids, &requested, now, new_id) {
                Some(session) => (SessionMode::Opened(session), requested),
                None => (SessionMode::Sessionless, requested),
            });
        }
        let session = {
            let mut slots = self.slots.lock();
            let slot = slots.get_mut(&request.id).ok_or(ErrorCode::FetchSessionIdNotFound)?;
            slot.last_used = now;
            Arc::clone(&slot.session)
        };
        let all = {
            let mut state = session.lock();
            state.advance(request)?;
            state.update(requested, forgotten);
            let all = state.in_fetch_order();
            self.resize(request.id, &all)?;
            all
        };
        if all.is_empty() {
            self.slots.lock().remove(&request.id);
            return Ok((SessionMode::Sessionless, all));
        }
        Ok((SessionMode::Incremental(session), all))
    }

    /// Removes a session that outgrows the pool. Its client starts over with a full request.
    fn resize(&self, id: i32, all: &[RequestedPartition]) -> Result<(), ErrorCode> {
        let bytes = session_bytes(all);
        let mut slots = self.slots.lock();
        let Some(slot) = slots.get_mut(&id) else { return Ok(()) };
        if bytes > slot.memory.bytes() && !self.fits(bytes - slot.memory.bytes()) {
            slots.remove(&id);
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        slot.partitions = all.len();
        slot.memory.resize(bytes);
        Ok(())
    }

    fn fits(&self, bytes: usize) -> bool {
        let usage = self.pool.usage();
        usage.used + bytes <= usage.capacity / 4 * 3
    }

    /// Gives back the memory that other pools now need, from the least recently used sessions.
    pub fn shrink(&self) {
        let is_exceeded = || self.pool.usage().used > self.pool.capacity();
        if is_exceeded() {
            let mut slots = self.slots.lock();
            let mut by_use = Vec::from_iter(slots.iter().map(|(id, slot)| (slot.last_used, *id)));
            by_use.sort_unstable();
            for (_, id) in by_use.into_iter().take_while(|_| is_exceeded()) {
                slots.remove(&id);
            }
        }
    }

    /// Removes a session.
    pub fn remove(&self, id: i32) {
        self.slots.lock().remove(&id);
    }

    fn open(
        &self,
        uses_ids: bool,
        requested: &[RequestedPartition],
        now: MonoTime,
        new_id: i32,
    ) -> Option<Arc<Mutex<FetchSession>>> {
        let mut slots = self.slots.lock();
        let bytes = session_bytes(requested);
        // Such a session would evict all others in vain.
        if bytes > self.pool.capacity() / 2 {
            return None;
        }
        while slots.len() >= self.slots_max || !self.fits(bytes) {
            let idle = slots
                .iter()
                .filter(|(_, slot)| {
                    now.since(slot.last_used) > self.evict_after
                        || (now.since(slot.created) > self.evict_after
                            && slot.partitions < requested.len())
                })
                .min_by_key(|(id, slot)| (slot.last_used, **id))
                .map(|(id, _)| *id)?;
            slots.remove(&idle);
        }
        let mut id = new_id.checked_abs().unwrap_or(1).max(1);
        while slots.contains_key(&id) {
            id = if id == i32::MAX { 1 } else { id + 1 };
        }
        let partitions = requested
            .iter()
            .map(|requested| (requested.key.clone(), (requested.clone(), NOT_SENT)))
            .collect();
        let session = FetchSession { id, epoch: 1, uses_ids, partitions, start: 0 };
        let session = Arc::new(Mutex::new(session));
        let slot = Slot {
            session: Arc::clone(&session),
            last_used: now,
            created: now,
            partitions: requested.len(),
            memory: self.pool.charge(bytes),
        };
        slots.insert(id, slot);
        Some(session)
    }
}

fn session_bytes(partitions: &[RequestedPartition]) -> usize {
    // With the map's hash and index.
    const ENTRY: usize = size_of::<(PartitionKey, RequestedPartition, SentOffsets, [usize; 3])>();
    let entries: usize = partitions.iter().map(|partition| ENTRY + partition.key.topic.len()).sum();
    size_of::<(Slot, FetchSession)>() + entries
}

impl FetchSession {
    pub fn id(&self) -> i32 {
        self.id
    }

    fn advance(&mut self, request: SessionRequest) -> Result<(), ErrorCode> {
        if request.epoch != self.epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if request.uses_ids != self.uses_ids {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        self.epoch = if self.epoch == i32::MAX { 1 } else { self.epoch + 1 };
        Ok(())
    }

    fn update(&mut self, requested: Vec<RequestedPartition>, forgotten: &[PartitionKey]) {
        for requested in requested {
            match self.partitions.get_mut(&requested.key) {
                Some((known, _)) => *known = requested,
                None => {
                    self.partitions.insert(requested.key.clone(), (requested, NOT_SENT));
                }
            }
        }
        for key in forgotten {
            self.partitions.swap_remove(key);
        }
        if !forgotten.is_empty() {
            self.partitions.shrink_to(2 * self.partitions.len());
        }
    }

    fn in_fetch_order(&self) -> Vec<RequestedPartition> {
        let count = self.partitions.len();
        let start = if count == 0 { 0 } else { self.start % count };
        let (head, tail) = (self.partitions.iter().take(start), self.partitions.iter().skip(start));
        tail.chain(head).map(|(_, (requested, _))| requested.clone()).collect()
    }

    /// Records a partition's offsets as sent. Returns whether an incremental response must include the
    /// partition.
    pub fn record_response(&mut self, key: &PartitionKey, update: PartitionUpdate) -> bool {
        let Some((index, _, (_, sent))) = self.partitions.get_full_mut(key) else { return true };
        let fresh =
            SentOffsets { high_watermark: update.high_watermark, log_start: update.log_start };
        let changed = *sent != fresh || update.bytes > 0 || update.must_send;
        // After an error, the next response includes the partition again.
        *sent = if update.must_send { NOT_SENT } else { fresh };
        if update.bytes > 0 {
            self.start = index + 1;
        }
        changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn requested_partition(partition: i32, offset: i64) -> RequestedPartition {
        RequestedPartition {
            key: PartitionKey { topic_id: Uuid::from_u128(7), topic: Arc::from(""), partition },
            offset: Offset(offset),
            bytes_max: 100,
            leader_epoch: LeaderEpoch::NONE,
            last_fetched_epoch: LeaderEpoch::NONE,
        }
    }

    fn request(id: i32, epoch: i32) -> SessionRequest {
        SessionRequest { id, epoch, uses_ids: true }
    }

    fn at(seconds: u64) -> MonoTime {
        MonoTime::from_start(Duration::from_secs(seconds))
    }

    fn partition_update(high_watermark: i64, bytes: u64) -> PartitionUpdate {
        PartitionUpdate {
            high_watermark: Offset(high_watermark),
            log_start: Offset(0),
            bytes,
            must_send: false,
        }
    }

    fn opened(sessions: &FetchSessions, partitions: i32, now: MonoTime, id: i32) -> Option<i32> {
        let all = (0..partitions).map(|partition| requested_partition(partition, 0)).collect();
        match sessions.begin(request(0, 0), all, &[], now, id).expect("no error").0 {
            SessionMode::Opened(session) => Some(session.lock().id()),
            _ => None,
        }
    }

    #[test]
    fn an_incremental_request_names_only_what_it_changes() {
        let sessions = FetchSessions::new(10, Duration::from_secs(120), Pool::unlimited());
        let id = opened(&sessions, 3, at(0), 42).expect("a session");
        let (mode, all) = sessions
            .begin(
                request(id, 1),
                vec![requested_partition(1, 9)],
                &[requested_partition(0, 0).key],
                at(1),
                0,
            )
            .expect("epoch 1 is next");
        assert!(matches!(mode, SessionMode::Incremental(_)));
        let mut offsets: Vec<_> = all.iter().map(|w| (w.key.partition, w.offset.0)).collect();
        offsets.sort_unstable();
        assert_eq!(offsets, [(1, 9), (2, 0)]);
    }

    #[test]
    fn wrong_epochs_and_ids_are_rejected() {
        let sessions = FetchSessions::new(10, Duration::from_secs(120), Pool::unlimited());
        let id = opened(&sessions, 1, at(0), 42).expect("a session");
        let error = |request| sessions.begin(request, vec![], &[], at(1), 0).map(|_| ());
        assert_eq!(error(request(id, 2)), Err(ErrorCode::InvalidFetchSessionEpoch));
        assert_eq!(error(request(id + 1, 1)), Err(ErrorCode::FetchSessionIdNotFound));
        let by_name = SessionRequest { uses_ids: false, ..request(id, 1) };
        assert_eq!(error(by_name), Err(ErrorCode::FetchSessionTopicIdError));
        assert_eq!(error(request(id, -1)), Ok(()), "the final epoch closes the session");
        assert_eq!(error(request(id, 1)), Err(ErrorCode::FetchSessionIdNotFound));
    }

    #[test]
    fn only_changed_partitions_are_sent() {
        let sessions = FetchSessions::new(10, Duration::from_secs(120), Pool::unlimited());
        let id = opened(&sessions, 2, at(0), 42).expect("a session");
        let session = Arc::clone(&sessions.slots.lock()[&id].session);
        let mut session = session.lock();
        let key = requested_partition(0, 0).key;
        assert!(session.record_response(&key, partition_update(5, 0)), "the first response");
        assert!(!session.record_response(&key, partition_update(5, 0)), "nothing new");
        assert!(session.record_response(&key, partition_update(6, 0)), "the high watermark moved");
        assert!(
            session.record_response(
                &key,
                PartitionUpdate { must_send: true, ..partition_update(6, 0) }
            ),
            "an error"
        );
        assert!(session.record_response(&key, partition_update(6, 0)), "resent after an error");
    }

    #[test]
    fn a_partition_that_had_data_goes_to_the_end() {
        let sessions = FetchSessions::new(10, Duration::from_secs(120), Pool::unlimited());
        let id = opened(&sessions, 3, at(0), 42).expect("a session");
        let session = Arc::clone(&sessions.slots.lock()[&id].session);
        session.lock().record_response(&requested_partition(0, 0).key, partition_update(5, 10));
        let order: Vec<_> =
            session.lock().in_fetch_order().iter().map(|w| w.key.partition).collect();
        assert_eq!(order, [1, 2, 0]);
    }

    #[test]
    fn a_full_cache_opens_no_session_until_one_is_idle() {
        let sessions = FetchSessions::new(1, Duration::from_secs(120), Pool::unlimited());
        let first = opened(&sessions, 1, at(0), 1).expect("a session");
        assert_eq!(opened(&sessions, 1, at(60), 2), None, "the slot is in use");
        let second = opened(&sessions, 1, at(121), 2).expect("the first is idle by now");
        assert_ne!(first, second);
        assert_eq!(sessions.counts(), (1, 1));
    }

    #[test]
    fn sessions_stay_within_their_pool() {
        let pool = Pool::new(32_000);
        let sessions = FetchSessions::new(10, Duration::from_secs(120), pool.clone());
        opened(&sessions, 100, at(0), 1).expect("a session");
        assert_eq!(opened(&sessions, 100, at(60), 2), None);
        let id = opened(&sessions, 100, at(121), 2).expect("the first is idle by now");
        let more = (100..200).map(|partition| requested_partition(partition, 0)).collect();
        let grown = sessions.begin(request(id, 1), more, &[], at(122), 0);
        assert_eq!(grown.map(drop), Err(ErrorCode::FetchSessionIdNotFound));
        assert_eq!(pool.usage().used, 0);
    }
}
