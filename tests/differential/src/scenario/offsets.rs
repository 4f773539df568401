//! Scenarios for ListOffsets and OffsetForLeaderEpoch.
//!
//! Special timestamps: -1 latest, -2 earliest, -3 max timestamp, -4 earliest local, -5 latest tiered, -6
//! earliest pending upload.

use anyhow::Result;
use serde_json::{Value, json};

use super::{Scenario, append, create_topic, versions};
use crate::batch::{Batch, time};
use crate::session::Session;

pub(super) const SCENARIOS: &[Scenario] =
    &[("list-offsets", list_offsets), ("offset-for-leader-epoch", leader_epochs)];

fn list_offsets(s: &mut Session) -> Result<()> {
    create_topic(s, "lo", 2)?;
    for n in 0..4 {
        let batch = Batch::new(5).with(|b| {
            b.base_timestamp = time() + [0, 3000, 1000, 4000][n];
            b.attributes = n as i16;
        });
        append(s, "lo", 0, &batch.hex())?;
    }
    for v in versions("ListOffsets").iter() {
        let body = |name: &str, partition: i32, time: i64, epoch: i32| {
            json!({"ReplicaId": -1, "TimeoutMs": 1000, "Topics": [{"Name": name, "Partitions": [
                {"PartitionIndex": partition, "Timestamp": time, "CurrentLeaderEpoch": epoch}]}]})
        };
        for time in -8..=0 {
            s.call(&format!("time {time}"), "ListOffsets", v, &body("lo", 0, time, -1))?;
            s.call(&format!("time {time}, empty"), "ListOffsets", v, &body("lo", 1, time, -1))?;
        }
        for delta in [-1, 0, 2, 4, 5, 1001, 3000, 3004, 3005, 4004, 4005] {
            s.call(
                &format!("first batch + {delta}"),
                "ListOffsets",
                v,
                &body("lo", 0, time() + delta, -1),
            )?;
        }
        for (label, request) in [
            ("unknown topic", body("lo-nowhere", 0, -1, -1)),
            ("unknown partition", body("lo", 9, -1, -1)),
            ("bad name", body("a/b", 0, -1, -1)),
            ("current epoch", body("lo", 0, -1, 0)),
            ("future epoch", body("lo", 0, -1, 4)),
            ("none", json!({"ReplicaId": -1, "Topics": []})),
        ] {
            s.call(label, "ListOffsets", v, &request)?;
        }
        let part = |time: i64| json!({"PartitionIndex": 0, "Timestamp": time});
        let twice = json!({"ReplicaId": -1, "Topics": [{"Name": "lo", "Partitions": [part(-1), part(-2)]}]});
        s.call("partition twice", "ListOffsets", v, &twice)?;
        if v >= 2 {
            let mut committed = body("lo", 0, -1, -1);
            committed["IsolationLevel"] = 1.into();
            s.call("read committed", "ListOffsets", v, &committed)?;
        }
    }
    let mut replica = json!({"ReplicaId": -2, "Topics": [{"Name": "lo", "Partitions": [{"PartitionIndex": 0, "Timestamp": -1}]}]});
    s.call("debugging consumer", "ListOffsets", 7, &replica)?;
    replica["ReplicaId"] = 5.into();
    s.call("as a replica", "ListOffsets", 7, &replica)?;
    replica["IsolationLevel"] = 7.into();
    s.call("isolation level 7", "ListOffsets", 7, &replica)?;
    Ok(())
}

fn leader_epochs(s: &mut Session) -> Result<()> {
    create_topic(s, "ole", 2)?;
    append(s, "ole", 0, &Batch::new(5).hex())?;
    for v in versions("OffsetForLeaderEpoch").iter() {
        let body = |topic: &str, partition: i32, current: i32, epoch: i32| -> Value {
            json!({"ReplicaId": -1, "Topics": [{"Topic": topic, "Partitions": [
                {"Partition": partition, "CurrentLeaderEpoch": current, "LeaderEpoch": epoch}]}]})
        };
        for (label, request) in [
            ("epoch 0", body("ole", 0, -1, 0)),
            ("epoch 0, empty", body("ole", 1, -1, 0)),
            ("epoch 3", body("ole", 0, -1, 3)),
            ("epoch -1", body("ole", 0, -1, -1)),
            ("current epoch", body("ole", 0, 0, 0)),
            ("future current epoch", body("ole", 0, 3, 0)),
            ("unknown partition", body("ole", 9, -1, 0)),
            ("unknown topic", body("ole-nowhere", 0, -1, 0)),
            ("none", json!({"ReplicaId": -1, "Topics": []})),
        ] {
            s.call(label, "OffsetForLeaderEpoch", v, &request)?;
        }
    }
    Ok(())
}
