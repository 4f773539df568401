"""Installs what the engines need, once, into the cache: from Maven, PyPI and Debian, through their ordinary clients."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

CACHE = Path(os.environ.get("KIT_CACHE", Path.home() / ".cache" / "kafka-kit")).absolute() / "engines"


def sh(*cmd, cwd=None):
    subprocess.run(["nice", "-n", "10", *map(str, cmd)], cwd=cwd, check=True, stdin=subprocess.DEVNULL, stdout=sys.stderr)


def install(name, fill):
    """The folder `name` of the cache; fill(folder) is called unless an earlier call came to its end."""
    home = CACHE / name
    if not (home / ".done").exists():
        print(f"installing {name} (once)", file=sys.stderr, flush=True)
        shutil.rmtree(home, ignore_errors=True)
        home.mkdir(parents=True)
        fill(home)
        (home / ".done").touch()
    return home


def jars(name, *artifacts, alone=False):
    """Maven artifacts GROUP:NAME:VERSION and, unless alone, all that they need, in one folder."""

    def fill(home):
        wanted = "".join(
            "<dependency><groupId>{}</groupId><artifactId>{}</artifactId><version>{}</version></dependency>".format(*a.split(":")) for a in artifacts
        )
        (home / "pom.xml").write_text(
            "<project><modelVersion>4.0.0</modelVersion><groupId>judge</groupId><artifactId>engine</artifactId>"
            f"<version>1</version><packaging>pom</packaging><dependencies>{wanted}</dependencies></project>\n"
        )
        sh(
            "mvn",
            "-q",
            "-B",
            "dependency:copy-dependencies",
            f"-DoutputDirectory={home}",
            "-DincludeScope=runtime",
            f"-DexcludeTransitive={str(alone).lower()}",
            cwd=home,
        )

    return install(name, fill)


def venv(name, *packages):
    """A Python with these packages from PyPI."""

    def fill(home):
        sh(sys.executable, "-m", "venv", home)
        sh(home / "bin" / "pip", "-q", "install", *packages)

    return install(name, fill) / "bin" / "python"


def debian(package):
    """The files of a Debian package, unpacked and not installed: no service starts, nothing outside the cache changes."""

    def fill(home):
        sh("apt-get", "update", "-qq")
        sh("apt-get", "download", package, cwd=home)
        sh("dpkg-deb", "-x", next(home.glob("*.deb")), home)

    return install(package, fill)
