//! Runs random histories of one log on a simulated disk, and compares them with an in-memory model.
//!
//! Each seed gives one history: appends of plain, idempotent and transactional batches, flushes, rolls,
//! truncation, retention, record deletion, full disks, failed syncs, and process and machine crashes, also
//! during an operation. The log is compared with the model after each step. After a crash the log must be a
//! prefix of the model with all synced records, or must report the damage.
//!
//! `LOG_FUZZ_SEED=n cargo test -p ottla-storage --test log_fuzz` replays one history. `LOG_FUZZ_SEEDS=n` runs
//! that many, starting at `LOG_FUZZ_FROM`.

#![allow(
    clippy::unwrap_used,
    clippy::print_stderr,
    reason = "tests panic on unexpected results, and print the seed"
)]

mod compaction;
mod compare;
mod damage;
mod driver;
mod model;
mod recovery;

use driver::History;

/// Histories per run; each has up to a hundred steps.
const SEEDS: u64 = 400;

fn run(kind: &str, seeds: u64, history: impl Fn(u64) + std::panic::RefUnwindSafe) {
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    if let Some(seed) = number("LOG_FUZZ_SEED") {
        return history(seed);
    }
    let seeds = number("LOG_FUZZ_SEEDS").unwrap_or(seeds);
    let from = number("LOG_FUZZ_FROM").unwrap_or(0);
    for seed in from..from + seeds {
        if let Err(panic) = std::panic::catch_unwind(|| history(seed)) {
            eprintln!("{kind}: seed {seed} failed; replay with LOG_FUZZ_SEED={seed}");
            std::panic::resume_unwind(panic);
        }
    }
}

#[test]
fn histories_with_crashes() {
    run("histories_with_crashes", SEEDS, |seed| History::new(seed).run(100));
}

/// Regression seeds for fixed bugs.
#[test]
fn histories_that_failed_once() {
    for seed in [5, 136, 239, 1361, 4252, 4773, 25416, 40280, 1_007_741, 20_090_499, 20_100_768] {
        History::new(seed).run(100);
    }
    for seed in [475, 1441, 7423, 12394, 31198, 53087] {
        damage::history(History::new(seed));
    }
    for seed in [1, 5, 42, 46, 84, 234, 474, 551, 4449, 10695, 3139, 10710, 13909] {
        History::compacted(seed).run(100);
    }
    for seed in [46, 614] {
        damage::history(History::compacted(seed));
    }
}

#[test]
fn histories_with_rot() {
    run("histories_with_rot", SEEDS, |seed| damage::history(History::new(seed)));
}

#[test]
fn corruption_at_every_byte_of_the_last_batches() {
    let mut kinds =
        vec![".log", ".index", ".timeindex", ".txnindex", ".snapshot", "-checkpoint", "-seals"];
    let logs = (2..50).filter_map(|seed| damage::corrupt_every_byte(History::new(seed)));
    for (earlier, files) in logs.enumerate() {
        kinds.retain(|kind| !files.iter().any(|name| name.ends_with(kind)));
        if kinds.is_empty() && earlier > 0 {
            return;
        }
    }
    panic!("no history left files of these kinds: {kinds:?}");
}

#[test]
fn histories_with_compaction() {
    run("histories_with_compaction", SEEDS, |seed| History::compacted(seed).run(100));
}

#[test]
fn histories_with_compaction_and_rot() {
    run("histories_with_compaction_and_rot", SEEDS, |seed| {
        damage::history(History::compacted(seed));
    });
}
