//! Brings the lines of the audit log to where they are to be.
//!
//! Owns: the file, which may be moved away under the broker, and the records of the topic, which is made on
//! first use. Never: keeps anybody waiting but itself. A line may stand in the topic twice, when an answer
//! was lost.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use ottla_config::audit::AuditPlace;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{NodeId, PartitionId};
use ottla_protocol::records::{BatchBuilder, Compression, NewRecord};
use tokio::sync::mpsc;

use super::line::Written;
use crate::cluster::leaders::Leaders;
use crate::cluster::orders::Orders;
use crate::cluster::requests::BrokerRequests;
use crate::net::limits::ConnectionTable;
use crate::platform::clock::Clock;
use crate::platform::stop::Stopping;

/// Lines that are written at once; as records they are far below what a topic takes in one batch.
const TOGETHER_MAX: usize = 256;
const ANSWER_WITHIN: Duration = Duration::from_secs(10);
const AGAIN_AFTER: Duration = Duration::from_millis(500);
/// How often it is looked whether connections have ended, once the broker stops.
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// The version of Produce that names topics and that every broker serves.
const PRODUCE_VERSION: i16 = 9;

/// Why there is no audit log.
#[derive(Debug, thiserror::Error)]
#[error("ottla.audit.log: {}: {error}", .path.display())]
pub struct AuditError {
    path: PathBuf,
    error: io::Error,
}

/// Where lines go.
#[derive(Debug)]
pub(crate) enum Place {
    Stderr,
    File(PathBuf, Arc<File>),
    Topic(String),
}

/// What a topic needs.
#[derive(Debug)]
pub(crate) struct Means {
    pub(crate) leaders: Arc<Leaders>,
    pub(crate) orders: Arc<Orders>,
    pub(crate) requests: Arc<BrokerRequests>,
    pub(crate) connections: Arc<ConnectionTable>,
}

/// The one who waits for disks and other brokers.
#[derive(Debug)]
pub(crate) struct Writer {
    place: Place,
    lines: mpsc::Receiver<String>,
    lost: Arc<AtomicU64>,
    /// Of those, how many the log tells of.
    told: u64,
    node: NodeId,
    clock: Clock,
}

impl Place {
    pub(super) fn open(place: &AuditPlace) -> Result<Self, AuditError> {
        Ok(match place {
            AuditPlace::Stderr => Self::Stderr,
            AuditPlace::Topic(name) => Self::Topic(name.clone()),
            AuditPlace::File(path) => {
                let opened = open(path);
                let file = opened.map_err(|error| AuditError { path: path.clone(), error })?;
                Self::File(path.clone(), Arc::new(file))
            }
        })
    }
}

/// Finds what would make [`Place::open`] fail, without creating anything.
pub(crate) fn check(place: &AuditPlace) -> Result<(), AuditError> {
    let AuditPlace::File(path) = place else { return Ok(()) };
    match OpenOptions::new().append(true).open(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(AuditError { path: path.clone(), error })
        }
        _ => Ok(()),
    }
}

fn open(path: &Path) -> io::Result<File> {
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder)?;
    }
    OpenOptions::new().append(true).create(true).mode(0o600).open(path)
}

impl Writer {
    pub(super) fn new(
        place: Place,
        lines: mpsc::Receiver<String>,
        lost: Arc<AtomicU64>,
        (node, clock): (NodeId, &Clock),
    ) -> Self {
        Self { place, lines, lost, told: 0, node, clock: Arc::clone(clock) }
    }

    /// Writes until the broker has stopped and its last connection has ended.
    pub(crate) async fn run(mut self, means: Means, mut stop: Stopping) {
        let mut lines = Vec::with_capacity(TOGETHER_MAX);
        loop {
            tokio::select! {
                biased;
                () = stop.stopped() => break,
                count = self.lines.recv_many(&mut lines, TOGETHER_MAX) => if count == 0 { return },
            }
            self.write(&mut lines, &means, &mut stop).await;
        }
        loop {
            while let Ok(line) = self.lines.try_recv() {
                lines.push(line);
                if lines.len() == TOGETHER_MAX {
                    self.write(&mut lines, &means, &mut stop).await;
                }
            }
            self.write(&mut lines, &means, &mut stop).await;
            if means.connections.open() == 0 && self.lines.is_empty() {
                return;
            }
            self.clock.sleep_until(self.clock.now().mono.plus(LOOK_EVERY)).await;
        }
    }

    async fn write(&mut self, lines: &mut Vec<String>, means: &Means, stop: &mut Stopping) {
        let lost = self.lost.load(Ordering::Relaxed);
        if lost > self.told {
            let written = Written { node: self.node.0, at: self.clock.now().wall };
            tracing::warn!(lines = lost - self.told, "the audit log lacks some: it is too slow");
            lines.push(written.lost(lost - self.told));
            self.told = lost;
        }
        if lines.is_empty() {
            return;
        }
        let written = match &mut self.place {
            Place::Stderr => blocking(lines, |text| io::stderr().write_all(text)).await,
            Place::File(path, file) => {
                *file = current(path, file);
                let file = Arc::clone(file);
                blocking(lines, move |text| (&*file).write_all(text)).await
            }
            Place::Topic(name) => {
                let topic = Topic { name, node: self.node, clock: &self.clock, means };
                topic.append(lines, stop).await
            }
        };
        if let Err(error) = written {
            let count = lines.len();
            tracing::error!(error, lines = count, "the audit log cannot be written");
            self.lost.fetch_add(count as u64, Ordering::Relaxed);
        }
        lines.clear();
    }
}

/// The file of this name now: the one before may have been moved away, as logrotate does.
fn current(path: &Path, file: &Arc<File>) -> Arc<File> {
    let id = |of: io::Result<std::fs::Metadata>| of.ok().map(|of| (of.dev(), of.ino()));
    if id(std::fs::metadata(path)) == id(file.metadata()) {
        return Arc::clone(file);
    }
    open(path).map_or_else(|_| Arc::clone(file), Arc::new)
}

/// On a thread that may wait: a pipe may be full, a disk slow.
async fn blocking(
    lines: &[String],
    write: impl FnOnce(&[u8]) -> io::Result<()> + Send + 'static,
) -> Result<(), String> {
    let text = lines.join("\n") + "\n";
    let written = tokio::task::spawn_blocking(move || write(text.as_bytes())).await;
    written.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}

/// The topic that gets the lines as records.
struct Topic<'a> {
    name: &'a str,
    node: NodeId,
    clock: &'a Clock,
    means: &'a Means,
}

impl Topic<'_> {
    /// Tries as long as the broker runs; what comes meanwhile waits in the queue.
    async fn append(&self, lines: &[String], stop: &mut Stopping) -> Result<(), String> {
        let mut is_told = false;
        loop {
            let Err(reason) = self.send(lines).await else { return Ok(()) };
            if stop.pause(self.clock, AGAIN_AFTER).await.is_break() {
                return Err(reason);
            }
            if !is_told {
                tracing::warn!(topic = self.name, reason, "the audit log waits for its topic");
                is_told = true;
            }
        }
    }

    async fn send(&self, lines: &[String]) -> Result<(), String> {
        let Means { leaders, orders, requests, .. } = self.means;
        let image = leaders.image();
        let Some(topic) = image.topic(self.name) else {
            let failed = orders.create_missing(vec![self.name.to_owned()]).await;
            let code = failed.first().map_or(ErrorCode::UnknownTopicOrPartition, |(_, code)| *code);
            return Err(code.message().to_owned());
        };
        // What one broker notes stays in its order.
        let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX).max(1);
        let at = PartitionId(self.node.0.rem_euclid(count));
        let partition = topic.partition(at).ok_or("the topic has no partitions")?;
        let leader = leaders.view(topic.id, at, partition).leader;
        let request = self.request(at, lines)?;
        let asked = requests.ask(
            leader.ok_or("nobody leads its partition")?,
            PRODUCE_VERSION,
            &request,
            ANSWER_WITHIN,
        );
        let answer = asked.await.map_err(|error| error.to_string())?;
        let mut partitions = answer.responses.iter().flat_map(|of| &of.partition_responses);
        let code = partitions
            .next()
            .map_or(ErrorCode::UnknownServerError, |of| ErrorCode::from_code(of.error_code));
        if code == ErrorCode::None { Ok(()) } else { Err(code.message().to_owned()) }
    }

    fn request(&self, at: PartitionId, lines: &[String]) -> Result<ProduceRequest, String> {
        let now = self.clock.now().wall;
        let mut batch = BatchBuilder::new(Compression::default());
        for line in lines {
            let record = NewRecord { value: Some(line.as_bytes()), ..NewRecord::at(now) };
            batch.push(record).map_err(|error| error.to_string())?;
        }
        let batch = batch.build().map_err(|error| error.to_string())?;
        let data = PartitionProduceData::default().with_index(at.0).with_records(Some(batch));
        let name = TopicName(StrBytes::from_string(self.name.to_owned()));
        let topic = TopicProduceData::default().with_name(name).with_partition_data(vec![data]);
        let millis = i32::try_from(ANSWER_WITHIN.as_millis()).unwrap_or(i32::MAX);
        Ok(ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(millis)
            .with_topic_data(vec![topic]))
    }
}
