//! Fuzz target for the request guard and decoder, which must not panic. The property is in `entry.rs`.

#![no_main]

#[path = "../entry.rs"]
#[allow(dead_code, reason = "each target uses only part of this module")]
mod entry;

libfuzzer_sys::fuzz_target!(|data: &[u8]| entry::guard(data));
