//! Reads the throttle time from each response type, for client-side throttling (KIP-219).
//!
//! The connection does the waiting.

use std::time::Duration;

use kafka_protocol::messages::*;
use kafka_protocol::protocol::Request;

/// A wrong throttle time must not stop a connection for days. The broker enforces a longer one itself.
const THROTTLE_MAX: Duration = Duration::from_secs(60);

/// A request whose response may carry a throttle time.
pub trait Throttled: Request {
    /// How long the client must wait before it sends another request on the same connection.
    fn throttle(response: &Self::Response) -> Duration;
}

fn span(millis: i32) -> Duration {
    Duration::from_millis(u64::try_from(millis).unwrap_or(0)).min(THROTTLE_MAX)
}

macro_rules! throttled {
    ($($request:ty),* $(,)?) => {
        $(impl Throttled for $request {
            fn throttle(response: &Self::Response) -> Duration {
                span(response.throttle_time_ms)
            }
        })*
    };
}

throttled! {
    AddOffsetsToTxnRequest,
    AddPartitionsToTxnRequest,
    AddRaftVoterRequest,
    AlterClientQuotasRequest,
    AlterPartitionReassignmentsRequest,
    AlterShareGroupOffsetsRequest,
    AlterUserScramCredentialsRequest,
    ApiVersionsRequest,
    ConsumerGroupDescribeRequest,
    ConsumerGroupHeartbeatRequest,
    CreateAclsRequest,
    CreatePartitionsRequest,
    CreateTopicsRequest,
    DeleteAclsRequest,
    DeleteGroupsRequest,
    DeleteRecordsRequest,
    DeleteShareGroupOffsetsRequest,
    DeleteTopicsRequest,
    DescribeAclsRequest,
    DescribeClientQuotasRequest,
    DescribeClusterRequest,
    DescribeConfigsRequest,
    DescribeDelegationTokenRequest,
    DescribeGroupsRequest,
    DescribeLogDirsRequest,
    DescribeProducersRequest,
    DescribeShareGroupOffsetsRequest,
    DescribeTransactionsRequest,
    DescribeUserScramCredentialsRequest,
    ElectLeadersRequest,
    EndTxnRequest,
    FetchRequest,
    FindCoordinatorRequest,
    HeartbeatRequest,
    IncrementalAlterConfigsRequest,
    InitProducerIdRequest,
    JoinGroupRequest,
    LeaveGroupRequest,
    ListConfigResourcesRequest,
    ListGroupsRequest,
    ListOffsetsRequest,
    ListPartitionReassignmentsRequest,
    ListTransactionsRequest,
    MetadataRequest,
    OffsetCommitRequest,
    OffsetDeleteRequest,
    OffsetFetchRequest,
    OffsetForLeaderEpochRequest,
    ProduceRequest,
    RemoveRaftVoterRequest,
    ShareGroupDescribeRequest,
    ShareGroupHeartbeatRequest,
    StreamsGroupDescribeRequest,
    StreamsGroupHeartbeatRequest,
    SyncGroupRequest,
    UnregisterBrokerRequest,
    UpdateFeaturesRequest,
}

/// The response has no throttle time.
impl Throttled for DescribeQuorumRequest {
    fn throttle(_response: &Self::Response) -> Duration {
        Duration::ZERO
    }
}

/// The response has no throttle time.
impl Throttled for WriteTxnMarkersRequest {
    fn throttle(_response: &Self::Response) -> Duration {
        Duration::ZERO
    }
}
