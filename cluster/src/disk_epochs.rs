//! Detects a log directory that is an old copy, such as a restored snapshot or a clone.
//!
//! Each directory stores a rising epoch, and heartbeats report it to the controller. A directory with a lower
//! epoch than the recorded one is outdated. Raft refills its other replicas, but nothing can refill a
//! partition's only replica, which therefore stays offline until an operator accepts the loss. A replica with
//! a witness could win an election alone, so it loses its vote until it has caught up.
//!
//! Invariants: an epoch is reported only once it is durable, so no crash makes a directory look outdated. A
//! directory with such offline replicas gets no new epoch, so it is outdated at the next start too.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ottla_broker_metadata::service::MetadataService;
use ottla_coordinator::metadata::{MetadataImage, PartitionImage};
use ottla_platform::clock::Clock;
use ottla_platform::failures::{Subject, TaskReporter};
use ottla_platform::host::Host;
use ottla_protocol::model::{MonoTime, NodeId, TopicPartition, Uuid};
use ottla_replication::raft::GroupId;
use ottla_replication::replicas::Replicas;
use ottla_storage::checkpoint::replace_file;
use ottla_storage::file_name::ACCEPT_DATA_LOSS;
use ottla_storage::fs::OpenMode;
use ottla_storage::is_shortage;
use ottla_storage::log_dir::LogDir;
use parking_lot::Mutex;

use crate::Cluster;

const FILE: &str = "ottla-disk-epoch";
/// How often the epochs rise while replicas grow that can lead alone. Each is reported one interval later, so
/// that snapshots of a whole cluster that are up to this far apart still fit together.
const INTERVAL: Duration = Duration::from_secs(60);
/// A slow disk must not hold up heartbeats or a shutdown. Its epoch is reported later.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);

/// The outdated directories, and the replicas that are offline because of them.
#[derive(Debug, Default)]
pub(crate) struct Outdated {
    pub(crate) directories: BTreeMap<Uuid, PathBuf>,
    pub(crate) replicas: BTreeSet<GroupId>,
}

/// The replicas in outdated directories that could lead without a replica that has their later records.
#[derive(Debug, Default)]
struct Findings {
    sole: Vec<(GroupId, TopicPartition)>,
    /// Each with its directory.
    witnessed: Vec<(Uuid, GroupId, TopicPartition)>,
}

/// A directory that is current, or is accepted as it is.
#[derive(Clone, Copy, Debug)]
struct Current {
    /// The highest epoch on its disk or in the metadata.
    highest: u64,
    /// The last epoch that this process has made durable.
    stored: Option<u64>,
    has_consent: bool,
}

#[derive(Debug, Default)]
struct State {
    /// The broker epoch in which the directories were last checked.
    checked_in: Option<i64>,
    current: BTreeMap<Uuid, Current>,
    reported: Vec<(u128, u64)>,
    due: MonoTime,
    /// The sum of those replicas' log ends when the epochs last rose.
    log_ends: i64,
}

/// Checks, raises and reports the epochs of this broker's log directories.
#[derive(Debug)]
pub(crate) struct DiskEpochs {
    cluster: Arc<Cluster>,
    metadata: Arc<MetadataService>,
    host: Host,
    clock: Clock,
    failures: TaskReporter,
    state: Mutex<State>,
    /// Held during a write, which may outlast its timeout. Nothing waits for it.
    writing: Mutex<()>,
}

impl DiskEpochs {
    pub(crate) fn new(
        cluster: Arc<Cluster>,
        metadata: Arc<MetadataService>,
        host: Host,
        clock: Clock,
        failures: TaskReporter,
    ) -> Arc<Self> {
        let (state, writing) = (Mutex::default(), Mutex::default());
        Arc::new(Self { cluster, metadata, host, clock, failures, state, writing })
    }

    /// The epochs for a heartbeat.
    pub(crate) fn reported(&self) -> Vec<(u128, u64)> {
        self.state.lock().reported.clone()
    }

    /// Call it while the broker is unfenced: it then has all metadata from before its registration. A broker
    /// that has registered again checks again, because a clone may have run meanwhile.
    ///
    /// # Errors
    /// A shortage, such as of file descriptors, has prevented the check. The next call repeats it.
    pub(crate) async fn on_unfenced(self: &Arc<Self>, broker_epoch: i64) -> io::Result<()> {
        let (checked_in, due) = {
            let state = self.state.lock();
            (state.checked_in, state.due)
        };
        let now = self.clock.now().mono;
        if checked_in != Some(broker_epoch) {
            self.check().await?;
            self.state.lock().checked_in = Some(broker_epoch);
            self.raise().await;
            self.report_stored();
        } else if now >= due {
            self.report_stored();
            self.raise_if_grown().await;
        } else {
            return Ok(());
        }
        self.state.lock().due = now.plus(INTERVAL);
        Ok(())
    }

    /// Makes the last heartbeat outdate every copy that lacks records.
    pub(crate) async fn on_shutdown(self: &Arc<Self>) {
        self.raise_if_grown().await;
        self.report_stored();
    }

    fn report_stored(&self) {
        let mut state = self.state.lock();
        let stored = state.current.iter().filter_map(|(id, one)| Some((id.as_u128(), one.stored?)));
        state.reported = stored.collect();
    }

    /// Takes the sole replicas in outdated directories offline, and the vote from those with a witness.
    async fn check(self: &Arc<Self>) -> io::Result<()> {
        let this = Arc::clone(self);
        let Findings { sole: found, witnessed } = self
            .host
            .run_blocking(move || this.find_outdated())
            .await
            .map_err(|_| io::Error::other("it panicked"))??;
        for (directory, id, name) in witnessed {
            if let Err(error) = self.withdraw_vote(id, directory).await {
                tracing::error!(partition = %name, %error, "cannot record that the replica is an old copy");
                // Without a new epoch, the next start finds the directory outdated again.
                self.state.lock().current.remove(&directory);
                self.cluster.groups.remove(&id).await;
                self.cluster.outdated.lock().replicas.insert(id);
            }
        }
        if found.is_empty() {
            return Ok(());
        }
        // From here on the topic loader neither opens them nor starts their groups.
        self.metadata.reload(found.iter().map(|(id, _)| id.topic).collect()).await;
        for (id, _) in &found {
            self.cluster.groups.remove(id).await;
        }
        let (cluster, now) = (Arc::clone(&self.cluster), self.clock.now());
        let close = move || {
            if let Some(replicas) = cluster.groups.replicas() {
                found.iter().for_each(|(_, name)| replicas.close_partition(name, now));
            }
        };
        if self.host.run_blocking(close).await.is_err() {
            tracing::error!("closing the logs of an outdated log directory panicked");
        }
        Ok(())
    }

    async fn withdraw_vote(&self, id: GroupId, directory: Uuid) -> io::Result<()> {
        let groups = &self.cluster.groups;
        let journal = groups.replicas().ok_or(io::ErrorKind::NotFound)?.journal_in(directory)?;
        if let Some(recorded) = groups.with_paused(&id, journal.record_old_copy(id)).await {
            return recorded;
        }
        journal.record_old_copy(id).await?;
        // The group may have started meanwhile.
        groups.with_paused(&id, journal.record_old_copy(id)).await.unwrap_or(Ok(()))
    }

    /// Sorts the directories into current and outdated ones.
    fn find_outdated(&self) -> io::Result<Findings> {
        let (cluster, image) = (&self.cluster, self.metadata.image());
        let Some(replicas) = cluster.groups.replicas() else { return Ok(Findings::default()) };
        // All files are read first, so that a failed attempt changes nothing.
        let mut files = Vec::new();
        for id in replicas.directory_ids() {
            let is_known = cluster.outdated.lock().directories.contains_key(&id);
            let Some(dir) = replicas.responsive_log_dir(id).filter(|_| !is_known) else { continue };
            match read(dir) {
                Err(error) if is_shortage(&error) => return Err(error),
                stored => files.push((id, dir, stored)),
            }
        }
        let mut current = BTreeMap::new();
        let mut found = Findings::default();
        for (id, dir, stored) in files {
            let (path, recorded) = (dir.path(), image.disk_epoch(cluster.me, id));
            let stored = stored.unwrap_or_else(|error| {
                tracing::warn!(path = %path.join(FILE).display(), %error,
                    "cannot tell whether the log directory is an old copy");
                recorded
            });
            let has_consent =
                dir.file_system().exists(&path.join(ACCEPT_DATA_LOSS)).unwrap_or(false);
            let is_old = stored < recorded;
            if is_old {
                let here = witnessed_replicas(&image, cluster.me).filter(|(_, name, state)| {
                    let assigned = || state.directory_of(cluster.me);
                    replicas.directory_with_log(name).or_else(assigned) == Some(id)
                });
                found.witnessed.extend(here.map(|(group, name, _)| (id, group, name)));
            }
            let sole = if is_old { self.unprotected_in(replicas, &image, id) } else { Vec::new() };
            if sole.is_empty() || has_consent {
                if is_old {
                    tracing::warn!(path = %path.display(),
                        partitions_with_accepted_loss = sole.len(),
                        "the log directory is an old copy; continuing with it");
                }
                current.insert(
                    id,
                    Current { highest: stored.max(recorded), stored: None, has_consent },
                );
                continue;
            }
            tracing::error!(path = %path.display(), stored, recorded, partitions = sole.len(),
                "the log directory is an old copy, so its partitions with one replica are offline. \
                 Restart with the current disk; or, to continue without their later records, \
                 create the empty file {ACCEPT_DATA_LOSS} in the log directory and restart");
            let mut outdated = cluster.outdated.lock();
            outdated.directories.insert(id, path.to_path_buf());
            outdated.replicas.extend(sole.iter().map(|(id, _)| *id));
            found.sole.extend(sole);
        }
        self.state.lock().current = current;
        Ok(found)
    }

    /// The sole replicas in a directory, except those that Raft keeps from leading alone.
    fn unprotected_in(
        &self,
        replicas: &Replicas,
        image: &MetadataImage,
        directory: Uuid,
    ) -> Vec<(GroupId, TopicPartition)> {
        let me = self.cluster.me;
        let is_unprotected = |id: &GroupId| {
            let group = self.cluster.groups.get(id);
            group.is_none_or(|group| group.membership().voter_ids().eq([group.replica()]))
        };
        let here = sole_replicas(image, me).filter(|(id, name, state)| {
            replicas.directory_with_log(name).or_else(|| state.directory_of(me)) == Some(directory)
                && is_unprotected(id)
        });
        here.map(|(id, name, _)| (id, name)).collect()
    }

    fn log_ends(&self) -> i64 {
        let (image, replicas) = (self.metadata.image(), self.cluster.groups.replicas());
        let sole = sole_replicas(&image, self.cluster.me).map(|(_, name, _)| name);
        let witnessed = witnessed_replicas(&image, self.cluster.me).map(|(_, name, _)| name);
        let open = sole.chain(witnessed).filter_map(|name| replicas?.partition(&name));
        open.fold(0, |sum, partition| sum.wrapping_add(partition.log_end().get()))
    }

    /// An idle broker, or one without such replicas, writes neither to its disks nor to the metadata.
    async fn raise_if_grown(self: &Arc<Self>) {
        let log_ends = self.log_ends();
        if self.state.lock().log_ends != log_ends || self.failures.has_failures() {
            self.raise().await;
        }
    }

    async fn raise(self: &Arc<Self>) {
        let this = Arc::clone(self);
        let write = self.host.run_blocking(move || this.write_all());
        let _goes_on = tokio::time::timeout(WRITE_TIMEOUT, write).await;
    }

    fn write_all(&self) {
        let (Some(_writing), Some(replicas)) =
            (self.writing.try_lock(), self.cluster.groups.replicas())
        else {
            return;
        };
        // The metadata offset is past the broker epoch, so a clone that registers later gets ahead.
        let (offset, log_ends) =
            (self.metadata.image().end().get().unsigned_abs(), self.log_ends());
        let current = self.state.lock().current.clone();
        let mut failed = Vec::new();
        for (id, Current { highest, has_consent, .. }) in current {
            let Some(dir) = replicas.responsive_log_dir(id) else { continue };
            let epoch = offset.max(highest.saturating_add(1));
            if let Err(error) = write(dir, epoch, has_consent) {
                tracing::warn!(path = %dir.path().display(), %error, "cannot write {FILE}");
                let cause = format!("{FILE} or {FILE}.tmp: {error}");
                failed.push((Subject::Other(dir.path().display().to_string()), cause));
            } else if let Some(one) = self.state.lock().current.get_mut(&id) {
                *one = Current { highest: epoch, stored: Some(epoch), has_consent: false };
            }
        }
        self.failures.record_round(failed);
        self.state.lock().log_ends = log_ends;
    }
}

/// The partitions whose only replica is on this broker, apart from those that are being added.
fn sole_replicas(
    image: &MetadataImage,
    me: NodeId,
) -> impl Iterator<Item = (GroupId, TopicPartition, &PartitionImage)> {
    image.topics().flat_map(move |topic| {
        topic.iter().filter(move |(_, state)| state.original().eq([me])).map(
            |(partition, state)| {
                let name = TopicPartition { topic: Arc::clone(&topic.name), partition };
                (GroupId { topic: topic.id, partition }, name, state)
            },
        )
    })
}

/// This broker's replicas whose voters may include a witness.
fn witnessed_replicas(
    image: &MetadataImage,
    me: NodeId,
) -> impl Iterator<Item = (GroupId, TopicPartition, &PartitionImage)> {
    image.witness_records().filter_map(move |record| {
        let (topic, partition) = (image.topic_by_id(record.topic_id)?, record.partition);
        let state = topic.partition(partition)?;
        let name = TopicPartition { topic: Arc::clone(&topic.name), partition };
        // A sole replica goes offline instead.
        (state.replicas.contains(&me) && !state.original().eq([me])).then_some((
            GroupId { topic: topic.id, partition },
            name,
            state,
        ))
    })
}

/// The file has the epoch twice, so that damage does not pass for an old copy. Without the file it is 0.
fn read(dir: &LogDir) -> io::Result<u64> {
    let bytes = match dir.file_system().open(&dir.path().join(FILE), OpenMode::Read) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        file => file?.read_bytes_at(0, 64)?,
    };
    parse(&bytes).ok_or_else(|| io::Error::other("the file is damaged"))
}

fn text(epoch: u64) -> String {
    format!("{epoch}\n{epoch}\n")
}

fn parse(bytes: &[u8]) -> Option<u64> {
    let epoch = std::str::from_utf8(bytes).ok()?.lines().next()?.parse().ok()?;
    (text(epoch).as_bytes() == bytes).then_some(epoch)
}

/// Also ends an operator's consent, which must not apply to a later copy.
fn write(dir: &LogDir, epoch: u64, has_consent: bool) -> io::Result<()> {
    let (fs, consent) = (&**dir.file_system(), dir.path().join(ACCEPT_DATA_LOSS));
    replace_file(fs, &dir.path().join(FILE), text(epoch).as_bytes())?;
    if has_consent && fs.exists(&consent)? {
        fs.remove_file(&consent)?;
        fs.sync_dir(dir.path())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_file_has_no_epoch() {
        let intact = text(1_234).into_bytes();
        assert_eq!(parse(&intact), Some(1_234));
        for bit in 0..8 * intact.len() {
            let mut flipped = intact.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!((parse(&flipped), parse(&intact[..bit / 8])), (None, None), "bit {bit}");
        }
    }
}
