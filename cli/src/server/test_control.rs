//! `ottla dev --control`: starts brokers that the parent process controls, and their control channel.
//!
//! The control operations are implemented in `ottla_testkit`.

use std::sync::Arc;
use std::time::Instant;

use ottla_testkit::control_server::ControlServer;
use ottla_testkit::{EmbeddedCluster, NodeError};

use super::config::ServerConfig;
use super::dev_apply::DevApply;
use super::ready::ReadyMessage;
use super::{CommonArgs, Mode, broker_options, shutdown, start_failure};
use crate::exit::Exit;
use crate::failure::Failure;

fn not_started(error: &dyn std::fmt::Display) -> Vec<Failure> {
    vec![Failure::new("NOT_STARTED", error.to_string(), Exit::ItemFailed)]
}

/// Runs until shutdown. Individual brokers may stop and start in the meantime.
pub(super) async fn run(
    configured: &[ServerConfig],
    common: &CommonArgs,
    apply: Option<&DevApply>,
    mut shutdown: shutdown::ShutdownListener,
    start_time: Instant,
) -> Result<Exit, Vec<Failure>> {
    let channel = ControlServer::bind().await.map_err(|error| not_started(&error))?;
    let control = channel.url().map_err(|error| not_started(&error))?;
    let cluster = tokio::select! {
        cluster = EmbeddedCluster::start(configured.iter().map(broker_options).collect()) => {
            cluster
        }
        _reason = shutdown.wait() => return Ok(Exit::Ok),
    };
    let cluster = Arc::new(cluster.map_err(|error| match error {
        NodeError::Start(error) => vec![start_failure(&error)],
        other => not_started(&other),
    })?);
    if let Some(apply) = apply
        && let Err(failures) = apply.run(cluster.bootstrap()).await
    {
        cluster.stop().await;
        return Err(failures);
    }
    let mode = Mode::Dev { control: true };
    let mut ready = ReadyMessage::new(cluster.started(), configured, mode, start_time.elapsed());
    ready.control = Some(control);
    ready.print(common.print);
    tokio::select! {
        () = channel.serve(Arc::clone(&cluster)) => {}
        _reason = shutdown.wait() => {}
    }
    // A second signal does not wait for connections to drain.
    Ok(tokio::select! {
        () = cluster.stop() => Exit::Ok,
        _ = shutdown.wait_for_signal() => Exit::Interrupted,
    })
}
