//! Tests that the mirror and the Iceberg table of a 0.2.0 broker continue.
//!
//! A table stores absolute paths. The sample's begin with `/proc/self/cwd`, so a broker process on Linux finds
//! them in its working directory.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Output};

use super::copy_sample;
use crate::process::Broker;
use crate::table_status::wait_for;

const SAMPLE: &str = "format-5-mirror-and-table";
const SERVE: &str = "serve --print json --log error --set listeners=PLAINTEXT://127.0.0.1:0 \
                     --set ottla.http.listener= --set offsets.retention.minutes=2000000000";
const DESTINATION: &str = "--set log.dirs=data --set ottla.mirror.config.dir=. \
                           --set ottla.iceberg.store=file:///proc/self/cwd/store";

fn command(dir: &Path, line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
    command.args(line.split(' ')).env_clear().current_dir(dir);
    command
}

fn serve(dir: &Path, settings: &str) -> Broker {
    Broker::start(&mut command(dir, &format!("{SERVE} {settings}")))
}

fn produce(dir: &Path, arguments: &str, lines: &str) -> Output {
    let input = dir.join("input");
    fs::write(&input, lines).unwrap();
    let mut producer = command(dir, &format!("produce {arguments}"));
    producer.stdin(File::open(&input).unwrap()).output().unwrap()
}

#[test]
fn a_mirror_keeps_its_copy_and_continues() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    copy_sample(SAMPLE, dir);
    let broker = serve(dir, DESTINATION);
    let at = broker.bootstrap.as_str();
    let consume = "consume prices -e -f %o:%k%v,";

    // Without its client file, the mirror cannot have copied anything again.
    assert_eq!(wait_for(at, consume, 0, "c4"), "0:a1,2:b3,3:c4,");
    wait_for(at, "group lag billing --by partition --format tsv", 0, "billing\tprices\t0\t-\t1\t");
    wait_for(at, "mirror status --format tsv", 3, "old\tprices\tmirroring\t1\t0\t");
    let refused = produce(dir, &format!("prices -k = -b {at}"), "x=1\n");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("POLICY_VIOLATION"), "{refused:?}");

    let source = serve(dir, "--set log.dirs=source");
    let old = source.bootstrap.as_str();
    fs::write(dir.join("old.properties"), format!("bootstrap.servers={old}")).unwrap();
    let written = produce(dir, &format!("prices -k = -b {old}"), "d=5\n");
    assert!(written.status.success(), "{written:?}");
    assert_eq!(wait_for(at, consume, 0, "d5"), "0:a1,2:b3,3:c4,4:d5,");
    wait_for(at, "mirror verify old --format tsv", 0, "prices\t5\t0\tsame");
}

#[test]
fn a_table_keeps_its_rows_and_continues() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    copy_sample(SAMPLE, dir);
    let broker = serve(dir, DESTINATION);
    let at = broker.bootstrap.as_str();
    let await_rows = |rows: usize| {
        // No lag, the rows, no error rows and no missed offsets.
        let status = format!("orders\tjson\tcurrent\t0\t0\t{rows}\t0\t0\t");
        wait_for(at, "topic describe orders --section iceberg --format tsv", 0, &status);
    };

    // The topic has only one record left, so three rows come from the stored snapshot.
    assert_eq!(wait_for(at, "consume orders -e -f %o:%v", 0, "id"), r#"2:{"id":3}"#);
    await_rows(3);
    let written = produce(dir, &format!("orders -b {at}"), "{\"id\":4}\n{\"id\":5}\n");
    assert!(written.status.success(), "{written:?}");
    await_rows(5);
}
