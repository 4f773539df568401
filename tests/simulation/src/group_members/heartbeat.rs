//! The heartbeat logic that the consumer and streams protocols share. `consumer` and `streams` encode it.
//!
//! Like Java's client, a member omits the fields that have not changed, and sends all of them after an error.

use std::collections::BTreeMap;
use std::io;

use ottla_protocol::ErrorCode;
use uuid::Uuid;

use super::{Member, Partitions, Protocol};

const LEAVE_EPOCH: i32 = -1;
const STATIC_LEAVE_EPOCH: i32 = -2;

/// What a member knows from its heartbeats since it joined.
#[derive(Debug, Default)]
pub(super) struct State {
    /// The previous heartbeat's fields, if it succeeded.
    sent: Option<Fields>,
    standby: Partitions,
    pub(super) topic_ids: BTreeMap<&'static str, Uuid>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Fields {
    pub(super) topics: &'static [&'static str],
    pub(super) owned: Partitions,
    pub(super) standby: Partitions,
}

#[derive(Debug)]
pub(super) struct Heartbeat {
    pub(super) epoch: i32,
    pub(super) fields: Fields,
    pub(super) is_full: bool,
    pub(super) has_topics: bool,
    pub(super) has_owned: bool,
}

#[derive(Debug)]
pub(super) struct Response {
    pub(super) error: ErrorCode,
    pub(super) epoch: i32,
    /// The partitions or active tasks, unless they are unchanged.
    pub(super) assigned: Option<Partitions>,
    pub(super) standby: Option<Partitions>,
}

impl Member {
    pub(super) async fn heartbeat(&mut self) -> io::Result<()> {
        let heartbeat = self.next_heartbeat(self.process.epoch);
        let response = self.send_heartbeat(&heartbeat).await?;
        match response.error {
            ErrorCode::None => self.on_heartbeat_response(heartbeat.fields, response).await,
            ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch => self.on_fenced().await,
            // These end a real client, whose supervisor restarts it.
            ErrorCode::UnreleasedInstanceId | ErrorCode::FencedInstanceId if self.is_static => {
                self.restart().await;
            }
            code => return Err(self.on_error("a heartbeat", code)),
        }
        Ok(())
    }

    /// Leaves the group. The process ends whatever the response is.
    pub(super) async fn send_last_heartbeat(&mut self) -> io::Result<()> {
        let returns = self.is_static && !self.random.one_in(4);
        let mut heartbeat =
            self.next_heartbeat(if returns { STATIC_LEAVE_EPOCH } else { LEAVE_EPOCH });
        heartbeat.fields.owned.clear();
        heartbeat.fields.standby.clear();
        self.send_heartbeat(&heartbeat).await.map(drop)
    }

    fn next_heartbeat(&mut self, epoch: i32) -> Heartbeat {
        let fields = Fields {
            topics: self.process.topics,
            owned: self.process.owned(),
            standby: self.process.heartbeats.standby.clone(),
        };
        let sent = self.process.heartbeats.sent.take().filter(|_| epoch != 0);
        Heartbeat {
            epoch,
            is_full: sent.is_none(),
            has_topics: sent.as_ref().is_none_or(|sent| sent.topics != fields.topics),
            has_owned: sent
                .is_none_or(|sent| sent.owned != fields.owned || sent.standby != fields.standby),
            fields,
        }
    }

    async fn send_heartbeat(&mut self, heartbeat: &Heartbeat) -> io::Result<Response> {
        if self.process.protocol == Protocol::Streams {
            self.send_streams_heartbeat(heartbeat).await
        } else {
            self.send_consumer_heartbeat(heartbeat).await
        }
    }

    async fn on_heartbeat_response(&mut self, sent: Fields, response: Response) {
        // A commit that was in flight during the epoch bump. It may be for a partition that was just revoked.
        let late_commit =
            self.process.last_commit.take().filter(|commit| commit.epoch < response.epoch);
        self.set_epoch(response.epoch);
        self.process.heartbeats.sent = Some(sent);
        if let Some(assigned) = response.assigned {
            self.process.assigned = assigned;
        }
        if let Some(standby) = response.standby {
            self.process.heartbeats.standby = standby;
        }
        if let Some(commit) = late_commit {
            // The history has the result.
            let _refused = self.send_commit(commit.into_stale()).await;
        }
    }
}
