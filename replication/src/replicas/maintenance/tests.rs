//! Tests closing many logs with shared syncs.

use ottla_protocol::model::Offset;
use ottla_storage::fs::sim::{SimFileSystem, SimOptions};

use super::*;
use crate::replicas::moves::tests::{append, contents, new_partition, now, open};
use crate::replicas::{History, NewPartition};

const LOGS: i32 = 40;

fn numbered(number: i32, history: History) -> NewPartition {
    NewPartition { name: TopicPartition::new("t", number), ..new_partition(1, history) }
}

/// Closes all logs and counts the sync calls.
fn count_close_syncs(sim: &SimFileSystem, replicas: &Replicas) -> usize {
    drop(sim.take_trace());
    replicas.close(now(2_000));
    let calls = sim.take_trace();
    assert!(calls.iter().any(|call| call.contains("clean")), "the trace goes to the end");
    calls.iter().filter(|call| call.contains(" Sync")).count()
}

#[test]
fn logs_share_their_syncs_when_they_are_closed() {
    let sim = SimFileSystem::new(1, SimOptions::default());
    let replicas = open(&sim);
    for number in 0..LOGS {
        let partition = replicas.open_partition(numbered(number, History::New), now(0)).unwrap();
        // Every other one stays empty.
        for sequence in 0..number % 2 * 20 {
            append(&partition, sequence);
        }
    }
    let first = count_close_syncs(&sim, &replicas);
    assert!(first < 30, "{first} syncs for {LOGS} logs");
    drop(replicas);

    sim.crash();
    let replicas = open(&sim);
    for number in 0..LOGS {
        let spec = numbered(number, History::Existing);
        let partition = replicas.open_partition(spec, now(3_000)).unwrap();
        assert_eq!(contents(&partition).len() as i32, number % 2 * 20);
        assert_eq!(partition.high_watermark(), Offset(i64::from(number % 2 * 20)));
    }
    let again = count_close_syncs(&sim, &replicas);
    assert!(again < first, "{again} instead of {first}: nothing was written since");
}
