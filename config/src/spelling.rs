//! Finds "did you mean" suggestions for misspelt names, by edit distance with transpositions.
//!
//! It works on any names: config keys in this crate, and topics and groups in the CLI.

/// A suggestion may differ by one edit for every this many characters of the name.
const LENGTH_PER_EDIT: usize = 3;

/// Bounds the work: names longer than any topic or key are never compared.
const NAME_LENGTH_MAX: usize = 256;

/// The candidate with the smallest edit distance, if it is close enough to suggest. At least one letter of
/// `name` must be preserved.
pub fn nearest<'a>(name: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    if name.len() > NAME_LENGTH_MAX {
        return None;
    }
    let wanted: Vec<char> = name.chars().flat_map(char::to_lowercase).collect();
    let limit = (wanted.len() / LENGTH_PER_EDIT).max(1).min(wanted.len().saturating_sub(1));
    candidates
        .into_iter()
        .filter(|candidate| candidate.len() <= NAME_LENGTH_MAX)
        // A difference in length is a lower bound of the distance.
        .filter(|candidate| candidate.chars().count().abs_diff(wanted.len()) <= limit)
        .map(|candidate| (edit_distance(&wanted, candidate), candidate))
        .filter(|(distance, _)| *distance <= limit)
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, candidate)| candidate)
}

/// The candidate that `name` is certainly a misspelling of. Either they differ only in case or separators, or
/// each word differs by at most one letter (two in a long word).
///
/// Unlike [`nearest`], this distinguishes a misspelling from a similar but different name: `min` is not
/// `max`.
pub fn misspelling<'a>(
    name: &str,
    candidates: impl IntoIterator<Item = &'a str>,
) -> Option<&'a str> {
    if name.len() > NAME_LENGTH_MAX {
        return None;
    }
    let name = name.to_lowercase();
    let wanted: Vec<Vec<char>> = words(&name).map(|word| word.chars().collect()).collect();
    let letters = wanted.concat();
    candidates
        .into_iter()
        .filter_map(|candidate| {
            let same_letters = words(candidate).flat_map(str::chars).eq(letters.iter().copied());
            let typos = if same_letters { Some(0) } else { count_typos(&wanted, candidate) };
            Some((typos?, candidate))
        })
        .min_by_key(|(typos, _)| *typos)
        .map(|(_, candidate)| candidate)
}

/// The total number of typos, or `None` if any word differs too much to be the same word.
fn count_typos(typed: &[Vec<char>], candidate: &str) -> Option<usize> {
    if words(candidate).count() != typed.len() {
        return None;
    }
    let each = typed.iter().zip(words(candidate)).map(|(typed, word)| {
        let limit = match typed.len() {
            0..=2 => 0,
            3..=7 => 1,
            _ => 2,
        };
        // A difference in length is a lower bound of the distance.
        let near = word.len().abs_diff(typed.len()) <= limit;
        near.then(|| edit_distance(typed, word)).filter(|distance| *distance <= limit)
    });
    each.sum()
}

fn words(name: &str) -> impl Iterator<Item = &str> {
    name.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty())
}

/// Insertions, deletions, replacements and swaps of neighbours (optimal string alignment).
fn edit_distance(left: &[char], right: &str) -> usize {
    let right: Vec<char> = right.chars().flat_map(char::to_lowercase).collect();
    let width = right.len() + 1;
    let mut before_last: Vec<usize> = vec![0; width];
    let mut last: Vec<usize> = (0..width).collect();
    for (row, l) in left.iter().enumerate() {
        let mut current = vec![row + 1; width];
        for (column, r) in right.iter().enumerate() {
            let replaced = last[column] + usize::from(l != r);
            let mut best = replaced.min(last[column + 1] + 1).min(current[column] + 1);
            if row > 0 && column > 0 && *l == right[column - 1] && left[row - 1] == *r {
                best = best.min(before_last[column - 1] + 1);
            }
            current[column + 1] = best;
        }
        before_last = std::mem::replace(&mut last, current);
    }
    last[width - 1]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typo_finds_its_name() {
        let names = ["log.retention.ms", "log.roll.ms", "num.partitions"];
        for (typo, expected) in [
            ("log.retnetion.ms", Some("log.retention.ms")),
            ("num.partition", Some("num.partitions")),
            ("NUM.PARTITIONS", Some("num.partitions")),
            ("something.else.entirely", None),
            ("", None),
        ] {
            assert_eq!(nearest(typo, names), expected, "{typo}");
        }
    }

    #[test]
    fn a_misspelling_is_distinguished_from_a_similar_name() {
        let names = ["fetch.max.bytes", "broker.id", "log.retention.ms", "num.partitions"];
        for (typed, expected) in [
            ("log.retnetion.ms", Some("log.retention.ms")),
            ("log_retention_ms", Some("log.retention.ms")),
            ("LogRetentionMs", Some("log.retention.ms")),
            ("num.partitoin", Some("num.partitions")),
            ("fetch.min.bytes", None),
            ("broker.ip", None),
            ("broker.url", None),
            ("retention.ms", None),
            ("", None),
        ] {
            assert_eq!(misspelling(typed, names), expected, "{typed}");
        }
    }

    #[test]
    fn distance_counts_edits() {
        for (left, right, expected) in
            [("", "abc", 3), ("abc", "abc", 0), ("abc", "acb", 1), ("abc", "abcd", 1)]
        {
            let left: Vec<char> = left.chars().collect();
            assert_eq!(edit_distance(&left, right), expected);
        }
    }
}
