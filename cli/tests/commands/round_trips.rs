//! Tests that a listing command's requests do not grow with the number of topics, groups and transactions.

use std::collections::BTreeMap;
use std::ops::Range;
use std::process::Command;

use futures_util::{StreamExt, stream};
use ottla_client::groups::{self, Committed, Committer};
use ottla_client::{Client, ClientOptions, transactions};
use ottla_harness::Fault;
use ottla_harness::blocking::TestCluster;

/// Each prints the last item.
const COMMANDS: [&str; 12] = [
    "topic list",
    "topic describe item-*",
    "partition list",
    "group list",
    "group lag",
    "txn list",
    "kafka-topics --list",
    "kafka-topics --describe",
    "kafka-configs --describe --entity-type topics",
    "kafka-get-offsets",
    "kafka-consumer-groups --list",
    "kafka-consumer-groups --describe --all-groups",
];

fn run(cluster: &TestCluster, line: &str) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
    command.args(line.split(' ')).args(["--bootstrap-server", cluster.bootstrap()]).env_clear();
    let output = command.output().unwrap();
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Adds a topic, a group that consumes it and a transactional id for each number.
fn add_items(cluster: &TestCluster, numbers: Range<usize>) {
    let names = Vec::from_iter(numbers.map(|number| format!("item-{number}")));
    // An unoptimised broker takes seconds for so many topics.
    let create = "topic create --timeout 10m -X request.timeout.ms=600000";
    run(cluster, &format!("{create} {}", names.join(" ")));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let client = &Client::connect(ClientOptions::to([cluster.bootstrap()])).await.unwrap();
        let add = |name: String| async move {
            let offsets = BTreeMap::from([((name.clone(), 0), Committed::at(0))]);
            groups::commit(client, &name, &Committer::administrator(), &offsets).await.unwrap();
            transactions::fence(client, &name).await.unwrap();
        };
        stream::iter(names).for_each_concurrent(16, add).await;
    });
}

#[test]
fn listing_1000_items_takes_about_the_requests_of_listing_10() {
    let (cluster, all) = (TestCluster::start().unwrap(), Fault::default());
    assert!(cluster.seen(&all).is_empty());
    let [few, many] = [0..10, 10..1_000].map(|numbers| {
        let last = format!("item-{}", numbers.end - 1);
        add_items(&cluster, numbers);
        COMMANDS.map(|line| {
            let before = cluster.seen(&all).len();
            assert!(run(&cluster, line).contains(&last), "{line} lacks {last}");
            cluster.seen(&all).len() - before
        })
    });
    let counts = COMMANDS.iter().zip(few.into_iter().zip(many));
    let grown = Vec::from_iter(counts.filter(|(_, (few, many))| *few == 0 || *many > few + 10));
    assert!(grown.is_empty(), "requests for 10 and for 1,000 items: {grown:?}");
}
