//! Snapshot tests: compare each command's output against an embedded cluster with the files in
//! `snapshots/`.
//!
//! `OTTLA_UPDATE_SNAPSHOTS=1` rewrites the files. `OTTLA_TEST_BOOTSTRAP=HOST:PORT` runs the same commands
//! against another cluster, such as a real Kafka started with the kit's profile; the output must be the same.
//!
//! This file has the command lines, and treats the binary as a black box.
//! Invariant: only ids, times and addresses are normalised.

mod extensions;
mod session;

use session::Session;

#[test]
fn topics() {
    let mut session = Session::start("topics");
    session.run("topic create snap-a:3 snap-b:1 -c retention.ms=100000");
    session.run("topic create snap-a:3");
    session.run("topic create snap-a:3 --if-not-exists");
    session.run("topic create snap-c:2 --dry-run");
    session.run("topic create snap-c -c retention.mss=1");
    session.run("topic create 'bad name'");
    session.run("topic list snap-*");
    session.run("topic list snap-* --format json");
    session.run("topic list snap-* --format tsv");
    session.run("topic list snap-* --format yaml");
    session.run("topic list snap-* --sort partitions --format wide");
    session.run("topic list --columns");
    session.run("topic describe snap-a");
    session.run("topic describe snap-b --format json --section summary");
    session.run("topic describe snap-aa");
    session.run("topic set snap-a retention.ms=5000 cleanup.policy+=compact --dry-run");
    session.run("topic set snap-a retention.ms=5000 cleanup.policy+=compact");
    session.run("topic set snap-a retention.ms=7d segment.bytes=1MiB --dry-run");
    session.run("topic set snap-a retention.ms=7q");
    session.run("topic set snap-a retentionms=5000");
    session.run("topic unset snap-a retention.ms cleanup.policy");
    session.run("topic unset snap-a retentionms");
    session.run("topic grow snap-a 5 --dry-run");
    session.run("topic grow snap-a +1");
    session.run("topic grow snap-a 2");
    session.run("topic delete snap-a snap-nothing");
    session.run("topic delete snap-a snap-b --dry-run --format json");
    session.run("topic delete snap-a snap-b --yes");
    session.run("topic delete snap-a --yes --format json");
    session.run("topic delete snap-a --if-exists --yes");
    session.finish();
}

#[test]
fn records() {
    let mut session = Session::start("records");
    session.run("topic create snap-r:1");
    session.run_with_input("produce snap-r -k : -H source=test", "k1:v1\nk2:v2\nk1:v3\n");
    session
        .run_with_input("produce snap-r -z zstd --format json", "{\"key\":null,\"value\":\"j\"}\n");
    session.run_with_input("produce snap-r --format json --input lines -p 0", "plain\n");
    session.run_with_input("produce snap-r -k :", "no separator\n");
    session.run_with_input("produce snap-r -p 7", "x\n");
    session.run_with_input("produce snap-r --format json", "not json\n");
    session.run("consume snap-r -e");
    session.run("consume snap-r -e -f '%t/%p/%o %k=%v %h %s\\n'");
    session.run("consume snap-r -e -f '%o%h{ [%k=%v{hex}]}\\n'");
    session.run("consume snap-r -e --format json");
    session.run("consume snap-r -e --format tsv");
    session.run("consume snap-r -o 1..3");
    session.run("consume snap-r -o -2 -e");
    session.run("consume snap-r -o start -n 2");
    session.run("consume snap-r --last 1");
    session.run("consume snap-r -e --key k1");
    session.run("consume snap-r -e --value *3 --header source=te*");
    session.run("consume snap-r -e -f %z");
    session.run("consume snap-r -o yesterday");
    session.run("consume snap-q -e");
    session.run("consume snap-q -e --format json");
    session.run("topic offsets snap-r");
    session.run("topic offsets snap-r --at 2020-01-01 --format json");
    session.run("topic trim snap-r --before 2");
    session.run("topic trim snap-r --before 2 --dry-run");
    session.run("topic trim snap-r --before 2 --yes");
    session.run("topic trim snap-r:9 --before 2 --yes");
    session.run("consume snap-r -e -f '%o\\n'");
    session.run("topic set snap-r cleanup.policy=compact");
    session.run("topic trim snap-r --before 3 --dry-run");
    session.run("topic trim snap-r --before 3 --yes");
    session.run("topic set snap-r cleanup.policy=");
    session.run("topic trim snap-r --before 3 --dry-run");
    session.run("topic delete snap-r --yes");
    session.finish();
}

#[test]
fn groups() {
    let mut session = Session::start("groups");
    session.run("topic create snap-g:2");
    session.run_with_input("produce snap-g -p 0", "1\n2\n3\n");
    session.run_with_input("produce snap-g -p 1", "4\n");
    session.run("consume snap-g:0 -g snap-group -e");
    session.run("consume snap-g -g snap-group -e -f %t\\n");
    session.run_with_input("produce snap-g -p 1", "5\n6\n");
    session.run("group list snap-*");
    session.run("group list snap-* --format json");
    session.run("group describe snap-group");
    session.run("group describe snap-group --format json");
    session.run("group describe snap-groups");
    session.run("group lag snap-group");
    session.run("group lag snap-group --by partition --format json");
    session.run("group lag snap-group --max 1");
    session.run("group lag snap-group --max 2");
    session.run("consume snap-g -g snap-silent -X enable.auto.commit=false -e -f %t\\n");
    session.run("group lag snap-silent --max 100");
    session.run("group seek snap-group --to start");
    session.run("group seek snap-group --to start --dry-run --format json");
    session.run("group seek snap-group --to @2020-01-01T00:00 --dry-run");
    session.run("group reset-offsets snap-group --to start --yes");
    session.run("group seek snap-group --by 2 --topic snap-g:0 --yes");
    session.run("group delete-offsets snap-group snap-g:1 --yes");
    session.run("group delete-offsets snap-group snap-x --yes");
    session.run("group delete snap-group");
    session.run("group delete snap-group --yes");
    session.run("group delete snap-group --yes --format json");
    session.run("topic delete snap-g --yes");
    session.finish();
}

#[test]
fn transactions() {
    let mut session = Session::start("transactions");
    session.run("topic create snap-t:1");
    session
        .run_with_input("produce snap-t --input json --transactional-id snap-id", "{}\nnot json\n");
    session.run_with_input("produce snap-t --transactional-id snap-id", "a\nb\n");
    session.run_until("txn list snap-* --format tsv", "CompleteCommit");
    session.run("txn list snap-*");
    session.run("txn list snap-* --format wide");
    session.run("txn list snap-* --older-than 1h --format json");
    session.run("txn describe snap-id --format json");
    session.run("txn describe snap-ix");
    session.run("txn producers snap-t --columns");
    session.run("txn producers snap-t --open");
    session.run("txn producers snap-x");
    session.run("txn hanging snap-t");
    session.run("txn hanging snap-t --format json");
    session.run("txn abort snap-id --yes");
    session.run("txn abort --partition snap-t:0 --yes --format json");
    session.run("txn abort");
    session.run("topic delete snap-t --yes");
    session.finish();
}

#[test]
fn settings() {
    let mut session = Session::start("settings");
    session.run("topic create snap-s:1");
    session.run("config set --topic snap-s retention.ms=5000 --dry-run");
    session.run("config set --topic snap-s retention.ms=5000 --format json");
    // A Kafka broker shows a change only after it has replicated the controller's log.
    session.run_until("config get --topic snap-s retention.ms", "5000");
    session.run("config set --topic snap-s retention.ms=soon");
    session.run("config get --topic snap-s retention.* max.message.bytes");
    session.run("config get --topic snap-s retention.mss");
    session.run("config explain retention.mz --topic snap-s");
    session.run("config explain retention.ms --broker 0");
    session.run("config explain retention.mz");
    session.run("config list --topic snap-s --non-default");
    session.run("config list --topic snap-s --non-default --format json");
    session.run("config unset --topic snap-s retention.ms");
    session.run("config set --broker default log.retention.ms=7200000");
    session.run_until("config get --broker default log.retention.ms", "7200000");
    session.run("config unset --broker default log.retention.ms");
    session.run("config set --broker 0 node.id=7");
    session.run("config get --topic snap-nothing retention.ms");
    session.run("config get --broker x retention.ms");
    session.run("config get retention.ms");
    session.run("topic delete snap-s --yes");
    session.finish();
}

#[test]
fn cluster() {
    let mut session = Session::start("cluster");
    session.run_without_stderr("cluster health");
    session.run("doctor");
    session.run("broker apis --broker 77");
    session.run("broker apis --columns");
    session.finish();
}

#[test]
fn health() {
    let mut session = Session::start_embedded("health");
    // Only the first report is sure to have no traffic rates.
    session.run("cluster health --format json");
    session.run("cluster health");
    session.finish();
}

#[test]
fn cluster_info_and_configs() {
    let mut session = Session::start_embedded("cluster_info_and_configs");
    session.run("topic create snap-o:3 -c retention.ms=5000");
    session.run("cluster info");
    session.run("cluster info --format json");
    session.run("broker apis");
    session.run("config list --broker 0 --non-default");
    session.run("config list --group snap-o");
    session.run("config explain retention.ms --topic snap-o");
    session.run("config explain min.insync.replicas --format json");
    session.finish();
}

#[test]
fn bench() {
    let mut session = Session::start("bench");
    let short = "--duration 1s --warm-up 50ms --size 100 --format json";
    session
        .run_benchmark(&format!("bench produce {short} --partitions 2 --clients 2 --in-flight 3"));
    session
        .run_benchmark(&format!("bench produce {short} --rate 500 --batch 0 --acks 1 --rounds 2"));
    session.run_benchmark(&format!("bench consume {short} --records 5000"));
    session.run_benchmark(&format!("bench e2e {short} --rate 200 --partitions 2"));
    session.run_benchmark(&format!(
        "bench transactions {short} --partitions 2 --spread 2 --records 4"
    ));
    session.run("bench transactions --spread 2 --duration 1s --warm-up 50ms");
    session.run("bench produce --columns");
    session.run("bench produce --size 3");
    session.run("bench produce --rounds 0");
    session.run("bench produce --config nonsense");
    session.run("bench consume --topic bench-none");
    session.run("topic create bench-empty");
    session.run("bench consume --topic bench-empty --format json");
    session.run("topic list ottla-bench-*");
    session.finish();
}

#[test]
fn usage() {
    let mut session = Session::start("usage");
    session.run("topik list");
    session.run("topic list --format json --nonsense");
    session.run("topic list -X bootstrap.server=x");
    session.run("topic list -X security.protocol=SASL_PLAINTEXT --format json");
    session.run("topic list -b localhost:1");
    session.run("topic list -b localhost:1 --format json");
    session.run("topic delete a --watch");
    session.run("help nothing");
    session.run("consume t --format yaml");
    session.run("config check /nowhere.toml");
    session.run("config show --set num.partitions=3 --set log.dirs=/x");
    session.run("config show --set num.partition=3");
    session.run("config show --set ssl.key.password=x --set listener.name.a.ssl.key.password=x --set rsm.config.x=x");
    session.run("serve --set listeners=PLAINTEXT://127.0.0.1:0");
    session.run("dev --brokers 3 --set node.id=4");
    session.run("dev --brokers 3 --set log.dirs=/nowhere/at/all");
    session.run("dev --brokers 3 --port 65534");
    session.finish();
}

#[test]
fn replicas() {
    let mut session = Session::start_three_brokers("replicas");
    session.run("topic create snap-p:1:3");
    // The initial replica assignment is random.
    session.run_until("partition move snap-p:0 --to 1,2,3 --wait", "exit 0");
    session.run("partition move snap-p:0 --to 3,1,2 --dry-run");
    session.run("partition move snap-p:0 --to 3,1,2 --wait");
    session.run_until("partition list snap-p --unhealthy --format tsv", "exit 0");
    session.run_until("partition elect snap-p", "nothing to do");
    session.run_until("partition list snap-p --format tsv", "snap-p\t0\t3\t");
    session.run_until("partition list snap-p --format json", "\"in_sync\": \"3,1,2\"");
    session.run("partition list snap-p --columns");
    session.run("partition list --unhealthy");
    session.run("partition list snap-q");
    session.run("partition elect snap-p");
    session.run("partition elect snap-p:7");
    session.run("partition move snap-p:0 --to 3,9");
    session.run("partition move snap-p:0 --to 3,1,2");
    session.run("partition moves");
    session.run("partition moves --format json");
    session.run("partition cancel");
    session.run("partition cancel --dry-run --format json");
    session.run("topic create snap-r:1:1");
    session.run_until("partition move snap-r:0 --to 1 --wait", "exit 0");
    session.run("partition move snap-r:0 --to 2 --wait --format json");
    session.run_until("partition list snap-r --format tsv", "snap-r\t0\t2\t");
    session.run("partition rebalance --exclude-broker 2 --format tsv");
    session.run("partition rebalance --exclude-broker 2 --max-moves 1");
    session
        .run_without_stderr("partition rebalance --exclude-broker 2 --apply --wait --format tsv");
    // The new leader of snap-r may reach the metadata after the reassignment has ended.
    session.run_until("cluster health", "has 2 risks");
    session.run("cluster health");
    session.run("cluster quorum --columns");
    session.run("cluster info --columns");
    session.run("broker drain 9");
    session.run("broker remove 9");
    session.run("broker remove 3 --dry-run");
    session.run("broker remove 3");
    session.finish();
}

#[test]
fn losses() {
    let mut session = Session::start_three_brokers("losses");
    session.run("topic create snap-l:1:1");
    session.run_until("partition move snap-l:0 --to 3 --wait", "exit 0");
    session.run_until("partition list snap-l --format tsv", "snap-l\t0\t3\t");
    session.kill(3);
    session.run_until("partition list snap-l --format tsv", "\t3\t3\tleaderless");
    // Node 3 may have been the controller, and the next timeout leaves no time for an election.
    session.run_until("cluster quorum", "exit 0");
    session.run_until("broker list --format json", "\"replica_bytes\": null");
    session.run("partition move snap-l:0 --to 1 --wait --timeout 1s");
    session.run("partition cancel");
    // The replica could move to either of the other brokers, so the output is not compared.
    session.run_until("broker remove 3 --dry-run", "[NO_COPY]");
    session.run("topic delete snap-l --yes --timeout 5s");
    session.run("topic list");
    session.finish();
}
