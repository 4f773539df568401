"""Debezium's PostgreSQL connector in a Connect worker: a snapshot, then every change of each row in order."""

import json
import os
import shutil
import signal
import subprocess
from pathlib import Path

import connect
import shop
from engine import kill, retry, same
from support.ports import reserve_port

import packages

VERSION = "3.7.1.Final"
SOURCE = f"io.debezium:debezium-connector-postgres {VERSION} in connect-runtime {connect.VERSION} (Maven), PostgreSQL 15 (Debian)"
POSTGRES = Path("/usr/lib/postgresql/15/bin")
COLUMNS = ["id", "customer", "city", "item", "cents"]


def install():
    connect.install()
    if not (POSTGRES / "postgres").exists():
        packages.sh("apt-get", "update", "-qq")
        packages.sh("apt-get", "install", "-y", "--no-install-recommends", "postgresql-15")
    return packages.jars(f"debezium-{VERSION}", f"io.debezium:debezium-connector-postgres:{VERSION}")


class Database:
    """A PostgreSQL of its own with logical decoding, in the folder of the case. It refuses to run as root."""

    def __init__(self, r):
        self.port, data = reserve_port(), r.folder / "postgres"
        data.mkdir()
        as_user = []
        if os.geteuid() == 0:
            shutil.chown(data, "postgres", "postgres")
            as_user = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"]
        subprocess.run(
            [*as_user, POSTGRES / "initdb", "-D", data, "-U", "judge", "-E", "UTF8", "--locale=C.UTF-8", "-A", "trust", "--no-sync"],
            check=True,
            stdout=subprocess.DEVNULL,
            cwd=data,
        )
        settings = {"listen_addresses": "127.0.0.1", "unix_socket_directories": data, "wal_level": "logical", "fsync": "off", "shared_buffers": "32MB"}
        r.start(
            "postgres",
            *as_user,
            POSTGRES / "postgres",
            "-D",
            data,
            "-p",
            self.port,
            *(f"--{k}={v}" for k, v in settings.items()),
            cwd=data,
            end_with=signal.SIGINT,
        )
        retry(lambda: self.sql("SELECT 1"), 30)

    def sql(self, text):
        done = subprocess.run(
            [POSTGRES / "psql", "-h", "127.0.0.1", "-p", str(self.port), "-U", "judge", "-d", "postgres", "-qAt", "-v", "ON_ERROR_STOP=1"],
            input=text,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0, done.stderr.strip()
        return done.stdout.strip()


def literal(x):
    return str(x) if isinstance(x, int) else "'" + x.replace("'", "''") + "'"


class Table:
    """Orders in the database, and what Debezium has to say of each row."""

    def __init__(self, r, db, n):
        self.r, self.db, self.rows, self.events, self.changes = r, db, {}, {}, 0
        self.fresh = (dict(zip(COLUMNS, (o["order"], o["customer"], o["city"], o["item"], o["cents"]), strict=False)) for o in shop.orders(r.random, 1_000_000))
        db.sql("CREATE TABLE orders (id int PRIMARY KEY, customer text, city text, item text, cents int)")
        db.sql("".join(self.insert("r") for _ in range(n)))

    def note(self, op, id, row):
        self.events.setdefault(id, []).append([op, row])
        self.changes += 1

    def insert(self, op="c"):
        row = next(self.fresh)
        self.rows[row["id"]] = row
        self.note(op, row["id"], row)
        return f"INSERT INTO orders VALUES ({', '.join(map(literal, row.values()))});\n"

    def update(self, id):
        row = self.rows[id] = self.rows[id] | {"cents": self.rows[id]["cents"] + 1, "city": self.r.random.choice(shop.CITIES)}
        self.note("u", id, row)
        return f"UPDATE orders SET cents = {row['cents']}, city = {literal(row['city'])} WHERE id = {id};\n"

    def delete(self, id):
        del self.rows[id]
        self.note("d", id, None)
        return f"DELETE FROM orders WHERE id = {id};\n"

    def trade(self, transactions):
        """Each of 1 to 6 changes; a few rows are changed again and again, also within a transaction."""
        text = ""
        for _ in range(transactions):
            text += "BEGIN;\n"
            for _ in range(self.r.random.randrange(1, 7)):
                what, id = self.r.random.random(), self.r.random.choice([min(self.rows), max(self.rows), *self.r.random.sample(sorted(self.rows), 3)])
                text += self.insert() if what < 0.3 else self.delete(id) if what < 0.45 and len(self.rows) > 10 else self.update(id)
            text += "COMMIT;\n"
        self.db.sql(text)


def arrived(r, topic, once=False):
    """{row: its events in order}. An event that comes again after a crash is left out, unless each has to come once."""
    got, seen, gone = {}, set(), {}
    for m in r.read(topic, committed=once):
        id = json.loads(m.key())["id"]
        if m.value() is None:
            assert gone.pop(id, False), f"row {id}: a tombstone without a delete before it"
            continue
        e = json.loads(m.value())
        mark = (id, e["op"], e["source"]["lsn"])
        if once or mark not in seen:
            got.setdefault(id, []).append([e["op"], e["after"]])
        seen.add(mark)
        gone[id] = e["op"] == "d"
    assert not any(gone.values()), "a delete without its tombstone"
    return got


def follow(r, n, **worker):
    """A table with n rows and a connector that follows it; returns when the snapshot is in the topic."""
    db = Database(r)
    table, prefix = Table(r, db, n), r.name("shop")
    plugins = r.folder / "plugins"  # the jars of one plugin lie in a folder of their own below it
    plugins.mkdir()
    (plugins / "debezium").symlink_to(install())
    w = connect.Worker(r, r.name("connect"), **{"plugin.path": plugins}, **worker)
    table.topic = f"{prefix}.public.orders"
    w.connector(
        "orders",
        **{
            "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
            "plugin.name": "pgoutput",
            "topic.prefix": prefix,
            "database.hostname": "127.0.0.1",
            "database.port": db.port,
            "database.user": "judge",
            "database.password": "-",
            "database.dbname": "postgres",
            "table.include.list": "public.orders",
            "publication.autocreate.mode": "filtered",
            "slot.name": "judge",
            "key.converter": "org.apache.kafka.connect.json.JsonConverter",
            "key.converter.schemas.enable": "false",
            "value.converter": "org.apache.kafka.connect.json.JsonConverter",
            "value.converter.schemas.enable": "false",
            "topic.creation.default.partitions": 4,
            "topic.creation.default.replication.factor": 1,
            **({"exactly.once.support": "required"} if worker else {}),
        },
    )
    check(r, table)
    return table, w


def check(r, table, once=False):
    def complete():
        got = arrived(r, table.topic, once)
        same(sorted(got.items()), sorted(table.events.items()), "rows")

    retry(complete, 60)


def snapshot_inserts_updates_deletes(r):
    """All rows that were there, then each change, per row in the order of the database."""
    table, _ = follow(r, 3000)
    table.trade(1500)
    check(r, table)
    return f"{table.changes} events of {len(table.events)} rows"


def assert_streaming(w: connect.Worker) -> None:
    """Until its stored offset is past the snapshot, a restarted connector takes a new one and omits the changes between."""
    offsets = [entry["offset"] for entry in w.ask("GET", "orders", "offsets")["offsets"]]
    assert offsets and all(offset.get("snapshot_completed", True) for offset in offsets), f"the stored offsets are {offsets}"


def killed_in_the_middle(r, once=False, **worker):
    """The worker is killed while rows change and started again: nothing lost, per row in order."""
    table, w = follow(r, 500, **worker)
    for _ in range(5):
        table.trade(100)
    retry(lambda: assert_streaming(w), 60)
    kill(w.process)
    table.trade(500)
    w.start()
    w.running("orders")
    table.trade(100)
    check(r, table, once)
    return f"{table.changes} events, {len(r.read(table.topic))} records"


def killed_exactly_once(r):
    """The same in transactions: nothing twice either."""
    return killed_in_the_middle(r, once=True, **{"exactly.once.source.support": "enabled", "producer.transaction.timeout.ms": 5000})


CASES = [snapshot_inserts_updates_deletes, killed_in_the_middle, killed_exactly_once]
