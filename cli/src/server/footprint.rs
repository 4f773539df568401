//! Reduces resident memory by releasing the executable's code pages once the server is ready.
//!
//! Writable memory is not touched. Code that runs again is faulted back in from the page cache, at about a
//! microsecond per 64 KiB. Without this, half of the program would stay in an idle broker's memory.

/// Finds the read-only executable mapping that contains `address`, in the text of `/proc/self/maps`.
#[cfg(any(test, target_os = "linux"))]
fn find_code_mapping(address: usize, maps: &str) -> Option<(usize, usize)> {
    maps.lines().find_map(|line| {
        let (span, rest) = line.split_once(' ')?;
        let (from, to) = span.split_once('-')?;
        let number = |text| usize::from_str_radix(text, 16).ok();
        let (from, to) = (number(from)?, number(to)?);
        (rest.starts_with("r-xp") && (from..to).contains(&address)).then_some((from, to))
    })
}

/// Releases the code pages. A failure only costs memory.
#[cfg(target_os = "linux")]
#[allow(unsafe_code, reason = "there is no safe wrapper for madvise")]
pub(crate) fn release_startup_pages() {
    let address = release_startup_pages as fn() as usize;
    let Ok(maps) = std::fs::read_to_string("/proc/self/maps") else { return };
    let Some((from, to)) = find_code_mapping(address, &maps) else { return };
    let program = std::ptr::with_exposed_provenance_mut(from);
    // SAFETY: this is the program's own code, mapped from its file. The mapping is not writable (`r-xp`), so
    // each page equals the file, and is read from the file again when it next runs.
    let result =
        unsafe { rustix::mm::madvise(program, to - from, rustix::mm::Advice::LinuxDontNeed) };
    if let Err(error) = result {
        tracing::debug!(%error, "cannot release the code pages used at startup");
    }
}

#[cfg(not(target_os = "linux"))]
pub(crate) const fn release_startup_pages() {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_read_only_code_mappings_are_found() {
        let maps =
            "1000-2000 r--p 0 fe:00 7 /ottla\n2000-5000 r-xp 0 fe:00 7 /ottla\n5000-6000 rwxp 0";
        assert_eq!(find_code_mapping(0x2fff, maps), Some((0x2000, 0x5000)));
        for elsewhere in [0x1fff, 0x5000, 0x9000] {
            assert_eq!(find_code_mapping(elsewhere, maps), None, "{elsewhere:x}");
        }
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn released_code_still_runs() {
        let mapped = || {
            let text = std::fs::read_to_string("/proc/self/smaps").unwrap();
            let code = text.split(" r-xp ").nth(1).unwrap();
            let line = code.lines().find(|line| line.starts_with("Rss:")).unwrap();
            line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap()
        };
        // Retry, because concurrent tests fault pages back in.
        let shrank = (0..50).any(|_| {
            let before = mapped();
            release_startup_pages();
            mapped() < before
        });
        assert!(shrank, "{} kB are still mapped", mapped());
    }
}
