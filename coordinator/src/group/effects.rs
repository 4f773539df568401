//! The output types of a group coordinator step. The broker's `GroupService` executes the actions.

use super::reply::Reply;
use crate::shard;

/// Work for the broker. An action is dispatched once its step's records are committed. `GroupKind::resume`
/// reissues it if a new coordinator finds no record of its completion.
#[derive(Clone, PartialEq, Debug)]
pub enum Action {}

pub type Effects = shard::Effects<Reply, Action>;
