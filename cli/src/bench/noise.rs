//! The values of a bench.
//!
//! Owns: what they look like. Never: a source of randomness: they are the same in every run.

use std::fmt::Write as _;

const LEVELS: [&str; 4] = ["INFO", "INFO", "WARN", "DEBUG"];
const WORDS: [&str; 32] = [
    "request", "answered", "refused", "order", "basket", "parcel", "address", "changed", "unknown",
    "customer", "price", "stock", "reserved", "released", "slow", "database", "query", "took",
    "longer", "than", "usual", "again", "later", "login", "failed", "for", "account", "mail",
    "sent", "to", "in", "region",
];

/// Where a sequence of values stands; not zero.
#[derive(Clone, Debug)]
pub(super) struct Noise(pub(super) u64);

impl Noise {
    /// Marsaglia's xorshift64.
    const fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }

    const fn one_of(&mut self, words: &[&'static str]) -> &'static str {
        words[(self.next() % words.len() as u64) as usize]
    }

    /// Bytes that no codec makes smaller.
    pub(super) fn bytes(&mut self, count: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(count + 8);
        while bytes.len() < count {
            bytes.extend_from_slice(&self.next().to_le_bytes());
        }
        bytes.truncate(count);
        bytes
    }

    /// A line of a log in JSON, of which lz4 leaves about half. One below 100 bytes is cut.
    pub(super) fn line(&mut self, count: usize) -> Vec<u8> {
        let (level, trace, user) = (self.one_of(&LEVELS), self.next(), self.next() % 1_000_000);
        let mut line =
            format!(r#"{{"level":"{level}","trace":"{trace:016x}","user":{user},"text":""#);
        while line.len() < count {
            // A string takes whatever is written to it.
            let _written = match self.next() % 6 {
                0 => write!(line, "{} ", self.next() % 100_000),
                _ => write!(line, "{} ", self.one_of(&WORDS)),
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
    fn noise_is_the_same_in_every_run_and_differs_within_one() {
        let mut noise = Noise(1);
        let first = noise.bytes(20);
        assert_eq!(first, Noise(1).bytes(20));
        assert_ne!(first, noise.bytes(20));
        assert_eq!(first.len(), 20);
    }

    #[test]
    fn a_line_is_json_and_as_long_as_it_was_asked_for() {
        let mut noise = Noise(1);
        for count in [0, 1, 50, 100, 1024] {
            let line = noise.line(count);
            assert_eq!(line.len(), count);
            assert!(count < 100 || serde_json::from_slice::<serde_json::Value>(&line).is_ok());
        }
    }
}
