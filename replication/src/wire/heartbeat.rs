//! The encoding of peer heartbeats and their responses. Sending and handling them is in `ottla-replication`.

use std::time::Duration;

use bytes::Bytes;
use ottla_leaders::condition::{Condition, Resource};
use ottla_leaders::leadership::{Announcement, Announcements};
use ottla_protocol::model::Timestamp;

use crate::wire::primitives::{CodecError, GROUP_BYTES_MIN, WireReader, WireWrite, put_option};

/// Shows that a broker is alive, and carries its leadership changes, its count of resumed groups and its
/// condition. There is one per pair of brokers, regardless of the number of groups.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Heartbeat {
    pub wall: Timestamp,
    pub announcements: Announcements,
    /// `Groups::resumed_count` of the sender.
    pub resumed_groups: u64,
    /// For how many milliseconds the sender has read nothing on the receiver's connections. It distinguishes
    /// a slow link from a cut one while responses wait behind a large frame. Older releases do not send it.
    pub inbound_silence_ms: u64,
    /// Releases before 0.5.0 neither send nor read it.
    pub condition: Option<Condition>,
}

/// The response to a heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HeartbeatAck {
    pub wall: Timestamp,
    /// [`Announcements::upto`] of the heartbeat.
    pub upto: u64,
}

impl Heartbeat {
    /// Appends the wire encoding.
    pub fn put(&self, out: &mut Vec<u8>) {
        out.put_signed(self.wall.get());
        out.put_varint(self.announcements.upto);
        out.put_len(self.announcements.changes.len());
        for change in &self.announcements.changes {
            out.put_group(&change.group);
            out.put_epoch(change.epoch);
            put_option(out, change.isr.as_ref(), |out, isr| {
                out.put_len(isr.len());
                for node in isr {
                    out.put_node(*node);
                }
            });
        }
        out.put_varint(self.resumed_groups);
        out.put_varint(self.inbound_silence_ms);
        put_option(out, self.condition.as_ref(), put_condition);
    }

    /// Decodes the output of [`Self::put`].
    pub fn read(head: Bytes) -> Result<Self, CodecError> {
        let mut read = WireReader::new(head);
        let wall = Timestamp(read.signed("a clock")?);
        let upto = read.varint("a number")?;
        let changes = read.list("leaderships", GROUP_BYTES_MIN + 2, |read| {
            Ok(Announcement {
                group: read.group()?,
                epoch: read.epoch()?,
                isr: read.option("replicas", |read| read.list("replicas", 1, WireReader::node))?,
            })
        })?;
        let resumed_groups = read.varint("a number of groups")?;
        let inbound_silence_ms = if read.remaining() > 0 { read.varint("a duration")? } else { 0 };
        let has_more = read.remaining() > 0;
        let condition = if has_more { read.option("a condition", read_condition)? } else { None };
        Ok(Self {
            wall,
            announcements: Announcements { upto, changes },
            resumed_groups,
            inbound_silence_ms,
            condition,
        })
    }
}

fn put_condition(out: &mut Vec<u8>, condition: &Condition) {
    let put_delay = |out: &mut Vec<u8>, delay: &Duration| {
        out.put_varint(u64::try_from(delay.as_micros()).unwrap_or(u64::MAX));
    };
    out.put_flag(condition.has_partitions);
    for resource in Resource::ALL {
        put_option(out, condition.delay(resource).as_ref(), put_delay);
    }
    out.put_varint(condition.disk_bytes_per_second);
    put_delay(out, &condition.stall);
    out.put_flag(condition.disk_hangs);
    out.push(condition.slow.map(slow_code).or_else(|| condition.busy.map(busy_code)).unwrap_or(0));
}

/// Earlier releases take these codes for a node that is not slow.
const fn busy_code(resource: Resource) -> u8 {
    slow_code(resource) + 16
}

const fn slow_code(resource: Resource) -> u8 {
    match resource {
        Resource::Cpu => 1,
        Resource::Disk => 2,
        Resource::Network => 3,
    }
}

fn read_condition(read: &mut WireReader) -> Result<Condition, CodecError> {
    let delay = |read: &mut WireReader| read.varint("a delay").map(Duration::from_micros);
    let measured = Condition {
        has_partitions: read.flag("a flag")?,
        cpu: read.option("a delay", delay)?,
        disk: read.option("a delay", delay)?,
        network: read.option("a delay", delay)?,
        disk_bytes_per_second: read.varint("a rate")?,
        stall: delay(read)?,
        disk_hangs: read.flag("a flag")?,
        ..Condition::default()
    };
    // A later release may know more causes.
    let code = read.u8("a cause")?;
    let cause =
        |code_of: fn(Resource) -> u8| Resource::ALL.into_iter().find(|one| code_of(*one) == code);
    Ok(Condition { slow: cause(slow_code), busy: cause(busy_code), ..measured })
}

impl HeartbeatAck {
    /// Appends the wire encoding.
    pub fn put(&self, out: &mut Vec<u8>) {
        out.put_signed(self.wall.get());
        out.put_varint(self.upto);
    }

    /// Decodes the output of [`Self::put`].
    pub fn read(head: Bytes) -> Result<Self, CodecError> {
        let mut read = WireReader::new(head);
        let wall = Timestamp(read.signed("a clock")?);
        Ok(Self { wall, upto: read.varint("a number")? })
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::model::{LeaderEpoch, NodeId, PartitionId, Uuid};

    use super::*;
    use ottla_leaders::GroupId;

    #[test]
    fn a_heartbeat_round_trips_and_a_truncated_one_is_rejected() {
        let group = GroupId { topic: Uuid::from_u128(5), partition: PartitionId(3) };
        let changes = vec![
            Announcement { group, epoch: LeaderEpoch(4), isr: Some(vec![NodeId(1), NodeId(2)]) },
            Announcement { group, epoch: LeaderEpoch(5), isr: None },
        ];
        let sent = Heartbeat {
            wall: Timestamp(-1),
            announcements: Announcements { upto: 9, changes },
            resumed_groups: 300,
            inbound_silence_ms: 7,
            condition: Some(Condition {
                has_partitions: true,
                cpu: Some(Duration::from_micros(900)),
                network: None,
                disk: Some(Duration::from_secs(2)),
                disk_bytes_per_second: 1 << 30,
                stall: Duration::from_secs(3),
                disk_hangs: false,
                slow: Some(Resource::Disk),
                busy: None,
            }),
        };
        let mut out = Vec::new();
        sent.put(&mut out);
        assert_eq!(Heartbeat::read(out.clone().into()), Ok(sent.clone()));
        // As older releases send it.
        let (sent, mut out) = (Heartbeat { condition: None, ..sent }, Vec::new());
        sent.put(&mut out);
        out.pop();
        assert_eq!(Heartbeat::read(out.clone().into()), Ok(sent.clone()));
        out.pop();
        assert_eq!(
            Heartbeat::read(out.clone().into()),
            Ok(Heartbeat { inbound_silence_ms: 0, ..sent })
        );
        for len in 0..out.len() {
            assert!(Heartbeat::read(out[..len].to_vec().into()).is_err(), "{len}");
        }
    }
}
