//! Copying and deleting with leaders that die or fall asleep, and with a store that fails.
//!
//! What holds at any moment: no record leaves the disk before the store has it. What holds in the end: the
//! store has what the list says, and nothing else. A failure prints its seed with the command that replays
//! it.

mod failing;
mod leaders;
mod long;
mod partition;
mod topics;
mod troubles;

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::task::Poll;
use std::time::Duration;

use futures_util::poll;
use ottla_config::ConfigLayers;
use ottla_objects::memory::MemoryStore;
use ottla_platform::clock::{Clock, ManualClock};
use ottla_platform::host::{Host, Pending, SimulatedListener, SimulatedNetwork};
use ottla_platform::live_config::{Configuration, LiveConfig};
use ottla_platform::metrics::Metrics;
use ottla_platform::random::RandomSource;
use ottla_platform::stream::ByteStream;
use ottla_protocol::model::NodeId;
use ottla_remote::plan::CopyRules;
use ottla_remote::retention::Limits;

use crate::counts::Counts;
use crate::failure::Failure;
use crate::led::Led;
use crate::pace::Pace;
use crate::rules::Rules;
use crate::tools::Tools;
use crate::work::{Round, Turn, Work};

const HOUR: Duration = Duration::from_secs(60 * 60);

/// Copies at once, and keeps records for an hour.
const RULES: Rules = Rules {
    is_tiered: true,
    max_lag: None,
    copy: Some(CopyRules { bytes_max: 1_000, lag: Some(Duration::ZERO), lag_bytes: None }),
    limits: Limits { age: Some(HOUR), bytes: None },
};

/// A host whose disks answer at once, and which nobody talks to.
#[derive(Debug)]
struct Nowhere;

impl SimulatedNetwork for Nowhere {
    fn bind(&self, _: std::net::SocketAddr) -> Pending<'_, Box<dyn SimulatedListener>> {
        Box::pin(async { Err(std::io::ErrorKind::Unsupported.into()) })
    }

    fn dial<'a>(&'a self, _: &'a str) -> Pending<'a, Box<dyn ByteStream>> {
        Box::pin(async { Err(std::io::ErrorKind::Unsupported.into()) })
    }
}

/// What a broker works with that uses this client of the store.
fn tools(store: &Arc<MemoryStore>, clock: &Arc<ManualClock>, seed: u64) -> Tools {
    let configuration = Configuration::of(ConfigLayers::default()).expect("defaults");
    Tools {
        store: Arc::clone(store) as _,
        config: Arc::new(LiveConfig::new(configuration)),
        clock: Arc::clone(clock) as Clock,
        host: Host::Simulated(Arc::new(Nowhere)),
        random: Arc::new(RandomSource::seeded(seed)),
        node: NodeId(1),
        metrics: Arc::new(Metrics::new(&[])),
        pace: Pace::default(),
        counts: Counts::default(),
        rests: AtomicBool::new(false),
    }
}

/// Looks what is due and does it, as the schedule has it done. Answers whether there may be more.
async fn step(
    work: &mut Work,
    tools: &Tools,
    led: &Arc<dyn Led>,
    rules: &Rules,
) -> Result<bool, Failure> {
    let Round::Next(turn) = work.round(tools, led, rules, Turn::Look).await? else {
        return Ok(false);
    };
    assert_ne!(turn, Turn::Look, "it has just looked");
    work.round(tools, led, rules, turn).await.map(|done| matches!(done, Round::Next(_)))
}

/// Lets time pass until the work is done; `None` as soon as `stands_still`.
async fn drive<F: Future>(
    clock: &ManualClock,
    work: F,
    stands_still: impl Fn() -> bool,
) -> Option<F::Output> {
    let mut work = pin!(work);
    loop {
        if let Poll::Ready(done) = poll!(&mut work) {
            return Some(done);
        }
        if stands_still() {
            return None;
        }
        clock.advance(Duration::from_millis(20));
        // tokio lets a task do so much at once, and no more.
        tokio::task::yield_now().await;
    }
}

/// Names the seed where a test panics.
struct Seeded(u64);

impl Drop for Seeded {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let seed = self.0;
            eprintln!("replay with OTTLA_SEED={seed} cargo test -p ottla-tiering --lib failing");
        }
    }
}
