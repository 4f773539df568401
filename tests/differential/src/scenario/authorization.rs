//! Authorization scenarios: calls every API with no ACL, the wrong ACL, the required ACL, and a deny ACL.
//!
//! The cases and their order are derived from the permissions that each row in `rows` requires. No expected
//! responses are listed, because the reference broker provides them.
//!
//! Every case has a separate user whose ACLs exist from the start. An administrator's request then checks
//! whether the request changed anything.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};

use self::acl::{Access, Permission};
use super::{
    ScenarioFn, append, create_topic, wait_for_coordinator, wait_for_metadata, wait_until,
};
use crate::batch::Batch;
use crate::schema::{Schemas, Versions};
use crate::session::Session;

mod acl;
mod rows;

/// The super user of both brokers. Every user's password is its name.
pub const ADMIN: &str = "admin";

/// Topic ACLs apply to all names with the prefix `open`.
const TOPICS: [&str; 4] = ["open", "open-absent", "closed", "closed-absent"];
/// As `TOPICS`, for groups and transactional ids.
const NAMES: [&str; 3] = ["open", "open-absent", "closed"];

/// A request, and the permissions that it needs to succeed completely.
#[derive(Debug, Clone, Copy)]
struct Row {
    api: &'static str,
    /// Distinguishes the rows of one API.
    variant: &'static str,
    needs: &'static [Access],
    versions: Versions,
    body: fn(&RequestContext<'_>) -> Value,
    /// Creates the resources that the request needs.
    setup: Option<fn(&mut Session, &RequestContext<'_>) -> Result<()>>,
    /// A request that reveals whether the state has changed.
    follow_up: Option<FollowUp>,
}

type FollowUp = fn(&RequestContext<'_>) -> (&'static str, i16, Value);

const ALL_VERSIONS: Versions = Versions { first: 0, last: i16::MAX };

impl Row {
    const fn new(
        api: &'static str,
        variant: &'static str,
        needs: &'static [Access],
        body: fn(&RequestContext<'_>) -> Value,
    ) -> Self {
        Self { api, variant, needs, versions: ALL_VERSIONS, body, setup: None, follow_up: None }
    }

    const fn since(mut self, first: i16) -> Self {
        self.versions.first = first;
        self
    }

    const fn up_to(mut self, last: i16) -> Self {
        self.versions.last = last;
        self
    }

    const fn with_setup(
        mut self,
        setup: fn(&mut Session, &RequestContext<'_>) -> Result<()>,
    ) -> Self {
        self.setup = Some(setup);
        self
    }

    const fn with_follow_up(mut self, follow_up: FollowUp) -> Self {
        self.follow_up = Some(follow_up);
        self
    }

    fn name(&self) -> String {
        let separator = if self.variant.is_empty() { "" } else { "-" };
        format!("rights-{}{separator}{}", self.api, self.variant)
    }

    /// The user of the case with this number.
    fn user(&self, case: usize) -> String {
        format!("{}-{case}", self.name())
    }
}

/// The parameters of one request within a case.
struct RequestContext<'a> {
    version: i16,
    /// A string that no other request of any row uses.
    unique: String,
    /// The request's sequence number within its row.
    number: i64,
    ids: &'a BTreeMap<&'static str, String>,
}

impl RequestContext<'_> {
    /// A copy of `rest` for each topic, with the topic's name, or its id from version `id_from` on.
    fn topics(&self, field: &str, id_from: i16, rest: &Value) -> Value {
        let one = |name: &&str| {
            let mut one = rest.clone();
            if self.version >= id_from {
                one["TopicId"] = self.ids[*name].as_str().into();
            } else {
                one[field] = (*name).into();
            }
            one
        };
        TOPICS.iter().map(one).collect()
    }

    /// Two unused names: one that the ACLs match, and one that they do not.
    fn new_names(&self) -> [String; 2] {
        ["open", "closed"].map(|kind| format!("{kind}-{}", self.unique))
    }
}

/// The ACLs of one test user.
struct Case {
    label: String,
    acls: Vec<(Access, Permission)>,
}

/// The user without ACLs comes first. The authorized user comes last, because its request changes state.
fn cases(needs: &[Access]) -> Vec<Case> {
    let allowed = |access: &Access| (*access, Permission::Allow);
    let mut cases = vec![Case { label: "no right".to_owned(), acls: Vec::new() }];
    if needs.is_empty() {
        return cases;
    }
    for (index, missing) in needs.iter().enumerate() {
        let mut acls: Vec<_> = needs.iter().map(allowed).collect();
        acls[index] = (missing.unrelated(), Permission::Allow);
        cases.push(Case { label: format!("a permission other than {missing}"), acls });
        let mut acls: Vec<_> = needs.iter().map(allowed).collect();
        acls.push((*missing, Permission::Deny));
        cases.push(Case { label: format!("{missing} is denied"), acls });
    }
    cases.push(Case { label: "right".to_owned(), acls: needs.iter().map(allowed).collect() });
    cases
}

/// Whether the table has a row for the API.
#[must_use]
pub fn covers(api: &str) -> bool {
    rows::all().any(|row| row.api == api)
}

/// The administrator and the users of all cases.
#[must_use]
pub fn users() -> Vec<String> {
    let row_users = |row: &'static Row| (0..cases(row.needs).len()).map(|case| row.user(case));
    std::iter::once(ADMIN.to_owned()).chain(rows::all().flat_map(row_users)).collect()
}

/// One scenario for each row.
pub(super) fn scenarios() -> Vec<(String, ScenarioFn)> {
    let scenario = |row: &'static Row| {
        let run: ScenarioFn = Box::new(move |s| run(s, row));
        (row.name(), run)
    };
    rows::all().map(scenario).collect()
}

/// Creates the resources that all rows use, and every user's ACLs.
///
/// # Errors
/// The broker rejects a request.
pub(super) fn prepare(s: &mut Session) -> Result<()> {
    for name in ["open", "closed"] {
        create_topic(s, name, 1)?;
    }
    for name in NAMES {
        wait_for_coordinator(s, name)?;
        wait_until("a transaction coordinator", || {
            let body = json!({"TransactionalIds": [name]});
            s.call_unrecorded("FindCoordinator", 3, &json!({"Key": name, "KeyType": 1}))?;
            let response = s.call_unrecorded("DescribeTransactions", 0, &body)?;
            Ok([0, 105].iter().any(|code| response["TransactionStates"][0]["ErrorCode"] == *code))
        })?;
    }
    wait_until("the first block of producer ids", || {
        let body = json!({"TransactionalId": null, "TransactionTimeoutMs": 60_000});
        Ok(s.call_unrecorded("InitProducerId", 4, &body)?["ErrorCode"] == 0)
    })?;
    for name in ["open", "closed"] {
        append(s, name, 0, &Batch::new(3).hex())?;
        commit(s, name, 1)?;
    }
    let acls: Vec<Value> = rows::all()
        .flat_map(|row| cases(row.needs).into_iter().enumerate().map(move |case| (row, case)))
        .flat_map(|(row, (index, case))| {
            case.acls
                .into_iter()
                .map(move |(access, permission)| (row.user(index), access, permission))
        })
        .map(|(user, access, permission)| access.acl(&user, permission))
        .collect();
    let created = s.call_unrecorded("CreateAcls", 3, &json!({"Creations": acls}))?;
    let rejected = |result: &&Value| result["ErrorCode"] != 0;
    if let Some(rejected) = created["Results"].as_array().and_then(|all| all.iter().find(rejected))
    {
        bail!("an ACL was not created: {rejected}");
    }
    wait_for_metadata(s)
}

/// Commits an offset for a group without members.
fn commit(s: &mut Session, group: &str, offset: i64) -> Result<()> {
    let partition =
        json!({"PartitionIndex": 0, "CommittedOffset": offset, "CommittedMetadata": ""});
    let topics = json!([{"Name": "open", "Partitions": [partition]}]);
    let response =
        s.call_unrecorded("OffsetCommit", 8, &json!({"GroupId": group, "Topics": topics}))?;
    if response["Topics"][0]["Partitions"][0]["ErrorCode"] != 0 {
        bail!("no offset of {group} was committed: {response}");
    }
    Ok(())
}

fn run(s: &mut Session, row: &'static Row) -> Result<()> {
    let ids = ids(s)?;
    let served = Schemas::get().request_by_name(row.api).versions;
    let mut number = 0;
    for (nth, case) in cases(row.needs).iter().enumerate() {
        for version in served.iter().filter(|version| row.versions.contains(*version)) {
            number += 1;
            let unique = format!("{}-{}-{number}", row.api, row.variant);
            let ctx = RequestContext { version, unique, number, ids: &ids };
            if let Some(setup) = row.setup {
                setup(s, &ctx)?;
                wait_for_metadata(s)?;
            }
            s.set_user(&row.user(nth));
            let result = s.call(&case.label, row.api, version, &(row.body)(&ctx));
            s.set_user(ADMIN);
            result?;
            if let Some(follow_up) = row.follow_up {
                wait_for_metadata(s)?;
                let (api, version, body) = follow_up(&ctx);
                s.call(
                    &format!("{} v{}, afterwards", case.label, ctx.version),
                    api,
                    version,
                    &body,
                )?;
            }
        }
    }
    Ok(())
}

/// The ids of the topics that all rows use.
fn ids(s: &mut Session) -> Result<BTreeMap<&'static str, String>> {
    let topics: Vec<Value> = TOPICS.iter().map(|name| json!({"Name": name})).collect();
    let body = json!({"Topics": topics, "AllowAutoTopicCreation": false});
    let response = s.call_unrecorded("Metadata", 12, &body)?;
    let found = response["Topics"].as_array().context("topics")?;
    let id = |name: &'static str| {
        let found = found.iter().find(|topic| topic["Name"] == name && topic["ErrorCode"] == 0);
        let id = found.and_then(|topic| topic["TopicId"].as_str());
        // Topics that do not exist get made-up ids.
        let absent = || format!("{:032x}", name.len());
        (name, id.map_or_else(absent, ToOwned::to_owned))
    };
    Ok(TOPICS.into_iter().map(id).collect())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_case_has_a_user_of_its_own() {
        let users = users();
        assert_eq!(users.iter().collect::<BTreeSet<_>>().len(), users.len());
    }

    #[test]
    fn every_request_fits_its_schema() {
        let ids = TOPICS.into_iter().map(|name| (name, "0".repeat(32))).collect();
        for row in rows::all() {
            let message = Schemas::get().request_by_name(row.api);
            let versions: Vec<i16> =
                message.versions.iter().filter(|v| row.versions.contains(*v)).collect();
            assert!(!versions.is_empty(), "{}", row.name());
            for version in versions {
                let at = RequestContext { version, unique: "x".to_owned(), number: 1, ids: &ids };
                crate::codec::encode(message, version, &(row.body)(&at)).expect("a request");
                if let Some(follow_up) = row.follow_up {
                    let (api, version, body) = follow_up(&at);
                    let message = Schemas::get().request_by_name(api);
                    crate::codec::encode(message, version, &body).expect("a look");
                }
            }
        }
    }
}
