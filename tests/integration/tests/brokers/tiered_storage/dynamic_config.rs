//! Tests changes of tiered storage configs at runtime.

use ottla_integration::http::{get, metric_value};
use ottla_integration::wait_until;
use tempfile::TempDir;

use super::{EARLIEST_PENDING_UPLOAD, LATEST_TIERED, NONE, fill, offset_at, set_configs, tiered};

#[test]
fn uploads_start_when_enabled_and_have_no_lag_while_disabled() {
    let store = TempDir::new().unwrap();
    let cluster = tiered(store.path())
        .config("ottla.http.listener", "127.0.0.1:0")
        // Keeps the periodic task from starting the uploads.
        .config("remote.log.manager.task.interval.ms", "3600000")
        .topic_with("t", |topic| {
            topic
                .config("internal.segment.bytes", "3000")
                .config("retention.ms", "-1")
                .config("remote.storage.enable", "true")
                .config("remote.log.copy.disable", "true")
        })
        .start_blocking()
        .unwrap();
    let address = cluster.bootstrap();
    fill(address, 20);
    let metric =
        |series: &str| metric_value(&get(cluster.http_address().unwrap(), "/metrics"), series);
    let lag = "kafka_server_brokertopicmetrics_remotecopylagsegments{topic=\"t\"}";
    assert_eq!(metric(lag), Some(0.0), "no segment is due for upload");
    assert_eq!(offset_at(address, LATEST_TIERED), -1);

    assert_eq!(set_configs(address, &[("remote.log.copy.disable", "false")])["ErrorCode"], NONE);
    wait_until("copies", || {
        (metric(lag) == Some(0.0) && offset_at(address, LATEST_TIERED) > 100).then_some(())
    });
    assert_eq!(offset_at(address, EARLIEST_PENDING_UPLOAD), offset_at(address, LATEST_TIERED) + 1);
    let idle = "kafka_log_remote_remotelogmanager_remotelogmanagertasksavgidle_percent";
    wait_until("the upload tasks to be idle", || (metric(idle) == Some(1.0)).then_some(()));
}
