//! Generates record values for benchmarks. The values are pseudo-random and the same in every run.

use std::fmt::Write as _;

use ottla_protocol::records::Compression;

const LEVELS: [&str; 4] = ["INFO", "INFO", "WARN", "DEBUG"];
const WORDS: [&str; 32] = [
    "request", "answered", "refused", "order", "basket", "parcel", "address", "changed", "unknown",
    "customer", "price", "stock", "reserved", "released", "slow", "database", "query", "took",
    "longer", "than", "usual", "again", "later", "login", "failed", "for", "account", "mail",
    "sent", "to", "in", "region",
];

/// A pseudo-random generator. Its state must not be zero.
#[derive(Clone, Debug)]
pub(super) struct PayloadGenerator(pub(super) u64);

impl PayloadGenerator {
    /// Marsaglia's xorshift64.
    const fn next_u64(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }

    const fn choose(&mut self, words: &[&'static str]) -> &'static str {
        words[(self.next_u64() % words.len() as u64) as usize]
    }

    /// A record's value: compressible if a codec was given.
    pub(super) fn value(&mut self, size: usize, compression: Option<Compression>) -> Vec<u8> {
        if compression.is_some() { self.json_line(size) } else { self.bytes(size) }
    }

    /// Incompressible bytes.
    fn bytes(&mut self, count: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(count + 8);
        while bytes.len() < count {
            bytes.extend_from_slice(&self.next_u64().to_le_bytes());
        }
        bytes.truncate(count);
        bytes
    }

    /// A JSON log line, which lz4 compresses to about half. A line shorter than 100 bytes is truncated.
    fn json_line(&mut self, count: usize) -> Vec<u8> {
        let (level, trace, user) =
            (self.choose(&LEVELS), self.next_u64(), self.next_u64() % 1_000_000);
        let mut line =
            format!(r#"{{"level":"{level}","trace":"{trace:016x}","user":{user},"text":""#);
        while line.len() < count {
            // Writing to a string cannot fail.
            let _written = match self.next_u64() % 6 {
                0 => write!(line, "{} ", self.next_u64() % 100_000),
                _ => write!(line, "{} ", self.choose(&WORDS)),
            };
        }
        line.truncate(count.saturating_sub(2));
        line.push_str("\"}");
        line.truncate(count);
        line.into_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payloads_are_deterministic_and_do_not_repeat() {
        let mut generator = PayloadGenerator(1);
        let first = generator.bytes(20);
        assert_eq!(first, PayloadGenerator(1).bytes(20));
        assert_ne!(first, generator.bytes(20));
        assert_eq!(first.len(), 20);
    }

    #[test]
    fn a_line_is_json_of_the_requested_length() {
        let mut generator = PayloadGenerator(1);
        for count in [0, 1, 50, 100, 1024] {
            let line = generator.json_line(count);
            assert_eq!(line.len(), count);
            assert!(count < 100 || serde_json::from_slice::<serde_json::Value>(&line).is_ok());
        }
    }
}
