//! Limits on the size of requests and on the work that one request causes.

/// The largest request body: the largest schema, with room for JSON escapes.
pub const BODY_BYTES: usize = 2 * ottla_schema::limits::SCHEMA_BYTES;

/// The largest body of a request that sets a config or a mode.
pub const SETTINGS_BYTES: usize = 1 << 20;

/// The longest name of a new subject, with its context.
pub const SUBJECT_BYTES: usize = 4_096;

/// The most parameters in a query.
pub const QUERY_PARAMETERS: usize = 100;

/// The largest response of `GET /schemas`. A longer list must be read in pages.
pub const LIST_BYTES: usize = 64 << 20;

/// The most schema text that one compatibility check compares, counting both sides of every pair.
pub const COMPARED_BYTES: usize = 64 << 20;

/// A schema that differs only in spelling is sought among this many of a subject's newest versions, and in
/// this much text. An identical schema is found among all versions.
pub const EQUIVALENCE_VERSIONS: usize = 1_000;
pub const EQUIVALENCE_BYTES: usize = 32 << 20;

/// How many ids are skipped for this many restores or unclean elections, which may lose the newest schemas.
pub fn id_gap(losses: u32) -> i32 {
    i32::try_from(losses).unwrap_or(i32::MAX).saturating_mul(10_000)
}

/// A lookup in an unqualified subject tries at most this many contexts that have a subject of that name.
pub const LOOKUP_CONTEXTS: usize = 16;
