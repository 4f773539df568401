"""Installs a Debian package in a copy of this machine, starts the service as systemd would, and removes the package.

    unshare --mount --net --pid --fork --kill-child --mount-proc python3 debian.py PACKAGE FOLDER

The copy is an overlay that ends with the namespaces in which this runs, as does the network, which has nothing but its loopback.
"""
import os, runpy, shutil, socket, subprocess, sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

package, folder = sys.argv[1], Path(sys.argv[2])
root = folder / "root"


def run(*command):
    subprocess.run([str(word) for word in command], check=True)


def inside(*command):
    done = subprocess.run(["chroot", root, *command], stdout=subprocess.PIPE, text=True, check=True)
    return done.stdout


run("mount", "-t", "tmpfs", "tmpfs", folder)
for part in ["above", "work", "root"]:
    (folder / part).mkdir()
run("mount", "-t", "overlay", "overlay", "-o", f"lowerdir=/,upperdir={folder}/above,workdir={folder}/work", root)
run("mount", "--rbind", "/dev", root / "dev")
run("mount", "-t", "proc", "proc", root / "proc")
run("ip", "link", "set", "lo", "up")

# Stands in for a systemd that is up, whose service is never ready: whoever waits for it waits for ever.
(root / "run/systemd/system").mkdir(parents=True, exist_ok=True)
systemctl = root / "usr/bin/systemctl"
systemctl.unlink(missing_ok=True)
systemctl.write_text("""#!/bin/sh
echo "$*" >>/systemctl.log
case "$*" in *--no-block*) ;; *" restart "* | *" start "*) sleep infinity ;; esac
""")
systemctl.chmod(0o755)
# Where containers are built no service may start, by this file.
(root / "usr/sbin/policy-rc.d").unlink(missing_ok=True)
shutil.copy(package, root / "ottla.deb")
inside("dpkg", "--install", "/ottla.deb")
said = (root / "systemctl.log").read_text()
assert "--no-block restart ottla.service" in said, said
unit = "/usr/lib/systemd/system/ottla.service"
inside("systemd-analyze", "verify", unit)
inside("ottla", "config", "check", "/etc/ottla/server.properties")

lines = (root / unit[1:]).read_text().splitlines()
service = dict(line.split("=", 1) for line in lines if "=" in line and not line.startswith("#"))
assert (service["Type"], service["LogsDirectory"]) == ("notify", "ottla")
manager = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
manager.settimeout(60)
manager.bind(str(root / "notify"))
(root / "notify").chmod(0o666)
user = service["User"]
environment = {"PATH": os.environ["PATH"], "NOTIFY_SOCKET": "/notify"}
server = subprocess.Popen(["chroot", f"--userspec={user}:{user}", root, *service["ExecStart"].split()], env=environment)
assert manager.recv(100) == b"READY=1"
inside("ottla", "topic", "create", "orders")
topics = inside("ottla", "topic", "list")
assert "orders" in topics, topics
complete = "source /usr/share/bash-completion/completions/ottla; COMP_LINE='ottla topic describe ord'; COMP_POINT=24; _ottla; echo $COMPREPLY"
assert inside("bash", "-c", complete).strip() == "orders"
server.terminate()
assert server.wait(60) == 0

assert "libgssapi-krb5-2" in inside("dpkg-query", "--show", "--showformat=${Depends}", "ottla")
with runpy.run_path(str(Path(__file__).parents[1] / "compat/kdc.py"))["Realm"](folder) as realm:
    for principal in ("kafka/localhost", "ann"):
        realm.add(principal)
        shutil.copyfile(realm.keytab(principal), root / "etc" / realm.keytab(principal).name)
    shutil.copyfile(realm.config, root / "etc/krb5.conf")
    (root / "etc/ottla/server.properties").write_text(f"""log.dirs=/var/lib/ottla
listeners=SASL_PLAINTEXT://localhost:9092
inter.broker.listener.name=SASL_PLAINTEXT
sasl.enabled.mechanisms=GSSAPI
listener.name.sasl_plaintext.gssapi.sasl.jaas.config={realm.jaas("kafka/localhost").replace(str(folder), "/etc")}
""")
    server = subprocess.Popen(server.args, env=environment)
    while manager.recv(100) != b"READY=1":
        pass
    inside("kinit", "-kt", "/etc/ann.keytab", "ann")
    assert "orders" in inside("ottla", "topic", "list", "-b", "localhost:9092", "-X", "security.protocol=SASL_PLAINTEXT",
                              "-X", "sasl.mechanism=GSSAPI", "-X", "sasl.kerberos.service.name=kafka")
    server.terminate()
    assert server.wait(60) == 0

inside("dpkg", "--purge", "ottla")
left = {str(path) for path in [root / "usr/bin/ottla", root / "etc/ottla", root / unit[1:]] if path.exists()}
assert not left, left
assert (root / "var/lib/ottla/orders-0").is_dir(), "records stay"
print("installed, served as its unit says, completes names, takes a Kerberos login, removed; the records stay")
