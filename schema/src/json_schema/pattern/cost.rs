//! [`Cost`]: the size of a regular expression's automaton, and how many of its states can be active at once.
//!
//! Matching takes time in proportion to the active states. They can be few in a large automaton:
//! `^.{1,1000}$` is in only one of its 1,000 repetitions at a time. Counts are right up to a constant factor.

use std::num::Saturating;

type Count = Saturating<usize>;

const ZERO: Count = Saturating(0);
const ONE: Count = Saturating(1);

#[derive(Clone, Copy)]
pub(super) struct Cost {
    states: Count,
    /// The most active states, if the expression is entered at only one position of the text.
    active: Count,
    /// The number of characters, if it is the same for all matches.
    length: Option<Count>,
    is_anchored: bool,
}

impl Cost {
    pub(super) const ASSERTION: Self =
        Self { states: ONE, active: ONE, length: Some(ZERO), is_anchored: false };
    pub(super) const START: Self = Self { is_anchored: true, ..Self::ASSERTION };

    /// One character. `regex-lite` searches the ranges of a class linearly.
    pub(super) fn class(ranges: usize) -> Self {
        let states = Saturating(1 + ranges / 16);
        Self { states, active: states, length: Some(ONE), is_anchored: false }
    }

    pub(super) fn then(self, next: Self) -> Self {
        let active = match self.length {
            None => self.active + next.states,
            Some(_) if next.length == Some(ZERO) => self.active + next.active,
            Some(_) => self.active.max(next.active),
        };
        let length = self.length.zip(next.length).map(|(first, second)| first + second);
        Self { states: self.states + next.states, active, length, ..self }
    }

    pub(super) fn or(self, other: Self) -> Self {
        Self {
            states: self.states + other.states,
            active: self.active + other.active,
            length: self.length.filter(|_| self.length == other.length),
            is_anchored: self.is_anchored && other.is_anchored,
        }
    }

    pub(super) fn repeated(self, min: usize, max: Option<usize>) -> Self {
        let states = self.states * Saturating(max.unwrap_or(min).max(1)) + ONE;
        let is_in_one_repetition = max == Some(1) || self.length > Some(ZERO);
        Self {
            states,
            active: if is_in_one_repetition { self.active + ONE } else { states },
            length: self.length.filter(|_| max == Some(min)).map(|length| length * Saturating(min)),
            is_anchored: false,
        }
    }

    pub(super) fn states(self) -> usize {
        self.states.0
    }

    /// The most active states during a search.
    pub(super) fn width(self) -> usize {
        if self.is_anchored { self.active.0 } else { self.states.0 }
    }
}
