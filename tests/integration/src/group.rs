//! Test-driven members of a classic consumer group.
//!
//! Provides a member's requests, and brings two members to a stable generation. It does not test the group
//! rules.

use serde_json::{Value, json};

use crate::{Client, wait_until};

pub const OFFSET_COMMIT: i16 = 8;
pub const OFFSET_FETCH: i16 = 9;
pub const FIND_COORDINATOR: i16 = 10;
pub const JOIN_GROUP: i16 = 11;
pub const HEARTBEAT: i16 = 12;
pub const SYNC_GROUP: i16 = 14;

pub const UNKNOWN_MEMBER_ID: i16 = 25;
pub const REBALANCE_IN_PROGRESS: i16 = 27;

/// A member of group `g` with a separate connection. Its methods panic if the test cannot continue.
#[derive(Debug)]
pub struct Member(pub Client);

impl Member {
    #[must_use]
    pub fn open(address: &str) -> Self {
        Self(Client::open(address))
    }

    /// Sends FindCoordinator, which creates the offsets topic.
    pub fn find_coordinator(&mut self) {
        let response =
            self.0.call(FIND_COORDINATOR, 4, &json!({"KeyType": 0, "CoordinatorKeys": ["g"]}));
        assert_eq!(response["Coordinators"][0]["ErrorCode"], 0, "{response}");
    }

    /// Sends JoinGroup v2, which needs no extra round trip for the member id.
    pub fn join(&mut self, member: &str) -> i32 {
        self.0.send(JOIN_GROUP, 2, &join(member))
    }

    pub fn sync(&mut self, joined: &Value, assignments: Value) -> Value {
        let mut body = json!({
            "GroupId": "g",
            "GenerationId": joined["GenerationId"],
            "MemberId": joined["MemberId"],
        });
        body["Assignments"] = assignments;
        self.0.call(SYNC_GROUP, 1, &body)
    }

    pub fn heartbeat(&mut self, joined: &Value) -> Value {
        let (generation, member) = (&joined["GenerationId"], &joined["MemberId"]);
        let body = json!({"GroupId": "g", "GenerationId": generation, "MemberId": member});
        self.0.call(HEARTBEAT, 1, &body)["ErrorCode"].clone()
    }

    pub fn commit(&mut self, joined: &Value, offset: i64) -> Value {
        let response = self.0.call(
            OFFSET_COMMIT,
            7,
            &json!({
                "GroupId": "g",
                "GenerationIdOrMemberEpoch": joined["GenerationId"],
                "MemberId": joined["MemberId"],
                "GroupInstanceId": null,
                "Topics": [{"Name": "t", "Partitions": [{
                    "PartitionIndex": 0,
                    "CommittedOffset": offset,
                    "CommittedLeaderEpoch": -1,
                    "CommittedMetadata": "note",
                }]}],
            }),
        );
        response["Topics"][0]["Partitions"][0]["ErrorCode"].clone()
    }

    pub fn committed(&mut self) -> Value {
        let body = json!({
            "GroupId": "g",
            "Topics": [{"Name": "t", "PartitionIndexes": [0]}],
            "RequireStable": true,
        });
        let response = self.0.call(OFFSET_FETCH, 7, &body);
        assert_eq!(response["ErrorCode"], 0, "{response}");
        response["Topics"][0]["Partitions"][0]["CommittedOffset"].clone()
    }
}

/// The id and address of group `g`'s coordinator, if it has one yet.
///
/// # Panics
/// There is no response.
#[must_use]
pub fn coordinator_of(address: &str) -> Option<(i32, String)> {
    let body = json!({"KeyType": 0, "CoordinatorKeys": ["g"]});
    let response = Client::open(address).call(FIND_COORDINATOR, 4, &body);
    let coordinator = response["Coordinators"][0].clone();
    let node = i32::try_from(coordinator["NodeId"].as_i64()?).ok()?;
    (coordinator["ErrorCode"] == 0).then(|| (node, format!("127.0.0.1:{}", coordinator["Port"])))
}

/// The body of a JoinGroup v2.
#[must_use]
pub fn join(member: &str) -> Value {
    json!({
        "GroupId": "g",
        "SessionTimeoutMs": 30_000,
        "RebalanceTimeoutMs": 30_000,
        "MemberId": member,
        "ProtocolType": "consumer",
        "Protocols": [{"Name": "range", "Metadata": "0000"}],
    })
}

/// Brings two members to a stable generation. Returns each with its JoinGroup response, the leader first.
///
/// # Panics
/// The group does not become stable.
#[must_use]
pub fn two_members(coordinator: &str) -> [(Member, Value); 2] {
    let (mut a, mut b) = (Member::open(coordinator), Member::open(coordinator));
    let joining = a.join("");
    let alone = a.0.receive(JOIN_GROUP, 2, joining);
    assert_eq!(alone["GenerationId"], 1, "{alone}");
    assert_eq!(a.sync(&alone, json!([]))["ErrorCode"], 0);
    let second = b.join("");
    // The leader learns of the rebalance from its heartbeat, as soon as b's JoinGroup has arrived.
    wait_until("the rebalance", || (a.heartbeat(&alone) == REBALANCE_IN_PROGRESS).then_some(()));
    let first = a.join(alone["MemberId"].as_str().expect("a member has an id"));
    let leader = a.0.receive(JOIN_GROUP, 2, first);
    let follower = b.0.receive(JOIN_GROUP, 2, second);
    assert_eq!(leader["GenerationId"], 2, "{leader}");
    assert_eq!(follower["GenerationId"], 2, "{follower}");
    assert_eq!(leader["Members"].as_array().map(Vec::len), Some(2), "{leader}");
    assert_eq!(leader["Leader"], leader["MemberId"]);
    let assignments = json!([
        {"MemberId": leader["MemberId"], "Assignment": "aa"},
        {"MemberId": follower["MemberId"], "Assignment": "bb"},
    ]);
    assert_eq!(a.sync(&leader, assignments)["Assignment"], "aa");
    assert_eq!(b.sync(&follower, json!([]))["Assignment"], "bb");
    [(a, leader), (b, follower)]
}
