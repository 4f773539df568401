//! Answers the tagged field of DescribeCluster that asks for the backup's status, or for a backup now.
//!
//! A backup needs Alter on the cluster, as a restore does. `ottla_authorization` removes the status from the
//! response of a client that may not describe the cluster.

use kafka_protocol::messages::DescribeClusterResponse;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::extensions::BACKUP_NOW;

use crate::api::handler::{Reply, RequestContext};
use crate::backup_status::{BackupRequest, BackupStatus};

pub(super) fn respond(
    ctx: &RequestContext,
    request: BackupRequest,
    mut response: DescribeClusterResponse,
) -> Reply<DescribeClusterResponse> {
    let Some(backup) = ctx.services.backup.clone() else { return Reply::message(response) };
    let BackupRequest::Write { metadata_end } = request else {
        let unmarked_commit_ms =
            ctx.services.transactions.unmarked_commit_ms(ctx.services.clock.now());
        BackupStatus { unmarked_commit_ms, ..backup.status() }.add_to(&mut response);
        return Reply::message(response);
    };
    if !ctx.may_use(&BACKUP_NOW) {
        return Reply::message(
            response.with_error_code(ErrorCode::ClusterAuthorizationFailed.code()),
        );
    }
    Reply::staged(async move {
        backup.write_now(metadata_end).await.add_to(&mut response);
        response
    })
}
