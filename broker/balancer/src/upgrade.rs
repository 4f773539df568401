//! Asks every node for its release, so that the controller can decide whether to finalize an upgrade.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_balancer::admin::Response;
use ottla_coordinator::metadata::{ControllerError, FinalizeUpgrade, Release, Validation};
use ottla_protocol::error_code::ErrorCode;

use crate::Balancer;
use crate::status::{NodeStatus, live_peers};

impl Balancer {
    pub(crate) async fn finalize_upgrade(
        self: &Arc<Self>,
        dry_run: bool,
    ) -> Result<Result<Response, ControllerError>, ErrorCode> {
        let asked_at = self.parts.metadata.image().end();
        let statuses = self.collect_statuses(false).await.into_iter();
        let releases = statuses.filter_map(|(node, status)| {
            let status: NodeStatus = serde_json::from_slice(&status).ok()?;
            Some((node, Release::from_level(status.release)))
        });
        let releases = self.compute(move || releases.collect()).await?;
        let mut nodes = BTreeSet::new();
        if let Some(cluster) = &self.parts.cluster {
            nodes.extend(cluster.metadata.membership().voter_ids().map(|voter| voter.node));
            nodes.extend(live_peers(cluster));
        }
        let validation = Validation::from_validate_only(dry_run);
        let result = self
            .parts
            .metadata
            .submit(FinalizeUpgrade { nodes, releases, asked_at, validation })
            .await?;
        Ok(result.map(|from| Response::Finalized {
            from: from.to_string(),
            to: Release::CURRENT.to_string(),
        }))
    }
}
