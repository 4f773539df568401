//! The transaction coordinator by its steps, and by random histories.

mod bench;
mod ending;
mod records;
mod simulation;
mod starting;
mod succeeding;
mod waiting;
