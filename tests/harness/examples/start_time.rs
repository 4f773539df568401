//! Measures an embedded broker's start and stop times: `cargo run --release -p ottla-harness --example
//! start_time`.
//!
//! Prints the README's figures: the time from `TestCluster::builder()` to the first acknowledged record, and
//! the time to drop the cluster. `tests/budgets/run` checks them against their limits.

use std::time::{Duration, Instant};

use ottla_harness::TestCluster;

const ROUNDS: usize = 50;

#[tokio::main]
async fn main() -> Result<(), ottla_harness::HarnessError> {
    let (mut ready, mut acknowledged, mut stopped) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let began = Instant::now();
        let cluster = TestCluster::builder().topic("orders", 1).start().await?;
        ready.push(began.elapsed());
        cluster.produce("orders", 0, &[(b"key", b"value")]).await?;
        acknowledged.push(began.elapsed());
        let ended = Instant::now();
        drop(cluster);
        stopped.push(ended.elapsed());
    }
    show(&mut ready, "ready");
    show(&mut acknowledged, "acknowledged");
    show(&mut stopped, "gone");
    Ok(())
}

#[allow(clippy::print_stdout, reason = "this program prints its measurements")]
fn show(times: &mut [Duration], label: &str) {
    times.sort_unstable();
    let millis = |at: usize| times[at].as_secs_f64() * 1e3;
    println!("{label} {:.3} {:.3} {:.3}", millis(ROUNDS / 2), millis(0), millis(ROUNDS - 1));
}
