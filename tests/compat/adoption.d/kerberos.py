"""Logins with the tickets of a real KDC."""
import contextlib
import os
import signal
import socket
import subprocess
import time
from struct import pack
from unittest import mock

from fixture import AUTHORIZER, CACHE, TIMEOUT, case, command, go_client, java_client, options, until
from kdc import ENCRYPTION_TYPES, Realm
from support.ports import reserve_port

from broker import Kafka

SERVICE = "kafka/localhost"
CLIENT = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "GSSAPI", "sasl.kerberos.service.name": "kafka"}
LISTENER = {"listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT", "inter.broker.listener.name": "PLAINTEXT"}


def start_realm(run, **settings):
    """The brokers get their keytab from a JAAS file, as in Kafka's documentation."""
    realm = run.enter_context(Realm(run.folder, **settings))
    realm.add(SERVICE)
    realm.add("ann")
    jaas = run.folder / "jaas.conf"
    jaas.write_text(f"KafkaServer {{ {realm.jaas(SERVICE)} }};\n")
    java = {"KAFKA_OPTS": f"-Djava.security.auth.login.config={jaas}", "JAVA_TOOL_OPTIONS": f"-Djava.security.krb5.conf={realm.config}"}
    run.enter_context(mock.patch.dict(os.environ, realm.environment | java))
    realm.log_in("ann")
    return realm


def start_broker(run):
    port, run.login = reserve_port(), CLIENT
    settings = {"advertised.listeners": f"PLAINTEXT://localhost:{port}", "super.users": "User:ann", "connections.max.reauth.ms": 3000}
    return run.single(LISTENER | AUTHORIZER | settings, port=port)


@case(quick=True)
def clients(run):
    realm = start_realm(run)
    start_broker(run)
    kcat = ["kcat", "-b", run.bootstrap, *options(CLIENT | {"sasl.kerberos.min.time.before.relogin": 0, "broker.address.family": "v4"})]
    for topic in ENCRYPTION_TYPES[:1] if run.is_quick else ENCRYPTION_TYPES:
        run.cli("topic", "create", topic)
        realm.rotate(SERVICE, topic)
        # This uses the cached ticket, which has the old key.
        run.cli("produce", topic, stdin="ottla\n")
        realm.log_in("ann")
        command(*kcat, "-P", "-t", topic, stdin="kcat\n")
        assert f"{topic}, {topic}" in command("klist", "-e").partition(SERVICE)[2]
        for version in (0, 1):
            command(go_client(), "kerberos", run.bootstrap, topic, version, realm.keytab("ann"))
        settings = CLIENT | {"sasl.jaas.config": realm.jaas("ann")}
        command(*java_client(), "reauthenticate", run.bootstrap, topic, *(f"{key}={value}" for key, value in settings.items()))
        assert set(command(*kcat, "-C", "-e", "-t", topic).split()) == {"ottla", "kcat", "sarama", "java"}
    realm.add("bob")
    (run.folder / "jaas.conf").write_text(f"KafkaClient {{ {realm.jaas('bob')} }};")
    assert "AUTHORIZATION_FAILED" in run.cli("topic", "create", "of-bob", fails=True)
    assert "User:bob" in run.logs()


def frame(connection):
    return connection.recv(int.from_bytes(connection.recv(4, socket.MSG_WAITALL), "big"), socket.MSG_WAITALL)


def send(connection, message):
    connection.sendall(pack(">i", len(message)) + message)


def record_login(run, service="kafka"):
    """The SaslHandshake and SaslAuthenticate requests of a command, which reach no broker."""
    with socket.create_server(("127.0.0.1", 0)) as server, contextlib.ExitStack() as cleanup:
        server.settimeout(TIMEOUT)
        words = [run.binary, "topic", "list", "-b", f"localhost:{server.getsockname()[1]}", *options(CLIENT | {"sasl.kerberos.service.name": service})]
        cleanup.callback(cleanup.enter_context(subprocess.Popen(words, stderr=subprocess.DEVNULL)).kill)
        connection = cleanup.enter_context(server.accept()[0])
        handshake = frame(connection)
        send(connection, pack(">ihi", 0, 0, 0))
        return handshake, frame(connection)


@case(quick=False)
def invalid_tickets(run):
    realm = start_realm(run, clock_skew=5)
    broker = start_broker(run)

    def error_of(handshake, token):
        with socket.create_connection(("127.0.0.1", broker.port)) as connection:
            for request in (handshake, token):
                send(connection, request)
                response = frame(connection)
            return int.from_bytes(response[4:6], "big") if response else "closed"

    def expect(login, error, cause):
        assert error_of(*login) == error, cause
        until(f"`{cause}` in the log", lambda: cause in run.logs())

    handshake, token = record_login(run)
    expect((handshake, token[:-1] + bytes([token[-1] ^ 1])), 58, "integrity check failed")
    assert error_of(handshake, token) == 0
    expect((handshake, token), "closed", "replay")
    realm.add("other/localhost")
    expect(record_login(run, "other"), 58, "other/localhost")
    realm.admin("modprinc", "-maxlife", "2s", SERVICE)
    realm.log_in("ann")
    login, expiry = record_login(run), time.time() + 2 + 5 + 1
    until("the ticket's expiry", lambda: time.time() > expiry)
    expect(login, 58, "Ticket expired")


@case(quick=False)
def mirror_of_kafka(run):
    realm, lifetime = start_realm(run, clock_skew=5), 20
    realm.add("mirror", "-maxlife", f"{lifetime}s")
    kafka = Kafka(CACHE, run.folder / "kafka", LISTENER | {
        "listener.name.plaintext.gssapi.sasl.jaas.config": realm.jaas(SERVICE), "sasl.kerberos.service.name": "kafka",
        "connections.max.reauth.ms": 4000, "unclean.leader.election.enable": "true"})
    with (kafka.directory / "server.properties").open("a") as file:
        file.write(f"advertised.listeners=PLAINTEXT://localhost:{kafka.port}\n")
    run.enter_context(kafka)
    source = CLIENT | {"bootstrap.servers": f"localhost:{kafka.port}"}
    with_keytab = source | {"sasl.kerberos.keytab": "mirror.keytab", "sasl.kerberos.principal": "mirror"}
    (run.folder / "old.properties").write_text("".join(f"{key}={value}\n" for key, value in with_keytab.items()))
    command(run.binary, "topic", "create", "orders:3", *options(source))
    run.single({"ottla.mirror.config.dir": run.folder})
    assert "the source's unclean.leader.election.enable" in run.cli("mirror", "check", "old", fails=None)
    run.cli("mirror", "create", "old")
    written = []

    def copy_one():
        written.append(str(len(written)))
        command(run.binary, "produce", "orders", *options(source), stdin=f"{written[-1]}\n")
        until("the copy", lambda: sorted(run.cli("consume", "orders", "--exit-at-end").split()) == sorted(written))

    end = time.time() + 3 * lifetime
    until("three ticket lifetimes", lambda: copy_one() or time.time() > end)
    realm.__exit__()
    until("the mirror to report the KDC", lambda: "Kerberos ticket" in run.cli("mirror", "status", "old", fails=None))
    realm.__enter__()
    copy_one()


@case(quick=True)
def files_as_java_reads_them(run):
    realm = start_realm(run)
    for principal in ("other/localhost", SERVICE):
        realm.admin("addprinc" if principal != SERVICE else "cpw", "-pw", principal, principal)
        realm.admin("cpw", "-pw", "second", principal)
    # As for an Active Directory account: the right keys, under another version number.
    realm.keytab(SERVICE).unlink()
    entries = "".join(f"addent -password -p {name}@EXAMPLE.COM -k 1 -e {ENCRYPTION_TYPES[0]}\nsecond\n" for name in ("other/localhost", SERVICE))
    command("ktutil", stdin=f"{entries}wkt {realm.keytab(SERVICE)}\n")
    # Only Java's property names the realm's file.
    del os.environ["KRB5_CONFIG"]
    broker = start_broker(run)
    run.cli("topic", "create", "orders")
    as_other = options(CLIENT | {"sasl.kerberos.service.name": "other"})
    assert "AUTHENTICATION_FAILED" in command(run.binary, "topic", "list", "-b", run.bootstrap, *as_other, fails=True)

    by_address = [run.binary, "topic", "list", "-b", f"127.0.0.1:{broker.port}", *options(CLIENT)]
    assert "client.dns.lookup" in command(*by_address, fails=True)
    assert "orders" in command(*by_address, "-X", "client.dns.lookup=resolve_canonical_bootstrap_servers_only")


def start_broker_with_a_password(run):
    """The commands of `run` then work while Kerberos does not."""
    port, run.login = reserve_port(), {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.username": "a", "sasl.password": "a"}
    run.single(LISTENER | {"advertised.listeners": f"PLAINTEXT://localhost:{port}", "connections.max.reauth.ms": 1000,
                           "sasl.enabled.mechanisms": "GSSAPI,PLAIN",
                           "listener.name.plaintext.plain.sasl.jaas.config": 'PlainLoginModule required user_a="a";'}, port=port)


@case(quick=True)
def health_shows_why_logins_fail(run):
    realm = start_realm(run)
    cache = run.folder / "replays"
    os.environ["KRB5RCACHEDIR"] = str(cache)
    start_broker_with_a_password(run)
    log_in = [run.binary, "topic", "list", "-b", run.bootstrap, *options(CLIENT)]

    def fails_until(fix, cause):
        command(*log_in, fails=True)
        until(f"health to report: {cause}", lambda: cause in run.cli("cluster", "health", fails=None))
        fix()
        command(*log_in)
        until("health to recover", lambda: "Kerberos" not in run.cli("cluster", "health", fails=None))

    fails_until(cache.mkdir, "cannot write the replay cache")
    keytab = realm.keytab(SERVICE)
    good = keytab.read_bytes()
    # `ktadd` has made version 2: first only the key is wrong, then also its version, then its type.
    for version, encryption in ((2, ENCRYPTION_TYPES[0]), (9, ENCRYPTION_TYPES[0]), (2, ENCRYPTION_TYPES[1])):
        keytab.unlink()
        command("ktutil", stdin=f"addent -password -p {SERVICE}@EXAMPLE.COM -k {version} -e {encryption}\nwrong\nwkt {keytab}\n")
        fails_until(lambda: keytab.write_bytes(good), "no key in the keytab")

    broken = run.folder / "broken.conf"
    broken.write_text("[libdefaults\n")
    settings = run.folder / "check.properties"
    settings.write_text(f"log.dirs={run.folder}/unused\nlisteners=SASL_PLAINTEXT://localhost:0\nsecurity.inter.broker.protocol=SASL_PLAINTEXT\n")
    with mock.patch.dict(os.environ, KRB5_CONFIG=str(broken)):
        for words in (log_in, [run.binary, "config", "check", settings]):
            output = command(*words, fails=True)
            assert f"cannot use the Kerberos configuration {broken}" in output and "cannot use the keytab" not in output, output


@case(quick=True)
def outages_name_their_cause(run):
    realm = start_realm(run)
    start_broker_with_a_password(run)
    run.cli("produce", "orders", stdin="first\n")
    output = run.folder / "consume.txt"
    with output.open("w") as file:
        consumer = subprocess.Popen([run.binary, "consume", "orders", "-o", "start", "-b", run.bootstrap, *options(CLIENT)], stdout=file, stderr=file)
    run.callback(consumer.wait)
    run.callback(consumer.kill)
    until("the first record", lambda: "first" in output.read_text())
    command("kdestroy")
    until("the consumer to report its ticket", lambda: "run `kinit`" in output.read_text())
    realm.log_in("ann")
    run.cli("produce", "orders", stdin="second\n")
    until("the consumer to resume", lambda: "second" in output.read_text())

    realm.keytab(SERVICE).rename(run.folder / "moved")
    until("health to report the keytab", lambda: "cannot use the keytab" in run.cli("cluster", "health", fails=None))
    (run.folder / "moved").rename(realm.keytab(SERVICE))
    until("health to recover", lambda: "keytab" not in run.cli("cluster", "health"))

    realm.log_in("ann")
    realm.kdc.send_signal(signal.SIGSTOP)
    run.callback(realm.kdc.send_signal, signal.SIGCONT)
    for words in (["topic", "list"], ["doctor"]):
        assert "the KDC does not respond" in command(run.binary, *words, "-b", run.bootstrap, "--timeout", "2s", *options(CLIENT), fails=True)
