//! Mirrors other clusters: partition leaders copy the records, and the active controller all the rest.
//!
//! ```text
//!   requests ──> controller ──calls──> leader ──> worker ──> link ──> pool ──> source
//!                    └──> topic_sync, groups, security ───────────────────────────┘
//! ```
//!
//! `ottla_mirroring_model` makes the decisions. Without a mirror, one task waits for the metadata to change.

mod budget;
mod calls;
mod combiner;
mod context;
mod controller;
mod fetch;
mod groups;
mod leader;
mod link;
mod memory;
mod offsets;
mod parts;
mod pool;
mod preview;
mod requests;
mod security;
mod source;
mod survey;
mod survey_link;
mod survey_rules;
mod topic_sync;
mod topics;
mod worker;
mod write_limits;
mod writes;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use ottla_mirroring_model::admin::{MirrorStatus, Request, Response};
use ottla_platform::stop::StopSignal;

use self::calls::Call;
use self::context::{Adoptions, Context, TopicScope};
use self::controller::Controllers;
use self::leader::Workers;
pub use self::parts::MirroringParts;
use self::source::Sources;
pub use memory::MirrorMemory;

/// How soon a new leader or controller begins its work.
const TICK: Duration = Duration::from_millis(200);
/// Below the request timeout of clients.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(27);

/// One node's part in all mirrors.
#[derive(Debug)]
pub struct Mirroring {
    context: Arc<Context>,
    workers: Workers,
    controllers: Controllers,
}

impl Mirroring {
    #[must_use]
    pub fn new(parts: MirroringParts) -> Arc<Self> {
        let (sources, adoptions) = (Sources::new(&parts), Adoptions::default());
        let context = Arc::new(Context { parts, sources, adoptions });
        Arc::new(Self { context, workers: Workers::default(), controllers: Controllers::default() })
    }

    pub fn run(self: Arc<Self>, mut stopping: StopSignal) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            tokio::select! {
                biased;
                () = stopping.stopped() => {}
                () = self.follow_metadata() => {}
            }
            self.controllers.stop().await;
            self.workers.stop().await;
        })
    }

    async fn follow_metadata(&self) {
        let Context { parts, sources, .. } = &*self.context;
        loop {
            let image = parts.metadata.image();
            let (seen, is_idle) = (image.end(), image.mirrors().definitions().is_empty());
            sources.retain(|name| image.mirrors().definitions().contains_key(name));
            drop(image);
            self.controllers.reconcile(&self.context);
            self.workers.reconcile(&self.context).await;
            tokio::select! {
                biased;
                () = parts.metadata.await_change_after(seen) => {}
                () = parts.sleep(TICK), if !is_idle => {}
            }
        }
    }

    /// The last known status of every mirror, on the active controller.
    #[must_use]
    pub fn latest(&self) -> Vec<Arc<MirrorStatus>> {
        self.controllers
            .reconcile(&self.context)
            .iter()
            .filter_map(|one| one.latest().map(Arc::new))
            .collect()
    }

    /// Answers a request that the caller is authorized to make.
    pub fn handle(self: Arc<Self>, request: Request) -> BoxFuture<'static, Response> {
        Box::pin(async move {
            let parts = &self.context.parts;
            let has_none = parts.metadata.image().mirrors().definitions().is_empty();
            if has_none && request == (Request::Status { mirror: None, is_fresh: false }) {
                return Response::Status(Vec::new());
            }
            let response =
                calls::to_controller(parts, &calls::ADMIN.request(request), FORWARD_TIMEOUT).await;
            response.unwrap_or_else(Response::Refused)
        })
    }

    /// Answers another node, or this one. The response is empty if that is not possible.
    pub fn serve(self: Arc<Self>, call: Bytes) -> BoxFuture<'static, Bytes> {
        Box::pin(async move {
            let parts = &self.context.parts;
            match serde_json::from_slice(&call) {
                Ok(Call::Poll(poll)) => calls::POLL.respond(&self.workers.poll(&poll)),
                Ok(Call::Preview(topics)) => {
                    calls::PREVIEW.respond(&self.workers.preview(&topics).await)
                }
                Ok(Call::SourceId(mirror)) => {
                    let view = self.context.view(&mirror, TopicScope::Mirrored).await;
                    calls::SOURCE_ID
                        .respond(&view.map(|view| view.cluster.cluster_id.unwrap_or_default()))
                }
                Ok(Call::MetadataEnd) => calls::METADATA_END
                    .respond_if_finished(calls::metadata_end(parts).await.as_ref()),
                Ok(Call::Admin(request)) => calls::ADMIN
                    .respond(&requests::execute(&self.context, &self.controllers, request).await),
                Err(_) => Bytes::new(),
            }
        })
    }
}
