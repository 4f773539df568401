//! Predicts what `retention.bytes` deletes from a copy once it is promoted.
//!
//! Until then the copy follows the source's log start offset, whatever its own size.

use ottla_protocol::model::Offset;

/// The base offset of the first segment that stays. `segments` has each one's base offset and size.
#[must_use]
pub fn first_kept(segments: &[(Offset, u64)], limit: u64) -> Option<Offset> {
    let mut kept = 0;
    let newest_first = segments.iter().rev().take_while(|(_, bytes)| {
        let stays = kept < limit;
        kept += bytes;
        stays
    });
    newest_first.last().map(|(base, _)| *base)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_goes_if_the_later_ones_reach_the_limit() {
        let segments = [(Offset(0), 10), (Offset(5), 10), (Offset(9), 3)];
        assert_eq!([14, 13, 3].map(|limit| first_kept(&segments, limit).unwrap().0), [0, 5, 9]);
    }
}
