//! Checks that `ottla.cluster.scram.users` applies once, when the cluster forms.
//!
//! Every node keeps the setting. One user must outlast all faults, and one that the operator has deleted must
//! not return with a new controller, an empty disk or a recovery.

use std::io::{self, Error, ErrorKind};

use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialDeletion;
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest,
};
use ottla_protocol::ErrorCode;

use super::admin;
use super::features::Feature;
use super::world::{World, retry};
use crate::client::text;

const DELETED: &str = "deleted";
const KEPT: &str = "kept";
const SCRAM_SHA_256: i8 = 1;
const TIMEOUT: u64 = 30_000;

pub(super) fn setting() -> String {
    let users = [DELETED, KEPT].map(|name| format!("SCRAM-SHA-256=[name={name},password=secret]"));
    format!("ottla.cluster.scram.users={}", users.join("\n"))
}

/// Before the first fault.
pub(super) async fn start(world: &World) {
    if !world.setup.has(Feature::InitialUsers) {
        return;
    }
    expect(world, &[DELETED, KEPT]).await;
    if let Err(error) = retry(TIMEOUT, async || delete(world).await).await {
        world.fail("progress-users", format!("the user is not deleted: {error}"));
    }
}

/// For a healthy cluster, after the last fault.
pub(super) async fn check(world: &World) {
    if world.setup.has(Feature::InitialUsers) {
        expect(world, &[KEPT]).await;
    }
}

async fn delete(world: &World) -> io::Result<()> {
    let deletion =
        ScramCredentialDeletion::default().with_name(text(DELETED)).with_mechanism(SCRAM_SHA_256);
    let request = AlterUserScramCredentialsRequest::default().with_deletions(vec![deletion]);
    let response = admin::connect(world).await?.call(0, &request, admin::TIMEOUT).await?;
    let result = response.results.first().ok_or(ErrorKind::UnexpectedEof)?;
    match ErrorCode::from_code(result.error_code) {
        // An earlier attempt has lost its response.
        ErrorCode::ResourceNotFound => Ok(()),
        code => admin::check_code(code),
    }
}

async fn expect(world: &World, users: &[&str]) {
    match retry(TIMEOUT, async || compare(world, users).await).await {
        Ok(()) => world.note(format!("every broker has the users {users:?}")),
        Err(error) => world.fail("safety-users", format!("expected the users {users:?}: {error}")),
    }
}

/// `users` is sorted.
async fn compare(world: &World, users: &[&str]) -> io::Result<()> {
    let view = admin::refresh_view(world).await.filter(|view| !view.unfenced.is_empty());
    let request = DescribeUserScramCredentialsRequest::default().with_users(None);
    for node in view.ok_or(ErrorKind::HostUnreachable)?.unfenced {
        let response = admin::connect_to(node).await?.call(0, &request, admin::TIMEOUT).await?;
        let mut found = Vec::from_iter(response.results.iter().map(|one| one.user.as_str()));
        found.sort_unstable();
        if found != users {
            return Err(Error::other(format!("n{node} has {found:?}")));
        }
    }
    Ok(())
}
