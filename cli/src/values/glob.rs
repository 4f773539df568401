//! Glob patterns with `*` and `?`, for record filters and topic selections.
//!
//! Patterns match bytes, and are not regular expressions. Invariant: matching time is bounded by the pattern
//! length times the text length.

/// A glob pattern: `*` matches any sequence of bytes, `?` matches one byte, and every other byte matches
/// itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Glob(Vec<u8>);

impl Glob {
    #[must_use]
    pub(crate) fn new(pattern: &str) -> Self {
        Self(pattern.as_bytes().to_vec())
    }

    /// Whether `text` has a `*` or `?` and is a pattern, not a name.
    #[must_use]
    pub(crate) fn is_pattern(text: &str) -> bool {
        text.contains(['*', '?'])
    }

    #[must_use]
    pub(crate) fn matches(&self, text: &[u8]) -> bool {
        let pattern = &self.0;
        let (mut p, mut t) = (0, 0);
        // For backtracking: the position of the last `*`, and the end of the text that it has consumed.
        let mut star: Option<(usize, usize)> = None;
        while t < text.len() {
            match pattern.get(p) {
                Some(b'*') => {
                    star = Some((p, t));
                    p += 1;
                }
                Some(byte) if *byte == b'?' || *byte == text[t] => {
                    p += 1;
                    t += 1;
                }
                _ => {
                    let Some((at, consumed)) = star else { return false };
                    star = Some((at, consumed + 1));
                    p = at + 1;
                    t = consumed + 1;
                }
            }
        }
        pattern[p..].iter().all(|byte| *byte == b'*')
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stars_and_question_marks() {
        for (pattern, text, expected) in [
            ("orders", "orders", true),
            ("orders", "orders2", false),
            ("order*", "orders", true),
            ("*er*s", "orders", true),
            ("?rders", "orders", true),
            ("?rders", "rders", false),
            ("*", "", true),
            ("", "", true),
            ("a*b*c", "axxbxxbc", true),
            ("a*b*c", "axxbxxb", false),
        ] {
            assert_eq!(Glob::new(pattern).matches(text.as_bytes()), expected, "{pattern} {text}");
        }
    }
}
