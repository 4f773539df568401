//! DescribeUserScramCredentials (key 50), version 0.
//!
//! Behaviour: returns users with their mechanisms and iterations, never their keys (KIP-554). A user without
//! credentials gets RESOURCE_NOT_FOUND, a duplicate DUPLICATE_RESOURCE.
//! Differences from Apache Kafka: results are sorted by user name.

use std::collections::BTreeMap;

use kafka_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use kafka_protocol::messages::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
};
use ottla_protocol::error_code::ErrorCode;

use super::handler::{ApiHandler, Reply, RequestContext};
use super::wire;

#[derive(Debug)]
pub(crate) struct DescribeUserScramCredentials;

impl ApiHandler for DescribeUserScramCredentials {
    type Request = DescribeUserScramCredentialsRequest;
    const NAME: &'static str = "DescribeUserScramCredentials";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON_CONTROLLER_LISTENER: bool = true;

    fn handle(
        ctx: &RequestContext,
        request: DescribeUserScramCredentialsRequest,
    ) -> Reply<DescribeUserScramCredentialsResponse> {
        let image = ctx.services.metadata.image();
        let known: BTreeMap<&str, Vec<CredentialInfo>> = image
            .security()
            .credentials()
            .map(|(user, mechanisms)| {
                let infos = mechanisms.into_iter().map(|(mechanism, iterations)| {
                    CredentialInfo::default()
                        .with_mechanism(mechanism.id())
                        .with_iterations(iterations)
                });
                (user, infos.collect())
            })
            .collect();
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for user in request.users.iter().flatten() {
            *counts.entry(&user.name).or_default() += 1;
        }
        if counts.is_empty() {
            counts = known.keys().map(|user| (*user, 1)).collect();
        }
        let results =
            counts.into_iter().map(|(user, count)| describe(user, count, known.get(user)));
        Reply::message(
            DescribeUserScramCredentialsResponse::default()
                .with_error_message(Some(wire::text("")))
                .with_results(results.collect()),
        )
    }
}

fn describe(
    user: &str,
    count: usize,
    known: Option<&Vec<CredentialInfo>>,
) -> DescribeUserScramCredentialsResult {
    let result = DescribeUserScramCredentialsResult::default().with_user(wire::text(user));
    let (code, message) = match known {
        _ if count > 1 => (
            ErrorCode::DuplicateResource,
            format!(
                "Cannot describe SCRAM credentials for the same user twice in a single request: {user}"
            ),
        ),
        None => (
            ErrorCode::ResourceNotFound,
            format!("Attempt to describe a user credential that does not exist: {user}"),
        ),
        Some(infos) => {
            return result.with_credential_infos(infos.clone());
        }
    };
    result.with_error_code(code.code()).with_error_message(Some(wire::text(&message)))
}
