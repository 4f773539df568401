//! The upload state within a partition's remote state: the current segment list, its totals, and the steps in
//! progress or awaiting cleanup.
//!
//! Defines the format, and which objects a step may have left. It does not commit the remote state.
//! Invariant: a step's objects are named here from before they are written until each is either listed or
//! deleted.

use bytes::Bytes;
use ottla_protocol::model::{Offset, PartitionId, Timestamp, Uuid};

use crate::codec::{FormatError, Kind, Reader, Writer};
use crate::names::{self, ListId, ObjectKind};

const VERSION: u8 = 1;

/// The maximum size that a remote state accepts.
pub const BYTES_MAX: usize = 1 << 10;

/// The maximum number of pending cleanups. No step starts without [capacity](UploadState::has_capacity).
pub const CLEANUPS_MAX: usize = 10;
/// A step adds a cleanup for itself, or for a list and two pages.
const CLEANUPS_PER_STEP: usize = 3;

/// Totals over a partition's remote segments.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Totals {
    pub segments: u64,
    /// The size of the record batches.
    pub bytes: u64,
    pub max_timestamp: Timestamp,
}

impl Default for Totals {
    fn default() -> Self {
        Self { segments: 0, bytes: 0, max_timestamp: Timestamp::NONE }
    }
}

/// A summary of the oldest segment. It shows that no deletion is due, without fetching the list.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OldestSegment {
    pub to: Offset,
    pub bytes: u64,
    pub max_timestamp: Timestamp,
}

/// What a step does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StepKind {
    /// Uploads the records of `from..to`; `base` is the first offset of the first batch.
    Upload { base: Offset, from: Offset, to: Offset },
    /// Writes a list without the segments that end at or below `to`, whose objects have been deleted.
    Delete { to: Offset },
    /// Cleanup only: the list with this id was replaced.
    OldList,
    /// Cleanup only: no list refers to the page with this id any more.
    OldPage,
}

/// A change of the segment list, from the remote state that announces it to the one with the new list.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Step {
    /// The generation of the remote state that announced the step. It names the new list, and only one step
    /// is announced per generation.
    pub generation: u64,
    /// Random. It names the new segment, the new list, and the page that the list may get.
    pub id: Uuid,
    pub kind: StepKind,
}

/// Orphans to delete: all objects that an abandoned step may have written, or a replaced list or page.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PendingCleanup {
    pub step: Step,
    /// The time of the final deletion. Until then a paused broker may still write, and readers may use old
    /// lists.
    pub deadline: Timestamp,
}

/// A partition's upload state.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct UploadState {
    /// `None` before the first segment.
    pub list: Option<ListId>,
    pub totals: Totals,
    pub oldest: Option<OldestSegment>,
    pub step: Option<Step>,
    pub cleanups: Vec<PendingCleanup>,
    /// Tiered storage was disabled: all listed segments must be deleted before any new upload.
    pub is_disabling: bool,
}

/// A stored segment list that is about to become current.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NextList {
    /// `None` where there is nothing left to list.
    pub id: Option<ListId>,
    pub totals: Totals,
    pub oldest: Option<OldestSegment>,
    /// The pages that the list no longer needs, at most two.
    pub pages: Vec<Uuid>,
}

impl Step {
    /// The id of the list that the step writes.
    #[must_use]
    pub const fn list(&self) -> ListId {
        ListId { generation: self.generation, id: self.id }
    }

    /// All objects that the step may have written, in deletion order: those that refer to others come first.
    #[must_use]
    pub fn objects(&self, dir: &str, topic_id: Uuid, partition: PartitionId) -> Vec<String> {
        let list = || names::list(topic_id, partition, self.list());
        let page = || names::page(topic_id, partition, self.id);
        match self.kind {
            StepKind::Delete { .. } | StepKind::OldList => vec![list()],
            StepKind::OldPage => vec![page()],
            StepKind::Upload { base, .. } => {
                let kinds = ObjectKind::ALL.into_iter().rev();
                let segment = kinds.map(|kind| names::segment(dir, base, self.id, kind));
                [list(), page()].into_iter().chain(segment).collect()
            }
        }
    }

    /// Whether readers may still need the step's objects.
    #[must_use]
    pub const fn may_have_readers(&self) -> bool {
        matches!(self.kind, StepKind::OldList | StepKind::OldPage)
    }
}

impl UploadState {
    /// Encodes the upload state for the remote state.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Writer::new(Kind::UploadState, VERSION);
        let has =
            [self.list.is_some(), self.oldest.is_some(), self.step.is_some(), self.is_disabling];
        out.byte((0..).zip(has).map(|(bit, has)| u8::from(has) << bit).sum());
        if let Some(list) = self.list {
            out.unsigned(list.generation);
            out.id(list.id);
        }
        out.unsigned(self.totals.segments);
        out.unsigned(self.totals.bytes);
        out.signed(self.totals.max_timestamp.get());
        if let Some(oldest) = self.oldest {
            out.signed(oldest.to.get());
            out.unsigned(oldest.bytes);
            out.signed(oldest.max_timestamp.get());
        }
        if let Some(step) = &self.step {
            write_step(&mut out, step);
        }
        out.unsigned(self.cleanups.len() as u64);
        for cleanup in &self.cleanups {
            write_step(&mut out, &cleanup.step);
            out.signed(cleanup.deadline.get());
        }
        out.finish()
    }

    /// Decodes the output of [`Self::encode`]. Empty input is the state of a partition with no remote
    /// objects.
    ///
    /// # Errors
    /// The bytes are corrupt, or from a later release.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        if bytes.is_empty() {
            return Ok(Self::default());
        }
        let mut input = Reader::new(Kind::UploadState, VERSION, bytes)?;
        let flags = input.byte()?;
        if flags > 15 {
            return Err(FormatError::Invalid("the upload state has unknown flags"));
        }
        let has = |bit: u8| flags >> bit & 1 == 1;
        let list = has(0).then(|| read_list_id(&mut input)).transpose()?;
        let totals = Totals {
            segments: input.unsigned()?,
            bytes: input.unsigned()?,
            max_timestamp: Timestamp(input.signed()?),
        };
        let oldest = has(1).then(|| read_oldest(&mut input)).transpose()?;
        let step = has(2).then(|| read_step(&mut input)).transpose()?;
        let count = input.count(19)?;
        let mut cleanups = Vec::with_capacity(count);
        for _ in 0..count {
            let step = read_step(&mut input)?;
            cleanups.push(PendingCleanup { step, deadline: Timestamp(input.signed()?) });
        }
        input.end()?;
        Ok(Self { list, totals, oldest, step, cleanups, is_disabling: has(3) })
    }

    /// Abandons the step in progress, and schedules its objects for deletion.
    pub fn abandon_step(&mut self, deadline: Timestamp) {
        self.cleanups.extend(self.step.take().map(|step| PendingCleanup { step, deadline }));
    }

    /// Whether the cleanups of another step would fit, whatever its outcome.
    #[must_use]
    pub const fn has_capacity(&self) -> bool {
        self.cleanups.len() + CLEANUPS_PER_STEP <= CLEANUPS_MAX
    }

    /// Whether another step would fit once replaced lists and pages are deleted. Abandoned steps cannot be
    /// dropped early, because their broker may still write.
    #[must_use]
    pub fn can_free_capacity(&self) -> bool {
        let abandoned = self.cleanups.iter().filter(|cleanup| !cleanup.step.may_have_readers());
        abandoned.count() + CLEANUPS_PER_STEP <= CLEANUPS_MAX
    }

    /// Makes `next` the current list, with `oldest` as its first segment. The previous list and `pages` are
    /// deleted once no reader uses them.
    pub fn replace_list(&mut self, next: NextList, deadline: Timestamp) {
        let NextList { id, totals, oldest, pages } = next;
        let cleanup = |ListId { generation, id }, kind| PendingCleanup {
            step: Step { generation, id, kind },
            deadline,
        };
        self.cleanups.extend(self.list.take().map(|list| cleanup(list, StepKind::OldList)));
        self.cleanups.extend(
            pages
                .into_iter()
                .map(|page| cleanup(ListId { generation: 0, id: page }, StepKind::OldPage)),
        );
        self.step = None;
        self.list = id;
        self.totals = totals;
        self.oldest = oldest;
        self.is_disabling &= oldest.is_some();
    }
}

fn write_step(out: &mut Writer, step: &Step) {
    out.unsigned(step.generation);
    out.id(step.id);
    match step.kind {
        StepKind::Upload { base, from, to } => {
            out.byte(1);
            out.signed(base.get());
            out.signed(from.since(base));
            out.signed(to.since(from));
        }
        StepKind::Delete { to } => {
            out.byte(2);
            out.signed(to.get());
        }
        StepKind::OldList => out.byte(3),
        StepKind::OldPage => out.byte(4),
    }
}

fn read_step(input: &mut Reader<'_>) -> Result<Step, FormatError> {
    let ListId { generation, id } = read_list_id(input)?;
    let kind = match input.byte()? {
        1 => {
            let base = Offset(input.signed()?);
            let from = base.plus(input.signed()?);
            StepKind::Upload { base, from, to: from.plus(input.signed()?) }
        }
        2 => StepKind::Delete { to: Offset(input.signed()?) },
        3 => StepKind::OldList,
        4 => StepKind::OldPage,
        _ => return Err(FormatError::Invalid("a step is of an unknown kind")),
    };
    Ok(Step { generation, id, kind })
}

fn read_list_id(input: &mut Reader<'_>) -> Result<ListId, FormatError> {
    Ok(ListId { generation: input.unsigned()?, id: input.id()? })
}

fn read_oldest(input: &mut Reader<'_>) -> Result<OldestSegment, FormatError> {
    Ok(OldestSegment {
        to: Offset(input.signed()?),
        bytes: input.unsigned()?,
        max_timestamp: Timestamp(input.signed()?),
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn any_step() -> impl Strategy<Value = Step> {
        let offset = || 0i64..i64::MAX / 4;
        (any::<(u64, u128, bool)>(), offset(), offset(), offset()).prop_map(
            |((generation, id, is_upload), base, more, length)| {
                let (base, from) = (Offset(base), Offset(base + more));
                let to = from.plus(length);
                let kind = match (is_upload, generation % 3) {
                    (true, _) => StepKind::Upload { base, from, to },
                    (_, 0) => StepKind::Delete { to },
                    (_, 1) => StepKind::OldList,
                    _ => StepKind::OldPage,
                };
                Step { generation, id: Uuid::from_u128(id), kind }
            },
        )
    }

    proptest! {
        #[test]
        fn upload_state_round_trips(
            step in prop::option::of(any_step()),
            ended in prop::collection::vec((any_step(), any::<i64>()), 0..=CLEANUPS_MAX),
            list in prop::option::of(any::<(u64, u128)>()),
            (segments, bytes, time, to) in any::<(u64, u64, i64, i64)>(),
            is_disabling: bool,
        ) {
            let max_timestamp = Timestamp(time);
            let state = UploadState {
                list: list.map(|(generation, id)| ListId { generation, id: Uuid::from_u128(id) }),
                totals: Totals { segments, bytes, max_timestamp },
                oldest: (time > 0).then_some(OldestSegment { to: Offset(to), bytes, max_timestamp }),
                step,
                cleanups: ended.into_iter().map(|(step, at)| PendingCleanup { step, deadline: Timestamp(at) }).collect(),
                is_disabling,
            };
            let bytes = state.encode();
            prop_assert!(bytes.len() <= BYTES_MAX, "{} bytes", bytes.len());
            prop_assert_eq!(UploadState::decode(&bytes), Ok(state));
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = UploadState::decode(&bytes);
            let mut out = Writer::new(Kind::UploadState, VERSION);
            bytes.iter().for_each(|byte| out.byte(*byte));
            let _ = UploadState::decode(&out.finish());
        }
    }

    #[test]
    fn a_step_names_all_that_it_may_write() {
        let kind = StepKind::Upload { base: Offset(5), from: Offset(6), to: Offset(9) };
        let step = Step { generation: 3, id: Uuid::from_u128(1), kind };
        let names = step.objects("t-x/0/", Uuid::nil(), PartitionId(0));
        assert_eq!(names.len(), 5);
        assert!(names[0].contains("/list-00000000000000000003-"), "{names:?}");
        assert!(names[4].ends_with(".log"), "{names:?}");
        let kind = StepKind::Delete { to: Offset(5) };
        assert_eq!(Step { kind, ..step }.objects("t-x/0/", Uuid::nil(), PartitionId(0)).len(), 1);
        let mut state = UploadState { step: Some(step), ..UploadState::default() };
        state.abandon_step(Timestamp(7));
        assert_eq!((state.cleanups[0].step, state.step), (step, None));
        assert_eq!(UploadState::decode(&[]), Ok(UploadState::default()));
    }
}
