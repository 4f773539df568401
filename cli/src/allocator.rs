//! The binary's allocator on Linux, which returns freed memory to the system. The libraries set none.
//!
//! Under `tests/evidence/memory`, mimalloc had a much higher peak, and glibc's allocator kept more memory
//! after a burst.

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// A background thread returns pages even if the broker allocates nothing after a burst. Huge pages, and the
/// default of four arenas per core of the host, would inflate a broker in a small container.
#[allow(unsafe_code, reason = "jemalloc reads its options from this C string")]
#[unsafe(export_name = "_rjem_malloc_conf")]
static OPTIONS: &[u8; 68] =
    b"background_thread:true,max_background_threads:1,narenas:8,thp:never\0";
