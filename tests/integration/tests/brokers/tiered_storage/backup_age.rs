//! Tests the reported age of the metadata backup across restarts.

use std::time::Duration;

use ottla_harness::blocking::TestCluster;
use ottla_integration::http::{get, metric_value};
use ottla_integration::wait_until;
use tempfile::TempDir;

use super::tiered;

const DAY: Duration = Duration::from_secs(86_400);

fn age_in_days(cluster: &TestCluster) -> f64 {
    let text = get(cluster.http_address().unwrap(), "/metrics");
    (metric_value(&text, "ottla_remote_backup_age_seconds").unwrap() / DAY.as_secs_f64()).round()
}

#[test]
fn a_restart_keeps_the_age_of_a_failing_backup() {
    let (store, data) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let on_day = |day: u32| {
        let builder = tiered(store.path()).data_dir(data.path()).clock_ahead(1, DAY * day);
        builder.config("ottla.http.listener", "127.0.0.1:0")
    };
    // A file in place of the backup's directory makes every write fail.
    let backups = store.path().join("ottla");
    std::fs::write(&backups, "").unwrap();
    on_day(0).topic("t", 1).start_blocking().unwrap().stop();
    on_day(1).start_blocking().unwrap().stop();
    let cluster = on_day(2).start_blocking().unwrap();
    assert_eq!(age_in_days(&cluster), 2.0);

    std::fs::remove_file(&backups).unwrap();
    wait_until("a backup", || (age_in_days(&cluster) < 1.0).then_some(()));
    cluster.stop();

    std::fs::remove_dir_all(&backups).unwrap();
    std::fs::write(&backups, "").unwrap();
    let cluster = on_day(3).start_blocking().unwrap();
    assert_eq!(age_in_days(&cluster), 0.0, "the earlier failure is forgotten");
}

#[test]
fn the_lag_of_a_compacted_topic_grows_until_the_store_has_it() {
    let store = TempDir::new().unwrap();
    let backups = store.path().join("ottla");
    std::fs::write(&backups, "").unwrap();
    let builder = tiered(store.path()).topic_with("c", |topic| {
        topic.config("cleanup.policy", "compact").config("ottla.remote.copy.max.lag.ms", "1000")
    });
    let cluster = builder.config("ottla.http.listener", "127.0.0.1:0").start_blocking().unwrap();
    cluster.produce("c", 0, &[(b"k", b"v")]).unwrap();
    let scrape = || {
        let text = get(cluster.http_address().unwrap(), "/metrics");
        let value = |name| metric_value(&text, &format!("ottla_remote_compacted_backup_{name}"));
        value("lag_seconds{topic=\"c\"}").zip(value("behind_partitions"))
    };
    wait_until("lag", || scrape().filter(|(lag, behind)| *lag >= 3.0 && *behind > 0.0));
    std::fs::remove_file(&backups).unwrap();
    wait_until("a backup", || scrape().filter(|(lag, behind)| *lag < 3.0 && *behind < 1.0));
}
