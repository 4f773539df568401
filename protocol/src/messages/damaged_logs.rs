//! Ottla's tagged field in DescribeLogDirs for the unreplicated logs that are damaged and refuse writes.
//!
//! Metadata does not show them, because they keep their leader to serve the records before the damage. The
//! value has one line `TOPIC PARTITION OFFSET` per log. It is sent only if the request has the same tag.

use std::collections::BTreeMap;

use bytes::Bytes;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DamagedLog {
    pub topic: String,
    pub partition: i32,
    /// The first offset that cannot be read.
    pub from: i64,
}

impl DamagedLog {
    pub const TAG: i32 = crate::extensions::DAMAGED_LOGS.tag();

    /// Adds the logs to the tagged fields of a response.
    pub fn write_all(logs: &[Self], fields: &mut BTreeMap<i32, Bytes>) {
        let lines = logs.iter().map(|log| format!("{} {} {}", log.topic, log.partition, log.from));
        fields.insert(Self::TAG, lines.collect::<Vec<_>>().join("\n").into());
    }

    /// Empty if the broker does not report them.
    #[must_use]
    pub fn read_all(fields: &BTreeMap<i32, Bytes>) -> Vec<Self> {
        let text = fields.get(&Self::TAG).and_then(|bytes| std::str::from_utf8(bytes).ok());
        text.unwrap_or_default().lines().filter_map(Self::parse).collect()
    }

    fn parse(line: &str) -> Option<Self> {
        let mut words = line.split(' ');
        Some(Self {
            topic: words.next()?.to_owned(),
            partition: words.next()?.parse().ok()?,
            from: words.next()?.parse().ok()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_logs_are_read_back() {
        let mut fields = BTreeMap::new();
        assert!(DamagedLog::read_all(&fields).is_empty());
        let log = |partition| DamagedLog { topic: "a-1".to_owned(), partition, from: 7 };
        for logs in [Vec::new(), vec![log(0), log(12)]] {
            DamagedLog::write_all(&logs, &mut fields);
            assert_eq!(DamagedLog::read_all(&fields), logs);
        }
    }
}
