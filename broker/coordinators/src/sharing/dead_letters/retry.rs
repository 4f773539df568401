//! What to send next when the dead letter topic refuses a batch because of its contents.
//!
//! Owns: the order of fallbacks. Invariant: they are finite, and a dead letter is dropped only after it was
//! refused alone and in its smallest form.

/// Why the topic will never accept a batch as it is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Refusal {
    TooLarge,
    /// A compacted topic answers this for a record without a key.
    InvalidRecord,
}

/// The form in which the first pending dead letters are sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Attempt {
    pub(super) count: usize,
    /// Dead letters without a key get one made of topic, partition and offset.
    pub(super) adds_keys: bool,
    /// They carry the record's key, value and headers.
    pub(super) copies: bool,
}

impl Attempt {
    pub(super) const fn first(count: usize, copies: bool) -> Self {
        Self { count, adds_keys: false, copies }
    }

    /// The next attempt; `None` if the first dead letter cannot be written in any form.
    pub(super) fn after(self, refusal: Refusal) -> Option<Self> {
        if refusal == Refusal::InvalidRecord && !self.adds_keys {
            Some(Self { adds_keys: true, ..self })
        } else if self.count > 1 {
            Some(Self { count: self.count / 2, ..self })
        } else {
            self.copies.then_some(Self { copies: false, ..self })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dead_letter_is_dropped_only_after_every_fallback() {
        let attempts = |refusal| -> Vec<_> {
            let all = std::iter::successors(Some(Attempt::first(5, true)), |of| of.after(refusal));
            all.map(|of| (of.count, of.adds_keys, of.copies)).collect()
        };
        assert_eq!(
            attempts(Refusal::TooLarge),
            [(5, false, true), (2, false, true), (1, false, true), (1, false, false)]
        );
        assert_eq!(
            attempts(Refusal::InvalidRecord),
            [(5, false, true), (5, true, true), (2, true, true), (1, true, true), (1, true, false)]
        );
    }
}
