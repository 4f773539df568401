//! Damages several files of several replicas at once. One replica stays intact, or only the backup.
//!
//! An unclean election may be needed, but the ledger excuses nothing.

use std::path::{Path, PathBuf};

use ottla_protocol::error_code::ErrorCode;
use ottla_storage::fs::{FileSystem as _, OpenMode};

use super::admin::{self, Election, PartitionView};
use super::copies;
use super::corruption::is_log;
use super::faults::{self, FaultKind};
use super::features::Feature;
use super::world::{World, now, sleep};

const TIMEOUT: u64 = 120_000;

#[derive(Clone, Copy, Debug)]
enum Damage {
    Removed,
    /// Also every later segment.
    TailRemoved,
    Shortened,
    BitFlipped,
    SealsRemoved,
}

/// Returns once the partition has a leader again.
pub(super) async fn run(world: &World, view: &PartitionView, has_backup: bool) {
    use Damage::{BitFlipped, Removed, SealsRemoved, Shortened, TailRemoved};
    let needs_backup = has_backup && world.setup.has(Feature::RepairFromBackup);
    let intact =
        world.pick(&view.replicas).filter(|_| !has_backup || (!needs_backup && world.one_in(4)));
    let victims: Vec<_> =
        view.replicas.iter().copied().filter(|node| Some(*node) != intact).collect();
    victims.iter().for_each(|node| faults::start(world, FaultKind::Kill, *node, 1_000));
    sleep(50).await;
    let common = world.pick(&[TailRemoved, TailRemoved, Removed, Shortened]);
    let common = if needs_backup { Some(TailRemoved) } else { common };
    for node in victims {
        let kinds = [Removed, Removed, TailRemoved, Shortened, BitFlipped, SealsRemoved];
        for kind in (0..world.below(3)).filter_map(|_| world.pick(&kinds)).chain(common) {
            damage(world, view, node, kind);
        }
    }
    elect(world, view).await;
}

fn damage(world: &World, view: &PartitionView, node: i32, kind: Damage) -> Option<()> {
    let (machine, mut logs) = (world.machine(node), Vec::<(PathBuf, u64)>::new());
    for (path, bytes) in copies::files(world, machine, &view.name) {
        logs.extend(is_log(&path).then_some((path, bytes.len() as u64)));
    }
    // The first and the last segment have rules of their own.
    let index =
        world.pick(&[0, logs.len().checked_sub(1)?, world.below(logs.len() as u64) as usize])?;
    let ((path, size), disk) = (&logs[index], machine.tamper());
    let (at, remove) = (world.below((*size).max(1)), |path: &Path| disk.remove_file(path));
    world.note(format!("fault: {} on n{node}: {kind:?} at {at}", path.display()));
    let changed = match kind {
        Damage::Removed => remove(path),
        Damage::TailRemoved => logs[index..].iter().try_for_each(|(path, _)| remove(path)),
        Damage::Shortened => disk.open(path, OpenMode::Create).and_then(|file| {
            file.set_len(at)?;
            file.sync_data()
        }),
        Damage::BitFlipped => disk.flip_bit(path, 8 * at),
        Damage::SealsRemoved => remove(&path.with_file_name("segment-seals")),
    };
    changed.ok()?;
    disk.sync_dir(path.parent()?).ok()
}

/// Power cuts may interrupt the election and the download of the backup.
async fn elect(world: &World, view: &PartitionView) {
    let (deadline, mut power_cuts) = (now() + TIMEOUT, world.below(3));
    loop {
        sleep(3_000).await;
        faults::end(world, |fault| fault.kind != FaultKind::LoseBroker);
        sleep(6_000).await;
        let has_power_cut = power_cuts > 0;
        power_cuts = power_cuts.saturating_sub(1);
        let power_cut = async {
            sleep(world.below(1_200)).await;
            if let Some(node) = world.pick(&view.replicas).filter(|_| has_power_cut) {
                faults::start(world, FaultKind::PowerLossInCall, node, 1_000);
            }
        };
        let election = admin::request_election(world, view, Election::Unclean);
        match tokio::join!(election, power_cut).0 {
            Ok((ErrorCode::ElectionNotNeeded, _)) if !has_power_cut => return,
            result if now() > deadline => {
                return world.fail("progress-repair", format!("{result:?}"));
            }
            _ => {}
        }
    }
}
