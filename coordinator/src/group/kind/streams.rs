//! Implements `GroupKind` for streams groups by delegation.

use super::{Group, GroupKind, RetentionStart, Subscribed};
use crate::group::classic::StepContext;
use crate::group::reply::{GroupError, ListedGroup};
use crate::group::request::{FetchOffsetsRequest, OffsetCommitRequest};
use crate::group::streams::StreamsGroup;
use crate::group::timers::Timers;
use crate::metadata::MetadataImage;

impl GroupKind for StreamsGroup {
    as_variant!(Streams);
    delegate_lifecycle!();
    delegate_offsets!();

    fn on_commit(
        &mut self,
        _turn: &mut StepContext<'_>,
        request: &OffsetCommitRequest,
    ) -> Result<(), GroupError> {
        self.check_commit(request)
    }

    fn check_transactional_commit(
        &self,
        request: &OffsetCommitRequest,
        _image: &MetadataImage,
    ) -> Result<(), GroupError> {
        Self::check_transactional_commit(self, request)
    }
}
