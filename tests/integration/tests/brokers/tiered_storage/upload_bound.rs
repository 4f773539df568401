//! Tests the maximum time until a record is uploaded to the object store, and its metrics.

use ottla_integration::http::{get, metric_value};
use ottla_integration::wait_until;
use tempfile::TempDir;

use super::{
    LATEST_TIERED, NONE, end_transaction, fill, offset_at, open_transaction, set_configs, tiered,
    wait_until_serving, with_topic,
};

const BOUND: &str = "ottla.remote.copy.max.lag.ms";

#[tokio::test]
async fn a_quiet_replicated_partition_is_uploaded() {
    let store = TempDir::new().unwrap();
    let builder = tiered(store.path())
        .brokers(3)
        .config(BOUND, "300")
        // The upload must wait for neither the periodic task nor a flush.
        .config("remote.log.manager.task.interval.ms", "3600000")
        .config("ottla.durability", "page-cache");
    let cluster = with_topic(builder, 3).start().await.unwrap();
    let address = cluster.address_of(cluster.leader("t", 0).await.unwrap());
    wait_until_serving(address);
    fill(address, 1);
    wait_until("the upload", || (offset_at(address, LATEST_TIERED) == 9).then_some(()));
}

#[test]
fn the_lag_counts_the_active_segment_and_records_behind_an_open_transaction() {
    let store = TempDir::new().unwrap();
    let builder = tiered(store.path()).config("ottla.http.listener", "127.0.0.1:0");
    let cluster = with_topic(builder, 1).start_blocking().unwrap();
    let address = cluster.bootstrap();
    let metric = |name: &str| {
        let series = format!("ottla_remote_copy_{name}{{topic=\"t\"}}");
        metric_value(&get(cluster.http_address().unwrap(), "/metrics"), &series).unwrap()
    };
    let (producer, _) = open_transaction(address, 1);
    assert_eq!((metric("max_lag_seconds"), metric("blocked_partitions")), (900.0, 0.0));
    wait_until("a lag", || (metric("lag_seconds") > 0.0).then_some(()));

    assert_eq!(set_configs(address, &[(BOUND, "300")])["ErrorCode"], NONE);
    wait_until("a lag beyond the bound", || {
        let is_late = metric("lag_seconds") > metric("max_lag_seconds");
        (is_late && metric("blocked_partitions") > 0.0).then_some(())
    });
    assert_eq!(offset_at(address, LATEST_TIERED), -1);

    end_transaction(address, producer, true);
    wait_until("the upload, with the marker", || {
        (offset_at(address, LATEST_TIERED) == 10).then_some(())
    });
    assert_eq!((metric("lag_seconds"), metric("blocked_partitions")), (0.0, 0.0));
}
