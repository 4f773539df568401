//! Share sessions: the partitions that each member reads from this broker.
//!
//! Tracks each session's epoch, partitions and connection, but not the member's acquired records. Follows
//! Kafka's `ShareSessionContext` and `ShareSessionCache`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_platform::memory::{Pool, Reservation};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{MonoTime, Uuid};
use parking_lot::Mutex;

/// A partition by its topic's id.
pub type SessionPartition = (Uuid, i32);

/// The epoch of a request that begins a session.
pub const FIRST_EPOCH: i32 = 0;
/// The epoch of a request that ends one.
pub const FINAL_EPOCH: i32 = -1;

/// A session may have this many partitions more than the cluster: new topics that this broker does not know
/// yet, and deleted ones.
const EXTRA_PARTITIONS_MAX: usize = 1_000;

/// A member that has not fetched for this long may have been out of its group, and the group moved meanwhile.
const LONG_ABSENCE: Duration = Duration::from_secs(20);

/// A session up to this size is never refused for memory. The number of sessions bounds those.
const GUARANTEED_BYTES: usize = 1024;

type Member = (Arc<str>, Arc<str>);

#[derive(Debug)]
struct Session {
    connection: u64,
    /// The epoch expected in the next request.
    epoch: i32,
    partitions: Vec<SessionPartition>,
    /// The round-robin position of the next read, so that a busy partition does not starve later ones.
    rotation: usize,
    fetched_at: Option<MonoTime>,
    memory: Reservation,
}

/// All sessions here, by group and member.
#[derive(Debug)]
pub struct ShareSessions {
    sessions_max: usize,
    sessions: Mutex<BTreeMap<Member, Session>>,
}

/// The session fields of a request.
#[derive(Clone, Debug)]
pub struct SessionRequest {
    pub group: Arc<str>,
    pub member: Arc<str>,
    pub epoch: i32,
    pub connection: u64,
    /// The pool that the session is charged to.
    pub pool: Pool,
    /// The time of a request that fetches records; `None` for one that only acknowledges.
    pub fetches_at: Option<MonoTime>,
}

/// The state of a session after a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionOutcome {
    /// The member reads these partitions, in this order. `replaced` is set if the session replaced an earlier
    /// one. `to_revalidate` has the partitions that the member has not read recently: see
    /// `SharePartitionManager::revalidate`.
    Open {
        partitions: Vec<SessionPartition>,
        replaced: bool,
        /// The partitions whose state must be checked with the share coordinator again.
        to_revalidate: Vec<SessionPartition>,
    },
    /// The session is closed.
    Closed,
}

impl ShareSessions {
    #[must_use]
    pub const fn new(sessions_max: usize) -> Self {
        Self { sessions_max, sessions: Mutex::new(BTreeMap::new()) }
    }

    /// Applies a request to its session: adds and removes partitions.
    ///
    /// # Errors
    /// The session does not exist or has another epoch, there are too many sessions, or the session would
    /// have far more partitions than the cluster, or not fit its pool.
    pub fn update(
        &self,
        request: &SessionRequest,
        added: &[SessionPartition],
        forgotten: &[SessionPartition],
        cluster_partitions: impl Fn() -> usize,
    ) -> Result<SessionOutcome, ErrorCode> {
        let member = (Arc::clone(&request.group), Arc::clone(&request.member));
        if request.epoch == FINAL_EPOCH {
            let session = self.sessions.lock().remove(&member);
            return session.map(|_| SessionOutcome::Closed).ok_or(ErrorCode::ShareSessionNotFound);
        }
        let is_too_many = |count: usize| {
            count > EXTRA_PARTITIONS_MAX && count - EXTRA_PARTITIONS_MAX > cluster_partitions()
        };
        // Check before taking the lock, which all sessions share.
        if is_too_many(added.len()) {
            return Err(ErrorCode::ShareSessionLimitReached);
        }
        let forgotten: BTreeSet<SessionPartition> = forgotten.iter().copied().collect();
        let mut sessions = self.sessions.lock();
        if request.epoch == FIRST_EPOCH {
            let replaced = sessions.remove(&member).is_some();
            if sessions.len() >= self.sessions_max {
                return Err(ErrorCode::ShareSessionLimitReached);
            }
            let partitions = new_partitions(added, &[]);
            let mut memory = request.pool.charge(0);
            resize(&mut memory, request, partitions.len())?;
            let session = Session {
                connection: request.connection,
                epoch: 1,
                partitions: partitions.clone(),
                rotation: 0,
                fetched_at: request.fetches_at,
                memory,
            };
            sessions.insert(member, session);
            return Ok(SessionOutcome::Open {
                to_revalidate: partitions.clone(),
                partitions,
                replaced,
            });
        }
        let session = sessions.get_mut(&member).ok_or(ErrorCode::ShareSessionNotFound)?;
        if session.epoch != request.epoch {
            return Err(ErrorCode::InvalidShareSessionEpoch);
        }
        let new = new_partitions(added, &session.partitions);
        let all = session.partitions.iter().chain(&new).copied();
        let mut partitions: Vec<_> = all.filter(|entry| !forgotten.contains(entry)).collect();
        if !new.is_empty() && is_too_many(partitions.len()) {
            return Err(ErrorCode::ShareSessionLimitReached);
        }
        resize(&mut session.memory, request, partitions.len())?;
        session.epoch = if request.epoch == i32::MAX { 1 } else { request.epoch + 1 };
        session.connection = request.connection;
        session.partitions.clone_from(&partitions);
        if !partitions.is_empty() {
            session.rotation = (session.rotation + 1) % partitions.len();
            partitions.rotate_left(session.rotation);
        }
        let times = request.fetches_at.zip(session.fetched_at);
        let was_absent = times.is_some_and(|(now, before)| now.since(before) >= LONG_ABSENCE);
        session.fetched_at = request.fetches_at.or(session.fetched_at);
        let to_revalidate = if was_absent { partitions.clone() } else { new };
        Ok(SessionOutcome::Open { partitions, replaced: false, to_revalidate })
    }

    /// Whether any member of the group has a session on this broker.
    #[must_use]
    pub fn has_group(&self, group: &str) -> bool {
        let first = (Arc::from(group), Arc::from(""));
        let sessions = self.sessions.lock();
        sessions.range(first..).next().is_some_and(|((entry, _), _)| **entry == *group)
    }

    /// Closes the sessions of a connection and returns their members.
    pub(super) fn disconnected(&self, connection: u64) -> Vec<Member> {
        let mut sessions = self.sessions.lock();
        let closed = sessions.iter().filter(|(_, entry)| entry.connection == connection);
        let closed: Vec<Member> = closed.map(|(member, _)| member.clone()).collect();
        for member in &closed {
            sessions.remove(member);
        }
        closed
    }

    pub(super) const fn max(&self) -> usize {
        self.sessions_max
    }

    /// How many sessions there are, and how many partitions they have.
    #[must_use]
    pub fn counts(&self) -> (usize, usize) {
        let sessions = self.sessions.lock();
        (sessions.len(), sessions.values().map(|entry| entry.partitions.len()).sum())
    }
}

fn resize(
    memory: &mut Reservation,
    request: &SessionRequest,
    partitions: usize,
) -> Result<(), ErrorCode> {
    let names = request.group.len() + request.member.len();
    let bytes = size_of::<(Member, Session)>() + names + partitions * size_of::<SessionPartition>();
    if bytes > GUARANTEED_BYTES.max(memory.bytes()) && !memory.try_grow(bytes - memory.bytes()) {
        return Err(ErrorCode::ShareSessionLimitReached);
    }
    memory.resize(bytes);
    Ok(())
}

/// The added partitions that are not known yet, each once.
fn new_partitions(added: &[SessionPartition], known: &[SessionPartition]) -> Vec<SessionPartition> {
    if added.is_empty() {
        return Vec::new();
    }
    let mut known: BTreeSet<SessionPartition> = known.iter().copied().collect();
    added.iter().copied().filter(|entry| known.insert(*entry)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: SessionPartition = (Uuid::from_u128(1), 0);
    const B: SessionPartition = (Uuid::from_u128(1), 1);

    fn request(member: &str, epoch: i32) -> SessionRequest {
        SessionRequest {
            group: "g".into(),
            member: member.into(),
            epoch,
            connection: 7,
            pool: Pool::unlimited(),
            fetches_at: None,
        }
    }

    fn open(partitions: &[SessionPartition], to_revalidate: &[SessionPartition]) -> SessionOutcome {
        SessionOutcome::Open {
            partitions: partitions.to_vec(),
            replaced: false,
            to_revalidate: to_revalidate.to_vec(),
        }
    }

    #[test]
    fn a_session_remembers_its_partitions_and_ends_with_its_connection() {
        let sessions = ShareSessions::new(1);
        let begin = |member, epoch, added: &[_], forgotten: &[_]| {
            sessions.update(&request(member, epoch), added, forgotten, || 2)
        };
        assert_eq!(begin("m", 0, &[A, B], &[]), Ok(open(&[A, B], &[A, B])));
        assert_eq!(begin("m", 1, &[], &[]), Ok(open(&[B, A], &[])));
        assert_eq!(begin("m", 1, &[], &[]), Err(ErrorCode::InvalidShareSessionEpoch));
        assert_eq!(begin("m", 2, &[], &[A]), Ok(open(&[B], &[])));
        assert_eq!(begin("n", 0, &[A], &[]), Err(ErrorCode::ShareSessionLimitReached));
        assert!(sessions.has_group("g") && !sessions.has_group("f"));
        assert_eq!(sessions.disconnected(7), [("g".into(), "m".into())]);
        assert_eq!(begin("m", 3, &[], &[]), Err(ErrorCode::ShareSessionNotFound));
    }

    #[test]
    fn new_partitions_are_revalidated_and_all_after_a_long_absence() {
        let sessions = ShareSessions::new(1);
        let begin = |epoch, seconds: Option<u64>, added: &[_]| {
            let fetches_at = seconds.map(|entry| MonoTime::from_start(Duration::from_secs(entry)));
            sessions.update(&SessionRequest { fetches_at, ..request("m", epoch) }, added, &[], || 2)
        };
        begin(0, Some(0), &[A]).unwrap();
        assert_eq!(begin(1, Some(1), &[A, B]), Ok(open(&[B, A], &[B])));
        assert_eq!(begin(2, None, &[]), Ok(open(&[A, B], &[])));
        assert_eq!(begin(3, Some(60), &[]), Ok(open(&[B, A], &[B, A])));
    }

    #[test]
    fn a_session_cannot_grow_far_beyond_the_partitions_of_the_cluster() {
        let sessions = ShareSessions::new(1);
        let all: Vec<SessionPartition> = (0..6_001).map(|index| (Uuid::nil(), index)).collect();
        let begin =
            |epoch, added: &[_]| sessions.update(&request("m", epoch), added, &[], || 5_000);
        assert_eq!(begin(0, &all), Err(ErrorCode::ShareSessionLimitReached));
        begin(0, &all[1..]).unwrap();
        assert_eq!(begin(1, &all[..1]), Err(ErrorCode::ShareSessionLimitReached));
        assert_eq!(sessions.counts(), (1, 6_000));
    }

    #[test]
    fn a_full_pool_refuses_only_large_sessions() {
        let (sessions, pool) = (ShareSessions::new(9), Pool::new(3_000));
        let many: Vec<SessionPartition> = (0..100).map(|index| (Uuid::nil(), index)).collect();
        let begin = |member, added: &[_]| {
            let request = SessionRequest { pool: pool.clone(), ..request(member, 0) };
            sessions.update(&request, added, &[], || 100).map(drop)
        };
        assert_eq!(begin("a", &many), Ok(()));
        assert_eq!(begin("b", &many), Err(ErrorCode::ShareSessionLimitReached));
        pool.set_capacity(0);
        assert_eq!(begin("c", &[A]), Ok(()));
        sessions.disconnected(7);
        assert_eq!(pool.usage().used, 0);
    }
}
