//! Tests of the harness. They share one program, because each program has to link a broker.

#![allow(clippy::unwrap_used, reason = "a test may panic on an unexpected error")]

mod clusters;
mod controls;
