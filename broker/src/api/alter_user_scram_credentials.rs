//! AlterUserScramCredentials (key 51), version 0.
//!
//! Behaviour: sets and deletes users' passwords, which clients send salted and hashed (KIP-554). The response
//! has one result per user.
//! Differences from Apache Kafka: results are sorted by user name, and `SCRAM_IMPORT` carries stored keys.

use std::collections::BTreeSet;

use kafka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
};
use ottla_coordinator::metadata::{
    AlterScramCredentials, ImportScramCredential, ScramDeletion, ScramUpsertion,
};
use ottla_protocol::extensions::SCRAM_IMPORT;
use ottla_security::sasl::scram::ScramCredential;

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
        let import = import(&request);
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
            let decided = match import {
                Some(import) => controller.submit(import).await,
                None => controller.submit(command).await,
            };
            let results = match decided {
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

/// A malformed import is handled as an ordinary request, and refused for its mechanism.
fn import(request: &AlterUserScramCredentialsRequest) -> Option<ImportScramCredential> {
    let ([item], []) = (&*request.upsertions, &*request.deletions) else { return None };
    let field = request.unknown_tagged_fields.get(&SCRAM_IMPORT.tag())?;
    let (mechanism, keys) = field.split_first().filter(|_| item.mechanism == 0)?;
    let (stored_key, server_key) = keys.split_at(keys.len() / 2);
    let credential = ScramCredential {
        salt: item.salt.to_vec(),
        stored_key: stored_key.to_vec(),
        server_key: server_key.to_vec(),
        iterations: item.iterations,
    };
    let (user, mechanism) = (item.name.to_string(), mechanism.cast_signed());
    Some(ImportScramCredential { user, mechanism, credential })
}
