//! Reads from macOS's kernel what Linux has in `/proc`.

use std::process::Command;

/// The value of a kernel variable; `None` on other systems, or if there is none with this name.
#[must_use]
pub fn sysctl(name: &str) -> Option<String> {
    if !cfg!(target_os = "macos") {
        return None;
    }
    let output = Command::new("/usr/sbin/sysctl").args(["-n", name]).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    Some(text.trim().to_owned()).filter(|value| output.status.success() && !value.is_empty())
}
