//! Check C25: every read returns a record under the topic and partition that its payload names.
//!
//! It covers Fetch in both isolation levels, and ShareFetch. The clients have already decoded the payloads.

use super::{Counts, Findings};
use crate::history::{Acquired, Event, Op, Poll};
use crate::payload::FOREIGN;

pub(super) fn check(events: &[Event], findings: &mut Findings, counts: &mut Counts) {
    for event in events {
        let (topic, partition, records) = match &event.op {
            Op::Poll(poll)
            | Op::FinalRead(poll)
            | Op::PollCommitted(poll)
            | Op::FinalCommitted(poll) => {
                let Poll { topic, partition, records, .. } = poll;
                (topic, partition, records)
            }
            Op::ShareFetch(Acquired { topic, partition, records, .. })
            | Op::MultiFetch { topic, partition, records } => (topic, partition, records),
            Op::ShareRead { topic, partition, records } => {
                counts.taken += records.len();
                (topic, partition, records)
            }
            _ => continue,
        };
        if let Some((offset, _)) = records.iter().find(|(_, value)| *value == FOREIGN) {
            let reader = &event.proc;
            let message = format!(
                "{reader} got a record at offset {offset} of {topic}-{partition} that was not sent there"
            );
            findings.add("C25", message);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Kind;

    #[test]
    fn a_record_of_another_partition_is_found() {
        let found = |value| {
            let op =
                Op::ShareRead { topic: "log".to_owned(), partition: 0, records: vec![(3, value)] };
            let event = Event { t: 0, proc: "run".to_owned(), kind: Kind::Ok, op };
            crate::check::check(&[event]).violations.len()
        };
        assert_eq!((found(7), found(FOREIGN)), (0, 1));
    }
}
