//! Sizes that no config key sets, and that the simulation shrinks, so that its small logs reach them.
//!
//! Every value from the smallest one up must give correct results. As with a bug, any other build has only
//! the constant.

macro_rules! knobs {
    ($($(#[$doc:meta])* $knob:ident >= $min:expr,)*) => {
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Knob {
            $($(#[$doc])* $knob,)*
        }

        impl Knob {
            pub const ALL: &[Self] = &[$(Self::$knob,)*];

            #[must_use]
            pub const fn smallest(self) -> u32 {
                match self {
                    $(Self::$knob => $min,)*
                }
            }
        }
    };
}

knobs! {
    /// The batches of one Raft append.
    AppendBytes >= 256,
    /// The appends in flight to one follower.
    AppendWindow >= 1,
    SnapshotChunkBytes >= 256,
    /// The snapshots that are sent to one peer at once.
    SnapshotConcurrency >= 1,
    /// A larger snapshot needs free space on the follower.
    SmallSnapshotBytes >= 256,
    /// A larger log reaches its first followers as a snapshot.
    AdoptedLogBytes >= 256,
    /// The distance between two anchors of a Raft log.
    AnchorBytes >= 512,
    /// A larger Raft journal is rewritten.
    JournalBytes >= 2_048,
    MetadataSegmentBytes >= 1_024,
    /// The cleaner's map of keys.
    CleanerMapBytes >= 512,
    /// The I/O of one hold of a partition's lock.
    LockStepBytes >= 16 << 10,
    OpenFiles >= 2,
    WalBytes >= 512 << 10,
}

#[cfg(feature = "switch")]
thread_local! {
    static VALUES: [std::cell::Cell<Option<u32>>; Knob::ALL.len()] =
        const { [const { std::cell::Cell::new(None) }; Knob::ALL.len()] };
}

impl Knob {
    /// The smaller of `usual` and the simulation's value.
    #[must_use]
    #[inline]
    pub fn limit<T: Ord + TryFrom<u32>>(self, usual: T) -> T {
        #[cfg(all(feature = "switch", debug_assertions))]
        if let Some(Ok(value)) = VALUES.with(|all| all[self as usize].get()).map(T::try_from) {
            return usual.min(value);
        }
        usual
    }

    /// Sets the value for this thread.
    #[cfg(feature = "switch")]
    pub fn set(self, value: u32) {
        VALUES.with(|all| all[self as usize].set(Some(value)));
    }
}
