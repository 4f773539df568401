//! AlterUserScramCredentials (key 51), version 0.
//!
//! Behaviour: sets and deletes users' passwords, which clients send salted and hashed (KIP-554). The response
//! has one result per user.
//! Differences from Apache Kafka: results are sorted by user name.

use std::collections::BTreeSet;

use kafka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
};
use ottla_coordinator::metadata::{AlterScramCredentials, ScramDeletion, ScramUpsertion};

use super::handler::{ApiHandler, Reply, RequestContext, Route};
use super::wire;

#[derive(Debug)]
pub(crate) struct AlterUserScramCredentials;

impl ApiHandler for AlterUserScramCredentials {
    type Request = AlterUserScramCredentialsRequest;
    const NAME: &'static str = "AlterUserScramCredentials";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ROUTE: Route = Route::Controller;

    fn handle(
        ctx: &RequestContext,
        request: AlterUserScramCredentialsRequest,
    ) -> Reply<AlterUserScramCredentialsResponse> {
        let controller = ctx.controller();
        let deletions = request
            .deletions
            .iter()
            .map(|item| ScramDeletion { user: item.name.to_string(), mechanism: item.mechanism });
        let upsertions = request.upsertions.iter().map(|item| ScramUpsertion {
            user: item.name.to_string(),
            mechanism: item.mechanism,
            iterations: item.iterations,
            salt: item.salt.to_vec(),
            salted_password: item.salted_password.to_vec(),
        });
        let command = AlterScramCredentials {
            deletions: deletions.collect(),
            upsertions: upsertions.collect(),
        };
        Reply::staged(async move {
            let deleted = command.deletions.iter().map(|item| item.user.clone());
            let users: BTreeSet<String> =
                deleted.chain(command.upsertions.iter().map(|item| item.user.clone())).collect();
            let result = |user: &str, (code, message)| {
                AlterUserScramCredentialsResult::default()
                    .with_user(wire::text(user))
                    .with_error_code(code)
                    .with_error_message(message)
            };
            let results = match controller.submit(command).await {
                Ok(reply) => reply
                    .into_iter()
                    .map(|(user, item)| result(&user, wire::outcome(item)))
                    .collect(),
                Err(code) => users.iter().map(|user| result(user, (code.code(), None))).collect(),
            };
            AlterUserScramCredentialsResponse::default().with_results(results)
        })
    }
}
