//! A table of the error code fields in every API's response, for reading and replacing errors.
//!
//! The table does not decide which APIs the broker serves; a broker test compares the two lists.
//! Invariant: there is one row per API, sorted by API key.

use std::any::Any;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kafka_protocol::protocol::StrBytes;
use ottla_authorization::{Authorization, AuthzContext, Permissions};
use ottla_protocol::messages::{self as kafka, Decodable, Encodable, HeaderVersion, Request};

use crate::frame;
use crate::raw_request::RawRequest;

/// Whether an error code applies to the whole response or to one item in it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ErrorScope {
    TopLevel,
    Item,
}

/// A callback for one error code and, if there is one, its message field.
pub(crate) type ErrorVisitor<'a> =
    &'a mut dyn FnMut(ErrorScope, &mut i16, Option<&mut Option<StrBytes>>);

/// A response whose errors can be read and replaced.
pub(crate) trait ErrorFields {
    fn visit_errors(&mut self, visitor: ErrorVisitor<'_>);
    fn as_any_mut(&mut self) -> &mut dyn Any;
}

/// Reads a response's errors without dynamic calls, because the broker does so for every response.
pub trait FirstError {
    /// The first error code, or 0.
    fn first_error(&self) -> i16;
}

/// The response that an edit starts from.
pub(crate) enum ResponseSource {
    /// A default response with this correlation id.
    Empty(i32),
    /// An encoded response frame.
    Frame(Bytes),
}

/// Modifies a type-erased response. The closure knows the concrete type.
pub(crate) type ResponsePatch = Box<dyn FnOnce(&mut dyn Any) + Send>;

/// Modifies a response. May be called more than once.
type Edit<'a> = &'a mut dyn FnMut(&mut dyn ErrorFields);

/// The part of a request that remains after authorization.
pub(crate) enum Remainder {
    All,
    /// The allowed part, and a patch that adds the denied items to the response.
    Part(Bytes, ResponsePatch),
    Nothing(ResponsePatch),
    Closed,
}

/// The type-erased operations of one API. There are only two, because each is instantiated for every API.
pub(crate) struct ApiEntry {
    key: i16,
    authorize: fn(&RawRequest<'_>, &Arc<Permissions>) -> Remainder,
    edit: fn(i16, ResponseSource, Edit<'_>) -> Option<Bytes>,
}

/// Visits the error code at a field path, with the message field named after `+`.
macro_rules! visit {
    ($value:expr, $visitor:ident, $scope:expr, $code:ident) => {
        $visitor($scope, &mut $value.$code, None)
    };
    ($value:expr, $visitor:ident, $scope:expr, $code:ident + $message:ident) => {
        $visitor($scope, &mut $value.$code, Some(&mut $value.$message))
    };
    ($value:expr, $visitor:ident, $scope:expr, $list:ident / $($rest:tt)+) => {
        for inner in &mut $value.$list {
            visit!(inner, $visitor, ErrorScope::Item, $($rest)+);
        }
    };
}

/// Returns the error code at a field path from the enclosing function, unless it is 0.
macro_rules! return_error {
    ($value:expr, $code:ident $(+ $message:ident)?) => {
        if $value.$code != 0 {
            return $value.$code;
        }
    };
    ($value:expr, $list:ident / $($rest:tt)+) => {
        for inner in &$value.$list {
            return_error!(inner, $($rest)+);
        }
    };
}

macro_rules! rows {
    ($($request:ident $response:ident : $([$($path:tt)+])+;)+) => {
        $(impl ErrorFields for kafka::$response {
            fn visit_errors(&mut self, visitor: ErrorVisitor<'_>) {
                $(visit!(self, visitor, ErrorScope::TopLevel, $($path)+);)+
            }

            fn as_any_mut(&mut self) -> &mut dyn Any {
                self
            }
        })+

        $(impl FirstError for kafka::$response {
            #[inline]
            fn first_error(&self) -> i16 {
                $(return_error!(self, $($path)+);)+
                0
            }
        })+

        static ROWS: &[ApiEntry] = &[$(ApiEntry {
            key: <kafka::$request as Request>::KEY,
            authorize: authorize::<kafka::$request>,
            edit: edit::<kafka::$response>,
        }),+];
    };
}

rows! {
    ProduceRequest ProduceResponse: [responses / partition_responses / error_code + error_message];
    FetchRequest FetchResponse: [error_code] [responses / partitions / error_code];
    ListOffsetsRequest ListOffsetsResponse: [topics / partitions / error_code];
    MetadataRequest MetadataResponse: [error_code] [topics / error_code];
    OffsetCommitRequest OffsetCommitResponse: [topics / partitions / error_code];
    OffsetFetchRequest OffsetFetchResponse:
        [error_code] [topics / partitions / error_code] [groups / error_code]
        [groups / topics / partitions / error_code];
    FindCoordinatorRequest FindCoordinatorResponse:
        [error_code + error_message] [coordinators / error_code + error_message];
    JoinGroupRequest JoinGroupResponse: [error_code];
    HeartbeatRequest HeartbeatResponse: [error_code];
    LeaveGroupRequest LeaveGroupResponse: [error_code] [members / error_code];
    SyncGroupRequest SyncGroupResponse: [error_code];
    DescribeGroupsRequest DescribeGroupsResponse: [groups / error_code];
    ListGroupsRequest ListGroupsResponse: [error_code];
    SaslHandshakeRequest SaslHandshakeResponse: [error_code];
    ApiVersionsRequest ApiVersionsResponse: [error_code];
    CreateTopicsRequest CreateTopicsResponse: [topics / error_code + error_message];
    DeleteTopicsRequest DeleteTopicsResponse: [responses / error_code + error_message];
    DeleteRecordsRequest DeleteRecordsResponse: [topics / partitions / error_code];
    InitProducerIdRequest InitProducerIdResponse: [error_code];
    OffsetForLeaderEpochRequest OffsetForLeaderEpochResponse: [topics / partitions / error_code];
    AddPartitionsToTxnRequest AddPartitionsToTxnResponse:
        [error_code]
        [results_by_topic_v3_and_below / results_by_partition / partition_error_code]
        [results_by_transaction / topic_results / results_by_partition / partition_error_code];
    AddOffsetsToTxnRequest AddOffsetsToTxnResponse: [error_code];
    EndTxnRequest EndTxnResponse: [error_code];
    WriteTxnMarkersRequest WriteTxnMarkersResponse: [markers / topics / partitions / error_code];
    TxnOffsetCommitRequest TxnOffsetCommitResponse: [topics / partitions / error_code];
    DescribeAclsRequest DescribeAclsResponse: [error_code + error_message];
    CreateAclsRequest CreateAclsResponse: [results / error_code + error_message];
    DeleteAclsRequest DeleteAclsResponse: [filter_results / error_code + error_message];
    DescribeConfigsRequest DescribeConfigsResponse: [results / error_code + error_message];
    AlterConfigsRequest AlterConfigsResponse: [responses / error_code + error_message];
    AlterReplicaLogDirsRequest AlterReplicaLogDirsResponse: [results / partitions / error_code];
    DescribeLogDirsRequest DescribeLogDirsResponse: [error_code] [results / error_code];
    SaslAuthenticateRequest SaslAuthenticateResponse: [error_code + error_message];
    CreatePartitionsRequest CreatePartitionsResponse: [results / error_code + error_message];
    CreateDelegationTokenRequest CreateDelegationTokenResponse: [error_code];
    RenewDelegationTokenRequest RenewDelegationTokenResponse: [error_code];
    ExpireDelegationTokenRequest ExpireDelegationTokenResponse: [error_code];
    DescribeDelegationTokenRequest DescribeDelegationTokenResponse: [error_code];
    DeleteGroupsRequest DeleteGroupsResponse: [results / error_code + error_message];
    ElectLeadersRequest ElectLeadersResponse:
        [error_code] [replica_election_results / partition_result / error_code + error_message];
    IncrementalAlterConfigsRequest IncrementalAlterConfigsResponse:
        [responses / error_code + error_message];
    AlterPartitionReassignmentsRequest AlterPartitionReassignmentsResponse:
        [error_code + error_message] [responses / partitions / error_code + error_message];
    ListPartitionReassignmentsRequest ListPartitionReassignmentsResponse:
        [error_code + error_message];
    OffsetDeleteRequest OffsetDeleteResponse: [error_code] [topics / partitions / error_code];
    DescribeClientQuotasRequest DescribeClientQuotasResponse: [error_code + error_message];
    AlterClientQuotasRequest AlterClientQuotasResponse: [entries / error_code + error_message];
    DescribeUserScramCredentialsRequest DescribeUserScramCredentialsResponse:
        [error_code + error_message] [results / error_code + error_message];
    AlterUserScramCredentialsRequest AlterUserScramCredentialsResponse:
        [results / error_code + error_message];
    DescribeQuorumRequest DescribeQuorumResponse: [error_code + error_message];
    UpdateFeaturesRequest UpdateFeaturesResponse: [error_code + error_message];
    DescribeClusterRequest DescribeClusterResponse: [error_code + error_message];
    DescribeProducersRequest DescribeProducersResponse:
        [topics / partitions / error_code + error_message];
    UnregisterBrokerRequest UnregisterBrokerResponse: [error_code + error_message];
    DescribeTransactionsRequest DescribeTransactionsResponse: [transaction_states / error_code];
    ListTransactionsRequest ListTransactionsResponse: [error_code];
    ConsumerGroupHeartbeatRequest ConsumerGroupHeartbeatResponse: [error_code + error_message];
    ConsumerGroupDescribeRequest ConsumerGroupDescribeResponse:
        [groups / error_code + error_message];
    ListConfigResourcesRequest ListConfigResourcesResponse: [error_code];
    DescribeTopicPartitionsRequest DescribeTopicPartitionsResponse: [topics / error_code];
    ShareGroupHeartbeatRequest ShareGroupHeartbeatResponse: [error_code + error_message];
    ShareGroupDescribeRequest ShareGroupDescribeResponse: [groups / error_code + error_message];
    ShareFetchRequest ShareFetchResponse:
        [error_code + error_message] [responses / partitions / error_code + error_message];
    ShareAcknowledgeRequest ShareAcknowledgeResponse:
        [error_code + error_message]
        [responses / partitions / error_code + error_message];
    AddRaftVoterRequest AddRaftVoterResponse: [error_code + error_message];
    RemoveRaftVoterRequest RemoveRaftVoterResponse: [error_code + error_message];
    InitializeShareGroupStateRequest InitializeShareGroupStateResponse:
        [results / partitions / error_code + error_message];
    ReadShareGroupStateRequest ReadShareGroupStateResponse:
        [results / partitions / error_code + error_message];
    WriteShareGroupStateRequest WriteShareGroupStateResponse:
        [results / partitions / error_code + error_message];
    DeleteShareGroupStateRequest DeleteShareGroupStateResponse:
        [results / partitions / error_code + error_message];
    ReadShareGroupStateSummaryRequest ReadShareGroupStateSummaryResponse:
        [results / partitions / error_code];
    StreamsGroupHeartbeatRequest StreamsGroupHeartbeatResponse: [error_code + error_message];
    StreamsGroupDescribeRequest StreamsGroupDescribeResponse: [groups / error_code + error_message];
    DescribeShareGroupOffsetsRequest DescribeShareGroupOffsetsResponse:
        [groups / error_code + error_message];
    AlterShareGroupOffsetsRequest AlterShareGroupOffsetsResponse:
        [error_code + error_message] [responses / partitions / error_code + error_message];
    DeleteShareGroupOffsetsRequest DeleteShareGroupOffsetsResponse:
        [error_code + error_message] [responses / error_code + error_message];
    StreamsGroupTopologyDescriptionUpdateRequest StreamsGroupTopologyDescriptionUpdateResponse:
        [error_code + error_message];
    UnregisterControllerRequest UnregisterControllerResponse: [error_code + error_message];
}

/// The keys of all APIs that support fault injection.
pub fn supported_api_keys() -> impl Iterator<Item = i16> {
    ROWS.iter().map(|row| row.key)
}

fn find_api(key: i16) -> Option<&'static ApiEntry> {
    ROWS.get(ROWS.binary_search_by_key(&key, |row| row.key).ok()?)
}

/// Removes the denied items from a request.
pub(crate) fn remove_denied(raw: &RawRequest<'_>, permissions: &Arc<Permissions>) -> Remainder {
    find_api(raw.key).map_or(Remainder::Closed, |row| (row.authorize)(raw, permissions))
}

/// Builds or modifies a response frame. Returns `None` if the frame cannot be decoded, or its version cannot
/// encode the change.
pub(crate) fn edit_response(
    (key, version): (i16, i16),
    source: ResponseSource,
    mut change: impl FnMut(&mut dyn ErrorFields),
) -> Option<Bytes> {
    (find_api(key)?.edit)(version, source, &mut change)
}

fn authorize<R>(raw: &RawRequest<'_>, permissions: &Arc<Permissions>) -> Remainder
where
    R: Request + 'static,
    R::Response: Send + 'static,
{
    let Ok(mut request) = R::decode(&mut raw.body.clone(), raw.version) else {
        return Remainder::Closed;
    };
    let authz = AuthzContext { permissions, version: raw.version, topics: raw.topics };
    match ottla_authorization::authorize(&mut request, &authz) {
        Authorization::Allowed => Remainder::All,
        Authorization::Closed(_) => Remainder::Closed,
        Authorization::Denied(rejection) => Remainder::Nothing(Box::new(move |response| {
            if let Some(response) = response.downcast_mut::<R::Response>() {
                *response = rejection;
            }
        })),
        Authorization::Partial(complete) => {
            let mut rest = BytesMut::new();
            if request.encode(&mut rest, raw.version).is_err() {
                return Remainder::Closed;
            }
            let complete = move |response: &mut dyn Any| {
                if let Some(response) = response.downcast_mut() {
                    complete(response);
                }
            };
            Remainder::Part(rest.freeze(), Box::new(complete))
        }
    }
}

fn edit<R>(version: i16, source: ResponseSource, change: Edit<'_>) -> Option<Bytes>
where
    R: ErrorFields + Decodable + Encodable + HeaderVersion + Default,
{
    let (correlation_id, mut response) = match source {
        ResponseSource::Empty(correlation_id) => (correlation_id, R::default()),
        ResponseSource::Frame(frame) => {
            let (correlation_id, mut body) = frame::split(R::header_version(version), frame)?;
            (correlation_id, R::decode(&mut body, version).ok()?)
        }
    };
    change(&mut response);
    let mut frame = frame::begin(R::header_version(version), correlation_id);
    response.encode(&mut frame, version).ok()?;
    frame::finish(frame)
}
