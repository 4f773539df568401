//! Verifies with a store marker that a broker's object store is the one that its cluster uses.
//!
//! Writes the marker object and has its id recorded in the metadata. An empty mount point, or a directory
//! that is local to each broker, lacks the marker and is not used. A missing marker is never rewritten while
//! the store that has it may hold records.

use std::sync::Arc;

use bytes::Bytes;
use ottla_broker_cluster::controller_client::ControllerClient;
use ottla_broker_metadata::service::MetadataService;
use ottla_broker_metadata::topics::Topics;
use ottla_coordinator::metadata::MetadataImage;
use ottla_object_store::{ObjectStore, StoreError, StoreErrorKind, check_marker};
use ottla_platform::random::RandomSource;
use ottla_tiering_model::{UploadState, names};

use crate::paths::{self, BackupObject};

/// How many partitions are sampled in a store that has no marker yet.
const SAMPLED_MAX: usize = 16;

/// The handles needed to identify the store.
#[derive(Debug)]
pub(crate) struct MarkerContext<'a> {
    pub store: &'a dyn ObjectStore,
    pub metadata: &'a MetadataService,
    pub topics: &'a Topics,
    pub commands: &'a Arc<ControllerClient>,
    pub random: &'a RandomSource,
}

/// This broker's store marker state since startup.
#[derive(Debug, Default)]
pub(crate) struct StoreMarker {
    /// The marker that this broker wrote and that the controller has not confirmed.
    proposed: Option<u64>,
    /// Once the broker has used a store, a missing marker is a fault and not a config change.
    was_found: bool,
}

fn name(image: &MetadataImage, id: u64) -> String {
    paths::name(&paths::backup_name(image), BackupObject::Marker(id))
}

/// Checks the store against the metadata, without writing anything.
pub(crate) async fn check(
    store: &dyn ObjectStore,
    image: &MetadataImage,
) -> Result<(), StoreError> {
    match image.store_marker() {
        Some(id) => check_marker(store, &name(image, id)).await,
        None => Ok(()),
    }
}

impl StoreMarker {
    /// The name of the marker, after it was seen in the store.
    pub(crate) async fn find(&mut self, context: &MarkerContext<'_>) -> Result<String, StoreError> {
        let image = context.metadata.image();
        if let Some(id) = image.store_marker() {
            let may_move = !self.was_found && !image.has_tiered_topics();
            match self.verify(context.store, name(&image, id)).await {
                Err(error) if error.kind == StoreErrorKind::WrongStore && may_move => {}
                found => return found,
            }
        }
        let id = self.propose(context, &image).await?;
        self.verify(context.store, name(&image, id)).await
    }

    async fn verify(
        &mut self,
        store: &dyn ObjectStore,
        name: String,
    ) -> Result<String, StoreError> {
        check_marker(store, &name).await?;
        self.was_found = true;
        Ok(name)
    }

    /// Writes a marker, and returns the id in effect: another broker may have been first.
    async fn propose(
        &mut self,
        context: &MarkerContext<'_>,
        image: &MetadataImage,
    ) -> Result<u64, StoreError> {
        let id = match self.proposed {
            Some(id) => id,
            None => {
                check_segment_lists(context).await?;
                let id = context.random.next_u64();
                let text =
                    Bytes::from_static(b"Identifies this store to its cluster. Do not delete.\n");
                context.store.put_small(&name(image, id), text).await?;
                *self.proposed.insert(id)
            }
        };
        let response = context.commands.set_store_marker(id, image.store_marker()).await;
        match (response, context.metadata.image().store_marker()) {
            (Ok(()), Some(recorded)) => {
                self.proposed = None;
                if recorded != id
                    && let Err(error) = context.store.delete(&name(image, id)).await
                {
                    tracing::debug!(%error, "cannot delete an unused store marker");
                }
                Ok(recorded)
            }
            // During a rolling upgrade the controller may not know the request yet.
            (Err(_), None) if image.incarnation().is_none() => Ok(id),
            _ => {
                let cause = "the controller has not recorded which object store this cluster uses";
                Err(StoreError::new(StoreErrorKind::Unavailable, cause, "the broker will retry"))
            }
        }
    }
}

/// A cluster that an earlier release ran has uploaded segments without a marker. They identify its store.
async fn check_segment_lists(context: &MarkerContext<'_>) -> Result<(), StoreError> {
    let mut prefixes = Vec::new();
    for topic in context.topics.all() {
        for (_, partition) in topic.partitions() {
            let upload_state = partition
                .remote_state()
                .and_then(|remote_state| UploadState::decode(&remote_state.upload_state).ok());
            if upload_state.is_some_and(|upload_state| upload_state.list.is_some()) {
                prefixes.push(names::lists_prefix(topic.id, partition.name().partition));
            }
        }
    }
    for prefix in prefixes.iter().take(SAMPLED_MAX) {
        if !context.store.list(prefix, None).await?.is_empty() {
            return Ok(());
        }
    }
    let Some(prefix) = prefixes.first() else { return Ok(()) };
    let cause = format!("the object store is not the one this cluster uses: {prefix}* is missing");
    let hint = "mount its disk, or correct ottla.remote.store: all brokers must see the same directory \
         or bucket";
    Err(StoreError::new(StoreErrorKind::WrongStore, cause, hint))
}
