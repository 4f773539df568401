"""The release binary for a target, linked without anything of this machine.

Owns: the linker, and where the target's standard library comes from. Never: makes a package.
"""
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pgo

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent
# The linker for all targets (PyPI).
LINKER = ["cargo-zigbuild==0.24.1", "ziglang==0.17.1"]
# The oldest glibc that a dynamically linked binary runs on: that of Debian 11 and Ubuntu 20.04.
GLIBC = "2.31"


def with_glibc(target: str) -> str:
    return target.replace("-musl", "-gnu")


def run(command: list[object], environment: dict[str, str] | None = None) -> None:
    """Runs a command whose output is none of ours: it goes to stderr."""
    done = subprocess.run([str(word) for word in command], stdout=sys.stderr, cwd=ROOT, env=environment)
    if done.returncode:
        sys.exit(f"packages/build: {command[0]} ended with {done.returncode}")


def linker() -> Path:
    """The folder of its programs."""
    tools = ROOT / "target/packages/linker"
    if not (tools / "ready").exists():
        run([sys.executable, "-m", "venv", "--clear", tools])
        run([tools / "bin/pip", "install", "-q", *LINKER])
        (tools / "ready").touch()
    return tools / "bin"


def is_library_built(target: str) -> bool:
    """Sees to the target's standard library. True where it has to be built along: only rustup has one for each target."""
    sysroot = subprocess.run(["rustc", "--print", "sysroot"], check=True, capture_output=True, text=True).stdout.strip()
    libraries = Path(sysroot) / "lib/rustlib"
    if (libraries / target).exists():
        return False
    if (libraries / "multirust-config.toml").exists():
        run(["rustup", "target", "add", target])
        return False
    if not (libraries / "src/rust/library").exists():
        sys.exit(f"packages/build: this Rust has no standard library for {target}, nor its source: install the package rust-src of the same version")
    return True


def build(target: str, with_pgo: bool) -> Path:
    """Builds the program, and says where it is."""
    environment = {**os.environ, "PATH": f"{linker()}:{os.environ['PATH']}"}
    versioned = f"{target}.{GLIBC}" if target.endswith("-gnu") else target
    command: list[object] = ["cargo", "zigbuild", "--profile", "dist", "--locked", "--package", "ottla", "--target", versioned]
    flags = [f"-Clink-arg=-F{HERE / 'macos'}"] if "apple" in target else []
    obstacle = pgo.obstacle(target) if with_pgo else "--no-pgo was given"
    if is_library_built(target):
        obstacle = obstacle or "only rustup's standard library has the profiler's runtime"
        environment["RUSTC_BOOTSTRAP"] = "1"
        command.append("-Zbuild-std")
        # The C library's first and last object come with a finished standard library; the linker has its own.
        flags += ["-Clink-self-contained=no"] if "musl" in target else []
    if flags:
        environment[f"CARGO_TARGET_{target.upper().replace('-', '_')}_RUSTFLAGS"] = " ".join(flags)
    folder = (ROOT / environment.get("CARGO_TARGET_DIR", "target") / target / "dist").resolve()

    def rebuild(variables: dict[str, str]) -> Path:
        # Cargo does not know that a wrapper's flags have changed.
        run(["cargo", "clean", "--workspace", "--profile", "dist", "--target", target], environment)
        run(command, environment | variables)
        return folder / "ottla"

    if obstacle:
        print(f"packages/build: {target} is built without profile-guided optimisation: {obstacle}", file=sys.stderr)
        run(command, environment)
    else:
        pgo.optimise(rebuild, folder / "profile")
    if "GITHUB_ACTIONS" in environment:
        # A runner's disk is too small for the intermediate files of all targets.
        shutil.rmtree(folder / "build")
    return folder / "ottla"
