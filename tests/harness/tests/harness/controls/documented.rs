//! Runs the first example of `docs/testing.md`. The code must match the page exactly.

use std::time::Duration;

use ottla_harness::{HarnessError, TestCluster};

#[tokio::test]
async fn old_orders_go() -> Result<(), HarnessError> {
    let cluster = TestCluster::builder().topic("orders", 3).start().await?;
    cluster.produce("orders", 0, &[(b"alice", b"3 apples")]).await?;
    cluster.later(Duration::from_hours(8 * 24), "orders").await?;
    assert!(cluster.records("orders").await?.is_empty());
    Ok(())
}
