//! Implements `GroupKind` for share groups by delegation.
//!
//! A share group has no committed offsets: share coordinators store its position.

use std::collections::BTreeSet;

use super::{Group, GroupKind, RetentionStart, Subscribed};
use crate::group::classic::StepContext;
use crate::group::reply::{GroupError, ListedGroup};
use crate::group::request::OffsetCommitRequest;
use crate::group::share::ShareGroup;
use crate::group::timers::Timers;
use crate::metadata::MetadataImage;

impl GroupKind for ShareGroup {
    as_variant!(Share);
    delegate_lifecycle!();

    /// Never: even an empty share group must remember its initialized partitions.
    fn can_expire(&self) -> bool {
        false
    }

    fn on_commit(
        &mut self,
        _turn: &mut StepContext<'_>,
        _request: &OffsetCommitRequest,
    ) -> Result<(), GroupError> {
        Err(GroupError::GroupIdNotFound)
    }

    fn check_transactional_commit(
        &self,
        _request: &OffsetCommitRequest,
        _image: &MetadataImage,
    ) -> Result<(), GroupError> {
        Err(GroupError::GroupIdNotFound)
    }

    fn check_delete_offsets(&self) -> Result<(), GroupError> {
        Err(GroupError::GroupIdNotFound)
    }

    fn subscribed(&self) -> Subscribed<'_> {
        Subscribed::Topics(BTreeSet::new())
    }

    fn retention_since(&self) -> Option<RetentionStart> {
        None
    }
}
