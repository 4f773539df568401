//! Makes sure that a broker's object store is the one that its cluster uses.
//!
//! Owns: writing the marker object, and having its id recorded in the metadata. An empty mount point, or a
//! folder that each broker has for itself, lacks the marker and is not used. Never: writes the marker again
//! where it is missing, while records may be in the store that has it.

use std::sync::Arc;

use bytes::Bytes;
use ottla_broker_cluster::orders::Orders;
use ottla_broker_metadata::service::MetadataService;
use ottla_broker_metadata::topics::Topics;
use ottla_coordinator::metadata::MetadataImage;
use ottla_objects::{ObjectStore, StoreError, Trouble, check_marker};
use ottla_platform::random::RandomSource;
use ottla_remote::{Note, names};

use crate::places::{self, Place};

/// How many partitions are looked for in a store that has no marker yet.
const SAMPLED_MAX: usize = 16;

/// What identifying the store needs.
#[derive(Debug)]
pub(crate) struct Context<'a> {
    pub store: &'a dyn ObjectStore,
    pub metadata: &'a MetadataService,
    pub topics: &'a Topics,
    pub orders: &'a Arc<Orders>,
    pub random: &'a RandomSource,
}

/// What this broker has done about the marker since it started.
#[derive(Debug, Default)]
pub(crate) struct Marker {
    /// The marker that it wrote and that the controller has not confirmed.
    proposed: Option<u64>,
    /// Once it has used a store, a missing marker is a fault and not a change of the settings.
    was_found: bool,
}

fn name(image: &MetadataImage, id: u64) -> String {
    places::name(&places::backup_name(image), Place::Marker(id))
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

impl Marker {
    /// The name of the marker, after it was seen in the store.
    pub(crate) async fn find(&mut self, context: &Context<'_>) -> Result<String, StoreError> {
        let image = context.metadata.image();
        if let Some(id) = image.store_marker() {
            let may_move = !self.was_found && !image.has_tiered_topics();
            match self.look_for(context.store, name(&image, id)).await {
                Err(error) if error.trouble == Trouble::WrongStore && may_move => {}
                found => return found,
            }
        }
        let id = self.propose(context, &image).await?;
        self.look_for(context.store, name(&image, id)).await
    }

    async fn look_for(
        &mut self,
        store: &dyn ObjectStore,
        name: String,
    ) -> Result<String, StoreError> {
        check_marker(store, &name).await?;
        self.was_found = true;
        Ok(name)
    }

    /// Writes a marker, and returns the id that counts: another broker may have been first.
    async fn propose(
        &mut self,
        context: &Context<'_>,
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
        let answer = context.orders.set_store_marker(id, image.store_marker()).await;
        match (answer, context.metadata.image().store_marker()) {
            (Ok(()), Some(recorded)) => {
                self.proposed = None;
                if recorded != id
                    && let Err(error) = context.store.delete(&name(image, id)).await
                {
                    tracing::debug!(%error, "an unused marker stays in the object store");
                }
                Ok(recorded)
            }
            // During a rolling upgrade the controller may not know the request yet.
            (Err(_), None) if image.incarnation().is_none() => Ok(id),
            _ => {
                let cause = "the controller has not recorded which object store this cluster uses";
                Err(StoreError::new(Trouble::Away, cause, "it is tried again"))
            }
        }
    }
}

/// A cluster that an earlier release ran has uploaded segments without a marker. They identify its store.
async fn check_segment_lists(context: &Context<'_>) -> Result<(), StoreError> {
    let mut prefixes = Vec::new();
    for topic in context.topics.all() {
        for (_, partition) in topic.partitions() {
            let note = partition.remote().and_then(|mark| Note::decode(&mark.note).ok());
            if note.is_some_and(|note| note.list.is_some()) {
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
    let cure = "mount its disk, or correct ottla.remote.store: all brokers must see the same folder or bucket";
    Err(StoreError::new(Trouble::WrongStore, cause, cure))
}
