//! The cluster's heartbeat in the object store.
//!
//! Owns: reading and writing it: as the object `alive`, or as numbered objects `alive-N` in a write-once
//! bucket, which refuses to replace an object. Never: decides which broker writes it (`speaker` does).

use bytes::Bytes;
use ottla_objects::{FOUND_MAX, ObjectStore, StoreError};
use ottla_protocol::model::Timestamp;

use crate::listing::list_all;
use crate::places::{self, Place};

/// One broker's access to the heartbeat.
#[derive(Debug, Default)]
pub(crate) struct Heartbeat {
    /// The highest number seen; `None` until the store has refused to replace `alive`.
    number: Option<u64>,
}

impl Heartbeat {
    pub(crate) const fn is_numbered(&self) -> bool {
        self.number.is_some()
    }

    /// The latest heartbeat, if there is one.
    pub(crate) async fn read(
        &mut self,
        store: &dyn ObjectStore,
        cluster: &str,
    ) -> Result<Option<Bytes>, StoreError> {
        if let Some(known) = self.number {
            self.number = Some(highest_number(store, cluster, known).await?);
        }
        let place = self.number.map_or(Place::Alive, Place::NumberedAlive);
        match store.get_small(&places::name(cluster, place)).await {
            Ok(text) => Ok(Some(text)),
            Err(error) if error.is_absent() => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(crate) async fn write(
        &mut self,
        store: &dyn ObjectStore,
        cluster: &str,
        (text, now): (Bytes, Timestamp),
    ) -> Result<(), StoreError> {
        let highest = match self.number {
            Some(highest) => highest,
            None => match store.put_small(&places::name(cluster, Place::Alive), text.clone()).await
            {
                Err(error) if error.is_refused() => highest_number(store, cluster, 0).await?,
                done => return done,
            },
        };
        // Using the time keeps two brokers from choosing the same number.
        let number = highest.saturating_add(1).max(now.0.max(0).unsigned_abs());
        store.put_small(&places::name(cluster, Place::NumberedAlive(number)), text).await?;
        self.number = Some(number);
        Ok(())
    }
}

async fn highest_number(
    store: &dyn ObjectStore,
    cluster: &str,
    mut highest: u64,
) -> Result<u64, StoreError> {
    let prefix = places::series(cluster, Place::NumberedAlive(0));
    let mut after = places::name(cluster, Place::NumberedAlive(highest));
    loop {
        let page = store.list(&prefix, Some(&after)).await?;
        for found in &page {
            if let Some((_, Place::NumberedAlive(number))) = places::parse(&found.name) {
                highest = highest.max(number);
            }
        }
        match page.last() {
            Some(last) if page.len() >= FOUND_MAX => after.clone_from(&last.name),
            _ => return Ok(highest),
        }
    }
}

/// When the latest heartbeat of either kind was written, by the store's clock.
pub(crate) async fn last_written(
    store: &dyn ObjectStore,
    cluster: &str,
) -> Result<Option<Timestamp>, StoreError> {
    let all = list_all(store, &places::name(cluster, Place::Alive)).await?;
    Ok(all.iter().filter(|found| places::parse(&found.name).is_some()).map(|of| of.written).max())
}
