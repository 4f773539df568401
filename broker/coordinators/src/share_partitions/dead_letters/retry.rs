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

/// The form in which the first pending dead letters are sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Attempt {
    pub(super) count: usize,
    /// Dead letters without a key get one made of topic, partition and offset.
    pub(super) adds_keys: bool,
    /// Whether dead letters carry the original key, value and headers.
    pub(super) copy_records: bool,
}

impl Attempt {
    pub(super) const fn first(count: usize, copy_records: bool) -> Self {
        Self { count, adds_keys: false, copy_records }
    }

    /// The next attempt; `None` if the first dead letter cannot be written in any form.
    pub(super) fn after(self, rejection: Rejection) -> Option<Self> {
        if rejection == Rejection::InvalidRecord && !self.adds_keys {
            Some(Self { adds_keys: true, ..self })
        } else if self.count > 1 {
            Some(Self { count: self.count / 2, ..self })
        } else {
            self.copy_records.then_some(Self { copy_records: false, ..self })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dead_letter_is_dropped_only_after_every_fallback() {
        let attempts = |rejection| -> Vec<_> {
            let all = std::iter::successors(Some(Attempt::first(5, true)), |attempt| {
                attempt.after(rejection)
            });
            all.map(|attempt| (attempt.count, attempt.adds_keys, attempt.copy_records)).collect()
        };
        assert_eq!(
            attempts(Rejection::TooLarge),
            [(5, false, true), (2, false, true), (1, false, true), (1, false, false)]
        );
        assert_eq!(
            attempts(Rejection::InvalidRecord),
            [(5, false, true), (5, true, true), (2, true, true), (1, true, true), (1, true, false)]
        );
    }
}
