//! The way of an order to the active controller, wherever it is.
//!
//! Owns: finding the controller, asking again, and the wait until the metadata here show what it did.
//! Never: carries an order out ([`ControllerService`] does).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_broker_metadata::service::{ATTEMPT_EVERY, MetadataService};
use ottla_platform::clock::Clock;
use ottla_platform::stop::Stopping;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{NodeId, Offset, Uuid};
use ottla_replication::peer::PeerError;

use crate::command::{Done, Order, OrderAnswer, WantedTopic};
use crate::controller::ControllerService;
use crate::{Cluster, ORDER};

/// How long one call to the controller may take before it is made again.
const CALL_MAX: Duration = Duration::from_secs(5);
/// For what a client waits for.
const ORDER_WITHIN: Duration = Duration::from_secs(10);

/// Has orders carried out: by the controller of the cluster, or by this node where it is alone.
#[derive(Debug)]
pub struct Orders {
    controller: Arc<ControllerService>,
    metadata: Arc<MetadataService>,
    /// Set where there are other brokers.
    cluster: Option<Arc<Cluster>>,
    clock: Clock,
    stopping: Stopping,
}

impl Orders {
    #[must_use]
    pub fn new(
        controller: &Arc<ControllerService>,
        metadata: &Arc<MetadataService>,
        cluster: Option<&Arc<Cluster>>,
        clock: &Clock,
        stopping: &Stopping,
    ) -> Self {
        Self {
            controller: Arc::clone(controller),
            metadata: Arc::clone(metadata),
            cluster: cluster.cloned(),
            clock: Arc::clone(clock),
            stopping: stopping.clone(),
        }
    }

    /// Has an order carried out, and waits until the metadata here show it. It may be carried out twice, if
    /// an answer is lost.
    ///
    /// # Errors
    /// `NotController` when there is none before the deadline.
    pub(crate) async fn order(
        &self,
        order: &Order,
        within: Duration,
    ) -> Result<OrderAnswer, ErrorCode> {
        let Some(cluster) = &self.cluster else {
            let done = self.controller.carry_out(self.controller.me(), order.clone()).await?;
            return Ok(done.answer);
        };
        let Done { offset, answer } = self.pass_on(cluster, order, within).await?;
        // What is refused changes nothing that could be waited for.
        if !matches!(answer, OrderAnswer::Refused { .. }) {
            self.metadata.applied(Offset(offset)).await;
        }
        Ok(answer)
    }

    /// As [`Self::order`], without the wait: this broker may have much to apply, and lives meanwhile.
    ///
    /// # Errors
    /// As [`Self::order`].
    pub(crate) async fn pass_on(
        &self,
        cluster: &Cluster,
        order: &Order,
        within: Duration,
    ) -> Result<Done, ErrorCode> {
        let deadline = self.clock.now().mono.plus(within);
        let body = Bytes::from(serde_json::to_vec(order).unwrap_or_default());
        loop {
            let controller = cluster.controller();
            let done = match controller.node {
                Some(node) if node == cluster.me && controller.here => {
                    let done = self.controller.carry_out(cluster.me, order.clone());
                    // Without a majority nothing is ever committed.
                    let done = tokio::time::timeout(CALL_MAX, done).await;
                    done.unwrap_or(Err(ErrorCode::NotController))
                }
                Some(node) if node != cluster.me => {
                    let called =
                        cluster.peers.call_unless_down(node, ORDER, body.clone(), CALL_MAX).await;
                    called.map_err(|error| unreached(node, &error)).and_then(|bytes| {
                        serde_json::from_slice(&bytes).map_err(|_| ErrorCode::UnknownServerError)
                    })
                }
                _ => Err(ErrorCode::NotController),
            };
            let error = match done {
                Ok(done) => return Ok(done),
                Err(error) => error,
            };
            let now = self.clock.now().mono;
            if now >= deadline || self.stopping.has_begun() {
                return Err(error);
            }
            self.clock.sleep_until(now.plus(ATTEMPT_EVERY)).await;
        }
    }

    /// A block of producer ids: the first and how many.
    ///
    /// # Errors
    /// What the controller answers when it gives none.
    pub(crate) async fn producer_ids(&self) -> Result<(i64, i64), ErrorCode> {
        match self.order(&Order::ProducerIds, ORDER_WITHIN).await? {
            OrderAnswer::ProducerIds { first, count } => Ok((first, count)),
            _ => Err(ErrorCode::UnknownServerError),
        }
    }

    /// Creates topics that an application needs; gives those that could not be, with the reason.
    ///
    /// # Errors
    /// As `order`.
    pub async fn create_topics(
        &self,
        topics: Vec<WantedTopic>,
    ) -> Result<Vec<(String, String)>, ErrorCode> {
        match self.order(&Order::CreateTopics { topics }, ORDER_WITHIN).await? {
            OrderAnswer::CreatedTopics { failed } => Ok(failed),
            _ => Err(ErrorCode::UnknownServerError),
        }
    }

    /// Tells that the objects of topics that are gone are deleted from the second tier.
    ///
    /// # Errors
    /// As `order`.
    pub async fn forget_tiers(&self, topics: &[Uuid]) -> Result<(), ErrorCode> {
        let topics = topics.iter().map(Uuid::as_u128).collect();
        self.order(&Order::ForgetTiers { topics }, ORDER_WITHIN).await.map(drop)
    }

    /// Proposes the marker object that identifies the object store. The metadata then show which one counts.
    ///
    /// # Errors
    /// As `order`; also if the controller runs a release that does not know the request.
    pub async fn set_store_marker(
        &self,
        marker: u64,
        replaces: Option<u64>,
    ) -> Result<(), ErrorCode> {
        // The caller retries, and must renew its lease meanwhile.
        let timeout = Duration::from_millis(500);
        self.order(&Order::SetStoreMarker { marker, replaces }, timeout).await.map(drop)
    }

    /// Creates topics that a client named and that do not exist; gives those that could not be.
    pub async fn create_missing(&self, names: Vec<String>) -> Vec<(String, ErrorCode)> {
        let order = Order::CreateMissing { names: names.clone() };
        let code = match self.order(&order, ORDER_WITHIN).await {
            Ok(OrderAnswer::Created { failed }) => {
                let failed = failed.into_iter();
                return failed.map(|(name, code)| (name, ErrorCode::from_code(code))).collect();
            }
            Ok(_) => ErrorCode::UnknownServerError,
            Err(code) => code,
        };
        names.into_iter().map(|name| (name, code)).collect()
    }
}

fn unreached(node: NodeId, error: &PeerError) -> ErrorCode {
    tracing::debug!(%node, %error, "the controller did not answer");
    ErrorCode::NotController
}
