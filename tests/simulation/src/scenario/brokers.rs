//! Whole brokers, one or more, with idempotent producers, readers and groups.
//!
//! Owns: the brokers' settings and their clients. Never: how it is judged.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_broker::host::Host;
use ottla_broker::{Broker, BrokerOptions, Storage};
use ottla_config::loader::{self, Sources};
use turmoil::{Builder, Sim};

use super::lasting::{self, Fault};
use super::restore::{self, Loss};
use super::tiers::Lookout;
use super::{Outcome, Plan, Tally, replicas};
use crate::check::Violation;
use crate::churn::{Churn, ChurnTask};
use crate::client::{Connection, PORT};
use crate::copying::{CommittedReaderTask, CopierTask};
use crate::disk::{HostDisk, Survival};
use crate::faults::{Menu, Nemesis, Node, Rhythm};
use crate::firewall::Firewall;
use crate::groups::MemberTask;
use crate::history::{History, Kind, Op};
use crate::multi_topic::{Api, MultiTopicReader};
use crate::network::Turmoil;
use crate::objects::Bucket;
use crate::queues::{self, WorkerTask};
use crate::random::Random;
use crate::transactions::Protocol;
use crate::workload::{Desk, Keeps, ProducerTask, ReaderTask, Repeats, final_read};
use crate::world::{self, HostClock, WallSkew};

const TOPIC: &str = "log";
/// Beside it where old records go: one that is compacted.
const TABLE: &str = "table";
/// Beside one with a second tier that keeps everything: one that does not.
const RECENT: &str = "recent";
/// What it keeps in both tiers, and on a disk.
const RECENT_BYTES: u64 = 48_000;
const RECENT_LOCAL_BYTES: u64 = 24_000;
/// What transactions make of the log.
const COPIES: &str = "copies";
const PARTITIONS: i32 = 2;
const CONTROLLER_PORT: u16 = 9093;
/// After everything is done replicas must be equal this much later.
const EQUAL_WITHIN: u64 = 6_000;
/// `ottla.remote.copy.max.lag.ms` of a cluster that is going to be lost.
pub(super) const UPLOAD_BOUND_MILLIS: u64 = 1_500;

/// What runs.
#[derive(Clone, Copy, Debug)]
pub struct Layout {
    pub brokers: i32,
    /// A consumer group commits offsets.
    pub groups: bool,
    /// A bit of a log rots. Where there is one replica its clients may wait for ever, but no offset
    /// may become another record's.
    pub rot: bool,
    pub survival: Survival,
    pub churn: Churn,
    pub rhythm: Rhythm,
    pub repeats: Repeats,
    /// Topics lose old records, so that a replica that was away gets the log, not its entries.
    pub shrinks: bool,
    /// One of the hosts goes down early and never comes back.
    pub one_goes: bool,
    /// The log is copied by transactions.
    pub transactions: bool,
    /// A share group works the log off.
    pub queue: bool,
    /// Topics have a second tier.
    pub tiered: bool,
    /// Producers hardly pause, and every leader spares a follower where it can.
    pub spares: bool,
    /// A share consumer reads all topics at once.
    pub shares_topics: bool,
    /// The cluster is lost and restored, instead of all other faults.
    pub loss: Option<Loss>,
    /// One fault lasts, instead of all others.
    pub lasting: Option<Fault>,
}

impl Layout {
    /// Brokers with groups, whose disks keep all or nothing of what was not synced.
    #[must_use]
    pub const fn of(brokers: i32) -> Self {
        Self {
            brokers,
            groups: true,
            rot: false,
            survival: Survival::AllOrNothing,
            churn: Churn::Nothing,
            rhythm: Rhythm::Mixed,
            repeats: Repeats::Never,
            shrinks: false,
            one_goes: false,
            transactions: false,
            queue: false,
            tiered: false,
            spares: false,
            shares_topics: false,
            loss: None,
            lasting: None,
        }
    }

    /// After the faults everything must be done within this time. Without one of the hosts the others depend
    /// on links that a cut has left dead, which they give up after five seconds; copiers are far behind those
    /// whose records they copy.
    const fn healed_within(self) -> u64 {
        if self.transactions {
            60_000
        } else if self.one_goes || self.queue || self.tiered {
            40_000
        } else {
            20_000
        }
    }

    /// The first three may vote on the metadata from the beginning.
    const fn voters(self) -> i32 {
        if self.brokers < 3 { self.brokers } else { 3 }
    }
}

/// What a broker's host is made of; a restart gets the same.
#[derive(Clone, Debug)]
pub(super) struct Machine {
    pub(super) id: i32,
    /// The id of its cluster's first broker.
    first: i32,
    layout: Layout,
    pub(super) disk: HostDisk,
    skew: WallSkew,
    pub(super) halted: Arc<AtomicBool>,
    pub(super) firewall: Firewall,
    history: History,
    seed: u64,
    bucket: Option<Bucket>,
}

impl Machine {
    pub(super) fn new(
        (first, id): (i32, i32),
        layout: Layout,
        plan: &Plan,
        bucket: Option<&Bucket>,
        random: &mut Random,
    ) -> Self {
        Self {
            id,
            first,
            layout,
            disk: HostDisk::new(random, layout.survival),
            skew: WallSkew::default(),
            halted: Arc::default(),
            firewall: Firewall::default(),
            history: plan.history.clone(),
            seed: random.next(),
            bucket: bucket.cloned(),
        }
    }
}

/// Runs one seed.
#[must_use]
pub fn run(plan: &Plan, layout: Layout) -> Outcome {
    if let Some(loss) = layout.loss {
        return restore::run(plan, layout, loss);
    }
    if let Some(fault) = layout.lasting {
        return lasting::run(plan, layout, fault);
    }
    let mut random = Random::new(plan.seed);
    let mut sim = network(plan, Duration::from_millis(1));
    let mut nodes = Vec::new();
    let bucket = layout.tiered.then(|| Bucket::new(&mut random));
    for id in 1..=layout.brokers {
        let node = Node::new(id, &mut random, layout.survival);
        let machine = Machine {
            id,
            first: 1,
            layout,
            disk: node.disk.clone(),
            skew: node.skew.clone(),
            halted: Arc::clone(&node.halted),
            firewall: node.firewall.clone(),
            history: plan.history.clone(),
            seed: random.next(),
            bucket: bucket.clone(),
        };
        sim.host(node.name.clone(), move || serve(machine.clone()));
        nodes.push(node);
    }
    let disks: Vec<HostDisk> = nodes.iter().map(|node| node.disk.clone()).collect();
    let ids = (1..=layout.brokers).collect();
    let mut desk = Desk::new(plan.history.clone(), ids, TOPIC, PARTITIONS);
    (desk.repeats, desk.tiered) = (layout.repeats, layout.tiered);
    let desks = match layout {
        Layout { shrinks: true, .. } => shrinking(&desk),
        Layout { tiered: true, transactions: false, one_goes: false, .. } => tiered(&desk),
        _ => vec![desk.clone()],
    };
    let gone = layout.one_goes.then(|| random.pick(&desk.nodes).copied()).flatten();
    let done = Rc::new(Cell::new(0));
    let clients = clients(&mut sim, &desks, &mut random, (layout, gone, &done));
    let total = clients.len();
    let rot = layout.rot.then(|| rotting(layout, &mut random).to_owned());
    let rhythm = layout.rhythm;
    let holds = layout.queue || layout.tiered;
    let menu = Menu { disks: true, clocks: true, clients, rot, rhythm, holds, written: COPIES };
    if layout.rot && layout.brokers == 1 {
        plan.history.rotten(TOPIC, 0);
    }
    let mut nemesis = Nemesis::new(nodes, random.split(), menu, plan.history.clone());
    nemesis.gone = gone.and_then(|id| usize::try_from(id - 1).ok());
    nemesis.bucket = bucket.clone();
    let mut lookout = bucket.map(|bucket| Lookout::new(&desk, &disks, &bucket));
    let (within, trouble) = (layout.healed_within(), (&mut nemesis, lookout.as_mut()));
    let mut extra = drive(&mut sim, (plan, within), &desk, trouble, || done.get() == total);
    if layout.rot && layout.brokers == 1 {
        extra.retain(|violation| violation.check != "liveness");
    }
    if extra.is_empty() && layout.brokers > 1 {
        let mut stay = disks.clone();
        nemesis.gone.map(|index| stay.remove(index));
        extra = equal(&mut sim, &desks, &stay);
    }
    extra.extend(world::panics());
    let shipped = disks.iter().map(HostDisk::shipped).sum();
    let disks = disks.iter().map(|disk| disk.sim().trace_hash()).collect();
    let (crashes, faults) = (nemesis.crashes, nemesis.faults);
    Outcome::of(plan, Tally { crashes, faults, shipped, disks, extra })
}

/// Whose log rots: that of a broker's own records, too, where others have them.
fn rotting(layout: Layout, random: &mut Random) -> &'static str {
    const REPLICATED: [&str; 4] = [TOPIC, TOPIC, "__consumer_offsets", "__cluster_metadata"];
    let any = if layout.brokers > 1 { random.pick(&REPLICATED) } else { None };
    any.copied().unwrap_or(TOPIC)
}

/// Topics that lose old records: one by size, one that is compacted.
fn shrinking(desk: &Desk) -> Vec<Desk> {
    for partition in 0..PARTITIONS {
        // Retention may delete anything.
        let (topic, before) = (TOPIC.to_owned(), i64::MAX);
        let op = Op::DeleteRecords { topic, partition, before };
        desk.history.record("retention", Kind::Invoke, op);
    }
    desk.history.record("cleaner", Kind::Info, Op::Compacted { topic: TABLE.to_owned() });
    vec![desk.beside(TOPIC, PARTITIONS, Keeps::Newest), desk.beside(TABLE, 1, Keeps::Latest)]
}

/// Topics with a second tier: one that keeps everything, and one that loses old records from both.
fn tiered(desk: &Desk) -> Vec<Desk> {
    let (topic, bytes) = (RECENT.to_owned(), RECENT_BYTES);
    desk.history.record("retention", Kind::Info, Op::Keeps { topic: topic.clone(), bytes });
    let op = Op::DeleteRecords { topic, partition: 0, before: i64::MAX };
    desk.history.record("retention", Kind::Invoke, op);
    vec![desk.clone(), desk.beside(RECENT, 1, Keeps::Newest)]
}

/// A network with the seed's latencies.
pub(super) fn network<'a>(plan: &Plan, tick: Duration) -> Sim<'a> {
    let mut builder = Builder::new();
    builder
        .simulation_duration(Duration::from_secs(100_000))
        .tick_duration(tick)
        .min_message_latency(Duration::from_millis(1))
        .max_message_latency(Duration::from_millis(6))
        .tcp_capacity(65_536)
        .rng_seed(plan.seed)
        .enable_random_order();
    builder.build()
}

/// Faults for the plan's time, then none until all clients are done, which must not take long.
fn drive(
    sim: &mut Sim<'_>,
    (plan, within): (&Plan, u64),
    desk: &Desk,
    (nemesis, mut lookout): (&mut Nemesis, Option<&mut Lookout>),
    done: impl Fn() -> bool,
) -> Vec<Violation> {
    for now in 0..plan.millis + within {
        if now < plan.millis {
            nemesis.step(sim, now);
        } else if now == plan.millis {
            nemesis.heal(sim);
            desk.finish();
        } else if done() {
            return Vec::new();
        } else {
            nemesis.supervise(sim, now);
        }
        if let Err(stopped) = step(sim) {
            return vec![stopped];
        }
        if let Some(lookout) = &mut lookout {
            lookout.look(now);
        }
    }
    let what = format!("not everything was done {within} ms after the last fault");
    vec![Violation { check: "liveness", what }]
}

pub(super) fn step(sim: &mut Sim<'_>) -> Result<(), Violation> {
    world::set_elapsed(sim.elapsed());
    match sim.step() {
        Ok(_) => Ok(()),
        Err(error) => Err(Violation { check: "run", what: error.to_string() }),
    }
}

fn partitions(desks: &[Desk]) -> impl Iterator<Item = (&Desk, i32)> {
    desks.iter().flat_map(|desk| (0..desk.partitions).map(move |partition| (desk, partition)))
}

/// Goes on until every replica holds all that is committed; writes down what each of them holds.
pub(super) fn equal(sim: &mut Sim<'_>, desks: &[Desk], disks: &[HostDisk]) -> Vec<Violation> {
    let mut missing = Vec::new();
    for _ in 0..EQUAL_WITHIN / 200 {
        for _ in 0..200 {
            if let Err(stopped) = step(sim) {
                return vec![stopped];
            }
        }
        missing =
            partitions(desks).filter_map(|(desk, p)| replicas::missing(desk, disks, p)).collect();
        if missing.is_empty() {
            break;
        }
    }
    for (desk, partition) in partitions(desks) {
        replicas::record(desk, disks, partition);
    }
    missing.into_iter().map(|what| Violation { check: "liveness", what }).collect()
}

/// Producers, readers, group members and the last reads, each a host of its own.
fn clients(
    sim: &mut Sim<'_>,
    desks: &[Desk],
    random: &mut Random,
    (layout, gone, done): (Layout, Option<i32>, &Rc<Cell<usize>>),
) -> Vec<String> {
    let mut names = Vec::new();
    let keeps_all = layout.shrinks || layout.transactions || layout.queue || layout.tiered;
    let deletes = random.one_in(2) && !keeps_all;
    for (desk, partition) in partitions(desks) {
        for number in 0..2 {
            names.push(producer(sim, (desk, partition, number), random, (layout, done)));
        }
        let name = format!("r{}", place(desk, partition));
        let reader = ReaderTask {
            desk: desk.clone(),
            name: name.clone(),
            partition,
            random: random.split(),
            anywhere: layout.brokers > 1,
            deletes,
        };
        names.push(client(sim, name, done, reader.run()));
    }
    let apis = [(desks.len() > 1, Api::Fetch, "m0"), (layout.shares_topics, Api::ShareFetch, "m1")];
    for (_, api, name) in apis.into_iter().filter(|(runs, ..)| *runs) {
        let (desks, name) = (desks.to_vec(), name.to_owned());
        let reader = MultiTopicReader { desks, name: name.clone(), api, random: random.split() };
        names.push(client(sim, name, done, reader.run()));
    }
    let Some(desk) = desks.first() else { return names };
    if layout.churn != Churn::Nothing {
        let (desk, random, churn) = (desk.clone(), random.split(), layout.churn);
        let operator = ChurnTask { desk, random, churn, gone };
        names.push(client(sim, "operator".to_owned(), done, operator.run()));
    }
    for number in 0..if layout.groups { 2 } else { 0 } {
        let name = format!("g{number}");
        let member = MemberTask {
            desk: desk.clone(),
            group: Arc::from("group"),
            name: name.clone(),
            random: random.split(),
        };
        names.push(client(sim, name, done, member.run()));
    }
    if layout.transactions {
        names.extend(copiers(sim, desk, random, (layout, done)));
    }
    if layout.queue {
        names.extend(workers(sim, desk, random, done));
    }
    names
}

/// Three members of a share group.
fn workers(
    sim: &mut Sim<'_>,
    desk: &Desk,
    random: &mut Random,
    done: &Rc<Cell<usize>>,
) -> Vec<String> {
    let rules = queues::Rules::of(random);
    let (topic, deliveries_max) = (desk.topic.to_string(), rules.deliveries_max);
    let op = Op::Queue { topic, lock_millis: queues::LOCK_MILLIS, deliveries_max };
    desk.history.record("run", Kind::Info, op);
    let names = (0..3).map(|number| {
        let name = format!("q{number}");
        let worker = WorkerTask {
            desk: desk.clone(),
            name: name.clone(),
            rules,
            random: random.split(),
            reads_letters: number == 0,
        };
        client(sim, name, done, worker.run())
    });
    names.collect()
}

/// Two copiers for each partition of the log, which take its transactional id from one another, and a reader
/// for each partition of the copies.
fn copiers(
    sim: &mut Sim<'_>,
    from: &Desk,
    random: &mut Random,
    (layout, done): (Layout, &Rc<Cell<usize>>),
) -> Vec<String> {
    let mut names = Vec::new();
    let to = from.beside(COPIES, PARTITIONS, Keeps::All);
    let copies = i16::try_from(layout.voters()).unwrap_or(1);
    for partition in 0..PARTITIONS {
        // With one epoch for many transactions, what comes a second time may end the next one.
        let is_first = layout.repeats == Repeats::Never && random.one_in(3);
        let protocol = if is_first { Protocol::First } else { Protocol::Second };
        for number in 0..2 {
            let name = format!("c{number}p{partition}");
            let copier = CopierTask {
                from: from.clone(),
                to: to.clone(),
                partition,
                name: name.clone(),
                id: format!("copy-{partition}"),
                group: Arc::from("copiers"),
                protocol,
                random: random.split(),
            };
            to.producer_begins();
            let (desk, mut random) = (to.clone(), random.split());
            names.push(client(sim, name, done, async move {
                set_up(&desk, copies, &mut random).await;
                copier.run().await;
            }));
        }
        let name = format!("s{partition}");
        let (desk, random) = (to.clone(), random.split());
        let reader = CommittedReaderTask { desk, partition, name: name.clone(), random };
        names.push(client(sim, name, done, reader.run()));
    }
    names
}

/// A partition as part of a host's name.
fn place(desk: &Desk, partition: i32) -> String {
    let of = match &*desk.topic {
        TOPIC => "",
        RECENT => "n",
        _ => "t",
    };
    format!("{of}{partition}")
}

/// One producer; the first of a partition also reads it in the end.
fn producer(
    sim: &mut Sim<'_>,
    (desk, partition, number): (&Desk, i32, i32),
    random: &mut Random,
    (layout, done): (Layout, &Rc<Cell<usize>>),
) -> String {
    let name = format!("w{number}p{}", place(desk, partition));
    let pause_millis = random.between(1..if layout.spares { 10 } else { 120 });
    let producer = ProducerTask {
        desk: desk.clone(),
        name: name.clone(),
        partition,
        random: random.split(),
        pause_millis,
    };
    desk.producer_begins();
    let copies = i16::try_from(layout.voters()).unwrap_or(1);
    let (desk, mut random) = (desk.clone(), random.split());
    client(sim, name, done, async move {
        set_up(&desk, copies, &mut random).await;
        producer.run().await;
        if number == 0 {
            final_read(&desk, partition, random).await;
        }
    })
}

fn client(
    sim: &mut Sim<'_>,
    name: String,
    done: &Rc<Cell<usize>>,
    work: impl Future<Output = ()> + 'static,
) -> String {
    let done = Rc::clone(done);
    sim.client(name.clone(), async move {
        work.await;
        done.set(done.get() + 1);
        Ok(())
    });
    name
}

/// Makes the topic, whoever comes first.
pub(super) async fn set_up(desk: &Desk, copies: i16, random: &mut Random) {
    let mut configs = vec![
        ("internal.segment.bytes", "6000".to_owned()),
        ("index.interval.bytes", "512".to_owned()),
        // Clocks jump by hours.
        ("message.timestamp.after.max.ms", i64::MAX.to_string()),
    ];
    if desk.tiered {
        configs.push(("remote.storage.enable", "true".to_owned()));
        // The clocks' days let everything go that the store has.
        configs.push(("local.retention.ms", "3600000".to_owned()));
    }
    match desk.keeps {
        Keeps::All if desk.tiered => configs.push(("local.retention.bytes", "9000".to_owned())),
        Keeps::All => {}
        Keeps::Newest if desk.tiered => {
            configs.push(("retention.bytes", RECENT_BYTES.to_string()));
            configs.push(("local.retention.bytes", RECENT_LOCAL_BYTES.to_string()));
        }
        Keeps::Newest => configs.push(("retention.bytes", "12000".to_owned())),
        Keeps::Latest => {
            configs.push(("cleanup.policy", "compact".to_owned()));
            configs.push(("min.cleanable.dirty.ratio", "0.01".to_owned()));
        }
    }
    loop {
        let node = random.pick(&desk.nodes).copied().unwrap_or(1);
        let made = async {
            let mut connection =
                Connection::open(&Desk::host(node), Duration::from_secs(2)).await?;
            connection.create_topic(&desk.topic, (desk.partitions, copies), &configs).await
        };
        match made.await {
            Ok(code) if matches!(code.code(), 0 | 36) => return,
            _ => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
}

/// The broker, for as long as its host is up. A start that fails is tried again, as a supervisor does.
pub(super) async fn serve(machine: Machine) -> turmoil::Result {
    loop {
        let options = options(&machine)?;
        let started = match &machine.bucket {
            Some(bucket) => Broker::start_over(options, bucket.client(machine.id)).await,
            None => Broker::start(options).await,
        };
        match started {
            Ok(broker) => {
                let reason = broker.halted().await;
                machine.history.note(format!("n{} halts: {reason}", machine.id));
                machine.halted.store(true, Ordering::Relaxed);
                std::future::pending::<()>().await;
            }
            Err(error) => {
                machine.history.note(format!("n{} does not start: {error}", machine.id));
            }
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

fn options(machine: &Machine) -> Result<BrokerOptions, Box<dyn std::error::Error>> {
    let (id, layout) = (machine.id, machine.layout);
    // Links are slow here: with the default no follower is ever spared.
    let gather = if layout.spares { 500 } else { [20, 200, 500][(machine.seed % 3) as usize] };
    let mut settings = vec![
        format!("node.id={id}"),
        format!("advertised.listeners=PLAINTEXT://n{id}:{PORT}"),
        "log.dirs=/data".to_owned(),
        "ottla.http.listener=".to_owned(),
        "log.flush.offset.checkpoint.interval.ms=700".to_owned(),
        "log.flush.start.offset.checkpoint.interval.ms=900".to_owned(),
        "log.retention.check.interval.ms=1100".to_owned(),
        "log.retention.ms=-1".to_owned(),
        "log.initial.task.delay.ms=500".to_owned(),
        "offsets.topic.num.partitions=2".to_owned(),
        "group.min.session.timeout.ms=100".to_owned(),
        "group.initial.rebalance.delay.ms=100".to_owned(),
        format!("offsets.topic.replication.factor={}", layout.voters()),
        "transaction.state.log.num.partitions=2".to_owned(),
        format!("transaction.state.log.replication.factor={}", layout.voters()),
        "transaction.state.log.min.isr=1".to_owned(),
        "transaction.abort.timed.out.transaction.cleanup.interval.ms=500".to_owned(),
        format!("ottla.replica.gather.ms={gather}"),
    ];
    if layout.shrinks {
        settings.push("log.retention.check.interval.ms=300".to_owned());
        settings.push("log.cleaner.backoff.ms=300".to_owned());
        settings.push("log.cleaner.dedupe.buffer.size=2097152".to_owned());
        settings.push("replica.lag.time.max.ms=1000".to_owned());
    }
    if layout.loss.is_some() {
        settings.push(format!("ottla.remote.copy.max.lag.ms={UPLOAD_BOUND_MILLIS}"));
    }
    if layout.queue || layout.shares_topics {
        settings.extend(of_queues(layout));
    }
    if layout.tiered {
        settings.extend(of_tiers(machine));
    }
    if layout.brokers == 1 {
        settings.push(format!("listeners=PLAINTEXT://0.0.0.0:{PORT}"));
    } else {
        let listeners =
            format!("PLAINTEXT://0.0.0.0:{PORT},CONTROLLER://0.0.0.0:{CONTROLLER_PORT}");
        settings.push(format!("listeners={listeners}"));
        settings.push("process.roles=broker,controller".to_owned());
        settings.push("controller.listener.names=CONTROLLER".to_owned());
        settings.extend(quorum(machine));
    }
    let loaded = loader::load(&Sources { settings, ..Sources::default() })?;
    let elapsed = turmoil::sim_elapsed().unwrap_or_default();
    let life = u64::try_from(elapsed.as_nanos()).unwrap_or_default();
    let network = match layout.repeats {
        _ if layout.lasting.is_some() || layout.rhythm == Rhythm::Markers => {
            Turmoil::behind(machine.firewall.clone())
        }
        Repeats::Never => Turmoil::default(),
        Repeats::Sometimes => Turmoil::repeating(Random::new(machine.seed ^ life)),
    };
    Ok(BrokerOptions {
        config: loaded.layers(),
        storage: Storage::Custom(Arc::new(machine.disk.clone())),
        seed: Some(machine.seed ^ life),
        clock: Some(Arc::new(HostClock::new(machine.skew.clone()))),
        host: Host::Simulated(Arc::new(network)),
        log_filter: None,
    })
}

/// Short locks, a state that is often written anew and cut, and a place for what nobody accepts.
fn of_queues(layout: Layout) -> Vec<String> {
    let (lock, voters) = (queues::LOCK_MILLIS, layout.voters());
    vec![
        "share.coordinator.state.topic.num.partitions=2".to_owned(),
        format!("share.coordinator.state.topic.replication.factor={voters}"),
        "share.coordinator.state.topic.min.isr=1".to_owned(),
        "share.coordinator.snapshot.update.records.per.snapshot=5".to_owned(),
        "share.coordinator.state.topic.prune.interval.ms=800".to_owned(),
        format!("group.share.min.record.lock.duration.ms={lock}"),
        format!("group.share.record.lock.duration.ms={lock}"),
        "group.share.initialize.retry.interval.ms=1000".to_owned(),
        "errors.deadletterqueue.auto.create.topics.enable=true".to_owned(),
        // Clocks jump by hours, and a letter has its writer's time.
        format!("log.message.timestamp.after.max.ms={}", i64::MAX),
        format!("default.replication.factor={voters}"),
    ]
}

/// A second tier that is looked after all the time.
fn of_tiers(machine: &Machine) -> Vec<String> {
    let begin_copied = machine.seed.is_multiple_of(2);
    vec![
        "remote.log.storage.system.enable=true".to_owned(),
        // The clocks jump by days, and a batch that comes again after its producer was forgotten is a new
        // one.
        format!("producer.id.expiration.ms={}", i32::MAX),
        // Nobody asks for it: the simulation's own stands in its place.
        "ottla.remote.store=s3://simulated".to_owned(),
        "remote.log.manager.task.interval.ms=100".to_owned(),
        "remote.log.manager.task.retry.backoff.ms=50".to_owned(),
        "remote.log.manager.task.retry.backoff.max.ms=500".to_owned(),
        "log.retention.check.interval.ms=300".to_owned(),
        format!("follower.fetch.last.tiered.offset.enable={begin_copied}"),
    ]
}

/// Who is to vote on the metadata: for good, or at first.
fn quorum(&Machine { id, first, layout, .. }: &Machine) -> Vec<String> {
    let voters = first..first + layout.voters();
    if layout.churn == Churn::ReplicasAndVoters || layout.lasting.is_some() {
        let all: Vec<String> = voters.map(|id| format!("n{id}:{CONTROLLER_PORT}")).collect();
        let here = format!("PLAINTEXT://n{id}:{PORT},CONTROLLER://n{id}:{CONTROLLER_PORT}");
        vec![
            format!("controller.quorum.bootstrap.servers={}", all.join(",")),
            format!("advertised.listeners={here}"),
        ]
    } else {
        let all: Vec<String> = voters.map(|id| format!("{id}@n{id}:{CONTROLLER_PORT}")).collect();
        vec![format!("controller.quorum.voters={}", all.join(","))]
    }
}
