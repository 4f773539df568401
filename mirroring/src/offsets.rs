//! Asks one source broker for the offsets of many partitions in one request.

use std::collections::BTreeMap;
use std::ops::Range;

use futures_util::future::{BoxFuture, join_all};
use ottla_client::offsets::{self, Isolation, Partition};
use ottla_mirroring_model::admin::Problem;
use ottla_mirroring_model::cursor::source_error;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::Offset;

use crate::combiner::{Call, Combiner, Destination, Query};
use crate::{source, topics};

pub(crate) type Offsets = Combiner<OffsetQuery>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Bound {
    LogStart,
    LastStable,
    HighWatermark,
}

pub(crate) struct OffsetQuery {
    pub(crate) partition: Partition,
    pub(crate) bound: Bound,
}

impl Query for OffsetQuery {
    type Answer = Offset;
    const SLOTS: Range<u8> = 0..8;
    const WEIGHT_MAX: usize = 10_000;

    fn weight(&self) -> usize {
        1
    }

    fn send<'a>(
        to: Destination<'a>,
        calls: &'a [Call<Self>],
    ) -> BoxFuture<'a, Vec<Result<Offset, Problem>>> {
        let mut by_bound = BTreeMap::<Bound, BTreeMap<Partition, i64>>::new();
        for Self { partition, bound } in calls.iter().map(|call| &call.query) {
            let which = if *bound == Bound::LogStart { offsets::EARLIEST } else { offsets::LATEST };
            by_bound.entry(*bound).or_default().insert(partition.clone(), which);
        }
        let requests = Vec::from_iter(by_bound.into_iter().map(|(bound, queries)| async move {
            let isolation = if bound == Bound::LastStable {
                Isolation::ReadCommitted
            } else {
                Isolation::ReadUncommitted
            };
            (bound, offsets::list_at(to.client, to.broker, queries, isolation).await)
        }));
        Box::pin(async move {
            let listed = BTreeMap::from_iter(join_all(requests).await);
            let result = |Call { query, .. }: &Call<Self>| {
                let found =
                    listed[&query.bound].as_ref().map_err(source::problem)?.get(&query.partition);
                let found = found.copied().unwrap_or(Err(ErrorCode::UnknownTopicOrPartition));
                found.and_then(topics::valid_offset).map(Offset).map_err(source_error)
            };
            calls.iter().map(result).collect()
        })
    }
}
