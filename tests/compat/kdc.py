"""A Kerberos realm in a folder, with Debian's krb5-kdc. Its KDC listens on loopback, and nothing uses DNS or /etc/krb5.conf."""
import os
import subprocess
from pathlib import Path

from support.ports import listens, reserve_port
from support.process import Process
from support.waiting import until

REALM = "EXAMPLE.COM"
ENCRYPTION_TYPES = ["aes256-cts-hmac-sha1-96", "aes128-cts-hmac-sha1-96", "aes256-cts-hmac-sha384-192", "aes128-cts-hmac-sha256-128"]


class Realm:
    def __init__(self, folder: Path, clock_skew: int = 300) -> None:
        self.port = reserve_port()
        self.folder, self.config, types = folder, folder / "krb5.conf", " ".join(ENCRYPTION_TYPES)
        self.config.write_text(f"""[libdefaults]
default_realm = {REALM}
dns_lookup_kdc = false
dns_lookup_realm = false
dns_canonicalize_hostname = false
qualify_shortname = ""
udp_preference_limit = 1
clockskew = {clock_skew}
permitted_enctypes = {types}
default_tgs_enctypes = {types}
[realms]
{REALM} = {{
  kdc = 127.0.0.1:{self.port}
  kdc_listen = 127.0.0.1:{self.port}
  kdc_tcp_listen = 127.0.0.1:{self.port}
  database_name = {folder}/principals
  key_stash_file = {folder}/stash
}}
""")
        self.environment = {"KRB5_CONFIG": str(self.config), "KRB5_KDC_PROFILE": "/dev/null",
                            "KRB5CCNAME": f"FILE:{folder}/tickets", "KRB5RCACHEDIR": str(folder)}
        self.run("/usr/sbin/kdb5_util", "create", "-s", "-P", "master-key")

    def run(self, *words: object) -> None:
        subprocess.run(list(map(str, words)), env=os.environ | self.environment, check=True, stdout=subprocess.DEVNULL)

    def admin(self, *words: object) -> None:
        self.run("/usr/sbin/kadmin.local", *words)

    def keytab(self, principal: str) -> Path:
        return self.folder / f"{principal.split('/')[0]}.keytab"

    def add(self, principal: str, *options: str) -> None:
        self.admin("addprinc", "-randkey", *options, principal)
        self.rotate(principal)

    def rotate(self, principal: str, encryption: str = ENCRYPTION_TYPES[0]) -> None:
        """Adds a new key to the principal's keytab. New tickets for it, and their session keys, have this type."""
        self.admin("ktadd", "-k", self.keytab(principal), "-e", f"{encryption}:normal", principal)
        self.admin("setstr", principal, "session_enctypes", encryption)

    def log_in(self, principal: str) -> None:
        self.run("kinit", "-kt", self.keytab(principal), principal)

    def jaas(self, principal: str) -> str:
        return ("com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true "
                f'keyTab="{self.keytab(principal)}" principal="{principal}@{REALM}";')

    def __enter__(self) -> Realm:
        self.kdc = Process(["/usr/sbin/krb5kdc", "-n"], os.devnull, os.environ | self.environment).start()
        until("the KDC", lambda: not self.kdc.is_running() or listens(self.port))
        if not self.kdc.is_running():
            raise RuntimeError("krb5kdc has exited")
        return self

    def __exit__(self, *_: object) -> None:
        self.kdc.stop()
