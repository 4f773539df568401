//! Copies the disks of stopped nodes, writes more records, and starts the nodes from their copies.
//!
//! It runs in a healthy cluster, because an old copy has forgotten its votes. The ledger excuses only what the
//! manual gives up: after a restore of all nodes the later records that were not uploaded, and after that of
//! one broker nothing, unless the operator accepts the loss.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, IoSlice};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use ottla_balancer::BrokerState;
use ottla_storage::fs::{EntryKind, FileSystem as _, OpenMode, SimFileSystem};

use super::faults::{self, FOREVER, FaultKind};
use super::features::Feature;
use super::hosts::SHUTDOWN_TIMEOUT;
use super::machine::Process;
use super::topics::Partition;
use super::truth::{DETECTION_MILLIS, is_healthy};
use super::world::{World, now, sleep, wait_until};
use super::{admin, clients, copies, moves};

/// Every folder and file of a node's log directories, parents first. A folder has no bytes.
type DiskCopy = Vec<(PathBuf, Option<Bytes>)>;
/// The offset below which a copy has all records, by partition.
type Ends = BTreeMap<String, i64>;

/// A broker that runs on an old copy.
pub(super) struct OldDisk {
    /// `None` once a directory's loss is accepted. Its copy then gets records that the former disk lacks.
    current: Option<DiskCopy>,
    /// Of the partitions whose only replica is there.
    ends: Ends,
}

/// Returns `None` if no node was stopped.
pub(super) async fn restore_one_broker(world: &World) -> Option<()> {
    world.setup.has(Feature::OldCopyOfOne).then_some(())?;
    if let Err(error) = restore_one(world, pick_broker(world).await?).await {
        world.fail("progress-old-copy", error.to_string());
    }
    Some(())
}

/// Returns `None` if no node was stopped.
pub(super) async fn restore_all_nodes(world: &World) -> Option<()> {
    world.setup.has(Feature::OldCopiesOfAll).then_some(())?;
    if let Err(error) = restore_all(world).await {
        world.fail("progress-old-copy", error.to_string());
    }
    Some(())
}

/// A broker without which the metadata keeps its majority, if possible one with a sole replica.
pub(super) async fn pick_broker(world: &World) -> Option<i32> {
    let (report, view) = (admin::report(world).await?, admin::refresh_view(world).await?);
    let voters: Vec<_> = report.brokers.iter().filter(|one| one.voter).map(|one| one.id).collect();
    let mut brokers = view.unfenced.clone();
    brokers.retain(|id| voters.len() >= 3 || !voters.contains(id));
    // Health ignores a broker that has been removed.
    let is_removed =
        |id| report.brokers.iter().any(|one| one.id == id && one.state == BrokerState::Leaving);
    brokers.retain(|id| !is_removed(*id));
    let mut with_sole = brokers.clone();
    with_sole.retain(|id| view.partitions.iter().any(|one| one.replicas == [*id]));
    world.pick(&with_sole).or_else(|| world.pick(&brokers))
}

async fn restore_all(world: &World) -> io::Result<()> {
    let nodes: Vec<_> = world.nodes().into_iter().filter(|id| !world.is_lost(*id)).collect();
    let (old, mut ends) = copy_and_continue(world, &nodes).await?;
    for partition in world.partitions().iter().filter(|one| one.spec.is_tiered()) {
        let uploaded = uploaded_end(world, partition).await?;
        ends.entry(partition.name.clone()).and_modify(|end| *end = uploaded.max(*end));
    }
    stop(world, &nodes, FaultKind::Kill).await;
    world.note(format!("fault: all nodes go back to their copies, and must keep {ends:?}"));
    nodes.iter().zip(&old).try_for_each(|(node, copy)| write_disk(world, *node, copy))?;
    accept_loss(world, &ends);
    world.mirror_topics().iter().for_each(|topic| topic.accept_loss(true));
    start_restored(world, &nodes).await;
    if world.setup.has_tiered_storage() && world.one_in(2) {
        move_tiered_partitions(world).await;
    }
    Ok(())
}

/// The balancer or an operator may move a partition while it is behind its uploads.
async fn move_tiered_partitions(world: &World) -> Option<()> {
    let all = admin::refresh_view(world).await?;
    for partition in world.partitions().iter().filter(|one| one.spec.is_tiered()) {
        let Some(view) = partition.find_in(&all) else { continue };
        let target = moves::draw_replicas(world, view, view.replicas.len());
        moves::reassign(world, view, Some(&target)).await.ok()?;
    }
    sleep(world.below(5_000)).await;
    // Whatever is acknowledged now must survive.
    clients::probe(world, 3_000).await;
    Some(())
}

/// The brokers have just restarted, so leaders may still move.
async fn uploaded_end(world: &World, partition: &Partition) -> io::Result<i64> {
    let deadline = now() + DETECTION_MILLIS;
    loop {
        let asked = async {
            let mut leader = clients::connect_to_leader(world, partition).await?;
            leader.tier_offsets(partition.target()).await
        };
        match asked.await {
            Err(_) if now() < deadline => sleep(100).await,
            result => return result.map(|(_, uploaded)| uploaded),
        }
    }
}

async fn restore_one(world: &World, node: i32) -> io::Result<()> {
    let (old, mut ends) = copy_and_continue(world, &[node]).await?;
    let view = admin::refresh_view(world).await.ok_or(ErrorKind::HostUnreachable)?;
    ends.retain(|name, _| {
        view.partitions.iter().any(|one| one.name == *name && one.replicas == [node])
    });
    stop(world, &[node], FaultKind::Kill).await;
    world.note(format!("fault: n{node} goes back to its copy, with the sole replicas {ends:?}"));
    world.old_disk.replace(Some(OldDisk { current: Some(read_disk(world, node)?), ends }));
    write_disk(world, node, &old[0])?;
    start_restored(world, &[node]).await;
    Ok(())
}

/// Takes a cold backup of the nodes. Afterwards the cluster takes from one record to a dozen segments.
async fn copy_and_continue(world: &World, nodes: &[i32]) -> io::Result<(Vec<DiskCopy>, Ends)> {
    let ends = world
        .partitions()
        .iter()
        .map(|one| (one.name.clone(), one.last_offset.get() + 1))
        .collect();
    stop(world, nodes, FaultKind::CleanStop).await;
    let copies = nodes.iter().map(|node| read_disk(world, *node)).collect::<io::Result<_>>()?;
    start(world, nodes).await;
    let deadline = now() + 3 * DETECTION_MILLIS;
    while !admin::report(world).await.is_some_and(|report| is_healthy(&report))
        || !clients::probe(world, DETECTION_MILLIS).await.is_empty()
    {
        if now() > deadline {
            return Err(io::Error::other(format!(
                "the cluster does not work after a restart of {nodes:?}"
            )));
        }
        sleep(500).await;
    }
    let is_tiered = world.setup.has_tiered_storage();
    for _ in 0..world.below(if is_tiered { 80 } else { 5 }) {
        clients::probe(world, DETECTION_MILLIS).await;
    }
    // The uploads and the followers catch up.
    sleep(1_500).await;
    Ok((copies, ends))
}

async fn stop(world: &World, nodes: &[i32], how: FaultKind) {
    nodes.iter().for_each(|node| faults::start(world, how, *node, FOREVER));
    let are_down = || nodes.iter().all(|node| world.machine(*node).process.get() == Process::Down);
    wait_until(2 * SHUTDOWN_TIMEOUT, are_down).await;
}

async fn start(world: &World, nodes: &[i32]) {
    faults::end(world, |fault| nodes.contains(&fault.node));
    sleep(1_000).await;
}

/// While the store is down, a restored replica cannot tell whether it is behind its uploads.
async fn start_restored(world: &World, nodes: &[i32]) {
    if !world.setup.has_tiered_storage() || world.one_in(2) {
        return start(world, nodes).await;
    }
    faults::end(world, |fault| nodes.contains(&fault.node));
    faults::start(world, FaultKind::StoreOutage, nodes[0], FOREVER);
    sleep(6_000).await;
    // Whatever is acknowledged now must survive.
    clients::probe(world, 3_000).await;
    faults::end(world, |fault| fault.kind == FaultKind::StoreOutage);
    sleep(1_000).await;
}

fn accept_loss(world: &World, ends: &Ends) {
    for partition in world.partitions() {
        if let Some(end) = ends.get(&partition.name) {
            partition.ledger.borrow_mut().roll_back(*end, world.next_value());
        }
    }
}

/// For `outdated_disk`: either puts the current disk back, or creates the file that the advice names.
pub(super) async fn follow_advice(world: &World, node: i32, advice: &str) -> io::Result<()> {
    let Some(OldDisk { current, ends }) = world.old_disk.take() else {
        world.fail("truth-outdated", format!("n{node} runs on no old copy"));
        return Ok(());
    };
    let file = advice.split(' ').find(|word| word.starts_with('/')).ok_or(ErrorKind::NotFound)?;
    stop(world, &[node], FaultKind::Kill).await;
    if world.one_in(2)
        && let Some(current) = current
    {
        world.note(format!("n{node} gets its current disk"));
        write_disk(world, node, &current)?;
    } else {
        world.note(format!("create {file} on n{node}"));
        world.machine(node).tamper().open(Path::new(file), OpenMode::Create)?;
        accept_loss(world, &ends);
        let view = world.view.borrow();
        let sole = view.partitions.iter().filter(|one| one.replicas == [node]);
        sole.filter_map(|one| world.mirror_topic(&one.topic)).for_each(|one| one.accept_loss(true));
        // Health names one log directory at a time.
        world.old_disk.replace(Some(OldDisk { current: None, ends }));
    }
    start(world, &[node]).await;
    Ok(())
}

pub(super) fn read_disk(world: &World, node: i32) -> io::Result<DiskCopy> {
    let (disk, mut copy) = (copies::fork(world.machine(node)), DiskCopy::new());
    world
        .setup
        .log_dirs
        .iter()
        .try_for_each(|dir| read_folder(&disk, Path::new(dir), &mut copy))?;
    Ok(copy)
}

fn read_folder(disk: &SimFileSystem, folder: &Path, copy: &mut DiskCopy) -> io::Result<()> {
    copy.push((folder.to_owned(), None));
    for entry in disk.list(folder)? {
        let path = folder.join(&entry.name);
        match entry.kind {
            EntryKind::Directory => read_folder(disk, &path, copy)?,
            EntryKind::File => {
                let bytes = copies::read_from(disk, &path).ok_or(ErrorKind::InvalidData)?;
                copy.push((path, Some(bytes)));
            }
        }
    }
    Ok(())
}

pub(super) fn write_disk(world: &World, node: i32, copy: &DiskCopy) -> io::Result<()> {
    let machine = world.machine(node);
    machine.was_erased.set(true);
    machine.disk.change_file_ids();
    let disk = machine.tamper();
    for dir in world.setup.log_dirs.iter().map(Path::new) {
        if disk.exists(dir)? {
            disk.remove_dir_all(dir)?;
        }
    }
    for (path, bytes) in copy {
        match bytes {
            None => disk.create_dir_all(path)?,
            Some(bytes) => {
                disk.open(path, OpenMode::CreateNew)?.write_all_at(&[IoSlice::new(bytes)], 0)?
            }
        }
    }
    disk.sync_disk(Path::new("/"))
}
