//! Disaster recovery tests: clusters of real processes lose disks, their majority or their addresses.
//!
//! The tests follow the operator procedures in `docs/clusters.md`.

use std::cell::Cell;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::net::TcpSocket;

mod backup_elections;
mod combined_faults;
mod damaged_logs;
mod differing_replicas;
mod last_copy;
mod missed_removals;
mod missing_segments;
mod old_copies;
mod open_transactions;
mod pending_replay;
mod rebuilds;
mod repairs;
mod returning_disks;
mod unclean_elections;

const TIMEOUT: Duration = Duration::from_secs(90);
const ALL: [usize; 3] = [0, 1, 2];

/// Nodes 0 to 2, each with the log directories `a` and `b`.
struct Cluster {
    nodes: [Option<Child>; 3],
    addresses: Vec<String>,
    /// Bound but not listening, so that no other test gets a port while its node is down.
    reserved: Vec<TcpSocket>,
    root: TempDir,
    next_sequence: Cell<u64>,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.kill(&ALL);
        self.root.disable_cleanup(std::thread::panicking());
    }
}

impl Cluster {
    fn stopped() -> Self {
        let mut cluster = Self {
            nodes: [None, None, None],
            addresses: Vec::new(),
            reserved: Vec::new(),
            root: TempDir::new().unwrap(),
            next_sequence: Cell::new(0),
        };
        cluster.assign_addresses();
        cluster
    }

    /// Topic `t` has two partitions with three replicas, and the record `first`.
    fn new() -> Self {
        let mut cluster = Self::stopped();
        cluster.start(&ALL);
        cluster.await_success("topic create t:2:3");
        cluster.produce_to_all("first");
        cluster
    }

    fn path(&self, name: impl AsRef<str>) -> PathBuf {
        self.root.path().join(name.as_ref())
    }

    fn assign_addresses(&mut self) {
        let sockets = [(); 6].map(|()| {
            let socket = TcpSocket::new_v4().unwrap();
            socket.set_reuseaddr(true).unwrap();
            socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
            socket
        });
        self.addresses =
            sockets.iter().map(|socket| socket.local_addr().unwrap().to_string()).collect();
        // Only Linux lets a node listen on a port that is reserved like this.
        self.reserved.extend(sockets.into_iter().filter(|_| cfg!(target_os = "linux")));
        let (clients, controllers) = self.addresses.split_at(3);
        for id in ALL {
            let lines = [
                format!("node.id={id}\nlog.dirs={id}/a,{id}/b"),
                format!("listeners=PLAINTEXT://{},CONTROLLER://{}", clients[id], controllers[id]),
                format!("controller.quorum.bootstrap.servers={}", controllers.join(",")),
                "controller.listener.names=CONTROLLER\nottla.http.listener=".to_owned(),
                "offsets.topic.num.partitions=1".to_owned(),
                // These tests change the voters by hand.
                "ottla.balance=off".to_owned(),
                "ottla.balance.disk.percent=100".to_owned(),
            ];
            fs::write(self.path(format!("{id}.properties")), lines.join("\n")).unwrap();
        }
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
        command
            .args(line.split(' '))
            .env_clear()
            .current_dir(self.root.path())
            .stdin(Stdio::piped());
        command
    }

    fn spawn(&mut self, ids: &[usize]) {
        for &id in ids {
            let log =
                File::options().create(true).append(true).open(self.path(format!("{id}.log")));
            let ready = File::create(self.path(format!("{id}.ready"))).unwrap();
            let mut serve = self.command(&format!("serve -c {id}.properties --exit-with-parent"));
            self.nodes[id] = Some(serve.stdout(ready).stderr(log.unwrap()).spawn().unwrap());
        }
    }

    fn start(&mut self, ids: &[usize]) {
        self.spawn(ids);
        for id in ids {
            self.await_text(&format!("{id}.ready"), "bootstrap");
        }
    }

    fn kill(&mut self, ids: &[usize]) {
        for mut child in ids.iter().filter_map(|id| self.nodes[*id].take()) {
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }

    /// Whether the command succeeded, and all that it printed.
    fn run(&self, line: &str, input: &str) -> (bool, String) {
        let running = self.nodes.iter().position(Option::is_some).unwrap_or(0);
        let mut command = self.command(line);
        command.env("OTTLA_BOOTSTRAP_SERVERS", &self.addresses[running]);
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        let output = child.wait_with_output().unwrap();
        (
            output.status.success(),
            String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
        )
    }

    fn poll(&self, what: &str, check: impl Fn() -> (bool, String)) -> String {
        let started = Instant::now();
        loop {
            let (is_done, text) = check();
            if is_done {
                return text;
            }
            assert!(started.elapsed() < TIMEOUT, "{what}: {text}\nlogs are in {:?}", self.root);
            // Paces a poll of the cluster.
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    fn await_text(&self, file: &str, wanted: &str) {
        self.poll(file, || {
            let bytes = fs::read(self.path(file)).unwrap_or_default();
            (String::from_utf8_lossy(&bytes).contains(wanted), format!("lacks {wanted}"))
        });
    }

    fn await_success(&self, line: &str) -> String {
        self.poll(line, || self.run(line, ""))
    }

    fn await_output(&self, line: &str, wanted: &str) {
        self.poll(line, || {
            let (_, text) = self.run(line, "");
            (text.contains(wanted), text)
        });
    }

    /// The next value for partition 0 of a topic: `@topic/partition/sequence/name`, padded with dots.
    fn payload(&self, topic: &str, name: &str) -> String {
        let sequence = self.next_sequence.replace(self.next_sequence.get() + 1);
        format!("@{topic}/0/{sequence:08}/{name:.<8}")
    }

    fn produce(&self, value: &str) {
        let (is_done, text) = self.run("produce t -p 0", &self.payload("t", value));
        assert!(is_done, "{text}");
    }

    /// Returns once all three replicas vote and have the record.
    fn produce_to_all(&self, value: &str) {
        self.await_success("topic set t min.insync.replicas=3");
        self.await_success("cluster health");
        self.produce(value);
        self.await_success("topic set t min.insync.replicas=1");
    }

    /// The names of the records in `t`. Checks each record's topic, partition and order.
    fn records(&self) -> String {
        let mut names = String::new();
        let mut previous = None;
        for line in self.await_success(r"consume t -e -f %t:%p:%v\n").lines() {
            let fields = line.strip_prefix("t:0:@t/0/").and_then(|rest| rest.split_once('/'));
            let (sequence, name) = fields.unwrap_or_else(|| panic!("not a record of t-0: {line}"));
            let sequence = Some(sequence.parse::<u64>().unwrap());
            assert!(previous < sequence, "duplicated or out of order: {line}");
            previous = sequence;
            names.push_str(name.trim_end_matches('.'));
            names.push(' ');
        }
        names
    }

    fn replace_disk(&mut self, id: usize, dir: &str) {
        self.kill(&[id]);
        fs::remove_dir_all(self.path(format!("{id}/{dir}"))).unwrap();
        self.start(&[id]);
    }
}

#[test]
fn replaced_disks_get_their_votes_back_unless_an_operator_removed_them() {
    let mut cluster = Cluster::new();
    let meta = |cluster: &Cluster| fs::read(cluster.path("0/b/meta.properties")).unwrap();
    let before = meta(&cluster);
    for (id, dir) in [(2, ""), (1, "a"), (0, "b"), (2, "")] {
        cluster.replace_disk(id, dir);
        cluster.produce_to_all(&id.to_string());
    }
    assert_ne!(meta(&cluster), before, "a new disk has a new directory id");
    cluster.await_success("cluster quorum remove 2 --yes");
    cluster.replace_disk(2, "");
    cluster.produce_to_all("last");
    cluster.await_output("cluster quorum --format tsv", "2\tobserver");
    assert_eq!(cluster.records(), "first 2 1 0 2 last ");
}

#[test]
fn a_survivor_recovers_the_cluster_and_the_lost_nodes_rejoin() {
    const RECOVER: &str = "cluster recover -c 0.properties";
    let mut cluster = Cluster::new();
    cluster.await_success("group seek g --topic t --to end --yes");
    cluster.poll("the offsets on node 0", || {
        let log = |dir| cluster.path(format!("0/{dir}/__consumer_offsets-0/{:020}.log", 0));
        (
            ["a", "b"].iter().any(|dir| log(dir).metadata().is_ok_and(|file| file.len() > 0)),
            String::new(),
        )
    });
    cluster.await_output(RECOVER, "stop this node first");
    cluster.kill(&[0]);
    cluster.await_output(&format!("{RECOVER} --yes"), "CONTROLLERS_RUNNING");
    cluster.produce("lost");
    cluster.await_success("topic create lost:1:2");
    cluster.kill(&[1, 2]);

    let identity = fs::read(cluster.path("0/a/ottla-quorum.json")).unwrap();
    cluster.await_output(
        &format!("{RECOVER} --dry-run --format tsv"),
        "t\t0\tcontinues from node 0\trecords from offset 1 on",
    );
    cluster.await_output(RECOVER, "CONSENT_NEEDED");
    cluster.await_output(&format!("{RECOVER} --yes --lost 7"), "node 7 is not another node");
    assert_eq!(fs::read(cluster.path("0/a/ottla-quorum.json")).unwrap(), identity);
    let report = cluster.await_success(&format!("{RECOVER} --yes"));
    assert!(report.contains("votes back automatically; if balancing is off"), "{report}");
    cluster.start(&[0]);
    cluster.produce("second");
    cluster.await_output("group lag g --by partition --format tsv", "g\tt\t0\t-\t1\t");

    // The former majority runs again while the survivor is down, and stops when it meets the survivor.
    cluster.kill(&[0]);
    cluster.start(&[1, 2]);
    cluster.produce("diverged");
    cluster.kill(&[2]);
    cluster.await_output("partition elect t --unclean --yes", "ottla cluster recover");
    cluster.start(&[0]);
    cluster.await_text("1.log", "start this node again");
    cluster.kill(&[1]);
    cluster.start(&[1, 2]);
    cluster.await_output("cluster health", "the metadata has only 1 voter");
    cluster.await_success("cluster quorum add 1");
    cluster.await_success("cluster quorum add 2");
    cluster.produce_to_all("third");
    cluster.replace_disk(0, "");
    cluster.produce_to_all("fourth");
    assert_eq!(cluster.records(), "first second third fourth ");
    assert!(!cluster.await_success("topic list").contains("lost"));
}

#[test]
fn a_recovery_that_is_rehearsed_elsewhere_leaves_the_cluster_alone() {
    let mut cluster = Cluster::new();
    cluster.kill(&[2]);
    let production = cluster.addresses.clone();
    cluster.assign_addresses();
    cluster.addresses = production;
    cluster.await_success("cluster recover -c 2.properties --yes");
    cluster.start(&[2]);
    cluster.await_text("0.log", "recovery");
    cluster.await_text("0.log", "fenced");
    cluster.produce("second");
    assert_eq!(cluster.records(), "first second ");
}

#[test]
fn a_cluster_starts_after_all_addresses_changed() {
    let mut cluster = Cluster::new();
    cluster.kill(&ALL);
    cluster.assign_addresses();
    cluster.start(&ALL);
    cluster.produce_to_all("second");
    assert_eq!(cluster.records(), "first second ");
}

#[test]
fn a_requested_election_is_logged_with_its_reason() {
    let cluster = Cluster::new();
    cluster.poll("the reason in a broker's log", || {
        // One of these preferred replicas may be the leader already.
        for replicas in ["2,0,1", "1,2,0"] {
            cluster.await_success(&format!("partition move t:0 --to {replicas} --wait"));
            cluster.await_success("partition elect t");
        }
        let logs = ALL.map(|id| fs::read_to_string(cluster.path(format!("{id}.log"))).unwrap());
        let text = logs.concat();
        (text.contains("ElectLeaders request"), text)
    });
}

#[test]
fn a_broker_with_a_full_disk_gives_up_leadership_restarts_and_deletes() {
    let mut cluster = Cluster::new();
    cluster.await_success("topic create alone --assignment 2");
    assert!(cluster.run("produce alone", &cluster.payload("alone", "accepted")).0);
    cluster.await_success("partition move t:0 --to 2,0,1 --wait");
    cluster.await_success("partition elect t");
    cluster.await_success(&format!(
        "config set --broker 2 ottla.log.dir.min.free.bytes={}",
        1u64 << 60
    ));
    cluster.await_output("cluster health", "is full and refuses producers");
    cluster.produce("second");
    cluster.await_success("topic create new:6:2");
    assert!(!cluster.await_success("partition list --broker 2").contains("new"));
    // Reads work after a restart, although a majority of the disks is full.
    cluster.await_success(&format!(
        "config set --broker 1 ottla.log.dir.min.free.bytes={}",
        1u64 << 60
    ));
    cluster.kill(&ALL);
    cluster.start(&ALL);
    assert_eq!(cluster.records(), "first second ");
    cluster.await_success("config unset --broker 1 ottla.log.dir.min.free.bytes");
    assert!(!cluster.run("produce alone --timeout 1s", &cluster.payload("alone", "refused")).0);
    cluster.await_success("topic delete alone --yes");
    #[cfg(target_os = "linux")]
    cluster.poll("deleted files that are open keep their space", || {
        let open = fs::read_dir(format!("/proc/{}/fd", cluster.nodes[2].as_ref().unwrap().id()));
        let paths = open.unwrap().flatten().flat_map(|fd| fs::read_link(fd.path()));
        let paths = format!("{:?}", paths.collect::<Vec<_>>());
        (!paths.contains("alone-0"), paths)
    });
    cluster.await_success("config set --broker 2 ottla.log.dir.min.free.bytes=-1");
    cluster.produce_to_all("third");
    assert_eq!(cluster.records(), "first second third ");
}

#[test]
fn a_recreated_topic_keeps_its_records_after_a_crash() {
    let mut cluster = Cluster::new();
    // A clean stop records a commit point at which the first topic exists.
    let mut node = cluster.nodes[0].take().unwrap();
    kill_process(Pid::from_child(&node), Signal::TERM).unwrap();
    node.wait().unwrap();
    cluster.start(&[0]);
    cluster.await_success("topic delete t --yes");
    cluster.await_success("topic create t --assignment 0");
    cluster.produce("second");
    cluster.kill(&[0]);
    cluster.start(&[0]);
    assert_eq!(cluster.records(), "second ");
}
