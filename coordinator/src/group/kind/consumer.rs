//! Implements `GroupKind` for consumer groups by delegation.

use super::{Group, GroupKind, RetentionStart, Subscribed};
use crate::group::classic::StepContext;
use crate::group::consumer::ConsumerGroup;
use crate::group::reply::{GroupError, ListedGroup};
use crate::group::request::{FetchOffsetsRequest, OffsetCommitRequest};
use crate::group::timers::Timers;
use crate::metadata::MetadataImage;

impl GroupKind for ConsumerGroup {
    as_variant!(Consumer);
    delegate_lifecycle!();
    delegate_offsets!();

    fn on_commit(
        &mut self,
        ctx: &mut StepContext<'_>,
        request: &OffsetCommitRequest,
    ) -> Result<(), GroupError> {
        self.check_commit(request, ctx.image)
    }

    fn check_transactional_commit(
        &self,
        request: &OffsetCommitRequest,
        image: &MetadataImage,
    ) -> Result<(), GroupError> {
        Self::check_transactional_commit(self, request, image)
    }
}
