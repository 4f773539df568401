//! Restores a lost cluster into this one, on the active controller.
//!
//! Owns: the steps and their order. Never: what comes back (`plan`), or who may ask for it: the API wants the
//! right to alter the cluster.
//!
//! ```text
//!   which cluster ─> is it lost? ─> its backup ─> what the store has ─> offsets of groups ─> all the rest
//! ```
//!
//! Invariants: before the last step no client finds a topic, and in it all come at once; after an
//! interruption the same may be done again from the start.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use ottla_broker_cluster::leaders::Leaders;
use ottla_broker_cluster::requests::BrokerRequests;
use ottla_broker_coordinators::groups::GroupService;
use ottla_broker_metadata::service::MetadataService;
use ottla_coordinator::metadata::{Backup, ControllerError, MetadataImage, Validation, topic_name};
use ottla_objects::{ObjectStore, StoreError};
use ottla_platform::clock::Clock;
use ottla_platform::host::Host;
use ottla_platform::random::RandomSource;
use ottla_protocol::model::{MonoTime, NodeId, PartitionId, Timestamp, Uuid};

use crate::boundary::{Boundary, Gap, OFFSET_GAP};
use crate::desk::Desk;
use crate::found::{self, Left};
use crate::offsets::Commits;
use crate::plan::{self, AllStored, Lost, Plan};
use crate::probe::StoreTime;
use crate::refusal::{Refusal, Stopped};
use crate::report::{Answer, OFFSET_GAP_MAX, Progress, Question, Report};
use crate::speaker::SILENT_AFTER;
use crate::stored::Partition;
use crate::{kafka, marker, packed, places, succession};

/// Partitions that are looked at side by side.
const AT_ONCE: usize = 32;
/// Opening the logs of ten thousand partitions takes some seconds.
const CREATED_WITHIN: Duration = Duration::from_secs(600);
/// So many names a refusal has.
const NAMED_MAX: usize = 5;

/// What it takes.
#[derive(Debug)]
pub struct Means {
    pub store: Arc<dyn ObjectStore>,
    /// Its address, as the brokers were told it.
    pub address: String,
    pub me: NodeId,
    pub metadata: Arc<MetadataService>,
    pub requests: Arc<BrokerRequests>,
    pub leaders: Arc<Leaders>,
    pub groups: Arc<GroupService>,
    pub clock: Clock,
    pub host: Host,
    pub random: Arc<RandomSource>,
}

/// Does it when it is asked to.
#[derive(Debug)]
pub struct Restorer {
    means: Means,
    desk: Desk,
}

impl Restorer {
    #[must_use]
    pub fn new(means: Means) -> Arc<Self> {
        Arc::new(Self { means, desk: Desk::default() })
    }

    /// Begins, or says how far it is. Whoever asks does so again until it is done.
    #[must_use]
    pub fn ask(self: &Arc<Self>, question: Question) -> Answer {
        if let Some(refused) = self.other_store(&question) {
            return refused;
        }
        if let Some(answer) = self.desk.take(&question, self.means.clock.now().mono) {
            return answer;
        }
        let restorer = Arc::clone(self);
        tokio::spawn(async move {
            let done = match question.check {
                // It is there, and does what it is asked to.
                true => restorer.check_store().await.map(|()| Report::default()),
                false => restorer.run(&question).await,
            };
            let answer = match done {
                Ok(report) => Answer::Done(Box::new(report)),
                Err(Stopped { cause, cure }) => Answer::refused(cause, cure),
            };
            restorer.desk.end(&question, restorer.means.clock.now().mono, answer);
        });
        Answer::Running(Progress::default())
    }

    /// Brokers open no store but their own: an address in a request would have them go anywhere.
    fn other_store(&self, question: &Question) -> Option<Answer> {
        let wanted = question.store.as_deref()?;
        let own = &self.means.address;
        (place(wanted) != place(own)).then(|| {
            let cure = format!("start them with ottla.remote.store={wanted}, and say this again");
            Answer::refused(format!("the object store of these brokers is {}", place(own)), cure)
        })
    }

    fn step(&self, step: impl Into<String>, all: usize) {
        let step = step.into();
        tracing::info!(step, "restoring a lost cluster");
        self.desk.step(step, all);
    }

    async fn store_time(&self) -> Result<StoreTime, Stopped> {
        let Means { store, clock, random, metadata, .. } = &self.means;
        let image = metadata.image();
        marker::check(&**store, &image).await?;
        StoreTime::read(&**store, (clock, random), &places::backup_name(&image)).await
    }

    async fn check_store(&self) -> Result<(), Stopped> {
        let Means { store, clock, random, metadata, .. } = &self.means;
        let image = metadata.image();
        marker::check(&**store, &image).await?;
        let me = places::backup_name(&image);
        let Some(refusal) = StoreTime::probe(&**store, (clock, random), &me).await?.1 else {
            return Ok(());
        };
        let cause =
            format!("uploads and restores work, but retention frees no space: {}", refusal.cause);
        Err(Stopped::new(cause, refusal.cure))
    }

    /// Has something made that would hold up others.
    async fn made<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Stopped> {
        let made = self.means.host.on_disk(work).await;
        made.map_err(|error| Stopped::new(error.to_string(), "report this as a bug"))
    }

    async fn run(&self, question: &Question) -> Result<Report, Stopped> {
        let Means { store, clock, metadata, .. } = &self.means;
        let image = metadata.image();
        let (me, as_of) = (&*places::backup_name(&image), question.as_of.map(Timestamp));
        self.step("looks for backups", 0);
        let time = self.store_time().await?;
        let clusters = found::clusters(&**store).await?;
        self.check_id(&image, clusters.get(me)).await?;
        let chosen = match found::choose(&clusters, me, question.cluster.as_deref(), as_of) {
            Ok(chosen) => Some(chosen),
            Err(Refusal::Nothing) if question.cluster.is_none() && as_of.is_none() => None,
            Err(refusal) => return Err(refusal.into()),
        };
        let mut lost = match &chosen {
            Some(cluster) => self.read(cluster, &clusters[cluster], as_of).await?,
            None => {
                let (partitions, notes) =
                    kafka::read(&**store, (time, clock.now().mono), question.dry_run).await?;
                let image = self.made(move || kafka::image(&partitions)).await??;
                Lost { image, notes, ..Lost::default() }
            }
        };
        free(&image, &lost.image)?;
        let line = (chosen.as_deref().unwrap_or(kafka::ID), me);
        if question.dry_run {
            // It may have a successor that looks through the store just now.
            let last = succession::last_in_line(&**store, line.0).await?;
            let left = clusters.get(&last).filter(|_| last != me);
            lost.notes.extend(left.and_then(|left| still_alive(left, time, clock.now().mono)));
        } else {
            self.step("waits to see that the cluster is gone", 0);
            succession::take_place(&**store, (clock, time), line).await??;
        }
        let stored = self.look(&mut lost, question).await?;
        let now = clock.now().wall;
        let plan = self.made(move || plan::plan(lost, &stored, now)).await?;
        let report = self.carry_out(plan, line, question.dry_run).await?;
        Ok(Report { backup: chosen, ..report })
    }

    /// A cluster without an incarnation shares its folder with a lost one of the same id. Then that backup
    /// passes for this cluster's own, and nobody can tell whether the lost one lives.
    async fn check_id(&self, image: &MetadataImage, own: Option<&Left>) -> Result<(), Stopped> {
        let Some(own) = own.filter(|_| image.incarnation().is_none() && !has_topics(image)) else {
            return Ok(());
        };
        let backup = self.newest(own, None, &mut Vec::new()).await?;
        match backup.is_some_and(|backup| has_topics(&backup.image)) {
            true => Err(Refusal::SameId(image.cluster_id().to_owned()).into()),
            false => Ok(()),
        }
    }

    /// The newest backup that can be read; `notes` say why later ones cannot.
    async fn newest(
        &self,
        left: &Left,
        as_of: Option<Timestamp>,
        notes: &mut Vec<String>,
    ) -> Result<Option<Backup>, Stopped> {
        for (_, name) in left.backups_until(as_of) {
            let packed = self.means.store.get_small(name).await?;
            let read = self.made(move || {
                let text = packed::unpack(&packed).map_err(|error| error.to_string());
                text.and_then(|text| Backup::decode(&text).map_err(|error| error.to_string()))
            });
            match read.await? {
                Ok(backup) => return Ok(Some(backup)),
                Err(error) => notes.push(format!("{name} is left out: {error}")),
            }
        }
        Ok(None)
    }

    /// The newest backup that can be read, and what brokers knew last.
    async fn read(
        &self,
        cluster: &str,
        left: &Left,
        as_of: Option<Timestamp>,
    ) -> Result<Lost, Stopped> {
        self.step(format!("reads the backup of cluster {cluster}"), 0);
        let store = &*self.means.store;
        let mut lost = Lost::default();
        let is_exact = left.has_exact_ends();
        lost.gap = if is_exact { Gap::WhereRecordsAreLost } else { Gap::Of(OFFSET_GAP) };
        if let Some(backup) = self.newest(left, as_of, &mut lost.notes).await? {
            lost.cluster = Some(backup.image.cluster_id().to_owned());
            (lost.taken, lost.image) = (Some(backup.taken), backup.image);
        }
        if lost.taken.is_none() {
            let cure = "restore with the release that wrote it";
            return Err(Stopped::new(lost.notes.join("; "), cure));
        }
        if left.backups_until(as_of).count() < left.backups.len() {
            let note = "newer backups are left out: records and offsets of groups are the latest there are, and \
                        the objects of topics that were created later stay in the store, unused";
            lost.notes.push(note.to_owned());
        }
        for name in left.nodes.values().map(|found| &found.name) {
            let (packed, mut known) = (store.get_small(name).await?, lost.known);
            let added = self.made(move || {
                let text = packed::unpack(&packed).map_err(|error| error.to_string());
                let added = text.and_then(|text| known.add(&text).map_err(|of| of.to_string()));
                (known, added)
            });
            let (known, added) = added.await?;
            lost.known = known;
            if let Err(error) = added {
                lost.notes.push(format!("{name} is left out: {error}"));
                lost.gap = Gap::Of(OFFSET_GAP);
            }
        }
        Ok(lost)
    }

    async fn look(&self, lost: &mut Lost, question: &Question) -> Result<AllStored, Stopped> {
        let Means { store, random, clock, .. } = &self.means;
        if let Some(gap) = question.offset_gap {
            lost.gap = Gap::Of(i64::try_from(gap.min(OFFSET_GAP_MAX)).unwrap_or(OFFSET_GAP));
        }
        let topics = lost.image.topics().filter(|topic| plan::is_tiered(&lost.image, topic));
        let partitions: Vec<Partition> = topics
            .flat_map(|topic| {
                topic.iter().map(|(partition, _)| Partition {
                    topic: topic.name.to_string(),
                    id: topic.id,
                    partition,
                })
            })
            .collect();
        self.step("looks what the store has of each partition", partitions.len());
        let of_lost = &*lost;
        let looks = stream::iter(partitions).map(|partition| async move {
            let mut contents = partition.look(&**store, random).await?;
            let notes = std::mem::take(&mut contents.notes);
            let known = of_lost.last_known(partition.id, partition.partition);
            let tail = contents.tail(&**store, known.epoch).await?;
            let boundary = Boundary::decide(tail, known, of_lost.gap);
            let stored = if question.dry_run {
                contents.stored()
            } else {
                let with = (&**random, clock.now().wall);
                partition.write_markers(&**store, with, &boundary, &mut contents).await?;
                partition.settle(&**store, random, contents).await?
            };
            self.desk.count();
            Ok::<_, StoreError>((partition, stored, boundary, notes))
        });
        let found: Vec<_> = looks.buffer_unordered(AT_ONCE).try_collect().await?;
        let mut all = AllStored::new();
        for (partition, stored, boundary, notes) in found {
            let of = |note| format!("{}-{}: {note}", partition.topic, partition.partition);
            lost.notes.extend(notes.into_iter().map(of));
            let key: (Uuid, PartitionId) = (partition.id, partition.partition);
            lost.boundaries.insert(key, boundary);
            all.extend(stored.map(|stored| (key, stored)));
        }
        lost.notes.sort();
        Ok(all)
    }

    fn commits(&self) -> Commits {
        let Means { me, metadata, requests, leaders, groups, clock, .. } = &self.means;
        Commits {
            me: *me,
            requests: Arc::clone(requests),
            metadata: Arc::clone(metadata),
            leaders: Arc::clone(leaders),
            groups: Arc::clone(groups),
            clock: Arc::clone(clock),
        }
    }

    /// `line` is the lost cluster, and this one.
    async fn carry_out(
        &self,
        plan: Plan,
        line: (&str, &str),
        dry_run: bool,
    ) -> Result<Report, Stopped> {
        let Plan { mut command, offsets, mut report } = plan;
        let Means { metadata, clock, store, .. } = &self.means;
        if dry_run {
            command.validation = Validation::Only;
        } else {
            self.step("gives groups their offsets back", report.groups);
            report.refused = self.commits().restore(offsets, &|| self.desk.count()).await?;
            self.step("creates topics, users and rights", 0);
            succession::confirm(&**store, clock, line).await??;
        }
        let deadline = clock.now().mono.plus(CREATED_WITHIN);
        let restored = metadata.submit_until(command, deadline).await.map_err(|code| {
            Stopped::new(format!("the controller: {}", code.message()), "say this again")
        })?;
        let restored = restored.map_err(|error| match error {
            ControllerError::TopicExists(_) => taken(&error.to_string()),
            // It says what to do.
            error => Stopped::new(error.to_string(), "then say this again"),
        })?;
        for row in &mut report.topics {
            let known = restored.topics.iter().find(|(name, _)| **name == *row.topic);
            row.replicas = known.map_or(0, |(_, replicas)| *replicas);
        }
        (report.users, report.acls) = (restored.users, restored.acls);
        (report.quotas, report.settings) = (restored.quotas, restored.settings);
        let refused = restored.refused.into_iter();
        report.refused.extend(refused.map(|(what, error)| (what, error.to_string())));
        Ok(report)
    }
}

fn has_topics(image: &MetadataImage) -> bool {
    image.topics().any(|topic| !topic_name::is_internal(&topic.name))
}

/// Nothing is restored over topics that are there.
fn free(image: &MetadataImage, lost: &MetadataImage) -> Result<(), Stopped> {
    let mut names: Vec<&str> = lost
        .topics()
        .filter(|topic| !topic_name::is_internal(&topic.name))
        .filter(|topic| image.topic(&topic.name).is_some())
        .map(|topic| &*topic.name)
        .collect();
    if names.is_empty() {
        return Ok(());
    }
    let more = names.len().saturating_sub(NAMED_MAX);
    names.truncate(NAMED_MAX);
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    Err(taken(&format!("this cluster has topics of these names: {}{more}", names.join(", "))))
}

fn taken(cause: &str) -> Stopped {
    let cure = "restore into a new cluster; with auto.create.topics.enable=false clients that are there make no \
                topics meanwhile";
    Stopped::new(cause, cure)
}

/// What a dry run has to say of a cluster that spoke lately.
fn still_alive(left: &Left, time: StoreTime, now: MonoTime) -> Option<String> {
    let silent = time.since(left.alive?, now);
    (silent < SILENT_AFTER).then(|| {
        let seconds = silent.as_secs();
        format!(
            "its brokers wrote to the store {seconds} s ago: nothing is restored while they live"
        )
    })
}

/// An address without what does not say where it is.
fn place(address: &str) -> &str {
    address.split('?').next().unwrap_or_default().trim_end_matches('/')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_the_same_with_other_options() {
        assert_eq!(place("s3://logs/a/?region=eu-west-1"), place("s3://logs/a"));
        assert_ne!(place("s3://logs/a"), place("s3://logs/b"));
    }
}
