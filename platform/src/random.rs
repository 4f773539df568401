//! A seeded random number generator, one per broker. Not suitable for secrets.

use std::sync::atomic::{AtomicU64, Ordering};

/// Seeded random numbers (SplitMix64), so that a test's seed decides all of them.
#[derive(Debug)]
pub struct RandomSource(AtomicU64);

impl RandomSource {
    #[must_use]
    pub const fn seeded(seed: u64) -> Self {
        Self(AtomicU64::new(seed))
    }

    #[must_use]
    pub fn next_u64(&self) -> u64 {
        const GAMMA: u64 = 0x9E37_79B9_7F4A_7C15;
        let mut z = self.0.fetch_add(GAMMA, Ordering::Relaxed).wrapping_add(GAMMA);
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }

    /// For ids that must not repeat by chance.
    #[must_use]
    pub fn next_u32(&self) -> u32 {
        (self.next_u64() >> 32) as u32
    }

    /// A random (version 4) UUID.
    #[must_use]
    pub fn next_uuid(&self) -> ottla_protocol::model::Uuid {
        let bits = (u128::from(self.next_u64()) << 64) | u128::from(self.next_u64());
        ottla_protocol::model::Uuid::from_u128(
            (bits & !(0xf << 76) & !(0x3 << 62)) | (0x4 << 76) | (0x2 << 62),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_seed_gives_one_sequence() {
        let (a, b) = (RandomSource::seeded(7), RandomSource::seeded(7));
        assert_eq!(a.next_uuid(), b.next_uuid());
        assert_ne!(a.next_u64(), a.next_u64());
        assert_eq!(a.next_uuid().get_version_num(), 4);
    }
}
