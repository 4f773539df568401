//! Sends 88,000 malformed frames over sockets to a running broker.
//!
//! For every API key and version of Kafka 4.4, valid bodies are truncated, bit-flipped, spliced, given
//! extreme counts, or replaced by noise. A valid ApiVersions request follows each, so the broker must either
//! respond to that or close the connection. All input derives from `SEED`. The decoder alone is tested in
//! `protocol/tests/malformed.rs`.
//!
//! Invariants: no broker task panics, single allocations and total memory stay bounded, and the broker keeps
//! serving.

use std::sync::Mutex;
use std::time::Duration;

use ottla_allocations::{Usage, watch};
use ottla_differential::codec;
use ottla_differential::connection::{Connection, Received, frame};
use ottla_differential::sample::{Random, sample};
use ottla_differential::schema::{Message, Schemas};
use ottla_harness::blocking::TestCluster;

const SEED: u64 = 0x0ddba11;
const FRAMES: usize = 88_000;
const THREADS: usize = 4;
/// The largest single allocation that a request may cause. The frames have a few hundred bytes.
const SINGLE_BYTES_MAX: usize = 8 << 20;
/// The limit on total memory growth. Some requests are valid by chance, and create topics and groups.
const LIVE_BYTES_MAX: usize = 512 << 20;
/// A request may wait as long as its body specifies. Such requests are abandoned after this time.
const TIMEOUT: Duration = Duration::from_millis(300);
const MARKER: i32 = 0x5eed;

static PANICS: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Hostile counts and lengths, as fixed-size integers and as varints.
const EXTREME_LENGTHS: [&[u8]; 10] = [
    &[0x7f, 0xff, 0xff, 0xff],
    &[0xff, 0xff, 0xff, 0xff],
    &[0xff, 0xff, 0xff, 0xfe],
    &[0x80, 0, 0, 0],
    &[0x7f, 0xff],
    &[0x80, 0],
    &[0xff, 0xff, 0xff, 0xff, 0x0f],
    &[0x80, 0x80, 0x80, 0x80, 0x08],
    &[0xff, 0xff, 0x03],
    &[0, 0, 0x10, 0],
];

fn malformed(message: &Message, version: i16, random: &mut Random) -> Vec<u8> {
    let mut valid =
        || codec::encode(message, version, &sample(message, version, random)).expect("a sample");
    let (mut body, other) = (valid(), valid());
    match random.below(8) {
        0 => body.truncate(random.below(body.len())),
        1 | 2 => {
            for _ in 0..=random.below(3) {
                let at = random.below(body.len());
                if let Some(byte) = body.get_mut(at) {
                    *byte ^= 1 << random.below(8);
                }
            }
        }
        3 | 4 => {
            let absurd = EXTREME_LENGTHS[random.below(EXTREME_LENGTHS.len())];
            let at = random.below(body.len());
            let end = (at + absurd.len()).min(body.len());
            body.splice(at..end, absurd.iter().copied());
        }
        5 => {
            body.truncate(random.below(body.len()));
            body.extend(&other[random.below(other.len())..]);
        }
        6 => body = (0..random.below(200)).map(|_| random.next_u64() as u8).collect(),
        _ => body = (0..random.below(200)).map(|_| [0, 0, 0, 1, 2, 255][random.below(6)]).collect(),
    }
    body
}

#[derive(Debug, Default, Clone, Copy)]
struct Outcome {
    sent: usize,
    responded: usize,
    closed: usize,
    waiting: usize,
}

/// Sends a malformed request followed by a valid one, and counts the outcome.
fn send_malformed(
    reused: &mut Option<Connection>,
    address: &str,
    bytes: &[u8],
    outcome: &mut Outcome,
) {
    let api_versions = Schemas::get().request_by_name("ApiVersions");
    let marker = frame(api_versions, 0, MARKER, &[]);
    let mut connection = reused
        .take()
        .unwrap_or_else(|| Connection::open(address).expect("the broker accepts connections"));
    connection.send_raw(&[bytes, &marker].concat());
    outcome.sent += 1;
    loop {
        match connection.receive(TIMEOUT).expect("a response, a closed connection or a timeout") {
            Received::Response(response) if response.starts_with(&MARKER.to_be_bytes()) => {
                outcome.responded += 1;
                *reused = Some(connection);
                return;
            }
            Received::Response(_) => {}
            Received::Closed => {
                outcome.closed += 1;
                return;
            }
            Received::TimedOut => {
                outcome.waiting += 1;
                return;
            }
        }
    }
}

fn send_all(address: &str, thread: usize) -> Outcome {
    let versions: Vec<(&Message, i16)> = Schemas::get()
        .requests()
        .flat_map(|message| message.versions.iter().map(move |version| (message, version)))
        .collect();
    let rounds = FRAMES.div_ceil(versions.len() * THREADS);
    let mut random = Random::new(SEED + thread as u64);
    let (mut outcome, mut reused) = (Outcome::default(), None);
    for _ in 0..rounds {
        for (message, version) in &versions {
            let body = malformed(message, *version, &mut random);
            let bytes = frame(message, *version, 1, &body);
            send_malformed(&mut reused, address, &bytes, &mut outcome);
        }
    }
    outcome
}

#[test]
fn malformed_frames_do_no_harm() {
    run_in_own_process!();
    std::panic::set_hook(Box::new(|info| PANICS.lock().unwrap().push(info.to_string())));
    let cluster = TestCluster::builder()
        .topic("topic-1", 1)
        .config("auto.create.topics.enable", "false")
        // A flipped bit may leave a valid request that deletes the topic needed at the end.
        .config("delete.topic.enable", "false")
        .start_blocking()
        .unwrap();
    let (outcomes, usage) = watch(|| {
        std::thread::scope(|scope| {
            let threads: Vec<_> = (0..THREADS)
                .map(|thread| (thread, cluster.bootstrap()))
                .map(|(thread, address)| scope.spawn(move || send_all(address, thread)))
                .collect();
            threads.into_iter().map(|thread| thread.join().unwrap()).collect::<Vec<Outcome>>()
        })
    });
    let Usage { grown, largest } = usage;
    let sum = |part: fn(&Outcome) -> usize| outcomes.iter().map(part).sum::<usize>();
    let panics = PANICS.lock().unwrap().clone();
    let _own_hook = std::panic::take_hook();

    println!(
        "{} frames: {} answered, {} closed, {} left waiting; largest allocation {largest}, \
         memory grew by {grown} bytes",
        sum(|o| o.sent),
        sum(|o| o.responded),
        sum(|o| o.closed),
        sum(|o| o.waiting)
    );
    assert!(panics.is_empty(), "seed {SEED}: {} panics, the first: {}", panics.len(), panics[0]);
    assert!(sum(|o| o.sent) >= FRAMES);
    assert!(largest <= SINGLE_BYTES_MAX, "seed {SEED}: an allocation of {largest} bytes");
    assert!(grown <= LIVE_BYTES_MAX, "seed {SEED}: memory grew by {grown} bytes");
    let offset = cluster.produce("topic-1", 0, &[(b"k", b"still there")]).unwrap();
    assert!(offset >= 0);
}
