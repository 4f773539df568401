//! Detects missing programs that test steps need, and prints how to install them. It installs nothing.

use std::collections::BTreeSet;
use std::process::Command;

use anyhow::{Result, ensure};

/// A prerequisite of a step.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Tool {
    name: &'static str,
    /// A shell command that succeeds if the tool is available.
    probe: &'static str,
    install: &'static str,
}

/// A program on the `PATH`, and its Debian package.
macro_rules! debian {
    ($program:literal, $package:literal) => {
        Tool {
            name: $program,
            probe: concat!("command -v ", $program),
            install: concat!("sudo apt-get install ", $package),
        }
    };
}

/// For the tools of the quick steps, which also run on a Mac.
const fn on_this_system(debian: &'static str, macos: &'static str) -> &'static str {
    if cfg!(target_os = "macos") { macos } else { debian }
}

pub(super) const RUSTFMT: Tool =
    Tool { name: "rustfmt", probe: "cargo fmt --version", install: "rustup component add rustfmt" };
pub(super) const CLIPPY: Tool = Tool {
    name: "clippy",
    probe: "cargo clippy --version",
    install: "rustup component add clippy",
};
pub(super) const LLVM_TOOLS: Tool = Tool {
    name: "the compiler's llvm-cov",
    probe: "test -x \"$(rustc --print target-libdir)/../bin/llvm-cov\"",
    install: "rustup component add llvm-tools",
};
pub(super) const PYTHON: Tool = Tool {
    name: "python3 of version 3.14 or newer, with venv",
    probe: "python3 -c 'import ensurepip, sys; sys.exit(sys.version_info < (3, 14))'",
    install: on_this_system("see https://www.python.org/downloads", "brew install python@3.14"),
};
pub(super) const ROOT: Tool = Tool {
    name: "root, for namespaces and mounts",
    probe: "test \"$(id -u)\" = 0",
    install: "run as root, or name the other steps",
};
pub(super) const MICROMAMBA: Tool = Tool {
    name: "micromamba",
    probe: "command -v micromamba",
    install: "see https://mamba.readthedocs.io, or name the other steps",
};
pub(super) const CARGO_DENY: Tool = Tool {
    name: "cargo-deny",
    probe: "cargo deny --version",
    install: "cargo install --locked cargo-deny@0.22.3",
};
pub(super) const CARGO_FUZZ: Tool = Tool {
    name: "cargo-fuzz and a nightly compiler",
    probe: "rustup run nightly cargo fuzz --version",
    install: "rustup toolchain install nightly && cargo install cargo-fuzz",
};
pub(super) const NFT: Tool = debian!("nft", "nftables");
pub(super) const NPM: Tool = Tool {
    name: "Node.js 26 or newer, with npm",
    probe: "command -v npm && node -e 'process.exit(parseInt(process.versions.node) < 26 ? 1 : 0)'",
    install: on_this_system("see https://nodejs.org/en/download", "brew install node"),
};
pub(super) const JDK: Tool = Tool {
    name: "a JDK of version 25 or newer",
    probe: "javac --release 25 --version",
    install: "see https://adoptium.net/installation",
};
pub(super) const MAVEN: Tool = debian!("mvn", "maven");
pub(super) const KCAT: Tool = debian!("kcat", "kcat");
pub(super) const KERBEROS: Tool =
    debian!("kinit", "krb5-kdc krb5-admin-server krb5-user libsasl2-modules-gssapi-mit");
pub(super) const CURL: Tool = debian!("curl", "curl");
pub(super) const OPENSSL: Tool = debian!("openssl", "openssl");
pub(super) const CXX: Tool = debian!("g++", "g++ make");
pub(super) const CHROMIUM: Tool = debian!("chromium", "chromium fonts-dejavu-core");
pub(super) const IP: Tool = debian!("ip", "iproute2");
pub(super) const MKFS: Tool = debian!("mkfs.ext4", "e2fsprogs");
pub(super) const MKFS_XFS: Tool = debian!("mkfs.xfs", "xfsprogs");
pub(super) const STRACE: Tool = debian!("strace", "strace");
pub(super) const VALGRIND: Tool = debian!("valgrind", "valgrind");

/// # Errors
/// Names every missing tool, with the command that installs it.
pub(super) fn check<'a>(tools: impl Iterator<Item = &'a Tool>) -> Result<()> {
    let is_missing = |tool: &&Tool| {
        let probed = Command::new("sh").args(["-c", tool.probe]).output();
        !probed.is_ok_and(|output| output.status.success())
    };
    let missing = tools.collect::<BTreeSet<_>>().into_iter().filter(is_missing);
    let lines: String =
        missing.map(|tool| format!("\n  {}: {}", tool.name, tool.install)).collect();
    ensure!(lines.is_empty(), "these tests need tools that are missing:{lines}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_tool_is_named_once_with_its_install_command() {
        let (shell, absent) = (debian!("sh", "dash"), debian!("no-such-program", "its-package"));
        check([&shell].into_iter()).unwrap();
        let error = check([&absent, &shell, &absent].into_iter()).unwrap_err().to_string();
        let lines: Vec<&str> = error.lines().skip(1).collect();
        assert_eq!(lines, ["  no-such-program: sudo apt-get install its-package"]);
    }
}
