//! Sets how many bytes must arrive before a socket's reader is woken (`SO_RCVLOWAT`).
//!
//! The caller chooses the threshold. If the option cannot be set, any byte wakes the reader.

use tokio::net::TcpStream;

/// How much data must be available to wake a reader.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum WakeThreshold {
    #[default]
    Any,
    /// [`LOW_WATER_BYTES`]. Only for a reader that still expects twice as much, because intermediate layers
    /// may hold some bytes back.
    Many,
}

/// The threshold of [`WakeThreshold::Many`].
pub const LOW_WATER_BYTES: usize = 64 * 1024;

#[cfg(target_os = "linux")]
#[allow(unsafe_code, reason = "no library has a safe wrapper for this option")]
pub(crate) fn set(socket: &TcpStream, threshold: WakeThreshold) {
    use std::os::fd::AsRawFd as _;
    let bytes: libc::c_int = match threshold {
        WakeThreshold::Any => 1,
        WakeThreshold::Many => LOW_WATER_BYTES as libc::c_int,
    };
    // SAFETY: the option is an int, which lives longer than the call; the socket is open while it is
    // borrowed.
    let set = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_RCVLOWAT,
            std::ptr::from_ref(&bytes).cast(),
            size_of::<libc::c_int>() as libc::socklen_t,
        )
    };
    if set != 0 {
        tracing::debug!(error = %std::io::Error::last_os_error(), "cannot set SO_RCVLOWAT");
    }
}

#[cfg(not(target_os = "linux"))]
pub(crate) const fn set(_: &TcpStream, _: WakeThreshold) {}
