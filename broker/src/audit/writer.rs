//! Writes audit log lines to stderr, a file or a topic.
//!
//! The file may be rotated while the broker runs, and the topic is created on first use. The writer blocks no
//! other task. A line may appear twice in the topic if a Produce response was lost.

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
use ottla_config::audit::AuditDestination;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{NodeId, PartitionId};
use ottla_protocol::records::{BatchBuilder, Compression, NewRecord};
use ottla_registry_server::Registry;
use tokio::sync::mpsc;

use super::line::LineBuilder;
use crate::cluster::broker_client::BrokerClient;
use crate::cluster::controller_client::ControllerClient;
use crate::cluster::leaders::Leaders;
use crate::net::limits::ConnectionTable;
use crate::platform::clock::Clock;
use crate::platform::failures::{Subject, TaskReporter};
use crate::platform::stop::StopSignal;

/// The maximum number of lines per write. As records they are far below a topic's batch size limit.
const BATCH_LINES_MAX: usize = 256;
const PRODUCE_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_BACKOFF: Duration = Duration::from_millis(500);
/// How often to check during shutdown whether all connections have closed.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A Produce version that uses topic names and that every broker supports.
const PRODUCE_VERSION: i16 = 9;

/// The audit log file cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("ottla.audit.log: {}: {error}", .path.display())]
pub struct AuditError {
    path: PathBuf,
    error: io::Error,
}

/// The opened destination of the audit log.
#[derive(Debug)]
pub(crate) enum OpenSink {
    Stderr,
    File(PathBuf, Arc<File>),
    Topic(String),
}

/// The services that the writer needs, mainly to produce to a topic.
#[derive(Debug)]
pub(crate) struct WriterParts {
    pub(crate) failures: TaskReporter,
    pub(crate) leaders: Arc<Leaders>,
    pub(crate) commands: Arc<ControllerClient>,
    pub(crate) requests: Arc<BrokerClient>,
    pub(crate) connections: Arc<ConnectionTable>,
    pub(crate) registry: Arc<Registry>,
}

/// The task that writes queued lines. Only this task waits for disks and other brokers.
#[derive(Debug)]
pub(crate) struct AuditWriter {
    sink: OpenSink,
    lines: mpsc::Receiver<String>,
    lost: Arc<AtomicU64>,
    /// How many lost lines the audit log has already reported.
    lost_reported: u64,
    node: NodeId,
    clock: Clock,
}

impl OpenSink {
    pub(super) fn open(sink: &AuditDestination) -> Result<Self, AuditError> {
        Ok(match sink {
            AuditDestination::Stderr => Self::Stderr,
            AuditDestination::Topic(name) => Self::Topic(name.clone()),
            AuditDestination::File(path) => {
                let opened = open(path);
                let file = opened.map_err(|error| AuditError { path: path.clone(), error })?;
                Self::File(path.clone(), Arc::new(file))
            }
        })
    }
}

/// Finds what would make [`OpenSink::open`] fail, without creating anything.
pub(crate) fn check(sink: &AuditDestination) -> Result<(), AuditError> {
    let AuditDestination::File(path) = sink else { return Ok(()) };
    match OpenOptions::new().append(true).open(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(AuditError { path: path.clone(), error })
        }
        _ => Ok(()),
    }
}

fn open(path: &Path) -> io::Result<File> {
    if let Some(directory) = path.parent() {
        std::fs::create_dir_all(directory)?;
    }
    OpenOptions::new().append(true).create(true).mode(0o600).open(path)
}

impl AuditWriter {
    pub(super) fn new(
        sink: OpenSink,
        lines: mpsc::Receiver<String>,
        lost: Arc<AtomicU64>,
        (node, clock): (NodeId, &Clock),
    ) -> Self {
        Self { sink, lines, lost, lost_reported: 0, node, clock: Arc::clone(clock) }
    }

    /// Writes until the broker has stopped and its last connection has ended.
    pub(crate) async fn run(mut self, parts: WriterParts, mut stop: StopSignal) {
        let mut lines = Vec::with_capacity(BATCH_LINES_MAX);
        loop {
            tokio::select! {
                biased;
                () = stop.stopped() => break,
                count = self.lines.recv_many(&mut lines, BATCH_LINES_MAX) => {
                    if count == 0 { return }
                }
            }
            self.write(&mut lines, &parts, &mut stop).await;
        }
        loop {
            while let Ok(line) = self.lines.try_recv() {
                lines.push(line);
                if lines.len() == BATCH_LINES_MAX {
                    self.write(&mut lines, &parts, &mut stop).await;
                }
            }
            self.write(&mut lines, &parts, &mut stop).await;
            let open = (parts.connections.open(), parts.registry.open_connections());
            if open == (0, 0) && self.lines.is_empty() {
                return;
            }
            self.clock.sleep_until(self.clock.now().mono.plus(DRAIN_POLL_INTERVAL)).await;
        }
    }

    async fn write(&mut self, lines: &mut Vec<String>, parts: &WriterParts, stop: &mut StopSignal) {
        let count = lines.len();
        let lost = self.lost.load(Ordering::Relaxed);
        if lost > self.lost_reported {
            let written = LineBuilder { node: self.node.0, at: self.clock.now().wall };
            tracing::warn!(
                lines = lost - self.lost_reported,
                "audit log lines were lost: the destination is too slow"
            );
            lines.push(written.lost(lost - self.lost_reported));
        }
        if lines.is_empty() {
            return;
        }
        let written = match &mut self.sink {
            OpenSink::Stderr => write_blocking(lines, |text| io::stderr().write_all(text)).await,
            OpenSink::File(path, file) => {
                *file = reopen_if_rotated(path, file);
                let file = Arc::clone(file);
                write_blocking(lines, move |text| (&*file).write_all(text)).await
            }
            OpenSink::Topic(name) => {
                let topic = Topic { name, node: self.node, clock: &self.clock, means: parts };
                topic.append(lines, stop).await
            }
        };
        parts.failures.record(&Subject::Broker, &written);
        self.record_write(written, count, lost);
        lines.clear();
    }

    /// Accounts for a write of `count` queued lines. The `lost` lines before it count as reported only if it
    /// succeeded.
    fn record_write(&mut self, written: Result<(), String>, count: usize, lost: u64) {
        if let Err(error) = written {
            tracing::error!(error, lines = count, "cannot write the audit log");
            self.lost.fetch_add(count as u64, Ordering::Relaxed);
        } else {
            self.lost_reported = lost;
        }
    }
}

/// The file that is now at `path`. The previous one may have been renamed, as logrotate does.
fn reopen_if_rotated(path: &Path, file: &Arc<File>) -> Arc<File> {
    let id = |metadata: io::Result<std::fs::Metadata>| {
        metadata.ok().map(|metadata| (metadata.dev(), metadata.ino()))
    };
    if id(std::fs::metadata(path)) == id(file.metadata()) {
        return Arc::clone(file);
    }
    open(path).map_or_else(|_| Arc::clone(file), Arc::new)
}

/// Writes on a blocking thread, because a pipe may be full or a disk slow.
async fn write_blocking(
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
    means: &'a WriterParts,
}

impl Topic<'_> {
    /// Retries until the broker stops. New lines wait in the queue meanwhile.
    async fn append(&self, lines: &[String], stop: &mut StopSignal) -> Result<(), String> {
        let mut has_warned = false;
        loop {
            let Err(reason) = self.send(lines).await else { return Ok(()) };
            self.means.failures.fail(&Subject::Broker, &reason);
            if stop.pause(self.clock, RETRY_BACKOFF).await.is_break() {
                return Err(reason);
            }
            if !has_warned {
                tracing::warn!(
                    topic = self.name,
                    reason,
                    "cannot produce to the audit log topic; retrying"
                );
                has_warned = true;
            }
        }
    }

    async fn send(&self, lines: &[String]) -> Result<(), String> {
        let WriterParts { leaders, commands, requests, .. } = self.means;
        let image = leaders.image();
        let Some(topic) = image.topic(self.name) else {
            let failed = commands.create_missing(vec![self.name.to_owned()]).await;
            let code = failed.first().map_or(ErrorCode::UnknownTopicOrPartition, |(_, code)| *code);
            return Err(code.message().to_owned());
        };
        // Each broker uses one partition, so its lines stay in order.
        let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX).max(1);
        let index = PartitionId(self.node.0.rem_euclid(count));
        let partition = topic.partition(index).ok_or("the topic has no partitions")?;
        let leader = leaders.view(topic.id, index, partition).leader;
        let request = self.request(index, lines)?;
        let pending = requests.send(
            leader.ok_or("the partition has no leader")?,
            PRODUCE_VERSION,
            &request,
            PRODUCE_TIMEOUT,
        );
        let response = pending.await.map_err(|error| error.to_string())?;
        let mut partitions =
            response.responses.iter().flat_map(|result| &result.partition_responses);
        let code = partitions.next().map_or(ErrorCode::UnknownServerError, |result| {
            ErrorCode::from_code(result.error_code)
        });
        if code == ErrorCode::None { Ok(()) } else { Err(code.message().to_owned()) }
    }

    fn request(&self, index: PartitionId, lines: &[String]) -> Result<ProduceRequest, String> {
        let now = self.clock.now().wall;
        let mut batch = BatchBuilder::new(Compression::default());
        for line in lines {
            let record = NewRecord { value: Some(line.as_bytes()), ..NewRecord::at(now) };
            batch.push(record).map_err(|error| error.to_string())?;
        }
        let batch = batch.build().map_err(|error| error.to_string())?;
        let data = PartitionProduceData::default().with_index(index.0).with_records(Some(batch));
        let name = TopicName(StrBytes::from_string(self.name.to_owned()));
        let topic = TopicProduceData::default().with_name(name).with_partition_data(vec![data]);
        let millis = i32::try_from(PRODUCE_TIMEOUT.as_millis()).unwrap_or(i32::MAX);
        Ok(ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(millis)
            .with_topic_data(vec![topic]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::platform::clock::ManualClock;

    #[test]
    fn lost_lines_stay_unreported_until_a_write_succeeds() {
        let clock: Clock = Arc::new(ManualClock::default());
        let (lines, lost) = (mpsc::channel(1).1, Arc::new(AtomicU64::new(5)));
        let mut writer = AuditWriter::new(OpenSink::Stderr, lines, lost, (NodeId(0), &clock));
        writer.record_write(Err("the disk is full".to_owned()), 2, 5);
        assert_eq!((writer.lost.load(Ordering::Relaxed), writer.lost_reported), (7, 0));
        writer.record_write(Ok(()), 1, 7);
        assert_eq!((writer.lost.load(Ordering::Relaxed), writer.lost_reported), (7, 7));
    }
}
