//! Groups the segments that compaction merges into one (Kafka's `groupSegmentsBySize`).
//!
//! Without merging, compaction would leave a growing number of shrinking segments.

use ottla_protocol::model::Offset;

use super::SourceSegment;

/// The swap renames each one's files under the log's lock. The next cleaning merges further.
const GROUP_SEGMENTS_MAX: usize = 32;

/// The size limits of one segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct GroupLimits {
    pub(super) segment_bytes: u64,
    pub(super) index_bytes: u64,
}

/// Groups adjacent segments while their current sizes fit one segment, so the result fits even if no record
/// is dropped.
pub(super) fn group_by_size(
    segments: Vec<SourceSegment>,
    limits: GroupLimits,
) -> Vec<Vec<SourceSegment>> {
    let mut groups: Vec<Vec<SourceSegment>> = Vec::new();
    let (mut log, mut offsets, mut times) = (0u64, 0u64, 0u64);
    for segment in segments {
        let fits = groups.last().and_then(|group| group.first()).is_some_and(|first| {
            // Relative offsets in indexes are 31 bits wide.
            let offsets_fit = i32::try_from(last_offset(&segment).since(first.base)).is_ok();
            log + segment.log_bytes <= limits.segment_bytes
                && offsets + segment.offset_index_bytes <= limits.index_bytes
                && times + segment.time_index_bytes <= limits.index_bytes
                && (offsets_fit || segment.log_bytes == 0)
        });
        if !fits || groups.last().is_some_and(|group| group.len() == GROUP_SEGMENTS_MAX) {
            (log, offsets, times) = (0, 0, 0);
            groups.push(Vec::new());
        }
        log += segment.log_bytes;
        offsets += segment.offset_index_bytes;
        times += segment.time_index_bytes;
        if let Some(group) = groups.last_mut() {
            group.push(segment);
        }
    }
    groups
}

fn last_offset(segment: &SourceSegment) -> Offset {
    segment.next_base.plus(-1)
}
