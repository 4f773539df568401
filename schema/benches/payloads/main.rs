//! Measures payload validation and decoding on one core, beside a bare pass over the same bytes.
//!
//! Run it with `cargo bench -p ottla-schema`.

#![allow(clippy::print_stdout, reason = "a bench prints")]

mod avro;
mod json_schema;
mod protobuf;

use std::hint::black_box;
use std::time::Instant;

use ottla_schema::wire::FIRST_MESSAGE;

const ROUNDS: usize = 50;
const CALLS_PER_ROUND: usize = 1_000;

fn main() {
    println!("format    bytes  operation     MB/s  time / bare pass");
    for (schema, payload) in [avro::sample(), protobuf::sample(), json_schema::sample()] {
        let bare = megabytes_per_second(&payload, fnv1a);
        let validate = megabytes_per_second(&payload, |bytes| {
            schema.validate(FIRST_MESSAGE, bytes).expect("the sample is valid");
        });
        let decode = megabytes_per_second(&payload, |bytes| {
            schema.decode(FIRST_MESSAGE, bytes).expect("the sample decodes")
        });
        let (format, bytes) = (schema.format().name(), payload.len());
        for (operation, speed) in [("bare pass", bare), ("validate", validate), ("decode", decode)]
        {
            println!("{format:8} {bytes:6}  {operation:9} {speed:8.0} {:17.2}", bare / speed);
        }
    }
}

/// The bare pass: a hash that takes one byte at a time, as a parser does.
fn fnv1a(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193))
}

/// Takes the fastest round, which other processes disturbed least.
fn megabytes_per_second<T>(payload: &[u8], run: impl Fn(&[u8]) -> T) -> f64 {
    let round = |_| {
        let start = Instant::now();
        for _ in 0..CALLS_PER_ROUND {
            black_box(run(black_box(payload)));
        }
        (CALLS_PER_ROUND * payload.len()) as f64 / start.elapsed().as_secs_f64() / 1e6
    };
    (0..ROUNDS).map(round).fold(0.0, f64::max)
}
