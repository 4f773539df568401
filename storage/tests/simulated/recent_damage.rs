//! Tests damage past the recovery point, which must not be taken for a torn write.

use ottla_protocol::model::Offset;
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
