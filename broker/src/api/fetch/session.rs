//! Connects a fetch with its session, which decides what needs to be read.

use std::sync::Arc;

use ottla_authorization::Permissions;
use ottla_planted_bugs::PlantedBug;
use ottla_replication::partition::SessionEntry;
use ottla_replication::wait::Watch;
use parking_lot::Mutex;

use super::PendingFetch;
use super::read::PartitionFetch;
use crate::net::client_state::fetch_sessions::{FetchSession, Identity, SessionView};

/// A session reads all its partitions this often, so that the client list still names their topics.
const FULL_READ_SECONDS: u64 = 30;

/// A fetch's use of its session.
pub(super) struct SessionFetch {
    /// The session's epoch until the next request.
    epoch: i32,
    pub(super) watch: Arc<Watch>,
}

impl SessionFetch {
    pub(super) fn begin(session: &FetchSession) -> Self {
        Self { epoch: session.epoch(), watch: Arc::clone(session.watch()) }
    }
}

impl Drop for SessionFetch {
    /// The client may never return, and a partition drops only a watch that has fired.
    fn drop(&mut self) {
        self.watch.fire();
    }
}

impl PendingFetch {
    /// Whether the client has already sent the session's next request, which then gets the records.
    pub(super) fn is_superseded(&self) -> bool {
        self.mode.session().is_some_and(|session| !self.is_current(&session.lock()))
    }

    fn is_current(&self, session: &FetchSession) -> bool {
        self.in_session.as_ref().is_some_and(|own| own.epoch == session.epoch())
    }

    /// `None` if the response also depends on something that no watch reports: the progress of the followers
    /// in the consumer's rack, or, for a fetch that does not wait, records that await their flush.
    pub(super) fn session_view(
        &self,
        permissions: Option<&Arc<Permissions>>,
    ) -> Option<SessionView> {
        let services = &self.ctx.services;
        let may_redirect = self.rack.as_ref().is_some_and(|rack| !rack.is_here(services));
        (self.may_wait() && !may_redirect).then(|| SessionView {
            peer: self.ctx.connection.peer,
            permissions: permissions.map(Identity::of),
            topic_changes: services.topics.change_count(),
            isolation: self.limits.isolation,
            version: self.ctx.version,
            replica_id: self.replica_id,
            period: self.ctx.now.mono.since_start().as_secs() / FULL_READ_SECONDS,
        })
    }

    /// Has the session watch the partition of `result`, unless a later request may have changed its offset.
    pub(super) fn keep_watching(&self, session: &Mutex<FetchSession>, result: &PartitionFetch) {
        let Some(partition) = result.partition.as_ref().filter(|one| one.is_responsive()) else {
            return;
        };
        let Some((watch, position)) = session.lock().position(&result.key) else { return };
        // Without the session's lock, because the partition's may wait for a disk.
        let entry = (!PlantedBug::SessionMissesChange.is_active())
            .then_some(SessionEntry { position, seen: result.seen_changes });
        let guard =
            partition.watch_in_session(&watch, self.limits.isolation, result.read_bound, entry);
        let mut session = session.lock();
        if self.is_current(&session) {
            session.keep_watching(position, result.session_update(), guard);
        }
    }
}
