"""TLS certificates for any host names, made with `openssl`. Tests of `ottla cert dev` run that command themselves."""
import ipaddress
import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple


class Certificate(NamedTuple):
    """The PEM files `NAME.crt`, `NAME.key` and `NAME.pem`."""

    certificate: Path
    key: Path
    #: The key and the certificate, for `ssl.keystore.location`.
    key_store: Path


def make_authority(folder: Path) -> Certificate:
    return _make(folder, "ca", ["-addext", "basicConstraints=critical,CA:TRUE", "-addext", "keyUsage=keyCertSign"], rsa=False)


def make_certificate(folder: Path, name: str, hosts: Iterable[str], authority: Certificate | None = None, *, rsa: bool = False) -> Certificate:
    """A certificate with the common name `name`, for host names and IP addresses. Without an authority it is self-signed."""
    # rustls rejects a server's certificate that is a CA, which is openssl's default.
    options = ["-addext", "basicConstraints=critical,CA:FALSE", "-addext", f"subjectAltName={','.join(map(_alternative_name, hosts))}"]
    if authority:
        options += ["-CA", str(authority.certificate), "-CAkey", str(authority.key)]
    return _make(folder, name, options, rsa=rsa)


def _alternative_name(host: str) -> str:
    try:
        return f"IP:{ipaddress.ip_address(host)}"
    except ValueError:
        return f"DNS:{host}"


def _make(folder: Path, name: str, options: list[str], *, rsa: bool) -> Certificate:
    made = Certificate(folder / f"{name}.crt", folder / f"{name}.key", folder / f"{name}.pem")
    key = ["rsa:2048"] if rsa else ["ec", "-pkeyopt", "ec_paramgen_curve:P-256"]
    command = ["openssl", "req", "-x509", "-nodes", "-days", "365", "-newkey", *key, "-subj", f"/CN={name}", *options]
    done = subprocess.run([*command, "-keyout", made.key, "-out", made.certificate], capture_output=True, text=True, check=False)
    if done.returncode:
        raise subprocess.SubprocessError(f"openssl could not make {made.certificate}: {done.stderr}")
    made.key_store.write_text(made.key.read_text() + made.certificate.read_text())
    return made
