//! A broker's machine: the state that outlasts a restart, the broker's configuration, and its process.
//!
//! `hosts` decides when the process runs.

use std::cell::{Cell, RefCell};
use std::error::Error;
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::{Arc, Weak};

use ottla_broker::clock::TimeSource;
use ottla_broker::host::Host;
use ottla_broker::{Broker, BrokerOptions, Storage};
use ottla_config::loader::{self, LoadedConfig, Sources};
use ottla_replication::replicas::Replicas;
use ottla_storage::fs::SimFileSystem;

use super::causes::{self, Causes};
use super::faults::{self, FaultKind};
use super::features::Feature;
use super::memory::Pools;
use super::restore::UPLOAD_BOUND_MILLIS;
use super::setup::Setup;
use super::tables::SNAPSHOT_RETENTION;
use super::world::{World, now, sleep};
use super::{TICK, expiry, initial_users, new_controllers, rest_clients, tombstones};
use crate::applications::Applications;
use crate::clock::{ClockSkew, HostClock, PausableClock, Timers};
use crate::disk::{HostDisk, UnsyncedBlocks};
use crate::firewall::Firewall;
use crate::network::TurmoilNetwork;
use crate::random::Random;

/// Short waits keep a run short. Clocks jump by hours, so nothing may expire by the wall clock.
const SETTINGS: &str = "
    ottla.http.listener=
    broker.session.timeout.ms=3000 ottla.balance.interval.ms=500
    log.retention.ms=-1 log.cleaner.dedupe.buffer.size=4194304
    log.message.timestamp.after.max.ms=9223372036854775807 producer.id.expiration.ms=2147483647
    offsets.retention.minutes=2147483647 transactional.id.expiration.ms=2147483647
    transaction.state.log.num.partitions=1 transaction.state.log.min.isr=1
    transaction.abort.timed.out.transaction.cleanup.interval.ms=1000";
const TIERED_SETTINGS: &str = "
    remote.log.storage.system.enable=true ottla.remote.store=s3://simulated
    remote.log.manager.task.interval.ms=500 remote.log.manager.task.retry.backoff.ms=200
    remote.log.manager.task.retry.backoff.max.ms=1000";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Process {
    Down,
    Starting,
    Serving,
    /// In a controlled shutdown, until it is killed at the deadline.
    Stopping {
        deadline: u64,
    },
    /// It has ended by itself, and `hosts` has yet to notice.
    Exited,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Role {
    Broker,
    /// A dedicated controller.
    Controller,
    /// A second process with a broker's id.
    Clone,
    /// A broker of the cluster that restores the first one.
    Successor,
}

pub(super) struct Machine {
    pub id: i32,
    /// Differs from the machine's id only on a clone.
    pub node_id: Cell<i32>,
    pub role: Role,
    pub disk: HostDisk,
    /// The disk's size during [`FaultKind::NoSpace`].
    pub capacity: Cell<u64>,
    pub pools: Pools,
    pub skew: ClockSkew,
    /// Has an effect only in a run with tables or freezes.
    pub timers: Timers,
    pub firewall: Firewall,
    pub joined: Cell<bool>,
    pub process: Cell<Process>,
    /// Those of the running broker.
    pub replicas: RefCell<Weak<Replicas>>,
    pub runtime: Cell<Option<tokio::runtime::Id>>,
    pub causes: Causes,
    /// Whether the disk had a fault since the process started.
    pub had_disk_fault: Cell<bool>,
    /// Whether a sync may have failed since the last power loss.
    pub had_failed_sync: Cell<bool>,
    /// Whether a drain or a removal was ever requested.
    pub was_drained: Cell<bool>,
    /// Whether a disk was ever replaced or lost.
    pub was_erased: Cell<bool>,
    /// How often all of its disks were erased.
    pub replacements: Cell<u64>,
    pub faults: Cell<u64>,
    pub stops: Cell<u64>,
    seed: u64,
}

impl Machine {
    pub(super) fn new(id: i32, role: Role, setup: &Setup, random: &mut Random) -> Self {
        let unsynced =
            if random.one_in(2) { UnsyncedBlocks::AnySubset } else { UnsyncedBlocks::AllOrNothing };
        let disk = HostDisk::new(random, unsynced);
        disk.set_flush_poll_millis(TICK);
        Self {
            id,
            node_id: Cell::new(id),
            role,
            disk,
            capacity: Cell::new(u64::MAX),
            pools: Pools::default(),
            skew: ClockSkew::default(),
            timers: Timers::default(),
            firewall: Firewall::default(),
            joined: Cell::new(id <= setup.brokers),
            process: Cell::new(Process::Down),
            replicas: RefCell::default(),
            runtime: Cell::default(),
            causes: Causes::default(),
            had_disk_fault: Cell::default(),
            had_failed_sync: Cell::default(),
            was_drained: Cell::default(),
            was_erased: Cell::default(),
            replacements: Cell::default(),
            faults: Cell::default(),
            stops: Cell::default(),
            seed: random.next(),
        }
    }

    /// The disk, for damaging or replacing its files.
    pub(super) fn tamper(&self) -> &SimFileSystem {
        self.causes.was_tampered_with.set(true);
        self.disk.sim()
    }
}

/// The software of a host.
pub(super) async fn serve(world: Rc<World>, id: i32) -> turmoil::Result {
    let machine = world.machine(id);
    if !machine.joined.get() {
        return Ok(());
    }
    if machine.process.get() == Process::Starting {
        run_broker(&world, machine, options(&world, machine)?).await;
        machine.process.set(Process::Exited);
    }
    // A host that is up without a broker refuses connections.
    std::future::pending().await
}

async fn run_broker(world: &World, machine: &Machine, options: BrokerOptions) {
    let id = machine.id;
    let started = match world.setup.has_tiered_storage() || world.setup.has_tables() {
        true => {
            let store = world.bucket.client(id);
            store.set_mounted(faults::is_store_mounted(world, id));
            Broker::start_with_store(options, store).await
        }
        false => Broker::start(options).await,
    };
    let broker = match started {
        Ok(broker) => broker,
        Err(error) => return causes::on_failed_start(world, machine, &error.to_string()),
    };
    machine.pools.on_start(
        broker.memory(),
        world.setup.budget(),
        Random::new(machine.seed ^ now()),
    );
    machine.process.set(Process::Serving);
    machine.replicas.replace(Arc::downgrade(broker.replicas()));
    machine.runtime.set(Some(tokio::runtime::Handle::current().id()));
    world.witnesses.borrow_mut().on_started(machine, &broker);
    let stop_requested = async {
        while machine.process.get() == Process::Serving {
            sleep(50).await;
        }
    };
    let checks = async {
        loop {
            causes::check(world, machine, broker.replicas());
            tombstones::sample(world, machine, broker.replicas());
            sleep(tombstones::SAMPLE_MILLIS).await;
        }
    };
    let halted = tokio::select! {
        biased;
        reason = broker.halted() => Some(reason),
        () = stop_requested => None,
        never = checks => never,
    };
    match halted {
        Some(reason) => causes::on_halt(world, machine, &reason),
        None => broker.shutdown().await,
    }
}

/// As the manual asks, the list follows the cluster's growth, and a broker that joins does not list itself.
/// Added dedicated controllers are not listed, so nodes have to find them.
fn quorum_setting(world: &World, machine: &Machine) -> String {
    let mut nodes = world.nodes();
    nodes.retain(|node| match world.setup.has_dedicated_controllers {
        true => new_controllers::initial(world).contains(node),
        false => {
            *node <= world.setup.voters || (world.formed.get() && *node != machine.node_id.get())
        }
    });
    if machine.role == Role::Successor {
        nodes = world.hosts_of(Role::Successor);
    }
    let list = |entry: fn(&i32) -> String| nodes.iter().map(entry).collect::<Vec<_>>().join(",");
    match world.setup.has_static_quorum {
        true => format!("controller.quorum.voters={}", list(|id| format!("{id}@n{id}:9093"))),
        false => {
            format!("controller.quorum.bootstrap.servers={}", list(|id| format!("n{id}:9093")))
        }
    }
}

/// For the files that brokers read from the real file system.
pub(super) fn config_dir() -> PathBuf {
    std::env::temp_dir().join(format!("ottla-simulation-{:010}", std::process::id()))
}

/// The secret is being rotated: every node accepts two, and logs in with either.
fn write_secret(machine: &Machine) -> io::Result<PathBuf> {
    let mut lines = ["old", "new"].map(|name| format!("{name}:{}\n", name.repeat(11)));
    lines.rotate_left((machine.seed.wrapping_add(machine.stops.get()) % 2) as usize);
    let path = config_dir().join(format!("n{}.secret", machine.id));
    std::fs::create_dir_all(config_dir())?;
    std::fs::write(&path, lines.concat())?;
    Ok(path)
}

fn role_settings(world: &World, machine: &Machine) -> Vec<String> {
    let (setup, is_broker) = (&world.setup, machine.role != Role::Controller);
    if setup.is_standalone {
        let advertised = format!("advertised.listeners=PLAINTEXT://n{}:9092", machine.id);
        return vec!["listeners=PLAINTEXT://0.0.0.0:9092".to_owned(), advertised];
    }
    let listeners = |host: &str| match is_broker {
        true => format!("PLAINTEXT://{host}:9092,CONTROLLER://{host}:9093"),
        false => format!("CONTROLLER://{host}:9093"),
    };
    // The cluster that restores this one has combined nodes.
    let has_dedicated = setup.has_dedicated_controllers && machine.role != Role::Successor;
    let roles = match (is_broker, has_dedicated) {
        (true, false) => "broker,controller",
        (true, true) => "broker",
        (false, _) => "controller",
    };
    vec![
        format!("process.roles={roles}"),
        "controller.listener.names=CONTROLLER".to_owned(),
        quorum_setting(world, machine),
        format!("listeners={}", listeners("0.0.0.0")),
        format!("advertised.listeners={}", listeners(&format!("n{}", machine.id))),
    ]
}

fn settings(world: &World, machine: &Machine) -> io::Result<Vec<String>> {
    let (id, setup, gather) = (machine.node_id.get(), &world.setup, world.setup.gather_millis);
    let mut settings = vec![
        format!("node.id={id}"),
        format!("log.dirs={}", setup.log_dirs.join(",")),
        format!("ottla.balance={}", setup.balance),
        format!("ottla.balance.absent.ms={}", setup.absent_millis),
        format!("replica.lag.time.max.ms={}", setup.lag_millis),
        format!(
            "transaction.state.log.replication.factor={}",
            setup.applications.map_or_else(|| setup.brokers.min(3), |all| all.replicas)
        ),
        format!("ottla.replica.gather.ms={}", gather[machine.seed as usize % gather.len()]),
        // Small enough for these records to change between the connections.
        format!(
            "ottla.replica.priority.bytes={}",
            [0, 1_000, 4_000, 4_000, 262_144][(machine.seed % 5) as usize]
        ),
        format!("num.replica.fetchers={}", 1 + machine.seed % 2),
        setup.budget().setting(),
    ];
    settings.extend(role_settings(world, machine));
    settings.extend(SETTINGS.split_whitespace().map(str::to_owned));
    settings.extend(world.tuning.settings());
    if setup.has_tiered_storage() {
        settings.extend(TIERED_SETTINGS.split_whitespace().map(str::to_owned));
        let skips_uploaded = machine.seed.is_multiple_of(2);
        settings.push(format!("follower.fetch.last.tiered.offset.enable={skips_uploaded}"));
    }
    settings.extend(setup.applications.into_iter().flat_map(Applications::settings));
    if world.mirror.is_some() {
        settings.push(format!("ottla.mirror.config.dir={}", config_dir().display()));
    }
    if setup.has_tables() {
        settings.push("ottla.iceberg.store=s3://simulated".to_owned());
        settings.push(format!("ottla.iceberg.snapshot.retention.ms={SNAPSHOT_RETENTION}"));
    }
    if setup.racks > 0 {
        settings.push(format!("broker.rack=r{}", id % setup.racks));
    }
    if setup.has_fault(|kind| kind == FaultKind::UnmountStore) {
        settings.push("ottla.remote.store=file:///simulated".to_owned());
    }
    if setup.successors > 0 {
        settings.push(format!("ottla.remote.copy.max.lag.ms={UPLOAD_BOUND_MILLIS}"));
    }
    if setup.has(Feature::Expiry) {
        settings.extend(expiry::settings(machine.seed));
    }
    if setup.has(Feature::Secret) {
        settings.push(format!("ottla.cluster.secret.file={}", write_secret(machine)?.display()));
    }
    if setup.has(Feature::RestApi) && machine.role != Role::Controller {
        settings.extend(rest_clients::settings());
    }
    if setup.has(Feature::InitialUsers) {
        settings.push(initial_users::setting());
    }
    settings.extend(setup.settings.split_whitespace().map(str::to_owned));
    Ok(settings)
}

pub(super) fn config(world: &World, machine: &Machine) -> Result<LoadedConfig, Box<dyn Error>> {
    Ok(loader::load(&Sources { settings: settings(world, machine)?, ..Sources::default() })?)
}

fn options(world: &World, machine: &Machine) -> Result<BrokerOptions, Box<dyn Error>> {
    let setup = &world.setup;
    let seed = Random::new(machine.seed ^ now()).next();
    // The firewall's proxy costs CPU time, so only the runs that need it have it.
    let network = if setup.has_fault(FaultKind::needs_firewall) {
        TurmoilNetwork::with_firewall(machine.firewall.clone())
    } else if setup.replays {
        TurmoilNetwork::with_replays(Random::new(seed))
    } else {
        TurmoilNetwork::default()
    };
    let clock = HostClock::new(machine.skew.clone());
    let pauses = setup.has_tables() || setup.has_fault(|kind| kind == FaultKind::Freeze);
    let clock: Arc<dyn TimeSource> = match pauses {
        true => Arc::new(PausableClock { clock, timers: machine.timers.clone() }),
        false => Arc::new(clock),
    };
    Ok(BrokerOptions {
        config: config(world, machine)?.layers(),
        storage: Storage::Custom(Arc::new(machine.disk.clone())),
        seed: Some(seed),
        clock: Some(clock),
        host: Host::Simulated(Arc::new(network)),
        log_filter: None,
    })
}
