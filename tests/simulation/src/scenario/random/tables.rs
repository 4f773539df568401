//! Iceberg tables in a random run: their configs, the store's faults, and the reader that watches them.
//!
//! A seed without tables draws nothing for these modules, so they do not change its trace.

pub(super) mod checks;
pub(super) mod commits;
mod comparison;
pub(super) mod erasure;
pub(super) mod reader;

use std::io;
use std::rc::Rc;
use std::time::Duration;

use ottla_iceberg_model::names::TableId;
use ottla_object_store::memory::Faults;
use tokio::task::spawn_local;

use super::admin::set_configs;
use super::faults::FaultKind;
use super::topics::Partition;
use super::world::{World, sleep};

pub(super) const SNAPSHOT_RETENTION: u64 = 3_000;
/// Only the first topics get tables, because unoptimised Parquet and Avro code is slow.
const TABLES_MAX: usize = 2;
const PARTITIONINGS: [&str; 4] = [
    "none",
    "day(_kafka_timestamp)",
    "bucket(2, _kafka_offset)",
    "_kafka_partition, hour(_kafka_timestamp)",
];

/// A topic that may have a table.
#[derive(Clone)]
struct Table {
    id: TableId,
    partitions: Vec<Rc<Partition>>,
}

fn all(world: &World) -> Vec<Table> {
    let topics = world.setup.topics.iter().zip(&world.topics).take(TABLES_MAX);
    let tables = topics.filter(|_| world.setup.has_tables()).filter_map(|(spec, topic)| {
        let is_renamed = world.renamed_tables.borrow().contains(&spec.name);
        let id =
            TableId::new(&names(&spec.name)[usize::from(is_renamed)], &spec.name, topic.id.get()?);
        Some(Table { id, partitions: topic.partitions.borrow().clone() })
    });
    tables.collect()
}

/// The names between which a topic's table changes.
fn names(topic: &str) -> [String; 2] {
    [topic.to_owned(), format!("{topic}_second")]
}

impl Table {
    /// With the topic's other table.
    fn both_ids(&self) -> [TableId; 2] {
        names(&self.id.topic).map(|name| TableId { name, ..self.id.clone() })
    }

    async fn set(&self, world: &World, configs: &[(&str, &str)]) -> io::Result<()> {
        set_configs(world, Some(self.id.topic.as_str()), configs).await
    }

    async fn enable(&self, world: &World) -> io::Result<()> {
        let lag = world.setup.table_lag.unwrap_or_default().to_string();
        let configs = [
            ("ottla.iceberg.mode", "raw"),
            ("ottla.iceberg.lag.ms", lag.as_str()),
            ("ottla.iceberg.table.name", self.id.name.as_str()),
        ];
        self.set(world, &configs).await
    }
}

/// Enables the first topic's table. Its creation is not awaited.
pub(super) async fn start(world: &Rc<World>) {
    let Some(first) = all(world).into_iter().next() else { return };
    if !world.setup.events.is_empty() {
        set_up_store(world);
    }
    if let Err(error) = first.enable(world).await {
        world.fail("progress-start", format!("the table is refused: {error}"));
    }
    spawn_local(watch(Rc::clone(world)));
}

/// Sees each snapshot and each gap before the table forgets it.
async fn watch(world: Rc<World>) {
    loop {
        sleep(SNAPSHOT_RETENTION / 4).await;
        for id in all(&world).iter().flat_map(Table::both_ids) {
            let read = world.table_reader.borrow_mut().read(world.bucket.contents(), &id);
            if let Err(error) = read {
                return world.fail("table-snapshot", format!("{}: {error}", id.name));
            }
        }
    }
}

pub(super) async fn switch(world: &World) -> io::Result<()> {
    let Some(table) = world.pick(&all(world)) else { return Ok(()) };
    match world.one_in(3) {
        true => table.set(world, &[("ottla.iceberg.mode", "off")]).await,
        false => table.enable(world).await,
    }
}

/// The first change builds a second table. Each later one continues the table that had paused.
pub(super) async fn rename(world: &World) -> io::Result<()> {
    let Some(table) = world.pick(&all(world)) else { return Ok(()) };
    let topic = &table.id.topic;
    let was_renamed = world.renamed_tables.borrow_mut().remove(topic);
    world.renamed_tables.borrow_mut().extend((!was_renamed).then(|| topic.clone()));
    let name = &names(topic)[usize::from(!was_renamed)];
    table.set(world, &[("ottla.iceberg.table.name", name.as_str())]).await
}

pub(super) async fn repartition(world: &World) -> io::Result<()> {
    let Some(table) = world.pick(&all(world)) else { return Ok(()) };
    let terms = world.pick(&PARTITIONINGS).unwrap_or_default();
    table.set(world, &[("ottla.iceberg.partition.by", terms)]).await
}

/// Applies all active faults of the store. Its latency lets other faults strike in the middle of a round.
pub(super) fn set_up_store(world: &World) {
    let latency = Duration::from_millis(1)..Duration::from_millis(30);
    let mut faults = Faults { latency, ..Faults::default() };
    for fault in world.faults.borrow().iter().filter(|fault| fault.kind.affects_store()) {
        let rate = [30, 100, 300][fault.level];
        match fault.kind {
            FaultKind::StoreOutage => faults.unavailable = true,
            FaultKind::StoreLosesResponses => faults.lost = rate,
            FaultKind::StoreCorruptsReads => (faults.corrupted, faults.truncated) = (rate, rate),
            _ => {}
        }
    }
    world.bucket.set_faults(faults);
    for node in world.members() {
        let Some(client) = world.bucket.current_client(node) else { continue };
        match world.has_fault(node, |kind| kind == FaultKind::StorePause) {
            true => client.pause_after(0),
            false => client.resume(),
        }
    }
}
