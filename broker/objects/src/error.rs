//! What an object store has against a request, in words, with the cure.
//!
//! Owns: [`StoreError`]. Never: holds a secret, or decides whether something is tried again.

use std::io;

/// What kind of trouble it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trouble {
    /// There is no such object; where a store shows objects late, not yet.
    Absent,
    /// It asks for patience.
    Busy,
    /// Nobody answers, or not in time.
    Away,
    /// An answer that ends early, or is none.
    Broken,
    /// It has no room.
    Full,
    /// It does not know the key, or wants one.
    Key,
    /// The key may not do this.
    Right,
    /// The clocks of the two sides differ too much for signatures.
    Clock,
    /// The bucket is in another region.
    Region,
    /// There is no such bucket.
    Bucket,
    /// It is not the store that the cluster uses, such as an empty mount point.
    WrongStore,
    /// A setting is wrong.
    Setting,
    /// The object could not be read here.
    Source,
    Other,
}

/// Why a request came to nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{cause}; {cure}")]
pub struct StoreError {
    pub trouble: Trouble,
    pub cause: String,
    /// What to do about it.
    pub cure: String,
}

impl StoreError {
    pub fn new(trouble: Trouble, cause: impl Into<String>, cure: impl Into<String>) -> Self {
        Self { trouble, cause: cause.into(), cure: cure.into() }
    }

    /// Whether it goes by itself.
    #[must_use]
    pub const fn is_temporary(&self) -> bool {
        matches!(self.trouble, Trouble::Busy | Trouble::Away | Trouble::Broken)
    }

    /// Whether the store works but refuses this request, as a write-once bucket refuses to replace or delete.
    #[must_use]
    pub const fn is_refused(&self) -> bool {
        matches!(self.trouble, Trouble::Right | Trouble::Other)
    }

    #[must_use]
    pub const fn is_absent(&self) -> bool {
        matches!(self.trouble, Trouble::Absent)
    }

    pub(crate) fn absent(name: &str) -> Self {
        let cure =
            "somebody else deleted it, or the store shows it late; keep others out of the bucket";
        Self::new(Trouble::Absent, format!("there is no object {name}"), cure)
    }

    /// What is to be written cannot be read.
    #[must_use]
    pub fn source(name: &str, error: &io::Error) -> Self {
        let cause = format!("what is to be written as {name} cannot be read: {error}");
        Self::new(Trouble::Source, cause, "look after the disk of this broker")
    }

    /// The parts of an object are not as long as they were said to be.
    pub(crate) fn length(name: &str, said: u64, came: u64) -> Self {
        let cause = format!("{name} was to have {said} bytes, and {came} came");
        Self::new(Trouble::Source, cause, "nothing was written; it is tried again")
    }

    pub(crate) fn too_long(name: &str, bytes: u64) -> Self {
        let cause = format!("{name} has {bytes} bytes, which is too much to be read at once");
        Self::new(Trouble::Other, cause, "it is none of Ottla's; keep others out of the bucket")
    }
}
