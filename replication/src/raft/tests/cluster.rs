//! A simulated cluster with one group, including the broker's flushes, heartbeats and elections.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver;
use ottla_config::topic::Durability;
use ottla_protocol::model::{
    LeaderEpoch, MonoTime, NodeId, Now, Offset, PartitionId, ProducerEpoch, ProducerId, Timestamp,
    TopicPartition, Uuid,
};
use ottla_protocol::records::{Batch as RecordBatch, BatchBuilder, Compression, HEADER, NewRecord};
use ottla_storage::flush::{FlushCoordinator, SyncPolicy};
use ottla_storage::fs::sim::{SimFileSystem, SimOptions};
use ottla_storage::fs::{FileSystem, OpenMode};
use ottla_storage::log_dir::{DirHealth, DirStage, PartitionDirName};
use ottla_storage::{
    AppendOrigin, CloseStep, LeaderBatch, LogResources, LogSettings, OpenContext, PartitionLog,
    RemoteStateFile, UnsyncedDamage,
};
use tokio::task::JoinHandle;

use super::network::{Factory, Net, SeededRng};
use crate::dir_handle::LogDirHandle;
use crate::executor::wait::{Countdown, Waiting};
use crate::partition::remote::load_remote_state;
use crate::partition::{
    AckLevel, Outcome, Partition, PartitionParts, ReplicationMode, Submission, SubmittedBatch,
};
use crate::raft::journal::Journal;
use crate::raft::{
    Group, GroupError, GroupId, GroupParts, GroupSettings, OnDamage, ReplicaId, WitnessLink,
};

pub(super) const GROUP: GroupId = GroupId { topic: Uuid::from_u128(77), partition: PartitionId(0) };

pub(super) fn replica(node: i32) -> ReplicaId {
    ReplicaId { node: NodeId(node), directory: Uuid::from_u128(1000 + node as u128) }
}

/// The group and tasks of a running node.
pub(super) struct Running {
    pub(super) group: Arc<Group>,
    pub(super) partition: Arc<Partition>,
    tasks: Vec<JoinHandle<()>>,
}

/// A node whose storage is open and whose group has not started yet.
pub(super) struct Prepared {
    parts: GroupParts,
    flusher: FlushCoordinator,
    net: Net,
    seed: u64,
}

impl Prepared {
    pub(super) async fn run(self) -> Result<Running, GroupError> {
        let Self { parts, flusher, net, seed } = self;
        let flushing = tokio::spawn(flush(flusher, SeededRng::new(seed)));
        let factory = Factory { net: net.clone(), me: parts.replica };
        let partition = Arc::clone(&parts.partition);
        let group = match Group::start_with_network(parts, factory).await {
            Ok(group) => group,
            Err(error) => {
                flushing.abort();
                return Err(error);
            }
        };
        net.attach(&group);
        let driving = tokio::spawn(drive(Arc::clone(&group), net, SeededRng::new(!seed)));
        Ok(Running { group, partition, tasks: vec![flushing, driving] })
    }
}

pub(super) struct Node {
    pub(super) id: ReplicaId,
    pub(super) fs: SimFileSystem,
    pub(super) running: Option<Running>,
    pub(super) witnesses: Arc<WitnessLink>,
}

pub(super) struct Cluster {
    pub(super) nodes: Vec<Node>,
    pub(super) net: Net,
    pub(super) rng: SeededRng,
    pub(super) settings: LogSettings,
    start: tokio::time::Instant,
    unreplicated: Option<GroupParts>,
}

pub(super) fn dir_handle(flusher: &FlushCoordinator) -> LogDirHandle {
    LogDirHandle {
        flusher: flusher.clone(),
        health: Arc::new(DirHealth::new(dir().into())),
        failure_signal: Arc::new(tokio::sync::Notify::new()),
    }
}

/// Completes or removes interrupted snapshot installations at startup, as `Replicas` does.
pub(super) fn finish_log_swaps(fs: &dyn FileSystem) -> std::io::Result<()> {
    let names =
        fs.list(dir())?.into_iter().filter_map(|entry| PartitionDirName::parse(&entry.name));
    let (others, live): (Vec<_>, Vec<_>) = names.partition(|name| name.stage != DirStage::Live);
    for name in &others {
        let aside = PartitionDirName { stage: DirStage::Deleting, ..name.clone() };
        if live.is_empty() && name.stage == DirStage::Future && others.contains(&aside) {
            fs.rename(&dir().join(name.text()), &dir().join(name.partition.to_string()))?;
        }
    }
    fs.sync_dir(dir())?;
    for name in others {
        match fs.remove_dir_all(&dir().join(name.text())) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

fn dir() -> &'static Path {
    Path::new("/data")
}

impl Cluster {
    pub(super) fn new(seed: u64, nodes: i32) -> Self {
        let options = SimOptions::default();
        let nodes = (1..=nodes).map(|node| {
            let fs = SimFileSystem::new(seed ^ (node as u64) << 32, options);
            fs.create_dir_all(dir()).unwrap();
            fs.sync_dir(Path::new("/")).unwrap();
            Node { id: replica(node), fs, running: None, witnesses: Arc::default() }
        });
        Self {
            nodes: nodes.collect(),
            net: Net::new(seed ^ 0xfeed),
            rng: SeededRng::new(seed ^ 0xbeef),
            settings: LogSettings { segment_bytes: 4096, ..LogSettings::default() },
            start: tokio::time::Instant::now(),
            unreplicated: None,
        }
    }

    /// Three voters that are up and have a leader.
    pub(super) async fn formed(seed: u64) -> Self {
        Self::formed_of(seed, 3).await
    }

    /// The same, with more nodes that are not up yet.
    pub(super) async fn formed_of(seed: u64, nodes: i32) -> Self {
        let mut cluster = Self::new(seed, nodes);
        cluster.form().await;
        cluster
    }

    /// Starts the first three nodes as voters, and waits for a leader.
    pub(super) async fn form(&mut self) {
        for node in 0..3 {
            self.start(node).await.unwrap();
        }
        let voters: BTreeSet<ReplicaId> = self.nodes.iter().take(3).map(|node| node.id).collect();
        for node in 0..3 {
            self.group(node).initialize(voters.clone()).await.unwrap();
        }
        self.leader().await;
    }

    pub(super) fn now(&self) -> Now {
        now_since(self.start)
    }

    /// Starts a node from the state on its disk.
    pub(super) async fn start(&mut self, node: usize) -> Result<(), GroupError> {
        let running = self.prepare(node)?.run().await?;
        self.nodes[node].running = Some(running);
        Ok(())
    }

    /// The synchronous part of a node's startup.
    pub(super) fn prepare(&mut self, node: usize) -> Result<Prepared, GroupError> {
        let seed = self.rng.next();
        let (parts, flusher) = self.open(node, ReplicationMode::Raft)?;
        Ok(Prepared { parts, flusher, net: self.net.clone(), seed })
    }

    /// Stops the drivers, so that there are no heartbeats or elections.
    pub(super) fn stop_drivers(&self) {
        (0..self.nodes.len()).for_each(|node| self.stop_driver(node));
    }

    pub(super) fn stop_driver(&self, node: usize) {
        if let Some(running) = &self.nodes[node].running {
            running.tasks[1].abort();
        }
    }

    /// No later sync of the node completes.
    pub(super) fn stop_flushes(&self, node: usize) {
        if let Some(running) = &self.nodes[node].running {
            running.tasks[0].abort();
        }
    }

    /// Starts a node's partition as the only replica.
    pub(super) async fn start_unreplicated(&mut self, node: usize) {
        let seed = self.rng.next();
        let (parts, flusher) = self.open(node, ReplicationMode::Single).unwrap();
        tokio::spawn(flush(flusher, SeededRng::new(seed)));
        self.unreplicated = Some(parts);
        tokio::task::yield_now().await;
    }

    pub(super) fn unreplicated(&self, _: usize) -> &Arc<Partition> {
        &self.unreplicated.as_ref().expect("an unreplicated partition").partition
    }

    /// Converts the unreplicated partition into a group.
    pub(super) async fn adopt(&mut self, node: usize) {
        let parts = self.unreplicated.take().expect("an unreplicated partition");
        Group::adopt(&parts).await.unwrap();
        let id = self.nodes[node].id;
        let partition = Arc::clone(&parts.partition);
        let factory = Factory { net: self.net.clone(), me: id };
        let group = Group::start_with_network(parts, factory).await.unwrap();
        self.net.attach(&group);
        let driving = drive(Arc::clone(&group), self.net.clone(), SeededRng::new(1));
        let nothing = tokio::spawn(async {});
        let tasks = vec![nothing, tokio::spawn(driving)];
        self.nodes[node].running = Some(Running { group, partition, tasks });
    }

    fn open(
        &mut self,
        node: usize,
        replication: ReplicationMode,
    ) -> Result<(GroupParts, FlushCoordinator), GroupError> {
        let settings = self.settings.clone();
        let start = self.start;
        let Node { id, fs, running, witnesses } = &mut self.nodes[node];
        *witnesses = Arc::default();
        witnesses.allow_elections();
        assert!(running.is_none(), "{id} runs");
        let fs: Arc<dyn FileSystem> = Arc::new(fs.clone());
        finish_log_swaps(&*fs)?;
        let flusher =
            FlushCoordinator::manual(Arc::clone(&fs), dir().into(), SyncPolicy::default());
        let handle = dir_handle(&flusher);
        let journal = Journal::open(Arc::clone(&fs), dir(), handle.clone())
            .map_err(|error| std::io::Error::other(error.to_string()))?;
        let path: PathBuf = dir().join("topic-0");
        // As in `Replicas`, a missing log has no recovery point.
        let known = journal.group(GROUP).filter(|_| fs.exists(&path).unwrap_or(false));
        let file = RemoteStateFile::new(Arc::clone(&fs), &path);
        let journaled = known.as_ref().and_then(|known| known.remote.as_deref().cloned());
        let remote = load_remote_state(&file, GROUP, journaled);
        let remote = remote.map_err(|error| std::io::Error::other(error.to_string()))?;
        let context = OpenContext {
            tiered_range: remote.map(|remote| remote.tier()),
            recovery_point: known.map_or(Offset::ZERO, |records| records.synced),
            unsynced_damage: UnsyncedDamage::Truncate,
            topic_id: GROUP.topic,
            ..OpenContext::new(now_since(start), LogResources::new(64, 1 << 20))
        };
        fs.create_dir_all(&path)?;
        let io = |error: ottla_storage::LogError| std::io::Error::other(error.to_string());
        let (mut log, _) =
            PartitionLog::open(Arc::clone(&fs), path, settings, &context).map_err(io)?;
        log.flush_now().map_err(io)?;
        fs.sync_dir(dir())?;
        let partition = Partition::new(PartitionParts {
            name: TopicPartition::new("topic", 0),
            topic_id: GROUP.topic,
            node: id.node,
            log,
            epoch: LeaderEpoch(0),
            replication,
            durability: Durability::Fsync,
            dir_handle: handle,
            flush_is_free: false,
        });
        let parts = GroupParts {
            id: GROUP,
            replica: *id,
            partition: Arc::clone(&partition),
            journal,
            settings: GroupSettings {
                witnesses: Arc::clone(witnesses),
                ..GroupSettings::new(Arc::new(move || now_since(start)))
            },
            on_damage: OnDamage::Truncate,
        };
        Ok((parts, flusher))
    }

    /// Flips a bit in data that is known to be durable, while the node is down. Returns false if there is
    /// none yet. Data synced in the last second before a crash is not known to be durable, so corruption
    /// there passes for a torn tail.
    pub(super) fn flip_durable_bit(&mut self, node: usize) -> bool {
        let draw = self.rng.next();
        let disk = &self.nodes[node].fs;
        let fs: Arc<dyn FileSystem> = Arc::new(disk.clone());
        let flusher =
            FlushCoordinator::manual(Arc::clone(&fs), dir().into(), SyncPolicy::default());
        let journal = Journal::open(Arc::clone(&fs), dir(), dir_handle(&flusher)).unwrap();
        let synced = journal.group(GROUP).map_or(Offset::ZERO, |records| records.synced);
        let path = dir().join("topic-0");
        let Ok(entries) = fs.list(&path) else { return false };
        let mut known = Vec::new();
        for entry in entries.iter().filter(|entry| entry.name.ends_with(".log")) {
            let file = fs.open(&path.join(&entry.name), OpenMode::Read).unwrap();
            let bytes = file.read_bytes_at(0, entry.len as usize).unwrap();
            let mut end = 0;
            while let Ok(batch) = RecordBatch::parse(&bytes[end..])
                && batch.header().next_offset() <= synced
            {
                end += batch.header().size();
            }
            known.push((path.join(&entry.name), end as u64));
        }
        known.retain(|(_, len)| *len > 0);
        let Some((path, len)) = known.get((draw % known.len().max(1) as u64) as usize) else {
            return false;
        };
        disk.flip_bit(path, (draw >> 8) % (len * 8)).is_ok()
    }

    /// Cuts the node's power, which loses unsynced data.
    pub(super) fn crash(&mut self, node: usize) {
        let Node { id, fs, running, .. } = &mut self.nodes[node];
        self.net.detach(*id);
        fs.crash();
        if let Some(running) = running.take() {
            running.tasks.iter().for_each(JoinHandle::abort);
            tokio::spawn(async move { running.group.stop().await });
        }
    }

    pub(super) async fn stop(&mut self, node: usize) {
        let Some(running) = self.nodes[node].running.take() else { return };
        self.net.detach(self.nodes[node].id);
        running.group.stop().await;
        for step in CloseStep::ALL {
            running.partition.close_step(step, self.now()).unwrap();
        }
        // The instance's last task still writes a hint. That must not happen after the next start has opened
        // the journal, as it could not after a process's exit.
        for task in running.tasks {
            task.abort();
            let _cancelled = task.await;
        }
    }

    pub(super) fn is_up(&self, node: usize) -> bool {
        self.nodes[node].running.is_some()
    }

    pub(super) fn group(&self, node: usize) -> &Arc<Group> {
        &self.nodes[node].running.as_ref().expect("the node is up").group
    }

    pub(super) fn partition(&self, node: usize) -> &Arc<Partition> {
        &self.nodes[node].running.as_ref().expect("the node is up").partition
    }

    /// The current leader, if any node reports itself as such.
    pub(super) fn leader_now(&self) -> Option<usize> {
        let leads = |node: &usize| {
            self.is_up(*node) && {
                let leadership = self.group(*node).leadership();
                leadership.leads_here && leadership.leader == Some(self.nodes[*node].id)
            }
        };
        let leaders = (0..self.nodes.len()).filter(leads);
        leaders.max_by_key(|node| self.group(*node).leadership().epoch)
    }

    /// Waits for a leader.
    pub(super) async fn leader(&self) -> usize {
        for _ in 0..60_000 {
            if let Some(leader) = self.leader_now() {
                return leader;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        panic!("no leader within a minute: {:?}", self.state());
    }

    pub(super) fn state(&self) -> Vec<String> {
        let up = self.nodes.iter().filter_map(|node| node.running.as_ref());
        up.map(|running| {
            let metrics = running.group.raft().metrics();
            let metrics = metrics.borrow_watched().to_string();
            let marks = running.partition.watermarks();
            format!("\n{:?} {marks:?} {metrics}", running.group.leadership())
        })
        .collect()
    }

    /// Waits until every node that is up has everything that the leader has.
    pub(super) async fn converge(&self) {
        for _ in 0..60_000 {
            if let Some(leader) = self.leader_now() {
                let end = self.partition(leader).log_end();
                let same = |node: usize| {
                    let marks = self.partition(node).watermarks();
                    marks.high_watermark == end && marks.log_end == end
                };
                if (0..self.nodes.len()).filter(|node| self.is_up(*node)).all(same) {
                    return;
                }
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        panic!("no convergence within a minute: {:?}", self.state());
    }

    /// Appends and waits until it is committed; panics where it is not.
    pub(super) async fn produce(&self, node: usize, value: &str) -> Offset {
        let submission =
            submit(self.partition(node), self.now(), batch(None, value), AckLevel::Committed);
        match submission.await {
            Outcome::Committed(info) => info.first_offset,
            other => panic!("{value} was not committed: {other:?}"),
        }
    }

    /// All values up to the high watermark, with their offsets.
    pub(super) fn values(&self, node: usize) -> Vec<(Offset, String)> {
        values(&self.committed_bytes(node))
    }

    pub(super) fn committed_bytes(&self, node: usize) -> Bytes {
        let partition = self.partition(node);
        let marks = partition.watermarks();
        let read = partition.inspect(|log, _| {
            log.read(
                marks.log_start,
                u32::MAX,
                marks.high_watermark,
                ottla_storage::MinOneBatch::Yes,
            )
        });
        read.unwrap().unwrap().to_bytes().unwrap()
    }
}

pub(super) fn values(mut bytes: &[u8]) -> Vec<(Offset, String)> {
    let mut found = Vec::new();
    while !bytes.is_empty() {
        let batch = RecordBatch::parse(bytes).unwrap();
        batch.check_crc().unwrap();
        for record in batch.records(1 << 20).unwrap().iter() {
            let record = record.unwrap();
            let value = String::from_utf8(record.value.unwrap_or_default().to_vec()).unwrap();
            found.push((record.offset, value));
        }
        bytes = &bytes[batch.header().size()..];
    }
    found
}

fn now_since(start: tokio::time::Instant) -> Now {
    let since = start.elapsed();
    let millis = 1_700_000_000_000 + i64::try_from(since.as_millis()).unwrap();
    Now { mono: MonoTime::from_start(since), wall: Timestamp(millis) }
}

/// A batch of one record, optionally with a producer id and sequence number.
pub(super) fn batch(producer: Option<(i64, i32)>, value: &str) -> LeaderBatch {
    let mut builder = BatchBuilder::new(Compression::NONE);
    if let Some((id, sequence)) = producer {
        builder = builder.with_producer(ProducerId(id), ProducerEpoch(0), sequence);
    }
    let record =
        NewRecord { value: Some(value.as_bytes()), ..NewRecord::at(Timestamp(1_700_000_000_000)) };
    builder.push(record).unwrap();
    let bytes = builder.build().unwrap();
    let header = *RecordBatch::parse(&bytes).unwrap().header();
    LeaderBatch { header, payload: bytes.slice(HEADER..) }
}

/// Submits and waits. A batch that is undecided after a few seconds is `Pending` or `Appended`.
pub(super) async fn submit(
    partition: &Arc<Partition>,
    now: Now,
    batch: LeaderBatch,
    until: AckLevel,
) -> Outcome {
    let wait = Countdown::held();
    let batch = SubmittedBatch { batch, origin: AppendOrigin::Client, frame_bytes: 200 };
    let submission: Arc<Submission> = partition.submit(batch, now, until, Some(&wait));
    wait.done();
    let _late = tokio::time::timeout(Duration::from_secs(3), Waiting(wait)).await;
    submission.outcome()
}

/// Simulates the flush thread, with random delays.
async fn flush(flusher: FlushCoordinator, mut rng: SeededRng) {
    loop {
        tokio::time::sleep(Duration::from_micros(200 + rng.below(4000))).await;
        flusher.flush_pending();
    }
}

/// Simulates the election driver: a leader renews its lease, and a replica without leader contact campaigns.
async fn drive(group: Arc<Group>, net: Net, mut rng: SeededRng) {
    let me = group.replica();
    let mut timeout = Duration::from_millis(1100 + rng.below(600));
    let mut since = tokio::time::Instant::now();
    // The first election has no lease to wait for.
    let mut first = true;
    loop {
        tokio::time::sleep(Duration::from_millis(50 + rng.below(50))).await;
        if group.leadership().leader == Some(me) {
            group.heartbeat().await;
            since = tokio::time::Instant::now();
            continue;
        }
        since = since.max(net.last_append(me).unwrap_or(since));
        if since.elapsed() > timeout || (first && group.leadership().epoch == LeaderEpoch(0)) {
            group.elect().await;
            timeout = Duration::from_millis(1100 + rng.below(600));
            since = tokio::time::Instant::now();
        }
        first = false;
    }
}

/// Runs on one thread, in simulated time.
pub(super) fn simulate<F: Future>(run: F) -> F::Output {
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap()
        .block_on(run)
}
