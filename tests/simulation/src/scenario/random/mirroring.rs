//! A mirror of a second cluster in a random run: what the run knows about its topics.
//!
//! ```text
//!   producers ─> source ──mirror──> cluster <─ a client that always tries to write, and reads
//! ```
//!
//! A seed without a source draws nothing for these modules, so they do not change its trace.

pub(super) mod actions;
mod admin;
mod clients;
mod comparison;
pub(super) mod final_state;
pub(super) mod source;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::rc::Rc;

use ottla_mirroring_model::admin::{Request, Settings};
use tokio::task::spawn_local;

use self::source::Source;
use super::admin::{check_code, refresh_view, set_configs};
use super::world::{World, retry, sleep};
use crate::client::Target;
use crate::random::Random;

const NAME: &str = "source";
const PARTITIONS_MAX: usize = 2;

pub(super) struct Mirror {
    pub source: Source,
    pub topics: [Topic; 3],
    actions_running: Cell<usize>,
}

#[derive(Default)]
pub(super) struct Topic {
    pub name: &'static str,
    /// The other topics have `cleanup.policy=delete`, and get their gaps from [`Source::with_gap`].
    is_compacted: bool,
    has_transactions: bool,
    is_tiered: Cell<bool>,
    has_grown: Cell<bool>,
    partitions: [RefCell<Partition>; PARTITIONS_MAX],
    /// When the source's producer is to stop, and whether it has yet to.
    producer_stops_at: Cell<Option<u64>>,
    is_producing: Cell<bool>,
    /// When the last write was sent that a promotion must wait for.
    promised_at: Cell<u64>,
    /// Whether a promotion or failover was requested, and is not known to be undone.
    may_cut_over: Cell<bool>,
    /// How many of those requests were sent, and how many may still take effect.
    cutovers_sent: Cell<u64>,
    cutovers_pending: Cell<u64>,
    was_reversed: Cell<bool>,
    /// Whether the source may have deleted records before they were copied.
    may_be_overtaken: Cell<bool>,
    /// Whether faults destroyed committed records, and whether the mirror may be unable to copy them again.
    had_loss: Cell<bool>,
    has_lasting_loss: Cell<bool>,
}

/// What the clients know about a partition.
#[derive(Default)]
struct Partition {
    /// A promotion must copy the source up to here.
    promised_end: i64,
    /// The highest offset in a DeleteRecords request to the source, which a power loss may undo.
    trimmed_before: i64,
    /// The values that were sent to the cluster instead of the source.
    local_values: BTreeSet<u64>,
    /// The value that the cluster has acknowledged or served at each offset.
    seen: BTreeMap<i64, u64>,
}

impl Mirror {
    pub(super) fn new(random: &mut Random) -> Self {
        let topics = [
            Topic { name: "gaps", ..Topic::default() },
            Topic { name: "transactions", has_transactions: true, ..Topic::default() },
            Topic { name: "compacted", is_compacted: true, ..Topic::default() },
        ];
        Self { source: Source::new(random), topics, actions_running: Cell::default() }
    }
}

impl Topic {
    pub(super) fn targets(&self) -> Vec<Target<'static>> {
        let indexes = 0..=i32::from(self.has_grown.get());
        indexes.map(|partition| Target { topic: self.name, partition }).collect()
    }

    fn pick_target(&self, world: &World) -> Target<'static> {
        let targets = self.targets();
        targets[world.below(targets.len() as u64) as usize]
    }

    fn partition(&self, target: Target<'_>) -> &RefCell<Partition> {
        &self.partitions[target.partition.unsigned_abs() as usize]
    }

    /// A loss that is over before any cutover excuses little, because the source still has the records.
    pub(super) fn accept_loss(&self, is_over: bool) {
        self.had_loss.set(true);
        self.has_lasting_loss.update(|has| has || !is_over || self.may_cut_over.get());
    }
}

/// Fills the source, and creates the mirror. The first copy is not awaited.
pub(super) async fn start(world: &Rc<World>) -> io::Result<()> {
    if world.mirror.is_none() {
        return Ok(());
    }
    let mut connection = source::connect().await?;
    for (index, topic) in world.mirror_topics().iter().enumerate() {
        let policy = if topic.is_compacted { "compact" } else { "delete" };
        let configs = [
            ("cleanup.policy", policy),
            ("min.cleanable.dirty.ratio", "0.01"),
            ("internal.segment.bytes", "3000"),
        ];
        let configs = configs.map(|(key, value)| (key, value.to_owned()));
        check_code(connection.create_topic(topic.name, (1, 1), &configs).await?)?;
        spawn_local(clients::produce_to_source(Rc::clone(world), index));
    }
    sleep(1_500).await;
    for topic in world.mirror_topics().iter().filter(|_| world.one_in(2)) {
        actions::trim(world, topic).await?;
        topic.may_be_overtaken.set(false);
    }
    let replicas = world.pick(&[1, 2, 3, 3, 3, 3, 3, 5]).unwrap_or(1).min(world.setup.brokers);
    // Half of the runs stop at records that the source has deleted.
    let skips_deleted = world.one_in(2).then_some(false);
    let settings = Settings {
        replication_factor: replicas.try_into().ok(),
        skips_deleted,
        ..Settings::default()
    };
    let create = Request::Create { mirror: NAME.to_owned(), settings, dry_run: false };
    // A replayed connection breaks its original, even before the first fault.
    retry(super::START_TIMEOUT / 2, async || admin::ask(world, &create).await).await?;
    world.note(format!("create the mirror with {replicas} replicas"));
    for (index, topic) in world.mirror_topics().iter().enumerate() {
        while !world.view.borrow().partitions.iter().any(|one| one.topic == topic.name) {
            sleep(100).await;
            refresh_view(world).await;
        }
        if world.setup.has_tiered_storage() && !topic.is_compacted && world.one_in(3) {
            topic.is_tiered.set(true);
            let configs = [("remote.storage.enable", "true"), ("local.retention.bytes", "4000")];
            set_configs(world, Some(topic.name), &configs).await?;
        }
        spawn_local(clients::use_cluster(Rc::clone(world), index));
    }
    Ok(())
}
