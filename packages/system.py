"""What a binary runs on, read from its first bytes, and the names that package managers have for it."""
import struct
import sys
from typing import NamedTuple

# What is built, and where that runs, as Python's `platform` tells it.
TARGETS = {
    "x86_64-unknown-linux-musl": ("Linux", "x86_64"),
    "aarch64-unknown-linux-musl": ("Linux", "aarch64"),
    "x86_64-apple-darwin": ("Darwin", "x86_64"),
    "aarch64-apple-darwin": ("Darwin", "arm64"),
}

ELF_MACHINES = {62: "x86_64", 183: "aarch64"}
MACH_MACHINES = {0x01000007: "x86_64", 0x0100000C: "arm64"}
# A program header that names the dynamic linker.
INTERPRETER = 3
# Load commands that name the oldest macOS, and where in them it stands: LC_VERSION_MIN_MACOSX, LC_BUILD_VERSION.
OLDEST_AT = {0x24: 8, 0x32: 12}
# Load commands stand behind the header, and are no longer than this.
HEAD_BYTES = 1 << 16


def oldest_macos(head: bytes) -> str:
    """The release that a program asks for at least, as wheels name it: from 11 on they know whole releases alone."""
    at = 32
    for _ in range(struct.unpack_from("<I", head, 16)[0]):
        command, size = struct.unpack_from("<II", head, at)
        if command in OLDEST_AT:
            _, minor, major = struct.unpack_from("<BBH", head, at + OLDEST_AT[command])
            return f"10_{minor}" if major == 10 else f"{major + (minor > 0)}_0"
        at += size
    sys.exit("a program for macOS does not say which release it needs")


class System(NamedTuple):
    kernel: str
    machine: str
    # Needs no library of the system; on macOS there is no such thing, and it does not matter.
    is_static: bool
    # The linker decides it; empty on Linux.
    macos: str = ""

    @classmethod
    def of(cls, file):
        with open(file, "rb") as binary:
            head = binary.read(HEAD_BYTES)
        if head[:5] == b"\x7fELF\x02":
            machine = ELF_MACHINES.get(*struct.unpack_from("<H", head, 18))
            (at,) = struct.unpack_from("<Q", head, 32)
            size, count = struct.unpack_from("<HH", head, 54)
            kinds = [struct.unpack_from("<I", head, at + size * index)[0] for index in range(count)]
            if machine:
                return cls("linux", machine, INTERPRETER not in kinds)
        elif head[:4] == b"\xcf\xfa\xed\xfe":
            machine = MACH_MACHINES.get(*struct.unpack_from("<I", head, 4))
            if machine:
                return cls("macos", machine, False, oldest_macos(head))
        sys.exit(f"{file} is no program for Linux or macOS on x86-64 or arm64")

    @property
    def name(self):
        return f"{self.kernel}-{self.machine}"

    @property
    def debian(self):
        """`None` for what Debian does not run."""
        return {"linux-x86_64": "amd64", "linux-aarch64": "arm64"}.get(self.name)

    @property
    def node(self):
        """`process.platform` and `process.arch`."""
        return f"{'darwin' if self.kernel == 'macos' else 'linux'}-{'x64' if self.machine == 'x86_64' else 'arm64'}"

    @property
    def wheel(self):
        """A binary that needs the system's libraries is for machines like this one only."""
        if self.kernel == "macos":
            return f"macosx_{self.macos}_{self.machine}"
        if self.is_static:
            return f"manylinux2014_{self.machine}.musllinux_1_1_{self.machine}"
        return f"linux_{self.machine}"
