//! Chooses the fallback when the dead letter topic rejects a batch because of its contents.
//!
//! Invariant: the fallbacks are finite, and a dead letter is dropped only after it was rejected alone and in
//! its smallest form.

/// Why the topic will never accept a batch as it is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Rejection {
    TooLarge,
    /// A compacted topic returns this for a record without a key.
    InvalidRecord,
}

/// How much of the original record a dead letter carries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Contents {
    /// The group does not copy records.
    NoCopy,
    Whole,
    Compressed,
    WithoutValue,
    /// Even the key and headers were rejected.
    Omitted,
}

/// The form in which the first pending dead letters are sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Attempt {
    pub(super) count: usize,
    /// Dead letters without a key get one made of topic, partition and offset.
    pub(super) adds_keys: bool,
    pub(super) contents: Contents,
}

impl Attempt {
    pub(super) const fn first(count: usize, copy_records: bool) -> Self {
        let contents = if copy_records { Contents::Whole } else { Contents::NoCopy };
        Self { count, adds_keys: false, contents }
    }

    /// The next attempt; `None` if the first dead letter cannot be written in any form.
    pub(super) fn after(self, rejection: Rejection) -> Option<Self> {
        if rejection == Rejection::InvalidRecord && !self.adds_keys {
            Some(Self { adds_keys: true, ..self })
        } else if self.count > 1 {
            Some(Self { count: self.count / 2, ..self })
        } else {
            let contents = match self.contents {
                Contents::Whole if rejection == Rejection::TooLarge => Contents::Compressed,
                Contents::Whole | Contents::Compressed => Contents::WithoutValue,
                Contents::WithoutValue => Contents::Omitted,
                Contents::NoCopy | Contents::Omitted => return None,
            };
            Some(Self { contents, ..self })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Contents::{Compressed, Omitted, Whole, WithoutValue};
    use super::*;

    #[test]
    fn a_dead_letter_is_dropped_only_after_every_fallback() {
        let attempts = |rejection| -> Vec<_> {
            let all = std::iter::successors(Some(Attempt::first(5, true)), |attempt| {
                attempt.after(rejection)
            });
            all.map(|attempt| (attempt.count, attempt.adds_keys, attempt.contents)).collect()
        };
        assert_eq!(
            attempts(Rejection::TooLarge),
            [
                (5, false, Whole),
                (2, false, Whole),
                (1, false, Whole),
                (1, false, Compressed),
                (1, false, WithoutValue),
                (1, false, Omitted)
            ]
        );
        assert_eq!(
            attempts(Rejection::InvalidRecord),
            [
                (5, false, Whole),
                (5, true, Whole),
                (2, true, Whole),
                (1, true, Whole),
                (1, true, WithoutValue),
                (1, true, Omitted)
            ]
        );
    }
}
