//! The same group requests for the source and for this cluster. Nothing is retried here.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use futures_util::{StreamExt as _, stream};
use ottla_broker_cluster::broker_client::BrokerRequestError;
use ottla_broker_coordinators::group_client::{GroupClient, add_offset, commit_request};
use ottla_broker_coordinators::groups::OFFSETS_TOPIC;
use ottla_client::connection::max_supported_version;
use ottla_client::error::ClientError;
use ottla_client::groups::{self, Committer, ListedGroup, PendingOffsets};
use ottla_client::leaders::Responses;
use ottla_client::transport::{Route, Transport};
use ottla_client::{Client, CoordinatorKey, Throttled, share_groups};
use ottla_mirroring_model::share_groups::ShareProgress;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::extensions::MIRROR_OFFSETS;
use ottla_protocol::model::NodeId;

use super::scope::{Offsets, Position, Scope};
use crate::parts::MirroringParts;
use crate::security::error_code;

const TIMEOUT_MS: u16 = 10_000;
const GROUPS_PER_REQUEST: usize = 250;
/// Concurrent requests share their round trips, and commits here their fsyncs.
const SOURCE_REQUESTS: usize = 1_000;
const LOCAL_REQUESTS: usize = 256;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Side<'a> {
    Source(&'a Client),
    Local(&'a MirroringParts),
}

/// A group on one side.
#[derive(Clone, Debug)]
pub(crate) struct Group {
    pub(crate) id: String,
    pub(crate) coordinator: i32,
    pub(crate) is_share: bool,
}

impl From<&ListedGroup> for Group {
    fn from(listed: &ListedGroup) -> Self {
        let is_share = listed.kind == share_groups::SHARE;
        Self { id: listed.id.clone(), coordinator: listed.coordinator, is_share }
    }
}

/// By group.
pub(crate) type Fetched = BTreeMap<String, Result<Responses<Position>, ErrorCode>>;

impl Transport for Side<'_> {
    type Error = ClientError;

    fn timeout_ms(&self) -> i32 {
        TIMEOUT_MS.into()
    }

    fn send<'a, R: Throttled<Response: Send> + Send + Sync + 'static>(
        &'a self,
        route: Route<R::Response>,
        build: impl Fn(i16) -> R + Send + Sync + 'a,
    ) -> BoxFuture<'a, Result<R::Response, ClientError>> {
        let parts = match *self {
            Self::Source(client) => return client.send(route, build),
            Self::Local(parts) => parts,
        };
        let node = match route {
            Route::Broker(id) | Route::GroupCoordinator(id) => NodeId(id),
            Route::Any | Route::Controller(_) => parts.me,
        };
        let version = max_supported_version::<R>();
        let timeout = Duration::from_millis(TIMEOUT_MS.into());
        let request = build(version);
        Box::pin(async move {
            parts.requests.send(node, version, &request, timeout).await.map_err(|error| {
                let (what, message) = (format!("broker {node}"), Some(error.to_string()));
                ClientError::Rejected { what, code: local_code(&error), message }
            })
        })
    }
}

impl Side<'_> {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Source(_) => "the source",
            Self::Local(_) => "this cluster",
        }
    }

    /// Runs requests that each concern one group, and returns their results in order.
    pub(super) async fn at_once<F: Future>(self, requests: Vec<F>) -> Vec<F::Output> {
        let limit = if matches!(self, Self::Source(_)) { SOURCE_REQUESTS } else { LOCAL_REQUESTS };
        stream::iter(requests).buffered(limit).collect().await
    }

    /// The groups of the brokers that respond, and an error if some may be missing.
    pub(crate) async fn list(self) -> (BTreeMap<String, ListedGroup>, Option<ClientError>) {
        let (mut listed, mut failure) = (BTreeMap::new(), None);
        let before = match self.brokers().await {
            Ok(before) => before,
            Err(error) => return (listed, Some(error)),
        };
        for result in join_all(before.0.iter().map(|id| groups::list_at(&self, *id))).await {
            match result {
                Ok(found) => listed.extend(found.into_iter().map(|one| (one.id.clone(), one))),
                Err(error) => failure = Some(error),
            }
        }
        // No broker lists the groups of a partition that has no leader, or that moves between the requests.
        let is_settled = !before.1.contains(&-1) && self.brokers().await.ok() == Some(before);
        if failure.is_none() && !is_settled {
            failure =
                Some(ClientError::rejected(OFFSETS_TOPIC, ErrorCode::CoordinatorNotAvailable));
        }
        (listed, failure)
    }

    /// The brokers that may have groups, and the leaders of `__consumer_offsets` as far as they are visible.
    async fn brokers(self) -> Result<(BTreeSet<i32>, Vec<i32>), ClientError> {
        Ok(match self {
            Self::Source(client) => {
                let view = client.metadata(Some(&[OFFSETS_TOPIC])).await?;
                let partitions = view.topics.iter().flat_map(|topic| &topic.partitions);
                let leaders = partitions.map(|partition| partition.leader).collect();
                (view.brokers.iter().map(|broker| broker.id).collect(), leaders)
            }
            Self::Local(parts) => {
                let leaders = local_leaders(parts, OFFSETS_TOPIC);
                (leaders.iter().copied().filter(|id| *id >= 0).collect(), leaders)
            }
        })
    }

    pub(super) async fn coordinator(self, group: &str) -> Result<i32, ErrorCode> {
        match self {
            Self::Source(client) => {
                let found = ottla_client::find_coordinator(client, CoordinatorKey::Group(group));
                found.await.map_err(code)?
            }
            Self::Local(parts) => match group_client(parts).coordinator(group).await {
                Ok(node) => node.map(|node| node.0).ok_or(ErrorCode::CoordinatorNotAvailable),
                Err(error) => Err(local_code(&error)),
            },
        }
    }

    /// Returns a result for every group.
    pub(crate) async fn fetch(self, groups: &[Group], pending: PendingOffsets) -> Fetched {
        let mut batches: BTreeMap<(i32, bool), Vec<&str>> = BTreeMap::new();
        for group in groups {
            batches.entry((group.coordinator, group.is_share)).or_default().push(&group.id);
        }
        let fetches = batches.iter().map(|(key, ids)| self.fetch_at(*key, ids, pending));
        let mut fetched: Fetched = join_all(fetches).await.into_iter().flatten().collect();
        for result in fetched.values_mut() {
            if *result == Err(ErrorCode::GroupIdNotFound) {
                *result = Ok(Responses::new());
            }
        }
        fetched
    }

    async fn fetch_at<'g>(
        self,
        (node, is_share): (i32, bool),
        ids: &'g [&'g str],
        pending: PendingOffsets,
    ) -> Fetched {
        let fetch = |batch: &'g [&'g str]| async move {
            let response = match is_share {
                true => self
                    .fetch_share(batch[0], node)
                    .await
                    .map(|one| [(batch[0].to_owned(), one)].into()),
                false => self.fetch_commits(batch, node, pending).await,
            };
            response.map_err(code).unwrap_or_else(|code| {
                batch.iter().map(|id| ((*id).to_owned(), Err(code))).collect()
            })
        };
        let batches = ids.chunks(if is_share { 1 } else { GROUPS_PER_REQUEST });
        let mut received = Fetched::from_iter(
            self.at_once(batches.map(fetch).collect()).await.into_iter().flatten(),
        );
        // Before Kafka 3.0, a response has only the first group of a batch.
        let others =
            Vec::from_iter(ids.chunks(1).filter(|one| !received.contains_key(one[0])).map(fetch));
        received.extend(self.at_once(others).await.into_iter().flatten());
        let result = |id: &&str| received.remove(*id).unwrap_or(Err(ErrorCode::UnknownServerError));
        ids.iter().map(|id| (*id).to_owned()).zip(ids.iter().map(result)).collect()
    }

    async fn fetch_commits(
        self,
        ids: &[&str],
        node: i32,
        pending: PendingOffsets,
    ) -> Result<Fetched, ClientError> {
        let found = groups::committed_by_partition_at(&self, ids, node, pending).await?;
        let convert = |all| positions(all, Position::Consumer);
        Ok(found.into_iter().map(|(group, result)| (group, result.map(convert))).collect())
    }

    /// The outer error concerns the broker, and the inner one this group.
    async fn fetch_share(
        self,
        group: &str,
        node: i32,
    ) -> Result<Result<Responses<Position>, ErrorCode>, ClientError> {
        let found = match share_groups::describe_offsets_at(&self, group, node).await {
            Ok(found) => found.ok_or(ErrorCode::NotCoordinator),
            Err(ClientError::Rejected { code, .. }) if code != ErrorCode::NetworkException => {
                Err(code)
            }
            Err(error) => return Err(error),
        };
        let convert = |share_groups::ShareOffset { start, lag, .. }| {
            Position::Share(ShareProgress { start, lag })
        };
        Ok(found.map(|all| positions(all, convert)))
    }

    /// Returns the first error code. Only this cluster's consumer groups take offsets despite members.
    pub(super) async fn write(self, group: &Group, offsets: &Offsets, scope: &Scope) -> ErrorCode {
        let (id, node) = (&group.id, group.coordinator);
        let codes = if group.is_share {
            let starts = offsets.iter().map(|(key, value)| (key.clone(), value.offset)).collect();
            share_groups::alter_offsets_at(&self, id, node, &starts).await
        } else if let Self::Local(parts) = self {
            return commit_copy(parts, id, offsets, scope).await;
        } else {
            groups::commit_at(&self, id, node, &Committer::administrator(), offsets).await
        };
        codes.map_or_else(code, |codes| {
            let of = |key| codes.get(key).copied().unwrap_or(ErrorCode::UnknownServerError);
            offsets.keys().map(of).find(|code| !code.is_none()).unwrap_or(ErrorCode::None)
        })
    }
}

fn positions<T>(all: Responses<T>, convert: fn(T) -> Position) -> Responses<Position> {
    all.into_iter().map(|(key, result)| (key, result.map(convert))).collect()
}

async fn commit_copy(
    parts: &MirroringParts,
    group: &str,
    offsets: &Offsets,
    scope: &Scope,
) -> ErrorCode {
    let mut request = commit_request(group);
    for ((topic, index), value) in offsets {
        add_offset(&mut request, (topic, *index), (value.offset, value.epoch, &value.metadata));
    }
    let states = request.topics.iter().filter_map(|topic| scope.topic(&topic.name));
    let generations = states.flat_map(|state| state.generation.to_be_bytes()).collect();
    request.unknown_tagged_fields.insert(MIRROR_OFFSETS.tag(), generations);
    group_client(parts).commit(&request).await.unwrap_or_else(|error| local_code(&error))
}

fn group_client(parts: &MirroringParts) -> GroupClient<'_> {
    let MirroringParts { me, requests, metadata, leaders, groups, .. } = parts;
    GroupClient { me: *me, requests, metadata, leaders, groups }
}

/// By partition index; -1 where there is none.
pub(crate) fn local_leaders(parts: &MirroringParts, topic: &str) -> Vec<i32> {
    let image = parts.metadata.image();
    let Some(topic) = image.topic(topic) else { return Vec::new() };
    let leaders =
        topic.iter().map(|(index, state)| parts.leaders.view(topic.id, index, state).leader);
    leaders.map(|leader| leader.map_or(-1, |node| node.0)).collect()
}

fn code(error: ClientError) -> ErrorCode {
    tracing::debug!(%error, "a mirror's group request failed");
    let other = match error.retriable() {
        true => ErrorCode::NetworkException,
        false => ErrorCode::UnknownServerError,
    };
    error_code(&error).unwrap_or(other)
}

const fn local_code(error: &BrokerRequestError) -> ErrorCode {
    if error.may_retry() { ErrorCode::NetworkException } else { ErrorCode::InvalidRequest }
}
