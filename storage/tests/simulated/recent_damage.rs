//! Tests damage at the end of a log, which must not be taken for a torn write or a truncation.

use ottla_protocol::model::Offset;
use ottla_storage::checkpoint::CheckpointKind;
use ottla_storage::fs::FileSystem as _;
use ottla_storage::fs::sim::SimOptions;
use ottla_storage::{LogSettings, Shutdown};

use super::fixture::{Fixture, plain};
use super::model::Record;

#[test]
fn a_flipped_bit_in_synced_records_is_damage_without_a_checkpoint() {
    let mut fixture = Fixture::new(1, SimOptions::default(), LogSettings::default());
    let mut log = fixture.create();
    let record =
        Record { timestamp: fixture.millis, key: b"key".to_vec(), value: Some(vec![b'v'; 90]) };
    for _ in 0..3 {
        fixture.append(&mut log, plain(), &[record.clone(), record.clone()]).expect("append");
    }
    log.flush_now().expect("flush");
    let batch = log.segments().map(|(_, size)| size).sum::<u64>() / 3;
    drop(log);
    let (intact, file) = (fixture.sim.clone(), Fixture::dir().join(format!("{:020}.log", 0)));
    // The journal checks the leader epoch.
    for at in (batch..3 * batch).filter(|at| !(12..16).contains(&(at % batch))) {
        fixture.sim = intact.fork(at);
        fixture.sim.crash();
        fixture.sim.flip_bit(&file, 8 * at + at % 8).expect("flip");
        let (mut log, report) = fixture.open(Shutdown::Unclean).expect("open");
        let from = Offset(2 * (at / batch) as i64);
        assert_eq!(
            (report.torn, report.damage.map(|damage| damage.from)),
            (None, Some(from)),
            "byte {at}"
        );
        if at % batch > 61 {
            let mut inspection = log.inspect(from).expect("inspect");
            inspection.advance(u64::MAX).expect("read");
            assert_eq!(
                log.finish_inspection(inspection).expect("finish")[0].offsets(),
                from..from.plus(2)
            );
        }
    }
}

#[test]
fn a_deleted_last_segment_is_a_loss_at_every_later_start() {
    for recovery_point in [Offset(1), Offset(2)] {
        let fixture = Fixture::new(1, SimOptions::default(), LogSettings::default());
        let mut log = fixture.create();
        let record = Record { timestamp: fixture.millis, key: b"key".to_vec(), value: None };
        for _ in 0..2 {
            fixture.append(&mut log, plain(), std::slice::from_ref(&record)).expect("append");
            log.roll(fixture.now()).expect("roll");
            log.flush_now().expect("flush");
        }
        drop(log);
        fixture.checkpoint(CheckpointKind::RecoveryPoint, recovery_point).expect("checkpoint");
        for base in [1, 2] {
            let file = Fixture::dir().join(format!("{base:020}.log"));
            fixture.sim.remove_file(&file).expect("remove");
        }
        for start in 0..2 {
            let (log, report) = fixture.open(Shutdown::Unclean).expect("open");
            let lost_from = (recovery_point > Offset(1)).then_some(Offset(1));
            assert_eq!(report.damage.map(|damage| damage.from), lost_from, "start {start}");
            // The Raft journal may know of more synced records than the checkpoint.
            assert!(log.truncated_at().is_none_or(|cut| cut > log.log_end()), "start {start}");
        }
    }
}
