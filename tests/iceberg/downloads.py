"""The large programs that only the steps run by hand need, installed once into the kit's cache."""

import os
import re
import sys
from pathlib import Path

import packages

ICEBERG = "1.12.0"
TRINO = "476"


def wheels(*pins: str) -> Path:
    """A folder for Python's path."""
    options = ["--quiet", "--no-compile", "--disable-pip-version-check", "--no-warn-conflicts"]
    return packages.install("-".join(pins), lambda home: packages.sh(sys.executable, "-m", "pip", "install", *options, "--target", home, *pins))


def artifact(coordinates: str, home: Path) -> None:
    packages.sh("mvn", "-q", "-B", "dependency:copy", f"-Dartifact={coordinates}", f"-DoutputDirectory={home}", cwd=home)


def rest_server() -> str:
    """The class path of RestServer.java."""
    core = f"org.apache.iceberg:iceberg-core:{ICEBERG}"
    hadoop = [f"org.apache.hadoop:hadoop-client-{part}:3.4.3" for part in ("api", "runtime")]
    jars = packages.jars(f"iceberg-rest-{ICEBERG}", core, "org.eclipse.jetty.ee10:jetty-ee10-servlet:12.1.12", "org.xerial:sqlite-jdbc:3.54.1.0", *hadoop)
    servlet = packages.install(f"iceberg-servlet-{ICEBERG}", lambda home: artifact(f"{core}:jar:tests", home))
    return f"{jars}/*:{servlet}/*"


def spark_jars() -> Path:
    names = ("iceberg-spark-runtime-4.1_2.13", "iceberg-aws-bundle")
    return packages.jars(f"iceberg-spark-{ICEBERG}", *(f"org.apache.iceberg:{name}:{ICEBERG}" for name in names), alone=True)


def trino() -> Path:
    """A folder with the server's `lib`, and `plugin` with the Iceberg connector alone."""

    def fill(home: Path) -> None:
        for name, kind, target in (("trino-server-core", "tar.gz", home), ("trino-iceberg", "zip", home / "plugin")):
            artifact(f"io.trino:{name}:{TRINO}:{kind}", home)
            archive = home / f"{name}-{TRINO}.{kind}"
            # shutil.unpack_archive would skip the jars whose shortened names contain "...".
            packages.sh(sys.executable, "-m", "zipfile" if kind == "zip" else "tarfile", "-e", archive, target)
            archive.unlink()
        (home / f"trino-server-core-{TRINO}/lib").rename(home / "lib")

    return packages.install(f"trino-{TRINO}", fill)


def java_for_trino() -> Path:
    for release in (Path(os.environ.get("JAVA_HOME", "/")) / "release", *Path("/usr/lib/jvm").glob("*/release")):
        if release.exists() and re.search(r'JAVA_VERSION="2[45]', release.read_text()):
            return release.parent / "bin/java"
    sys.exit("Trino needs Java 24 or 25. Install one, and set JAVA_HOME if it is not under /usr/lib/jvm")
