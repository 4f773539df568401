//! A member reads its partitions from their committed offsets on, and commits its positions.

use std::io::{self, Error, ErrorKind};
use std::time::Duration;

use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::{GroupId, OffsetCommitRequest, OffsetFetchRequest, TopicName};
use ottla_protocol::ErrorCode;

use super::{GROUP, Member, Partition, Protocol, TIMEOUT};
use crate::applications::TOPIC;
use crate::client::{Connection, Target, text, with_timeout};
use crate::history::{Kind, MemberOp, OffsetCommit, Op};
use crate::workload::Workload;

/// The first version of OffsetCommit and OffsetFetch with member epochs.
const VERSION: i16 = 9;
/// A fetch delays the member's next heartbeat, which a real client sends from another thread.
const FETCH_TIMEOUT: Duration = Duration::from_millis(700);

/// A member's progress in a partition that it owns.
#[derive(Clone, Copy, Debug)]
pub(super) struct Position {
    acquisition: u64,
    /// `None` until the committed offset is known.
    next: Option<i64>,
}

impl Position {
    pub(super) const fn new(acquisition: u64) -> Self {
        Self { acquisition, next: None }
    }
}

/// Whether the coordinator has refused the member's identity. The next heartbeat tells it what to do.
const fn is_refusal(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::UnknownMemberId
            | ErrorCode::StaleMemberEpoch
            | ErrorCode::IllegalGeneration
            | ErrorCode::FencedInstanceId
            | ErrorCode::RebalanceInProgress
            | ErrorCode::GroupIdNotFound
    )
}

impl Member {
    /// Reads and commits one of its partitions, or all if `is_complete` says that no more records come.
    /// Returns whether all of them are committed up to their ends.
    pub(super) async fn consume(&mut self, is_complete: bool) -> io::Result<bool> {
        let mut partitions = Vec::from_iter(self.process.owned());
        for partition in &partitions {
            if self.process.owned[partition].next.is_none() {
                let committed = self.fetch_offset(*partition).await?;
                self.seek(*partition, committed.max(0));
            }
        }
        if !is_complete {
            partitions = Vec::from_iter(self.random.pick(&partitions).copied());
        }
        let mut is_at_end = is_complete;
        for partition in partitions {
            if partition.0 == TOPIC {
                is_at_end &= with_timeout(FETCH_TIMEOUT, self.poll(partition, is_complete)).await?;
            }
            self.commit(partition).await?;
        }
        Ok(is_at_end)
    }

    fn seek(&mut self, partition: Partition, offset: i64) {
        if let Some(position) = self.process.owned.get_mut(&partition) {
            position.next = Some(offset);
        }
    }

    /// Fetches once. Returns whether the partition is complete and the member has reached its end.
    async fn poll(&mut self, partition: Partition, is_complete: bool) -> io::Result<bool> {
        let (topic, index) = partition;
        let mut connection = match self.process.leaders.remove(&index) {
            Some(connection) => connection,
            None => {
                let leader = self.group.workload.leader(index, &mut self.random).await;
                let leader = leader.ok_or(ErrorKind::HostUnreachable)?;
                Connection::open(&Workload::host(leader), TIMEOUT).await?
            }
        };
        let target = Target { topic, partition: index };
        let from = self.process.owned[&partition].next.unwrap_or(0);
        // A fetch at the end would wait for records.
        let next = if connection.latest(target).await? == from {
            from
        } else {
            self.fetch_records(&mut connection, target, from).await?
        };
        self.seek(partition, next);
        let is_at_end = is_complete && connection.latest(target).await? == next;
        self.process.leaders.insert(index, connection);
        Ok(is_at_end)
    }

    /// Returns the next position.
    async fn fetch_records(
        &self,
        connection: &mut Connection,
        target: Target<'_>,
        from: i64,
    ) -> io::Result<i64> {
        let fetched = connection.fetch(target, from, 16 << 10).await?;
        match fetched.error {
            ErrorCode::None => {}
            // A reader has deleted the oldest records.
            ErrorCode::OffsetOutOfRange => return Ok(connection.earliest(target).await?.max(from)),
            code => return Err(Error::other(format!("Fetch: {code:?}"))),
        }
        let topic = target.topic.to_owned();
        let op = Op::MultiFetch { topic, partition: target.partition, records: fetched.records };
        self.group.workload.history.record(&self.name, Kind::Ok, op);
        Ok(fetched.next)
    }

    async fn fetch_offset(&mut self, partition: Partition) -> io::Result<i64> {
        let (topic, index) = partition;
        let has_member = self.process.protocol != Protocol::Classic;
        let acquisition = has_member.then(|| self.process.owned[&partition].acquisition);
        let op = |offset| MemberOp::FetchOffset {
            topic: topic.to_owned(),
            partition: index,
            acquisition,
            offset,
        };
        let requested = OffsetFetchRequestTopics::default()
            .with_name(TopicName(text(topic)))
            .with_partition_indexes(vec![index]);
        let mut group = OffsetFetchRequestGroup::default()
            .with_group_id(GroupId(text(GROUP)))
            .with_topics(Some(vec![requested]));
        if has_member {
            group.member_id = Some(text(&self.process.member_id));
            group.member_epoch = self.process.epoch;
        }
        self.record(Kind::Invoke, op(-1));
        let request = OffsetFetchRequest::default().with_groups(vec![group]);
        let response = self.call(VERSION, &request).await?;
        let group = response.groups.first().ok_or(ErrorKind::UnexpectedEof)?;
        self.check_offset_response("OffsetFetch", ErrorCode::from_code(group.error_code))?;
        let found = group.topics.iter().flat_map(|topic| &topic.partitions).next();
        let found = found.ok_or(ErrorKind::UnexpectedEof)?;
        self.check_offset_response("OffsetFetch", ErrorCode::from_code(found.error_code))?;
        self.record(Kind::Ok, op(found.committed_offset));
        Ok(found.committed_offset)
    }

    /// Commits before a revocation, which goes on if that fails.
    pub(super) async fn commit_all(&mut self) {
        for partition in self.process.owned() {
            if self.commit(partition).await.is_err() {
                return;
            }
        }
    }

    async fn commit(&mut self, partition: Partition) -> io::Result<()> {
        let Some(commit) = self.commit_of(partition) else { return Ok(()) };
        self.process.last_commit = Some(commit.clone());
        self.send_commit(commit).await
    }

    fn commit_of(&self, partition: Partition) -> Option<OffsetCommit> {
        let position = self.process.owned.get(&partition)?;
        Some(OffsetCommit {
            member: self.process.member_id.clone(),
            epoch: self.process.epoch,
            topic: partition.0.to_owned(),
            partition: partition.1,
            acquisition: position.acquisition,
            offset: position.next?,
            is_stale: false,
        })
    }

    /// A commit for one of the partitions that the member is about to lose.
    pub(super) fn any_stale_commit(&mut self) -> Option<OffsetCommit> {
        let partition = *self.random.pick(&Vec::from_iter(self.process.owned()))?;
        self.commit_of(partition).map(OffsetCommit::into_stale)
    }

    pub(super) async fn send_commit(&mut self, commit: OffsetCommit) -> io::Result<()> {
        let partition = OffsetCommitRequestPartition::default()
            .with_partition_index(commit.partition)
            .with_committed_offset(commit.offset);
        let topic = OffsetCommitRequestTopic::default()
            .with_name(TopicName(text(&commit.topic)))
            .with_partitions(vec![partition]);
        let request = OffsetCommitRequest::default()
            .with_group_id(GroupId(text(GROUP)))
            .with_generation_id_or_member_epoch(commit.epoch)
            .with_member_id(text(&commit.member))
            .with_group_instance_id(self.instance_id())
            .with_topics(vec![topic]);
        self.record(Kind::Invoke, MemberOp::Commit(commit.clone()));
        let response = self.call(VERSION, &request).await?;
        let found = response.topics.iter().flat_map(|topic| &topic.partitions).next();
        let code = ErrorCode::from_code(found.ok_or(ErrorKind::UnexpectedEof)?.error_code);
        let kind = match code {
            ErrorCode::None => Kind::Ok,
            code if is_refusal(code) => Kind::Fail,
            _ => Kind::Info,
        };
        self.record(kind, MemberOp::Commit(commit));
        self.check_offset_response("OffsetCommit", code)
    }

    fn check_offset_response(&mut self, api: &str, code: ErrorCode) -> io::Result<()> {
        match code {
            ErrorCode::None => Ok(()),
            code if is_refusal(code) => Err(Error::other(format!("{api}: {code:?}"))),
            code => Err(self.on_error(api, code)),
        }
    }
}
