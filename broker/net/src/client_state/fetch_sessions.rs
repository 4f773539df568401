//! Incremental fetch sessions (KIP-227).
//!
//! Opens, finds and evicts sessions, within their memory pool. It does not read logs. The rules follow
//! Kafka's `FetchSession` classes.

mod session;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_platform::memory::Pool;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::MonoTime;
use parking_lot::Mutex;

pub use self::session::{
    FetchSession, Identity, PartitionKey, PartitionUpdate, RequestedPartition, SessionView,
};

/// The epoch of a request that wants no session, or ends one.
const FINAL_EPOCH: i32 = -1;
/// The epoch of a request that starts a session.
const INITIAL_EPOCH: i32 = 0;
/// The memory of a session without its partitions.
const SESSION_BYTES: usize = size_of::<(Slot, FetchSession)>();

/// Whether a response is full or incremental, and its session.
#[derive(Debug)]
pub enum SessionMode {
    /// All these partitions, no session.
    Sessionless(Vec<RequestedPartition>),
    /// All partitions, in a newly opened session.
    Opened(Arc<Mutex<FetchSession>>),
    /// Only the partitions that changed.
    Incremental(Arc<Mutex<FetchSession>>),
}

impl SessionMode {
    pub const fn session(&self) -> Option<&Arc<Mutex<FetchSession>>> {
        match self {
            Self::Sessionless(_) => None,
            Self::Opened(session) | Self::Incremental(session) => Some(session),
        }
    }
}

#[derive(Debug)]
struct Slot {
    session: Arc<Mutex<FetchSession>>,
    last_used: MonoTime,
    created: MonoTime,
    partitions: usize,
    bytes: usize,
}

/// All fetch sessions of a broker, at most `slots_max`. They leave a quarter of their pool to share
/// sessions, because only a fetch also works without a session.
///
/// The lock of the slots is taken before that of a session.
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

    /// Applies a request to its session.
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
    ) -> Result<SessionMode, ErrorCode> {
        if matches!(request.epoch, FINAL_EPOCH | INITIAL_EPOCH) {
            if request.id != 0 {
                self.slots.lock().remove(&request.id);
            }
            if request.epoch == FINAL_EPOCH || requested.is_empty() {
                return Ok(SessionMode::Sessionless(requested));
            }
            return Ok(self.open(request.uses_ids, requested, now, new_id));
        }
        let session = {
            let mut slots = self.slots.lock();
            let slot = slots.get_mut(&request.id).ok_or(ErrorCode::FetchSessionIdNotFound)?;
            slot.last_used = now;
            Arc::clone(&slot.session)
        };
        let (partitions, memory) = {
            let mut state = session.lock();
            state.advance(request.epoch, request.uses_ids)?;
            state.update(requested, forgotten);
            state.size()
        };
        if partitions == 0 {
            self.slots.lock().remove(&request.id);
            return Ok(SessionMode::Sessionless(Vec::new()));
        }
        self.resize(request.id, partitions, SESSION_BYTES + memory)?;
        Ok(SessionMode::Incremental(session))
    }

    /// Removes a session that outgrows the pool. Its client starts over with a full request.
    fn resize(&self, id: i32, partitions: usize, bytes: usize) -> Result<(), ErrorCode> {
        let mut slots = self.slots.lock();
        let Some(slot) = slots.get_mut(&id) else { return Ok(()) };
        if bytes > slot.bytes && !self.fits(bytes - slot.bytes) {
            slots.remove(&id);
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        (slot.partitions, slot.bytes) = (partitions, bytes);
        slot.session.lock().reservation.resize(bytes);
        Ok(())
    }

    fn fits(&self, bytes: usize) -> bool {
        let usage = self.pool.usage();
        usage.used + bytes <= usage.capacity / 4 * 3
    }

    /// Gives back the memory that other pools now need, from the least recently used sessions.
    pub fn shrink(&self) {
        let mut excess = self.pool.usage().used.saturating_sub(self.pool.capacity());
        if excess > 0 {
            let mut slots = self.slots.lock();
            let mut by_use = Vec::from_iter(slots.iter().map(|(id, slot)| (slot.last_used, *id)));
            by_use.sort_unstable();
            for (_, id) in by_use {
                // A waiting fetch releases its session's memory only later.
                excess = excess.saturating_sub(slots.remove(&id).map_or(0, |slot| slot.bytes));
                if excess == 0 {
                    break;
                }
            }
        }
    }

    /// Removes a session.
    pub fn remove(&self, id: i32) {
        self.slots.lock().remove(&id);
    }

    /// Opens a session if there is room for it.
    fn open(
        &self,
        uses_ids: bool,
        requested: Vec<RequestedPartition>,
        now: MonoTime,
        new_id: i32,
    ) -> SessionMode {
        let entries = requested.iter().map(|partition| session::entry_bytes(&partition.key));
        let (partitions, bytes) = (requested.len(), SESSION_BYTES + entries.sum::<usize>());
        // Such a session would evict all others in vain.
        if bytes > self.pool.capacity() / 2 {
            return SessionMode::Sessionless(requested);
        }
        let mut slots = self.slots.lock();
        while slots.len() >= self.slots_max || !self.fits(bytes) {
            let idle = slots
                .iter()
                .filter(|(_, slot)| {
                    now.since(slot.last_used) > self.evict_after
                        || (now.since(slot.created) > self.evict_after
                            && slot.partitions < partitions)
                })
                .min_by_key(|(id, slot)| (slot.last_used, **id));
            let Some((&idle, _)) = idle else { return SessionMode::Sessionless(requested) };
            slots.remove(&idle);
        }
        let mut id = new_id.checked_abs().unwrap_or(1).max(1);
        while slots.contains_key(&id) {
            id = if id == i32::MAX { 1 } else { id + 1 };
        }
        let session = FetchSession::new(id, uses_ids, requested, self.pool.charge(bytes));
        let session = Arc::new(Mutex::new(session));
        let slot =
            Slot { session: Arc::clone(&session), last_used: now, created: now, partitions, bytes };
        slots.insert(id, slot);
        SessionMode::Opened(session)
    }
}

#[cfg(test)]
mod tests {
    use super::session::tests::requested_partition;
    use super::*;

    fn request(id: i32, epoch: i32) -> SessionRequest {
        SessionRequest { id, epoch, uses_ids: true }
    }

    fn at(seconds: u64) -> MonoTime {
        MonoTime::from_start(Duration::from_secs(seconds))
    }

    fn opened(sessions: &FetchSessions, partitions: i32, now: MonoTime, id: i32) -> Option<i32> {
        let all = (0..partitions).map(|partition| requested_partition(partition, 0)).collect();
        match sessions.begin(request(0, 0), all, &[], now, id).expect("no error") {
            SessionMode::Opened(session) => Some(session.lock().id()),
            _ => None,
        }
    }

    #[test]
    fn an_incremental_request_names_only_what_it_changes() {
        let sessions = FetchSessions::new(10, Duration::from_secs(120), Pool::unlimited());
        let id = opened(&sessions, 3, at(0), 42).expect("a session");
        let mode = sessions
            .begin(
                request(id, 1),
                vec![requested_partition(1, 9)],
                &[requested_partition(0, 0).key],
                at(1),
                0,
            )
            .expect("epoch 1 is next");
        let SessionMode::Incremental(session) = mode else { panic!("{mode:?}") };
        let all = session.lock().due_partitions(None);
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
    fn a_full_cache_opens_no_session_until_one_is_idle() {
        let sessions = FetchSessions::new(1, Duration::from_secs(120), Pool::unlimited());
        let first = opened(&sessions, 1, at(0), 1).expect("a session");
        assert_eq!(opened(&sessions, 1, at(60), 2), None, "the slot is in use");
        let second = opened(&sessions, 1, at(121), 2).expect("the first is idle by now");
        assert_ne!(first, second);
        assert_eq!(sessions.counts(), (1, 1));
    }

    #[test]
    fn a_closed_session_counts_until_its_fetch_ends() {
        let pool = Pool::unlimited();
        let sessions = FetchSessions::new(10, Duration::from_secs(120), pool.clone());
        let waiting = sessions.begin(request(0, 0), vec![requested_partition(0, 0)], &[], at(0), 7);
        sessions.remove(7);
        assert_eq!((sessions.counts(), pool.usage().used > 0), ((0, 0), true));
        drop(waiting);
        assert_eq!(pool.usage().used, 0);
    }

    #[test]
    fn sessions_stay_within_their_pool() {
        let pool = Pool::new(225 * session::entry_bytes(&requested_partition(0, 0).key));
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
