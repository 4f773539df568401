//! Value parsers for options that several commands have.

use std::time::Duration;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use ottla_client::offsets::Isolation;

use crate::values::units;

/// The value parser of `--isolation`.
pub(crate) fn isolation_parser() -> impl TypedValueParser<Value = Isolation> {
    PossibleValuesParser::new(["read-uncommitted", "read-committed"]).map(|name| {
        if name == "read-committed" { Isolation::ReadCommitted } else { Isolation::ReadUncommitted }
    })
}

/// The value parser of options that take a duration.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    units::parse_duration(text)
        .ok_or_else(|| "write a duration such as 500ms, 30s or 2m".to_owned())
}
