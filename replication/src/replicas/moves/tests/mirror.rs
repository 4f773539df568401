//! Tests moving a mirror topic's log, which has offset gaps without being compacted.

use ottla_storage::MirrorRole;

use super::*;

fn open_mirrored(replicas: &Replicas, epoch: i32, history: History) -> Arc<Partition> {
    let mut new = new_partition(epoch, history);
    new.settings.mirror = MirrorRole::Active;
    replicas.open_partition(new, now(0)).unwrap()
}

fn copy(partition: &Arc<Partition>, offset: i64) {
    let mut builder = BatchBuilder::new(Compression::NONE).with_base_offset(Offset(offset));
    builder.push(NewRecord { value: Some(&[7; 300]), ..NewRecord::at(Timestamp(1_000)) }).unwrap();
    let bytes = builder.build().unwrap();
    let header = *Batch::parse(&bytes).unwrap().header();
    let batches = &[LeaderBatch { header, payload: bytes.slice(HEADER..) }];
    let origin = AppendOrigin::Mirror { log_end: partition.log_end() };
    partition.append(&LeaderAppend { batches, origin, frame_bytes: 0 }, now(1_000)).unwrap();
    await_commit(partition);
}

#[test]
fn gaps_survive_a_move_and_a_power_loss() {
    // With the longer gaps, a segment cannot span three batches.
    for step in [3, 1 << 30] {
        let sim = SimFileSystem::new(1, SimOptions::default());
        let replicas = open(&sim);
        let partition = open_mirrored(&replicas, 0, History::New);
        (1..=20).for_each(|index| copy(&partition, index * step));
        let (before, to) = (contents(&partition), other_dir(&directory(&replicas)));
        assert_eq!(before.len(), 20);
        replicas.alter_directory(&name(), to, MOVE).unwrap();
        assert!(matches!(advance(&replicas), MoveStep::Moved { .. }), "{step}");
        sim.power_off_at(sim.calls());
        drop((partition, replicas));
        sim.crash();

        let replicas = open(&sim);
        let partition = open_mirrored(&replicas, 1, History::Existing);
        assert_eq!(directory(&replicas), to);
        assert_eq!(contents(&partition), before, "{step}");
        copy(&partition, 21 * step);
    }
}
