//! Tests of the balancer through its public interface.
//!
//! `OTTLA_SEED=N` repeats one seed of the property tests and the simulation; `OTTLA_SEEDS=N` runs N of them.

#![cfg(test)]

mod admin;
mod builder;
mod health;
mod invariants;
mod operations;
mod properties;
mod random;
mod rules;
mod simulation;
mod world;
