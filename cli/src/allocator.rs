//! The binary's allocator, which returns freed memory to the system. The libraries set none.

use std::time::Duration;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const PURGE_INTERVAL: Duration = Duration::from_secs(2);

/// mimalloc returns pages only during later allocations, and a broker may make few after a burst.
pub(crate) async fn purge_periodically() {
    loop {
        tokio::time::sleep(PURGE_INTERVAL).await;
        mimalloc::collect(true);
    }
}
