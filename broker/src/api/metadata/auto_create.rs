//! Auto-creates the topics that a Metadata request names.
//!
//! Requests them from the controller and bounds the response's wait. It does not choose a topic's settings or
//! the error for a missing topic.

use std::sync::Arc;
use std::time::Duration;

use ottla_platform::preemption::preemptible;
use ottla_protocol::error_code::ErrorCode;

use crate::api::handler::RequestContext;
use crate::services::Services;

/// A healthy controller creates a topic faster than this. Otherwise the client retries, as with Kafka: a
/// stalled creation must not delay the metadata of existing topics.
const WAIT_MAX: Duration = Duration::from_millis(100);

/// Starts creating the topics. Returns when they exist or have failed, or after a short timeout.
pub(super) async fn create_and_wait(ctx: &RequestContext, names: Vec<String>) {
    let services = &ctx.services;
    let fresh = services.creations.begin(&names);
    let task =
        (!fresh.is_empty()).then(|| tokio::spawn(preemptible(create(Arc::clone(services), fresh))));
    let created = async {
        match task {
            Some(task) => drop(task.await),
            None => wait_for_topics(services, &names).await,
        }
    };
    tokio::select! {
        biased;
        () = created => {}
        () = services.clock.sleep_until(ctx.now.mono.plus(WAIT_MAX)) => {}
    }
}

async fn create(services: Arc<Services>, names: Vec<String>) {
    let failed = services.commands.create_missing(names.clone()).await;
    services.creations.end(&names);
    for (topic, code) in failed {
        if code == ErrorCode::InvalidReplicationFactor {
            // The client is only told that the topic does not exist.
            let cause = "cannot auto-create the topic with so few brokers: add brokers, or lower \
                         default.replication.factor";
            services.log_failure(&topic, code, cause);
        } else {
            tracing::info!(topic, reason = code.name(), "cannot auto-create a topic");
        }
    }
}

async fn wait_for_topics(services: &Services, names: &[String]) {
    loop {
        let image = services.metadata.image();
        if names.iter().all(|name| image.topic(name).is_some()) {
            return;
        }
        services.metadata.await_change_after(image.end()).await;
    }
}
