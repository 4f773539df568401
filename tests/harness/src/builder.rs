//! The builder of a test cluster: topics, settings, data location and random seed.
//!
//! It adds defaults that suit tests to the broker's own. Each is an ordinary setting; the builder changes no
//! broker logic.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ottla_broker::clock::{Clock, Sleep, SystemClock, TimeSource};
use ottla_broker::host::{Host, loopback};
use ottla_broker::{BrokerOptions, StartError, Storage};
use ottla_config::loader::{self, Sources};
use ottla_protocol::model::{MonoTime, Now, Timestamp};
use ottla_storage::fs::FileSystem;
use ottla_testkit::disk::TestDisk;
use ottla_testkit::{ReservedPorts, embedded_cluster};
use tempfile::TempDir;

use crate::cluster::TestCluster;
use crate::error::HarnessError;

/// Settings that differ from production, each because tests would wait or idle otherwise.
const DEFAULTS: [(&str, &str); 7] = [
    // No HTTP listener unless the test configures one.
    ("ottla.http.listener", ""),
    // A test may run another registry against the cluster.
    ("ottla.schema.registry.takeover", "first-write"),
    // Kafka waits three seconds for more members. Test wrappers in every language turn that off.
    ("group.initial.rebalance.delay.ms", "0"),
    // Replicas and leaders stay where the test put them.
    ("ottla.balance", "off"),
    ("group.min.session.timeout.ms", "100"),
    ("offsets.topic.num.partitions", "1"),
    ("offsets.topic.replication.factor", "1"),
];

/// Only Linux can reserve a port for a broker. Elsewhere another process may take it first.
const BIND_RETRIES: usize = if cfg!(target_os = "linux") { 0 } else { 4 };

/// Where the brokers store their files.
#[derive(Debug)]
enum DataLocation {
    Memory,
    Temporary,
    Directory(PathBuf),
    Custom(Arc<dyn FileSystem>, Vec<PathBuf>),
}

/// A topic to create while the cluster starts.
#[derive(Debug, Clone)]
pub struct TopicBuilder {
    pub(crate) name: String,
    pub(crate) partitions: i32,
    pub(crate) replicas: i16,
    pub(crate) configs: Vec<(String, String)>,
    pub(crate) keep: bool,
}

impl TopicBuilder {
    pub(crate) fn new(name: &str) -> Self {
        Self { name: name.to_owned(), partitions: 1, replicas: 1, configs: Vec::new(), keep: false }
    }

    /// Leaves an existing topic unchanged instead of failing.
    #[must_use]
    pub fn keep(mut self) -> Self {
        self.keep = true;
        self
    }

    /// Sets the number of partitions. The default is 1.
    #[must_use]
    pub fn partitions(mut self, partitions: i32) -> Self {
        self.partitions = partitions;
        self
    }

    /// Sets the replication factor. The default is 1.
    #[must_use]
    pub fn replicas(mut self, replicas: i16) -> Self {
        self.replicas = replicas;
        self
    }

    /// Sets a topic config by its Kafka name.
    #[must_use]
    pub fn config(mut self, key: &str, value: &str) -> Self {
        self.configs.push((key.to_owned(), value.to_owned()));
        self
    }

    /// Keeps the newest record of each key (`cleanup.policy=compact`).
    #[must_use]
    pub fn compacted(self) -> Self {
        self.config("cleanup.policy", "compact")
    }
}

/// Builds a [`TestCluster`]. By default the cluster is in memory and has no topics.
#[derive(Debug)]
pub struct Builder {
    topics: Vec<TopicBuilder>,
    files: Vec<PathBuf>,
    settings: Vec<String>,
    /// Per-broker settings by node id, applied after the common ones.
    node_settings: Vec<(u16, String)>,
    location: DataLocation,
    seed: Option<u64>,
    brokers: u16,
    /// The node id of a broker whose clock is ahead, and by how much.
    clock_skew: Option<(u16, Duration)>,
    /// `None` means the system clock.
    clock: Option<Clock>,
}

impl Builder {
    pub(crate) fn new() -> Self {
        let location = DataLocation::Memory;
        Self {
            topics: Vec::new(),
            files: Vec::new(),
            settings: Vec::new(),
            node_settings: Vec::new(),
            location,
            seed: None,
            brokers: 1,
            clock_skew: None,
            clock: None,
        }
    }

    /// Sets the number of brokers in the cluster. Node ids start at 1, and each broker has its own data.
    #[must_use]
    pub fn brokers(mut self, brokers: u16) -> Self {
        self.brokers = brokers.max(1);
        self
    }

    /// Adds a topic. It exists and has leaders when the cluster is ready.
    #[must_use]
    pub fn topic(self, name: &str, partitions: i32) -> Self {
        self.topic_with(name, |topic| topic.partitions(partitions))
    }

    /// Adds a topic with custom settings.
    #[must_use]
    pub fn topic_with(
        mut self,
        name: &str,
        make: impl FnOnce(TopicBuilder) -> TopicBuilder,
    ) -> Self {
        self.topics.push(make(TopicBuilder::new(name)));
        self
    }

    /// Applies a file or directory of `ottla apply` before the cluster is ready, as `ottla dev --apply` does.
    #[must_use]
    pub fn apply(mut self, path: impl Into<PathBuf>) -> Self {
        self.files.push(path.into());
        self
    }

    /// Sets a broker config by its Kafka name, like `ottla serve --set`. The last value for a key wins.
    #[must_use]
    pub fn config(mut self, key: &str, value: &str) -> Self {
        self.settings.push(format!("{key}={value}"));
        self
    }

    /// Sets a config on the broker with this node id.
    #[must_use]
    pub fn config_of(mut self, node: u16, key: &str, value: &str) -> Self {
        self.node_settings.push((node, format!("{key}={value}")));
        self
    }

    /// Keeps logs in memory; the default.
    #[must_use]
    pub fn memory(mut self) -> Self {
        self.location = DataLocation::Memory;
        self
    }

    /// Keeps logs in a temporary directory that is deleted with the cluster. After a panic the directory is
    /// kept and its path is printed.
    #[must_use]
    pub fn disk(mut self) -> Self {
        self.location = DataLocation::Temporary;
        self
    }

    /// Keeps logs in the given directory, which is not deleted afterwards.
    #[must_use]
    pub fn data_dir(mut self, directory: &Path) -> Self {
        self.location = DataLocation::Directory(directory.to_owned());
        self
    }

    /// Keeps logs in these directories of a custom file system, such as a simulated disk. With several
    /// brokers, each gets a subdirectory in every one.
    #[must_use]
    pub fn file_system(mut self, fs: Arc<dyn FileSystem>, log_dirs: &[&str]) -> Self {
        self.location = DataLocation::Custom(fs, log_dirs.iter().map(PathBuf::from).collect());
        self
    }

    /// Seeds the brokers' random values: topic ids, member ids and the cluster id.
    #[must_use]
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = Some(seed);
        self
    }

    /// Sets the wall clock of one broker ahead of the others'.
    #[must_use]
    pub fn clock_ahead(mut self, node: u16, by: Duration) -> Self {
        self.clock_skew = Some((node, by));
        self
    }

    /// Replaces the system clock, for example with one that the test advances.
    #[must_use]
    pub fn clock(mut self, clock: Clock) -> Self {
        self.clock = Some(clock);
        self
    }

    /// Starts the cluster and waits until it is ready.
    ///
    /// # Errors
    /// A setting or topic is rejected, or a broker fails to start.
    pub async fn start(self) -> Result<TestCluster, HarnessError> {
        let mut retries = std::iter::repeat_n((), BIND_RETRIES);
        loop {
            match TestCluster::launch(self.plan()?).await {
                Err(HarnessError::Start(StartError::Bind { .. }))
                    if self.brokers > 1 && retries.next().is_some() => {}
                done => return done,
            }
        }
    }

    /// As [`Builder::start`], for code without an async runtime.
    ///
    /// # Errors
    /// As [`Builder::start`].
    pub fn start_blocking(self) -> Result<crate::blocking::TestCluster, HarnessError> {
        crate::blocking::TestCluster::launch(self)
    }

    fn plan(&self) -> Result<LaunchPlan, HarnessError> {
        let (temporary, directories) = match &self.location {
            DataLocation::Memory => (None, vec![PathBuf::from("/ottla")]),
            DataLocation::Directory(path) => (None, vec![path.clone()]),
            DataLocation::Custom(_, directories) => (None, directories.clone()),
            DataLocation::Temporary => {
                let temporary = tempfile::Builder::new().prefix("ottla-test-").tempdir()?;
                let path = temporary.path().to_owned();
                (Some(temporary), vec![path])
            }
        };
        let mut ports = ReservedPorts::default();
        let controllers = (0..self.brokers)
            .filter(|_| self.brokers > 1)
            .map(|_| Ok(SocketAddr::new(loopback(), ports.reserve()?)))
            .collect::<std::io::Result<Vec<_>>>()?;
        let mut options = (1..=self.brokers)
            .map(|node| self.options(node, &directories, &controllers))
            .collect::<Result<Vec<_>, _>>()?;
        let disks = match &self.location {
            DataLocation::Custom(..) => Vec::new(),
            _ => options.iter_mut().map(embedded_cluster::attach_test_disk).collect(),
        };
        let (topics, files) = (self.topics.clone(), self.files.clone());
        Ok(LaunchPlan { options, disks, topics, files, temporary, ports })
    }

    fn options(
        &self,
        node: u16,
        directories: &[PathBuf],
        controllers: &[SocketAddr],
    ) -> Result<BrokerOptions, HarnessError> {
        let storage = match &self.location {
            DataLocation::Custom(fs, _) => Storage::Custom(Arc::clone(fs)),
            DataLocation::Memory => Storage::Memory,
            DataLocation::Directory(_) | DataLocation::Temporary => Storage::Disk,
        };
        let mut settings: Vec<String> =
            DEFAULTS.iter().map(|(key, value)| format!("{key}={value}")).collect();
        let any_port = SocketAddr::new(loopback(), 0);
        settings.push(format!("listeners=PLAINTEXT://{any_port}"));
        settings.push(format!("ottla.schema.registry.listener={any_port}"));
        settings.push(format!("ottla.rest.listener={any_port}"));
        if matches!(storage, Storage::Disk) {
            // How full the host's disk is must not decide a test.
            settings.push("ottla.balance.disk.percent=100".to_owned());
        }
        let mut directories = directories.to_vec();
        if let Some(own) = controllers.get(usize::from(node) - 1) {
            directories.iter_mut().for_each(|path| path.push(node.to_string()));
            let voters: Vec<String> = (1..)
                .zip(controllers)
                .map(|(id, address): (u16, _)| format!("{id}@{address}"))
                .collect();
            settings.extend([
                format!("node.id={node}"),
                format!("listeners=PLAINTEXT://{any_port},CONTROLLER://{own}"),
                "controller.listener.names=CONTROLLER".to_owned(),
                "ottla.cluster.allow.unauthenticated=true".to_owned(),
                format!("controller.quorum.voters={}", voters.join(",")),
                "offsets.topic.replication.factor=3".to_owned(),
            ]);
        }
        let directories: Vec<_> =
            directories.iter().map(|path| path.display().to_string()).collect();
        settings.push(format!("log.dirs={}", directories.join(",")));
        settings.extend(self.settings.clone());
        let own = self.node_settings.iter().filter(|(id, _)| *id == node);
        settings.extend(own.map(|(_, setting)| setting.clone()));
        let loaded = loader::load(&Sources { settings, ..Sources::default() })?;
        Ok(BrokerOptions {
            config: loaded.layers(),
            storage,
            seed: self.seed.map(|seed| seed.wrapping_add(u64::from(node) << 32)),
            clock: self
                .clock_skew
                .filter(|(id, _)| *id == node)
                .map(|(_, by)| SkewedClock::clock(by))
                .or_else(|| self.clock.clone()),
            host: Host::System,
            log_filter: None,
        })
    }
}

/// The system clock, with the wall time moved ahead by some milliseconds.
#[derive(Debug)]
struct SkewedClock(Clock, i64);

impl SkewedClock {
    fn clock(by: Duration) -> Clock {
        let millis = i64::try_from(by.as_millis()).unwrap_or(i64::MAX);
        Arc::new(Self(SystemClock::shared(), millis))
    }
}

impl TimeSource for SkewedClock {
    fn now(&self) -> Now {
        let now = self.0.now();
        Now { wall: Timestamp(now.wall.0.saturating_add(self.1)), ..now }
    }

    fn sleep_until(&self, deadline: MonoTime) -> Sleep {
        self.0.sleep_until(deadline)
    }
}

/// Everything needed to start and restart a cluster.
#[derive(Debug)]
pub(crate) struct LaunchPlan {
    /// One per broker.
    pub(crate) options: Vec<BrokerOptions>,
    /// One per broker. Empty with a custom file system.
    pub(crate) disks: Vec<Arc<TestDisk>>,
    pub(crate) topics: Vec<TopicBuilder>,
    pub(crate) files: Vec<PathBuf>,
    pub(crate) temporary: Option<TempDir>,
    /// Those of the controllers, until the nodes have reserved them too.
    pub(crate) ports: ReservedPorts,
}
