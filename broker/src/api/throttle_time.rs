//! Sets the throttle time field of each response type (KIP-219).
//!
//! `quotas` determines the time.
//! Invariant: a client is throttled even if its response has no such field.

use ottla_protocol::messages as kafka;

/// A response that can carry a throttle time in milliseconds.
pub(crate) trait Throttled {
    fn throttle(&mut self, millis: i32);
}

macro_rules! throttled {
    ($($response:ident),+ $(,)?) => {
        $(impl Throttled for kafka::$response {
            fn throttle(&mut self, millis: i32) {
                self.throttle_time_ms = millis;
            }
        })+
    };
}

throttled!(
    AddOffsetsToTxnResponse,
    AddPartitionsToTxnResponse,
    AlterClientQuotasResponse,
    AlterConfigsResponse,
    AlterPartitionReassignmentsResponse,
    AlterReplicaLogDirsResponse,
    AlterUserScramCredentialsResponse,
    ConsumerGroupDescribeResponse,
    ConsumerGroupHeartbeatResponse,
    CreateAclsResponse,
    CreateDelegationTokenResponse,
    CreatePartitionsResponse,
    CreateTopicsResponse,
    DeleteAclsResponse,
    DeleteGroupsResponse,
    DeleteRecordsResponse,
    DeleteTopicsResponse,
    DescribeAclsResponse,
    DescribeClientQuotasResponse,
    DescribeClusterResponse,
    DescribeConfigsResponse,
    DescribeDelegationTokenResponse,
    DescribeGroupsResponse,
    DescribeLogDirsResponse,
    DescribeProducersResponse,
    DescribeTopicPartitionsResponse,
    DescribeTransactionsResponse,
    DescribeUserScramCredentialsResponse,
    ElectLeadersResponse,
    EndTxnResponse,
    ExpireDelegationTokenResponse,
    FetchResponse,
    FindCoordinatorResponse,
    HeartbeatResponse,
    IncrementalAlterConfigsResponse,
    InitProducerIdResponse,
    JoinGroupResponse,
    LeaveGroupResponse,
    ListConfigResourcesResponse,
    ListGroupsResponse,
    ListOffsetsResponse,
    ListPartitionReassignmentsResponse,
    ListTransactionsResponse,
    MetadataResponse,
    OffsetCommitResponse,
    OffsetDeleteResponse,
    OffsetFetchResponse,
    OffsetForLeaderEpochResponse,
    ProduceResponse,
    RemoveRaftVoterResponse,
    RenewDelegationTokenResponse,
    AlterShareGroupOffsetsResponse,
    DeleteShareGroupOffsetsResponse,
    ShareGroupDescribeResponse,
    ShareGroupHeartbeatResponse,
    StreamsGroupDescribeResponse,
    StreamsGroupHeartbeatResponse,
    StreamsGroupTopologyDescriptionUpdateResponse,
    SyncGroupResponse,
    UnregisterBrokerResponse,
    UnregisterControllerResponse,
    UpdateFeaturesResponse,
);

impl Throttled for kafka::AddRaftVoterResponse {
    fn throttle(&mut self, millis: i32) {
        self.0.throttle_time_ms = millis;
    }
}

impl Throttled for kafka::ApiVersionsResponse {
    fn throttle(&mut self, millis: i32) {
        self.0.throttle_time_ms = millis;
    }
}

impl Throttled for kafka::ShareFetchResponse {
    fn throttle(&mut self, millis: i32) {
        self.0.throttle_time_ms = millis;
    }
}

impl Throttled for kafka::ShareAcknowledgeResponse {
    fn throttle(&mut self, millis: i32) {
        self.fields.throttle_time_ms = millis;
    }
}

impl Throttled for kafka::DescribeShareGroupOffsetsResponse {
    fn throttle(&mut self, millis: i32) {
        self.fields.throttle_time_ms = millis;
    }
}

impl Throttled for kafka::TxnOffsetCommitResponse {
    fn throttle(&mut self, millis: i32) {
        self.fields.throttle_time_ms = millis;
    }
}

/// Responses without a throttle time field.
macro_rules! silent {
    ($($response:ident),+ $(,)?) => {
        $(impl Throttled for kafka::$response {
            fn throttle(&mut self, _millis: i32) {}
        })+
    };
}

silent!(
    DeleteShareGroupStateResponse,
    DescribeQuorumResponse,
    InitializeShareGroupStateResponse,
    ReadShareGroupStateResponse,
    ReadShareGroupStateSummaryResponse,
    SaslAuthenticateResponse,
    SaslHandshakeResponse,
    WriteShareGroupStateResponse,
    WriteTxnMarkersResponse,
);
