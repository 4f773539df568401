//! The result of a check that an operator asked for.
//!
//! Invariant: several checks pass together only if each one was made and passed.

/// `T` says what failed, or what could not be checked.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum Check<T = String> {
    Passed,
    NotChecked(T),
    Failed(T),
}

/// The failures if there are any, and otherwise what was not checked.
impl<T> FromIterator<Check<T>> for Check<Vec<T>> {
    fn from_iter<I: IntoIterator<Item = Check<T>>>(checks: I) -> Self {
        let (mut failed, mut not_checked) = (Vec::new(), Vec::new());
        for check in checks {
            match check {
                Check::Passed => {}
                Check::NotChecked(what) => not_checked.push(what),
                Check::Failed(what) => failed.push(what),
            }
        }
        match (failed.is_empty(), not_checked.is_empty()) {
            (false, _) => Self::Failed(failed),
            (true, false) => Self::NotChecked(not_checked),
            (true, true) => Self::Passed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Check::{self, Failed, NotChecked, Passed};

    #[test]
    fn the_worst_result_decides() {
        assert_eq!(Check::<Vec<u8>>::from_iter([Passed, Passed]), Passed);
        assert_eq!(Check::from_iter([Passed, NotChecked(1), Passed]), NotChecked(vec![1]));
        assert_eq!(Check::from_iter([Failed(1), NotChecked(2), Failed(3)]), Failed(vec![1, 3]));
    }
}
