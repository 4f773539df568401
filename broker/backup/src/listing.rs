//! Lists a prefix of the object store, page after page.
//!
//! Owns: the paging. Never: what the objects are.

use ottla_objects::{FOUND_MAX, Found, ObjectStore, StoreError};

/// Every object below a prefix.
///
/// # Errors
/// The store's.
pub async fn list_all(store: &dyn ObjectStore, prefix: &str) -> Result<Vec<Found>, StoreError> {
    let mut all: Vec<Found> = Vec::new();
    loop {
        let after = all.last().map(|last| last.name.clone());
        let some = store.list(prefix, after.as_deref()).await?;
        let is_last = some.len() < FOUND_MAX;
        all.extend(some);
        if is_last {
            return Ok(all);
        }
    }
}
