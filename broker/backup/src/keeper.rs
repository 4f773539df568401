//! Keeps the cluster's copy in the store up to date, as long as the cluster lives.
//!
//! Owns: who writes what and when: the broker that speaks for the cluster what that decided, soon after it
//! did; each broker what it knows of its groups and partitions. Never: holds anybody up; a store that is away
//! is tried again. Invariant: a cluster whose place another one has taken writes nothing more.

use std::collections::BTreeSet;
use std::collections::hash_map::DefaultHasher;
use std::hash::{Hash as _, Hasher as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use ottla_broker_cluster::orders::Orders;
use ottla_broker_coordinators::groups::{GroupService, OFFSETS_TOPIC};
use ottla_broker_metadata::service::MetadataService;
use ottla_broker_metadata::topics::Topics;
use ottla_coordinator::metadata::{Backup, MetadataImage, topic_name};
use ottla_objects::{LeasedStore, ObjectStore as _, StoreError, Trouble};
use ottla_platform::clock::Clock;
use ottla_platform::host::Host;
use ottla_platform::random::RandomSource;
use ottla_platform::stop::Stopping;
use ottla_protocol::model::{MonoTime, NodeId, Now, Offset, PartitionId, Uuid};
use ottla_tiering::Tiering;
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::marker::{self, Marker};
use crate::node::{Committed, End, Known, Reader};
use crate::packed;
use crate::places::{self, Place};
use crate::plan::is_tiered;
use crate::renewal::{self, Renewal};
use crate::speaker::{self, LISTEN_EVERY, Listener};
use crate::status::Status;
use crate::versions::{self, SPARE_VERSIONS};

/// How often it is looked whether something is due.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// Uploads wait for the lease, so the first retries come sooner.
const FIRST_RETRY_AFTER: Duration = Duration::from_millis(100);
/// Changes that follow each other go together.
const SETTLED_AFTER: Duration = Duration::from_secs(10);
/// What groups have committed since is read again after a restore.
const OFFSETS_EVERY: Duration = Duration::from_secs(300);
/// What has not changed is written again, so that its age says how old it is.
const ALL_EVERY: Duration = Duration::from_secs(3_600);
/// So many backups are kept: whoever breaks something notices within some changes.
const KEPT: usize = 24;
/// How long the end of the broker waits for the store.
const LAST_WORD_WITHIN: Duration = Duration::from_secs(2);

/// What it takes to write the copy.
#[derive(Debug)]
pub struct Keeper {
    pub store: Arc<LeasedStore>,
    pub orders: Arc<Orders>,
    pub random: Arc<RandomSource>,
    pub me: NodeId,
    pub metadata: Arc<MetadataService>,
    pub groups: Arc<GroupService>,
    pub topics: Arc<Topics>,
    /// Rests until it is certain whose the objects are.
    pub tiering: Arc<Tiering>,
    pub clock: Clock,
    pub host: Host,
    pub standing: Arc<Standing>,
}

/// How this broker stands with the store.
#[derive(Debug, Default)]
pub struct Standing {
    state: Mutex<State>,
    speaks: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    /// Why the last attempt failed. It is logged once, and no stop waits for a store that fails.
    failure: Option<StoreError>,
    /// The cluster that has taken this one's place.
    replaced_by: Option<String>,
    /// When the store last had the current metadata, or this broker was not the one to write them.
    metadata_saved: MonoTime,
    /// When it last had this broker's current offsets.
    offsets_saved: MonoTime,
}

impl Standing {
    fn is_failing(&self) -> bool {
        self.state.lock().failure.is_some()
    }

    /// Whether this broker does in the store what one of them has to do for all. Two of them for a moment do
    /// no harm.
    #[must_use]
    pub fn speaks(&self) -> bool {
        self.speaks.load(Ordering::Relaxed)
    }
}

/// A text that was written, and when.
#[derive(Clone, Copy, Debug, Default)]
struct Written {
    at: Option<MonoTime>,
    /// Of the text without its first line, which has the time in it.
    hash: u64,
}

/// What was done, and when.
#[derive(Debug, Default)]
struct Done {
    /// When it was heard last whether the cluster is there, and still has its place.
    listened: Option<MonoTime>,
    listener: Listener,
    marker: Marker,
    /// The marker that the metadata named at the last renewal.
    marker_id: Option<u64>,
    backup: Written,
    /// The end of the image that was looked at last.
    seen: Offset,
    node: Written,
    /// When groups and partitions are looked at next.
    node_due: MonoTime,
    /// The partitions of groups' offsets that this broker had then.
    coordinates: BTreeSet<PartitionId>,
    /// The tiered topics at the last look.
    tiered: BTreeSet<Uuid>,
}

impl Done {
    /// Brings the backup of offsets forward when a tiered topic appears. A restored one comes with offsets of
    /// groups, and the next restore looks for them in this cluster's backup only.
    fn note_tiered(&mut self, tiered: BTreeSet<Uuid>, now: MonoTime) {
        if !tiered.is_subset(&self.tiered) {
            self.node_due = self.node_due.min(now.plus(SETTLED_AFTER));
        }
        self.tiered = tiered;
    }
}

impl Written {
    fn is_due(&self, now: MonoTime, after: Duration) -> bool {
        self.at.is_none_or(|at| now.since(at) >= after)
    }

    /// Whether this text is worth writing, and what is known then.
    fn next(&self, text: &[u8], now: MonoTime) -> Option<Self> {
        let body = text.iter().position(|byte| *byte == b'\n').map_or(text, |at| &text[at..]);
        let mut hasher = DefaultHasher::new();
        body.hash(&mut hasher);
        let hash = hasher.finish();
        (self.is_due(now, ALL_EVERY) || hash != self.hash).then_some(Self { at: Some(now), hash })
    }
}

impl Keeper {
    /// Keeps the copy until the broker stops.
    pub async fn run(self: Arc<Self>, mut stopping: Stopping) {
        let (mut done, mut retry_after) = (Done::default(), FIRST_RETRY_AFTER);
        self.note_saved(self.clock.now().mono);
        loop {
            let looked = self.look(&mut done).await;
            let failure = looked.clone().err();
            let was_failing =
                std::mem::replace(&mut self.standing.state.lock().failure, failure).is_some();
            let pause = if looked.is_ok() { LOOK_EVERY } else { retry_after };
            retry_after =
                if looked.is_ok() { FIRST_RETRY_AFTER } else { LOOK_EVERY.min(2 * pause) };
            match looked {
                Ok(()) if was_failing => {
                    tracing::info!("the cluster's backup in the object store goes on");
                }
                Ok(()) => {}
                Err(error) if was_failing => {
                    tracing::debug!(%error, "the cluster's backup is still not written");
                }
                Err(error) => {
                    tracing::warn!(%error, "the cluster's backup in the object store is not written");
                }
            }
            if stopping.pause(&self.clock, pause).await.is_break() {
                break;
            }
        }
        if !self.standing.is_failing()
            && let Ok(Err(error)) = timeout(LAST_WORD_WITHIN, self.end(&mut done)).await
        {
            tracing::debug!(%error, "the backup is as old as it was before the stop");
        }
    }

    /// The state of the backup and of the lease, as this broker sees it.
    #[must_use]
    pub fn status(&self) -> Status {
        let (now, has_lease) = (self.clock.now().mono, self.store.lease().is_ok());
        let state = self.standing.state.lock();
        let failure = state.failure.as_ref();
        Status {
            backup_age_seconds: now.since(state.metadata_saved.min(state.offsets_saved)).as_secs(),
            has_lease,
            replaced_by: state.replaced_by.clone(),
            failure: failure.map(|error| (error.cause.clone(), error.cure.clone())),
            is_wrong_store: failure.is_some_and(|error| error.trouble == Trouble::WrongStore),
        }
    }

    /// There is nothing to back up as of `now`.
    fn note_saved(&self, now: MonoTime) {
        let mut state = self.standing.state.lock();
        (state.metadata_saved, state.offsets_saved) = (now, now);
    }

    /// Writes down what this broker knows before it hands its groups over: where too few brokers are left to
    /// take them, nobody knows it any more.
    pub async fn hand_over(&self) {
        let (image, now, mut done) = (self.metadata.image(), self.clock.now(), Done::default());
        let may_write = self.store.lease().is_ok() && !self.standing.is_failing();
        if may_write && has_topics(&image, &done) {
            let writing = self.keep_node(&image, now, &mut done, Known::default());
            if let Ok(Err(error)) = timeout(LAST_WORD_WITHIN, writing).await {
                tracing::debug!(%error, "the offsets of groups are as old as they were before the stop");
            }
        }
    }

    /// Whoever restores a cluster that was stopped has all of it, and need not wait and see.
    async fn end(&self, done: &mut Done) -> Result<(), StoreError> {
        let (image, now) = (self.metadata.image(), self.clock.now());
        self.store.lease()?;
        let (cluster, has_some) = (&*places::backup_name(&image), has_topics(&image, done));
        if has_some {
            // Others have its groups by now, but may not have written them yet.
            let before = self.written_before(cluster).await;
            self.keep_node(&image, now, done, before).await?;
        }
        let is_last = !image.brokers().any(|of| of.is_active() && of.registration.id != self.me);
        if !is_last && !self.standing.speaks() {
            return Ok(());
        }
        if has_some {
            self.keep_metadata(&image, now, done).await?;
        }
        self.store.verify().await?;
        // Without a heartbeat a restore starts at once, so no request of this broker may follow.
        self.store.revoke(StoreError::new(
            Trouble::Away,
            "the broker is stopping",
            "start it again",
        ));
        let store = self.store.unchecked();
        match is_last {
            true => store.delete(&places::name(cluster, Place::Alive)).await,
            // Whoever listens next goes on.
            false => speaker::say_for_all(store, cluster, now.wall).await,
        }
    }

    /// What this broker wrote last, maybe before it was started.
    async fn written_before(&self, cluster: &str) -> Known {
        let Ok(Some(name)) = versions::newest_node(&*self.store, (cluster, self.me)).await else {
            return Known::default();
        };
        let Ok(packed) = self.store.get_small(&name).await else { return Known::default() };
        let read = self.host.on_disk(move || {
            let mut before = Known::default();
            let text = packed::unpack(&packed).map_err(|error| error.to_string());
            let added = text.and_then(|text| before.add(&text).map_err(|error| error.to_string()));
            added.map(|_| before)
        });
        let read = read.await.unwrap_or_else(|error| Err(error.to_string()));
        read.unwrap_or_else(|error| {
            tracing::debug!(name, error, "what this broker wrote last is left out");
            Known::default()
        })
    }

    /// Does what is due.
    async fn look(&self, done: &mut Done) -> Result<(), StoreError> {
        let (image, now) = (self.metadata.image(), self.clock.now());
        let cluster = places::backup_name(&image);
        let is_replaced = || self.standing.state.lock().replaced_by.is_some();
        let is_urgent = (self.store.lease().is_err() && !is_replaced())
            || image.store_marker() != done.marker_id;
        if is_urgent || done.listened.is_none_or(|at| now.mono.since(at) >= LISTEN_EVERY) {
            self.renew_lease(&cluster, done).await?;
        }
        if is_replaced() {
            return Ok(());
        }
        // The renewal may have taken long.
        let (image, now) = (self.metadata.image(), self.clock.now());
        if !has_topics(&image, done) {
            self.note_saved(now.mono);
            return Ok(());
        }
        if self.standing.speaks() {
            let has_changed = image.end() != done.seen;
            if done.backup.is_due(now.mono, if has_changed { SETTLED_AFTER } else { ALL_EVERY }) {
                self.keep_metadata(&image, now, done).await?;
            }
        }
        if !self.standing.speaks() || image.end() == done.seen {
            self.standing.state.lock().metadata_saved = now.mono;
        }
        let coordinates = coordinated(&image, self.me);
        if !coordinates.is_subset(&done.coordinates) {
            // The broker that had them writes without them from now on.
            done.node_due = done.node_due.min(now.mono.plus(SETTLED_AFTER));
        }
        done.coordinates = coordinates;
        done.note_tiered(tiered_topics(&image), now.mono);
        if now.mono >= done.node_due {
            // Right after the start it may not have read its groups yet.
            let before = match done.node.at {
                None => self.written_before(&cluster).await,
                Some(_) => Known::default(),
            };
            self.keep_node(&image, now, done, before).await?;
        }
        Ok(())
    }

    /// Renews the lease, also where there is no topic yet: the cluster may be about to restore some.
    async fn renew_lease(&self, cluster: &str, done: &mut Done) -> Result<(), StoreError> {
        let context = marker::Context {
            store: self.store.unchecked(),
            metadata: &self.metadata,
            topics: &self.topics,
            orders: &self.orders,
            random: &self.random,
        };
        let marker = done.marker.find(&context).await.inspect_err(|error| {
            if error.trouble == Trouble::WrongStore {
                self.store.revoke(error.clone());
            }
        })?;
        let (marker_id, now) = (self.metadata.image().store_marker(), self.clock.now());
        let renewal =
            renewal::renew((&self.store, marker), &mut done.listener, (cluster, self.me), now)
                .await?;
        (done.listened, done.marker_id) = (Some(now.mono), marker_id);
        let (speaks, by) = match renewal {
            Renewal::Granted { speaks } => (speaks, None),
            Renewal::Replaced { by } => (false, Some(by)),
        };
        self.standing.speaks.store(speaks, Ordering::Relaxed);
        let before = std::mem::replace(&mut self.standing.state.lock().replaced_by, by.clone());
        let Some(by) = by else {
            self.tiering.go_on();
            return Ok(());
        };
        self.tiering.rest();
        if before.is_none() {
            tracing::error!(
                cluster = by,
                "another cluster was restored from this one's object store and has taken its place: \
                 nothing is copied there or deleted any more. Stop these brokers"
            );
        }
        Ok(())
    }

    async fn keep_metadata(
        &self,
        image: &Arc<MetadataImage>,
        now: Now,
        done: &mut Done,
    ) -> Result<(), StoreError> {
        let (of, before) = (Arc::clone(image), done.backup);
        let made = self.made(move || {
            let text = Backup::encode(&of, now.wall, env!("CARGO_PKG_VERSION"));
            let text = text.map_err(std::io::Error::other)?;
            pack_changed(before, &text, now.mono)
        });
        if let Some((written, packed)) = made.await? {
            let (cluster, place) = (places::backup_name(image), Place::Backup(now.wall));
            let name = places::name(&cluster, place);
            self.store.put_small(&name, packed).await?;
            done.backup = written;
            tracing::debug!(name, "the cluster's metadata are in the object store");
            versions::prune(&*self.store, &cluster, place, KEPT).await;
            if done.listener.heartbeat.is_numbered() {
                versions::prune(&*self.store, &cluster, Place::NumberedAlive(0), SPARE_VERSIONS)
                    .await;
            }
        }
        done.seen = image.end();
        Ok(())
    }

    /// Has something made that would hold up others.
    async fn made<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
    ) -> Result<T, StoreError> {
        let made = self.host.on_disk(work).await.map_err(|_| broken(&"making it panicked"))?;
        made.map_err(|error| broken(&error))
    }

    async fn keep_node(
        &self,
        image: &Arc<MetadataImage>,
        now: Now,
        done: &mut Done,
        mut all: Known,
    ) -> Result<(), StoreError> {
        let (groups, topics) = (Arc::clone(&self.groups), Arc::clone(&self.topics));
        let (cluster, me) = (image.cluster_id().to_owned(), self.me);
        let before = done.node;
        let made = self.made(move || {
            add(&mut all, &groups, &topics);
            pack_changed(before, &all.encode(&cluster, me, now.wall)?, now.mono)
        });
        if let Some((written, packed)) = made.await? {
            let cluster = places::backup_name(image);
            versions::write_node(&*self.store, (&cluster, self.me), packed, now.wall).await?;
            done.node = written;
        }
        done.node_due = now.mono.plus(OFFSETS_EVERY);
        self.standing.state.lock().offsets_saved = now.mono;
        Ok(())
    }
}

/// A text as it goes to the store, if it is worth writing.
fn pack_changed(
    before: Written,
    text: &[u8],
    now: MonoTime,
) -> std::io::Result<Option<(Written, Bytes)>> {
    before.next(text, now).map(|next| Ok((next, packed::pack(text)?))).transpose()
}

/// The partitions of groups' offsets that a broker leads.
fn coordinated(image: &MetadataImage, me: NodeId) -> BTreeSet<PartitionId> {
    let topic = image.topic(OFFSETS_TOPIC).into_iter();
    let led = topic.flat_map(|topic| topic.iter()).filter(|(_, state)| state.leader == me);
    led.map(|(partition, _)| partition).collect()
}

fn tiered_topics(image: &MetadataImage) -> BTreeSet<Uuid> {
    image.topics().filter(|topic| is_tiered(image, topic)).map(|topic| topic.id).collect()
}

/// Adds what this broker knows of its groups and of the partitions that it leads.
fn add(known: &mut Known, groups: &GroupService, topics: &Topics) {
    for kept in groups.kept_offsets() {
        let reader = Reader {
            group: kept.group.to_string(),
            topic: kept.topic.to_string(),
            partition: kept.partition,
        };
        let committed = Committed {
            offset: Offset(kept.value.offset),
            epoch: kept.value.leader_epoch.into(),
            metadata: kept.value.metadata.to_string(),
            at: kept.value.commit_timestamp,
        };
        known.offsets.insert(reader, committed);
    }
    for topic in topics.all().iter().filter(|topic| !topic.is_internal()) {
        for (index, partition) in topic.partitions().filter(|(_, of)| of.is_leader()) {
            let (marks, epoch) = (partition.watermarks(), partition.leader_epoch());
            let end = End { start: marks.log_start, high_watermark: marks.high_watermark, epoch };
            known.add_end((topic.id, PartitionId(index)), end);
        }
    }
}

/// A cluster that has nothing to lose yet leaves no backup: nobody would know which one to restore.
fn has_topics(image: &MetadataImage, done: &Done) -> bool {
    done.backup.at.is_some() || image.topics().any(|topic| !topic_name::is_internal(&topic.name))
}

fn broken(cause: &dyn std::fmt::Display) -> StoreError {
    StoreError::new(
        Trouble::Source,
        format!("the backup cannot be made: {cause}"),
        "report this as a bug",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_has_not_changed_is_written_seldom() {
        let at = |seconds| MonoTime::default().plus(Duration::from_secs(seconds));
        let first = Written::default().next(b"head 1\nbody", at(0)).unwrap();
        assert!(first.next(b"head 2\nbody", at(600)).is_none());
        assert!(first.next(b"head 2\nbody!", at(600)).is_some());
        assert!(first.next(b"head 3\nbody", at(3_600)).is_some());
    }

    #[test]
    fn offsets_are_backed_up_soon_after_a_topic_is_restored() {
        let (now, mut done) = (MonoTime::default(), Done::default());
        // The second time the topic is not new.
        for due_after in [SETTLED_AFTER, OFFSETS_EVERY] {
            done.node_due = now.plus(OFFSETS_EVERY);
            done.note_tiered(BTreeSet::from([Uuid::from_u128(7)]), now);
            assert_eq!(done.node_due, now.plus(due_after));
        }
    }
}
