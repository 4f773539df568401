//! Fuzz target for validating, decoding and encoding payloads. The property is in `schema_entry.rs`.

#![no_main]

#[path = "../schema_entry.rs"]
#[allow(dead_code, reason = "each target uses only part of this module")]
mod entry;

libfuzzer_sys::fuzz_target!(|data: &[u8]| entry::payloads(data));
