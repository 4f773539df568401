//! Settings of a second tier that change while it works.

use ottla_integration::http::{get, value};
use ottla_integration::until;
use tempfile::TempDir;

use super::{EARLIEST_PENDING_UPLOAD, LATEST_TIERED, NONE, fill, offset_at, set, tiered};

#[test]
fn copying_is_switched_on_at_once_and_lags_only_where_it_is_on() {
    let store = TempDir::new().unwrap();
    let cluster = tiered(store.path())
        .config("ottla.http.listener", "127.0.0.1:0")
        // Nobody looks by the way.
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
    let at = cluster.bootstrap();
    fill(at, 20);
    let of = |series: &str| value(&get(cluster.http_address().unwrap(), "/metrics"), series);
    let lag = "kafka_server_brokertopicmetrics_remotecopylagsegments{topic=\"t\"}";
    assert_eq!(of(lag), Some(0.0), "nobody is to copy them");
    assert_eq!(offset_at(at, LATEST_TIERED), -1);

    assert_eq!(set(at, &[("remote.log.copy.disable", "false")])["ErrorCode"], NONE);
    until("copies", || (of(lag) == Some(0.0) && offset_at(at, LATEST_TIERED) > 100).then_some(()));
    assert_eq!(offset_at(at, EARLIEST_PENDING_UPLOAD), offset_at(at, LATEST_TIERED) + 1);
    let idle = "kafka_log_remote_remotelogmanager_remotelogmanagertasksavgidle_percent";
    until("places that are free again", || (of(idle) == Some(1.0)).then_some(()));
}
