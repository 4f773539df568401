//! A minimal example of a test with its own broker: `cargo run -p ottla-harness --example first_test`.

use ottla_harness::TestCluster;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), ottla_harness::HarnessError> {
    let began = std::time::Instant::now();
    let cluster = TestCluster::builder().topic("orders", 3).start().await?;
    let started = began.elapsed();

    // Give `cluster.bootstrap()` to the code under test, with any Kafka client; or use the two helpers.
    cluster.produce("orders", 0, &[(b"alice", b"3 apples"), (b"bob", b"1 pear")]).await?;
    let records = cluster.records("orders").await?;
    assert_eq!(records.len(), 2);
    assert_eq!(records[1].value.as_deref(), Some(&b"1 pear"[..]));

    show(&format!("{} was ready after {started:?} and holds:", cluster.bootstrap()));
    for record in records {
        let [key, value] = [record.key, record.value].map(Option::unwrap_or_default);
        show(&format!("  {}: {}", key.escape_ascii(), value.escape_ascii()));
    }
    Ok(())
}

#[allow(clippy::print_stdout, reason = "an example prints its result")]
fn show(text: &str) {
    println!("{text}");
}
