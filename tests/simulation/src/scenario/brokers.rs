//! The scripted scenarios, whose faults need an order or a timing that the random scenario does not draw.
//!
//! This module configures the brokers and starts their clients. `check` checks the history.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_broker::host::Host;
use ottla_broker::{Broker, BrokerOptions, Storage};
use ottla_config::loader::{self, Sources};
use turmoil::{Builder, Sim};

use super::lasting_faults::{self, Fault};
use super::restore::{self, Loss};
use super::{Outcome, RunOptions, RunStats, balancing, replicas};
use crate::applications::{Applications, Client, TOPIC, partitions};
use crate::check::Violation;
use crate::client::PORT;
use crate::clock::{self, HostClock, WallSkew};
use crate::disk::{HostDisk, UnsyncedBlocks};
use crate::faults::{FaultConfig, FaultPattern, Nemesis, Node};
use crate::firewall::Firewall;
use crate::history::History;
use crate::network::TurmoilNetwork;
use crate::object_store::Bucket;
use crate::random::Random;
use crate::workload::Workload;

const CONTROLLER_PORT: u16 = 9093;
/// The replicas must be equal this long after the clients have finished.
const CONVERGE_MILLIS: u64 = 6_000;
/// `ottla.remote.copy.max.lag.ms` of a cluster that is going to be lost.
pub(super) const UPLOAD_BOUND_MILLIS: u64 = 1_500;

/// A scenario's brokers, workloads and faults.
#[derive(Clone, Copy, Debug)]
pub struct ScenarioConfig {
    pub brokers: i32,
    /// A consumer group commits offsets.
    pub groups: bool,
    /// One bit of a sole replica is flipped. Its clients may block forever, but no offset may be reused for
    /// another record.
    pub bit_rot: bool,
    pub pattern: FaultPattern,
    /// One of the hosts goes down early and never comes back.
    pub loses_node: bool,
    /// The log is copied by transactions.
    pub transactions: bool,
    /// The cluster is lost and restored, instead of all other faults.
    pub loss: Option<Loss>,
    /// One long-lasting fault replaces all others.
    pub lasting: Option<Fault>,
    /// The balancer runs, and the seed chooses how many brokers join the first three.
    pub balancing: bool,
}

impl ScenarioConfig {
    /// Brokers with groups, whose disks keep all or nothing of what was not synced.
    #[must_use]
    pub const fn new(brokers: i32) -> Self {
        Self {
            brokers,
            groups: true,
            bit_rot: false,
            pattern: FaultPattern::Crashes,
            loses_node: false,
            transactions: false,
            loss: None,
            lasting: None,
            balancing: false,
        }
    }

    /// The time in which the clients must finish after the faults. Copiers lag far behind the producers.
    const fn recovery_millis(self) -> u64 {
        if self.transactions { 60_000 } else { 20_000 }
    }

    const fn applications(self) -> Applications {
        Applications {
            groups: self.groups,
            transactions: self.transactions,
            tiered_storage: self.loss.is_some(),
            ..Applications::new(self.voters())
        }
    }

    /// The number of initial metadata voters: the first three brokers.
    const fn voters(self) -> i32 {
        if self.brokers < 3 { self.brokers } else { 3 }
    }
}

/// The state of a broker's host that persists across restarts.
#[derive(Clone, Debug)]
pub(super) struct Machine {
    pub(super) id: i32,
    /// The id of its cluster's first broker.
    first_id: i32,
    config: ScenarioConfig,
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
        (first_id, id): (i32, i32),
        config: ScenarioConfig,
        plan: &RunOptions,
        bucket: Option<&Bucket>,
        random: &mut Random,
    ) -> Self {
        Self {
            id,
            first_id,
            config,
            disk: HostDisk::new(random, UnsyncedBlocks::AllOrNothing),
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
pub fn run(plan: &RunOptions, config: ScenarioConfig) -> Outcome {
    if let Some(loss) = config.loss {
        return restore::run(plan, config, loss);
    }
    if config.balancing {
        return balancing::run(plan, config);
    }
    if let Some(fault) = config.lasting {
        return lasting_faults::run(plan, config, fault);
    }
    let mut random = Random::new(plan.seed);
    let mut sim = build_sim(plan, Duration::from_millis(1));
    let mut nodes = Vec::new();
    for id in 1..=config.brokers {
        let node = Node::new(id, &mut random);
        let machine = Machine {
            id,
            first_id: 1,
            config,
            disk: node.disk.clone(),
            skew: node.skew.clone(),
            halted: Arc::clone(&node.halted),
            firewall: node.firewall.clone(),
            history: plan.history.clone(),
            seed: random.next(),
            bucket: None,
        };
        sim.host(node.name.clone(), move || serve(machine.clone()));
        nodes.push(node);
    }
    let disk_hashes: Vec<HostDisk> = nodes.iter().map(|node| node.disk.clone()).collect();
    let ids = (1..=config.brokers).collect();
    let workloads = config.applications().workloads(plan.history.clone(), ids);
    let done = Rc::new(Cell::new(0));
    let clients = spawn_clients(&mut sim, &workloads, &mut random, (config, &done));
    let total = clients.len();
    let fault_config = FaultConfig { clients, corrupts: config.bit_rot, pattern: config.pattern };
    if config.bit_rot {
        plan.history.mark_corrupt(TOPIC, 0);
    }
    let mut nemesis = Nemesis::new(nodes, random.split(), fault_config, plan.history.clone());
    let limits = (plan, config.recovery_millis());
    let mut violations =
        drive(&mut sim, limits, &workloads[0], &mut nemesis, || done.get() == total);
    if config.bit_rot {
        violations.retain(|violation| violation.check != "liveness");
    }
    if violations.is_empty() && config.brokers > 1 {
        violations = wait_for_replicas(&mut sim, &workloads, &disk_hashes);
    }
    violations.extend(clock::take_panics());
    let snapshots = disk_hashes.iter().map(HostDisk::snapshots_installed).sum();
    let disk_hashes = disk_hashes.iter().map(|disk| disk.sim().trace_hash()).collect();
    let (crashes, faults) = (nemesis.crashes, nemesis.faults);
    Outcome::new(plan, RunStats { crashes, faults, snapshots, disk_hashes, violations })
}

/// A network with the seed's latencies.
pub(super) fn build_sim<'a>(plan: &RunOptions, tick: Duration) -> Sim<'a> {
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

/// Injects faults for the configured time, then runs without faults until the clients finish or time out.
fn drive(
    sim: &mut Sim<'_>,
    (plan, timeout): (&RunOptions, u64),
    workload: &Workload,
    nemesis: &mut Nemesis,
    done: impl Fn() -> bool,
) -> Vec<Violation> {
    for now in 0..plan.millis + timeout {
        if now < plan.millis {
            nemesis.step(sim, now);
        } else if now == plan.millis {
            nemesis.heal(sim);
            workload.finish();
        } else if done() {
            return Vec::new();
        } else {
            nemesis.supervise(sim, now);
        }
        if let Err(stopped) = step(sim) {
            return vec![stopped];
        }
    }
    let message = format!("not everything was done {timeout} ms after the last fault");
    vec![Violation { check: "liveness", message }]
}

pub(super) fn step(sim: &mut Sim<'_>) -> Result<(), Violation> {
    clock::set_elapsed(sim.elapsed());
    match sim.step() {
        Ok(_) => Ok(()),
        Err(error) => Err(Violation { check: "run", message: error.to_string() }),
    }
}

/// Runs until every replica has all committed records, then records each replica's contents.
pub(super) fn wait_for_replicas(
    sim: &mut Sim<'_>,
    workloads: &[Workload],
    disks: &[HostDisk],
) -> Vec<Violation> {
    let mut missing = Vec::new();
    for _ in 0..CONVERGE_MILLIS / 200 {
        for _ in 0..200 {
            if let Err(stopped) = step(sim) {
                return vec![stopped];
            }
        }
        missing = partitions(workloads)
            .filter_map(|(workload, p)| replicas::find_lagging(workload, disks, p))
            .collect();
        if missing.is_empty() {
            break;
        }
    }
    for (workload, partition) in partitions(workloads) {
        replicas::record(workload, disks, partition);
    }
    missing.into_iter().map(|message| Violation { check: "liveness", message }).collect()
}

/// Starts the clients, each on a separate host.
pub(super) fn spawn_clients(
    sim: &mut Sim<'_>,
    workloads: &[Workload],
    random: &mut Random,
    (config, done): (ScenarioConfig, &Rc<Cell<usize>>),
) -> Vec<String> {
    let clients = config.applications().clients(workloads, random);
    let spawn = |(name, work): Client| {
        let done = Rc::clone(done);
        sim.client(name.clone(), async move {
            work.await;
            done.set(done.get() + 1);
            Ok(())
        });
        name
    };
    clients.into_iter().map(spawn).collect()
}

/// Runs the broker while its host is up. A failed start is retried, as by a supervisor.
pub(super) async fn serve(machine: Machine) -> turmoil::Result {
    loop {
        let options = broker_options(&machine)?;
        let started = match &machine.bucket {
            Some(bucket) => Broker::start_with_store(options, bucket.client(machine.id)).await,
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

fn broker_options(machine: &Machine) -> Result<BrokerOptions, Box<dyn std::error::Error>> {
    let (id, config) = (machine.id, machine.config);
    let gather = [20, 200, 500][(machine.seed % 3) as usize];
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
        "transaction.state.log.num.partitions=2".to_owned(),
        format!("transaction.state.log.replication.factor={}", config.voters()),
        "transaction.state.log.min.isr=1".to_owned(),
        "transaction.abort.timed.out.transaction.cleanup.interval.ms=500".to_owned(),
        format!("ottla.replica.gather.ms={gather}"),
    ];
    settings.extend(balancing::settings(config));
    settings.extend(config.applications().settings());
    if config.loss.is_some() {
        settings.push(format!("ottla.remote.copy.max.lag.ms={UPLOAD_BOUND_MILLIS}"));
        settings.extend(tiered_storage_settings(machine));
    }
    if config.brokers == 1 {
        settings.push(format!("listeners=PLAINTEXT://0.0.0.0:{PORT}"));
    } else {
        let listeners =
            format!("PLAINTEXT://0.0.0.0:{PORT},CONTROLLER://0.0.0.0:{CONTROLLER_PORT}");
        settings.push(format!("listeners={listeners}"));
        settings.push("process.roles=broker,controller".to_owned());
        settings.push("controller.listener.names=CONTROLLER".to_owned());
        settings.extend(quorum_settings(machine));
    }
    let loaded = loader::load(&Sources { settings, ..Sources::default() })?;
    let elapsed = turmoil::sim_elapsed().unwrap_or_default();
    let started_at = u64::try_from(elapsed.as_nanos()).unwrap_or_default();
    let network = match config.lasting.is_some() || config.pattern == FaultPattern::Markers {
        true => TurmoilNetwork::with_firewall(machine.firewall.clone()),
        false => TurmoilNetwork::default(),
    };
    Ok(BrokerOptions {
        config: loaded.layers(),
        storage: Storage::Custom(Arc::new(machine.disk.clone())),
        seed: Some(machine.seed ^ started_at),
        clock: Some(Arc::new(HostClock::new(machine.skew.clone()))),
        host: Host::Simulated(Arc::new(network)),
        log_filter: None,
    })
}

fn tiered_storage_settings(machine: &Machine) -> Vec<String> {
    let skip_uploaded = machine.seed.is_multiple_of(2);
    vec![
        "remote.log.storage.system.enable=true".to_owned(),
        // The clocks jump by days, and a batch that is retried after its producer id expired would be
        // duplicated.
        format!("producer.id.expiration.ms={}", i32::MAX),
        // The URL is unused, because the simulated store replaces it.
        "ottla.remote.store=s3://simulated".to_owned(),
        format!("follower.fetch.last.tiered.offset.enable={skip_uploaded}"),
    ]
}

/// The settings for a static or a dynamic metadata quorum.
fn quorum_settings(&Machine { id, first_id, config, .. }: &Machine) -> Vec<String> {
    let voters = first_id..first_id + config.voters();
    if config.lasting.is_some() || config.balancing {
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
