//! The clients that record a history: which of them run, their topics, and the brokers' settings for them.
//!
//! The scenario decides where and when they run, and `check` checks the history.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};

use crate::client::{Connection, text};
use crate::exactly_once::{CommittedReaderTask, CopierTask};
use crate::fetch_session::SessionReader;
use crate::group_members::{self, GroupProtocol, SECOND_TOPIC};
use crate::groups::MemberTask;
use crate::history::{History, Kind, Op};
use crate::multi_topic::{Api, MultiTopicReader};
use crate::random::Random;
use crate::share_groups::{LOCK_MILLIS, ShareConsumerTask, ShareGroupConfig};
use crate::transactions::Protocol;
use crate::workload::{ProducerTask, ReaderTask, Replays, Retention, Workload, final_read};

pub(crate) const TOPIC: &str = "log";
/// An additional compacted topic, in scenarios that delete old records.
const COMPACTED_TOPIC: &str = "table";
/// An additional tiered topic with size-based retention. The main topic keeps everything.
const RECENT_TOPIC: &str = "recent";
/// Its `retention.bytes` and `local.retention.bytes`.
const RECENT_BYTES: u64 = 48_000;
const RECENT_LOCAL_BYTES: u64 = 24_000;
/// The topic to which transactions copy the main topic.
pub(crate) const OUTPUT_TOPIC: &str = "copies";
pub(crate) const PARTITIONS: i32 = 2;

/// A client's name, and its work, which ends some time after [`Workload::finish`].
pub(crate) type Client = (String, Pin<Box<dyn Future<Output = ()>>>);

/// What runs beside two producers and a reader for each partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Applications {
    /// The replication factor of their topics and of the internal ones.
    pub replicas: i32,
    /// A consumer group commits offsets.
    pub groups: bool,
    /// The protocol of that group, unless it is the classic one.
    pub group_protocol: Option<GroupProtocol>,
    /// Transactions copy the main topic, and commit their offsets.
    pub transactions: bool,
    /// A share group consumes the main topic.
    pub share_group: bool,
    /// A share consumer reads all topics at once.
    pub multi_topic_share: bool,
    pub tiered_storage: bool,
    /// One topic has retention by size, and another is compacted.
    pub deletes_old_records: bool,
    pub replays: Replays,
    /// The range from which each producer draws its longest pause.
    pub pause_millis: (u64, u64),
}

impl Applications {
    /// Only the producers and readers.
    pub(crate) const fn new(replicas: i32) -> Self {
        Self {
            replicas,
            groups: false,
            group_protocol: None,
            transactions: false,
            share_group: false,
            multi_topic_share: false,
            tiered_storage: false,
            deletes_old_records: false,
            replays: Replays::Never,
            pause_millis: (1, 120),
        }
    }

    /// The topics with producers. The first is the main one.
    pub(crate) fn workloads(self, history: History, nodes: Vec<i32>) -> Vec<Workload> {
        let mut workload = Workload::new(history, nodes, TOPIC, PARTITIONS);
        (workload.replays, workload.tiered) = (self.replays, self.tiered_storage);
        match self {
            Self { deletes_old_records: true, .. } => cleanup_workloads(&workload),
            Self { tiered_storage: true, transactions: false, .. } => tiered_workloads(&workload),
            _ => vec![workload],
        }
    }

    /// Short timeouts and locks, frequent snapshots and pruning of the share state, and an auto-created dead
    /// letter topic.
    pub(crate) fn settings(self) -> Vec<String> {
        let replicas = self.replicas;
        let mut settings = format!(
            "offsets.topic.num.partitions=2 offsets.topic.replication.factor={replicas}
             group.min.session.timeout.ms=100 group.initial.rebalance.delay.ms=100"
        );
        settings.extend(self.group_protocol.map(GroupProtocol::settings));
        if self.transactions {
            settings += " transaction.state.log.num.partitions=2";
        }
        if self.deletes_old_records {
            settings += " log.retention.check.interval.ms=300 log.cleaner.backoff.ms=300
                replica.lag.time.max.ms=1000";
        }
        if self.tiered_storage {
            settings +=
                " log.retention.check.interval.ms=300 remote.log.manager.task.interval.ms=100
                remote.log.manager.task.retry.backoff.ms=50
                remote.log.manager.task.retry.backoff.max.ms=500";
        }
        if self.share_group || self.multi_topic_share {
            // Clocks jump by hours, and a dead letter has the timestamp of the broker that wrote it.
            settings += &format!(
                " share.coordinator.state.topic.num.partitions=2
                 share.coordinator.state.topic.replication.factor={replicas}
                 share.coordinator.state.topic.min.isr=1
                 share.coordinator.snapshot.update.records.per.snapshot=5
                 share.coordinator.state.topic.prune.interval.ms=800
                 group.share.min.record.lock.duration.ms={LOCK_MILLIS}
                 group.share.record.lock.duration.ms={LOCK_MILLIS}
                 group.share.initialize.retry.interval.ms=1000
                 errors.deadletterqueue.auto.create.topics.enable=true
                 log.message.timestamp.after.max.ms={} default.replication.factor={replicas}",
                i64::MAX
            );
        }
        settings.split_whitespace().map(str::to_owned).collect()
    }

    pub(crate) fn clients(self, workloads: &[Workload], random: &mut Random) -> Vec<Client> {
        let mut clients = Vec::new();
        let keeps_all = self.deletes_old_records
            || self.transactions
            || self.share_group
            || self.tiered_storage;
        let deletes = random.one_in(2) && !keeps_all;
        for (workload, partition) in partitions(workloads) {
            clients.extend([0, 1].map(|number| self.producer(workload, partition, number, random)));
            let name = format!("r{}", name_suffix(workload, partition));
            let reader = ReaderTask {
                workload: workload.clone(),
                name: name.clone(),
                partition,
                random: random.split(),
                reads_followers: self.replicas > 1,
                deletes,
            };
            clients.push((name, Box::pin(reader.run())));
        }
        let apis = [
            (workloads.len() > 1, Api::Fetch, "m0"),
            (self.multi_topic_share, Api::ShareFetch, "m1"),
        ];
        for (_, api, name) in apis.into_iter().filter(|(runs, ..)| *runs) {
            let (workloads, name) = (workloads.to_vec(), name.to_owned());
            let reader =
                MultiTopicReader { workloads, name: name.clone(), api, random: random.split() };
            clients.push((name, Box::pin(reader.run())));
        }
        let name = "f0".to_owned();
        let reader = SessionReader {
            workloads: workloads.to_vec(),
            name: name.clone(),
            random: random.split(),
        };
        clients.push((name, Box::pin(reader.run())));
        let Some(workload) = workloads.first() else { return clients };
        if self.groups {
            clients.extend(self.group_members(workload, random));
        }
        if self.transactions {
            clients.extend(self.copiers(workload, random));
        }
        if self.share_group {
            clients.extend(share_consumers(workload, random));
        }
        clients
    }

    fn group_members(self, workload: &Workload, random: &mut Random) -> Vec<Client> {
        let Some(protocol) = self.group_protocol else {
            return classic_members(workload, random).into();
        };
        let mut clients =
            Vec::from(group_members::clients(protocol, workload, self.factor(), random));
        // The coordinator creates the topics of a streams application.
        if !matches!(protocol, GroupProtocol::Streams { .. }) {
            let second = workload.for_topic(SECOND_TOPIC, PARTITIONS, Retention::Unlimited);
            let mut random = random.split();
            let create = async move { create_topic(&second, self.factor(), &mut random).await };
            clients.push(("admin".to_owned(), Box::pin(create)));
        }
        if random.one_in(2) {
            let compact = compact_offsets_topic(workload.clone(), random.split());
            clients.push(("compactor".to_owned(), Box::pin(compact)));
        }
        clients
    }

    /// A partition's first producer also does the final read.
    fn producer(
        self,
        workload: &Workload,
        partition: i32,
        number: i32,
        random: &mut Random,
    ) -> Client {
        let name = format!("w{number}p{}", name_suffix(workload, partition));
        let pause_millis = random.between(self.pause_millis.0..self.pause_millis.1);
        let producer = ProducerTask {
            workload: workload.clone(),
            name: name.clone(),
            partition,
            random: random.split(),
            pause_millis,
        };
        workload.producer_started();
        let (workload, mut random) = (workload.clone(), random.split());
        let work = async move {
            create_topic(&workload, self.factor(), &mut random).await;
            producer.run().await;
            if number == 0 {
                final_read(&workload, partition, random).await;
            }
        };
        (name, Box::pin(work))
    }

    /// Two copiers per input partition, which share a transactional id, and one reader per output partition.
    fn copiers(self, input: &Workload, random: &mut Random) -> Vec<Client> {
        let mut clients = Vec::<Client>::new();
        let output = input.for_topic(OUTPUT_TOPIC, PARTITIONS, Retention::Unlimited);
        for partition in 0..PARTITIONS {
            // Protocol v1 uses one epoch for many transactions, so a replayed request could end the next one.
            let uses_v1 = self.replays == Replays::Never && random.one_in(3);
            let protocol = if uses_v1 { Protocol::V1 } else { Protocol::V2 };
            for number in 0..2 {
                let name = format!("c{number}p{partition}");
                let copier = CopierTask {
                    input: input.clone(),
                    output: output.clone(),
                    partition,
                    name: name.clone(),
                    id: format!("copy-{partition}"),
                    group: Arc::from("copiers"),
                    protocol,
                    random: random.split(),
                };
                output.producer_started();
                let (workload, mut random) = (output.clone(), random.split());
                let work = async move {
                    create_topic(&workload, self.factor(), &mut random).await;
                    copier.run().await;
                };
                clients.push((name, Box::pin(work)));
            }
            let name = format!("s{partition}");
            let (workload, random) = (output.clone(), random.split());
            let reader = CommittedReaderTask { workload, partition, name: name.clone(), random };
            clients.push((name, Box::pin(reader.run())));
        }
        clients
    }

    fn factor(self) -> i16 {
        i16::try_from(self.replicas).unwrap_or(1)
    }
}

/// Gives `__consumer_offsets` small segments once it exists, so that coordinators load compacted logs.
async fn compact_offsets_topic(workload: Workload, mut random: Random) {
    const TOPIC_RESOURCE: i8 = 2;
    const TIMEOUT: Duration = Duration::from_secs(2);
    let configs = [("internal.segment.bytes", "6000"), ("min.cleanable.dirty.ratio", "0.01")].map(
        |(key, value)| {
            AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)))
        },
    );
    let resource = AlterConfigsResource::default()
        .with_resource_type(TOPIC_RESOURCE)
        .with_resource_name(text("__consumer_offsets"))
        .with_configs(configs.into());
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    loop {
        let node = random.pick(&workload.nodes()).copied().unwrap_or(1);
        let altered = async {
            Connection::open(&Workload::host(node), TIMEOUT).await?.call(1, &request, TIMEOUT).await
        };
        if altered.await.is_ok_and(|all| all.responses.iter().any(|one| one.error_code == 0)) {
            return;
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
        workload.rest().await;
    }
}

fn classic_members(workload: &Workload, random: &mut Random) -> [Client; 2] {
    [0, 1].map(|number| -> Client {
        let name = format!("g{number}");
        let member = MemberTask {
            workload: workload.clone(),
            group: Arc::from("group"),
            name: name.clone(),
            random: random.split(),
        };
        (name, Box::pin(member.run()))
    })
}

/// Three members of a share group.
fn share_consumers(workload: &Workload, random: &mut Random) -> [Client; 3] {
    let config = ShareGroupConfig::random(random);
    let (topic, deliveries_max) = (workload.topic.to_string(), config.deliveries_max);
    let op = Op::ShareConfig {
        topic,
        lock_millis: LOCK_MILLIS,
        deliveries_max,
        backoff_millis: config.backoff_millis,
    };
    workload.history.record("run", Kind::Info, op);
    [0, 1, 2].map(|number| -> Client {
        let name = format!("q{number}");
        let worker = ShareConsumerTask {
            workload: workload.clone(),
            name: name.clone(),
            config,
            random: random.split(),
            reads_dead_letters: number == 0,
        };
        (name, Box::pin(worker.run()))
    })
}

pub(crate) fn partitions(workloads: &[Workload]) -> impl Iterator<Item = (&Workload, i32)> {
    workloads
        .iter()
        .flat_map(|workload| (0..workload.partitions).map(move |partition| (workload, partition)))
}

/// A partition as part of a client's name.
fn name_suffix(workload: &Workload, partition: i32) -> String {
    let prefix = match &*workload.topic {
        TOPIC => "",
        RECENT_TOPIC => "n",
        _ => "t",
    };
    format!("{prefix}{partition}")
}

/// Two topics that delete old records: one by size, one by compaction.
fn cleanup_workloads(workload: &Workload) -> Vec<Workload> {
    for partition in 0..PARTITIONS {
        // Retention may delete anything.
        let (topic, before) = (TOPIC.to_owned(), i64::MAX);
        let op = Op::DeleteRecords { topic, partition, before };
        workload.history.record("retention", Kind::Invoke, op);
    }
    workload.history.record(
        "cleaner",
        Kind::Info,
        Op::Compacted { topic: COMPACTED_TOPIC.to_owned() },
    );
    vec![
        workload.for_topic(TOPIC, PARTITIONS, Retention::BySize),
        workload.for_topic(COMPACTED_TOPIC, 1, Retention::Compact),
    ]
}

/// Two tiered topics: one keeps everything, and one deletes old records from both tiers.
fn tiered_workloads(workload: &Workload) -> Vec<Workload> {
    let (topic, bytes) = (RECENT_TOPIC.to_owned(), RECENT_BYTES);
    workload.history.record(
        "retention",
        Kind::Info,
        Op::RetentionBytes { topic: topic.clone(), bytes },
    );
    let op = Op::DeleteRecords { topic, partition: 0, before: i64::MAX };
    workload.history.record("retention", Kind::Invoke, op);
    vec![workload.clone(), workload.for_topic(RECENT_TOPIC, 1, Retention::BySize)]
}

/// Creates the topic unless another client already has.
pub(crate) async fn create_topic(workload: &Workload, replicas: i16, random: &mut Random) {
    let mut configs = vec![
        ("internal.segment.bytes", "6000".to_owned()),
        ("index.interval.bytes", "512".to_owned()),
        // Clocks jump by hours.
        ("message.timestamp.after.max.ms", i64::MAX.to_string()),
    ];
    if workload.tiered {
        configs.push(("remote.storage.enable", "true".to_owned()));
        // When the clocks jump by a day, all uploaded segments are deleted locally.
        configs.push(("local.retention.ms", "3600000".to_owned()));
    }
    match workload.retention {
        Retention::Unlimited if workload.tiered => {
            configs.push(("local.retention.bytes", "9000".to_owned()))
        }
        Retention::Unlimited => {}
        Retention::BySize if workload.tiered => {
            configs.push(("retention.bytes", RECENT_BYTES.to_string()));
            configs.push(("local.retention.bytes", RECENT_LOCAL_BYTES.to_string()));
        }
        Retention::BySize => configs.push(("retention.bytes", "12000".to_owned())),
        Retention::Compact => {
            configs.push(("cleanup.policy", "compact".to_owned()));
            configs.push(("min.cleanable.dirty.ratio", "0.01".to_owned()));
        }
    }
    loop {
        let node = random.pick(&workload.nodes()).copied().unwrap_or(1);
        let created = async {
            let mut connection =
                Connection::open(&Workload::host(node), Duration::from_secs(2)).await?;
            connection
                .create_topic(&workload.topic, (workload.partitions, replicas), &configs)
                .await
        };
        match created.await {
            Ok(code) if matches!(code.code(), 0 | 36) => return,
            _ => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
}
