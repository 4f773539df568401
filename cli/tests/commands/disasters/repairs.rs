//! Tests that replicas repair each other, and the commands `cluster scrub` and `partition accept-loss`.

use super::*;

impl Cluster {
    pub(super) fn flip(&self, id: usize, base: u64) {
        use std::os::unix::fs::FileExt as _;
        File::options()
            .write(true)
            .open(self.segment(id, base))
            .unwrap()
            .write_all_at(b"y", 1_000)
            .unwrap();
    }

    pub(super) fn configure_store(&self) {
        let store = self.path("store");
        fs::create_dir(&store).unwrap();
        for id in ALL {
            let file = File::options().append(true).open(self.path(format!("{id}.properties")));
            let keys =
                "remote.log.storage.system.enable=true\nremote.log.manager.task.interval.ms=200";
            write!(file.unwrap(), "\n{keys}\nottla.remote.store=file://{}", store.display())
                .unwrap();
        }
    }

    fn restart_all(&mut self, meanwhile: impl FnOnce(&Self)) {
        ALL.into_iter().for_each(|id| self.stop(id));
        meanwhile(self);
        self.start(&ALL);
    }
}

#[test]
fn one_intact_copy_of_each_record_repairs_all_replicas() {
    let mut cluster = Cluster::with_segments("delete");
    let intact: Vec<_> = (0..3).map(|base| fs::read(cluster.segment(0, base)).unwrap()).collect();
    cluster.restart_all(|cluster| {
        for (id, base) in ALL.into_iter().zip(0..) {
            cluster.flip(id, base);
            let metadata = cluster.path(format!("{id}/a/__cluster_metadata-0/{:020}.log", 0));
            let mut bytes = fs::read(&metadata).unwrap();
            let at = bytes.len() * id / 3 + 70;
            bytes[at] ^= 1;
            fs::write(metadata, bytes).unwrap();
        }
        cluster.flip(1, 0);
        fs::remove_file(cluster.segment(0, 2)).unwrap();
        fs::remove_file(cluster.segment(2, 1)).unwrap();
    });
    assert_eq!(cluster.keys(), "abbc");
    cluster.await_success("cluster scrub");
    cluster.await_success("cluster health");
    for (id, base) in ALL.into_iter().flat_map(|id| (0..3).map(move |base| (id, base))) {
        assert!(
            fs::read(cluster.segment(id, base as u64)).unwrap() == intact[base],
            "{base} on {id}"
        );
    }
}

#[test]
fn a_record_without_an_intact_copy_fails_health_until_its_loss_is_accepted() {
    let mut cluster = Cluster::with_segments("delete");
    cluster.restart_all(|cluster| {
        cluster.flip(0, 1);
        cluster.flip(1, 1);
        fs::remove_file(cluster.segment(2, 1)).unwrap();
    });
    cluster.await_output("cluster health", "offset 1 of s-0 has no intact copy");
    assert!(!cluster.run("cluster scrub", "").0);
    cluster.await_output("consume s -e -f %k", "CORRUPT_MESSAGE");
    cluster.produce_segment("d");
    assert_eq!(cluster.await_success("consume s -e -o 2 -f %k"), "bcd");
    cluster.await_output("partition accept-loss s --dry-run --format tsv", "s\t0\t1\t1\tnone\n");
    let (is_done, text) = cluster.run("partition accept-loss s --yes", "");
    assert!(is_done, "{text}");
    cluster.restart_all(|_| {});
    cluster.await_success("cluster health");
    cluster.await_success("partition move s:0 --to 2 --wait");
    assert_eq!(cluster.await_success("consume s -e -f %o%k"), "0a2b3c4d");
}

#[test]
fn a_repair_that_keeps_failing_is_reported_until_it_succeeds() {
    let mut cluster = Cluster::with_segments("delete");
    // A running broker would still have the record in its tail cache.
    [2, 1, 0].into_iter().for_each(|id| cluster.stop(id));
    [0, 1].into_iter().for_each(|id| cluster.flip(id, 1));
    cluster.start(&[0, 1]);
    cluster.poll("the failing task", || {
        cluster.run("cluster scrub --timeout 2s", "");
        let (_, text) = cluster.run("cluster health", "");
        (text.contains("repair a replica") && text.contains("store does not respond"), text)
    });
    cluster.start(&[2]);
    cluster.poll("the repair", || {
        let (is_healthy, text) = cluster.run("cluster health", "");
        (is_healthy && !text.contains("repair a replica"), text)
    });
}

#[test]
fn a_loss_is_not_accepted_right_after_a_replica_has_crashed() {
    let mut cluster = Cluster::with_segments("delete");
    cluster.restart_all(|cluster| ALL.into_iter().for_each(|id| cluster.flip(id, 1)));
    assert!(!cluster.run("cluster scrub", "").0);
    cluster.await_output("cluster health", "offset 1 of s-0 has no intact copy");
    cluster.kill(&[2]);
    cluster.await_output("partition accept-loss s --yes", "may still have these records");
}

#[test]
fn compacted_replicas_lose_only_the_records_that_none_of_them_has() {
    let mut cluster = Cluster::new();
    cluster.await_success("topic create s:1:3 -c cleanup.policy=compact -c min.insync.replicas=3");
    cluster.await_success("cluster health");
    for key in "abcdefghijk".chars() {
        assert!(cluster.run("produce s -k = --compression none", &format!("{key}=value-{key}")).0);
    }
    // Each of h, i and j has one intact copy, and d has none.
    cluster.restart_all(|cluster| {
        for (id, keys) in ALL.into_iter().zip(["bcdhij", "defh", "cdeij"]) {
            keys.chars()
                .for_each(|key| flip_text(&cluster.segment(id, 0), &format!("value-{key}")));
        }
    });
    assert!(!cluster.run("cluster scrub", "").0);
    cluster.await_output("partition accept-loss s --dry-run --format tsv", "s\t0\t3\t3\tnone\n");
    cluster.await_success("partition accept-loss s --yes");
    cluster.await_success("cluster scrub");
    assert_eq!(cluster.keys(), "abcefghijk");
    // A replica may be rebuilt from the first one that accepted the loss, and then has other segments.
    cluster.poll("the same batches on all replicas", || {
        let segments = |id| (0..11).flat_map(|base| fs::read(cluster.segment(id, base))).collect();
        let logs = ALL.map(segments).map(|files: Vec<_>| files.concat());
        (logs[0] == logs[1] && logs[1] == logs[2], format!("{logs:?}"))
    });
}

#[test]
fn a_record_survives_that_a_majority_lost_before_it_was_known_to_be_synced() {
    let mut cluster = Cluster::new();
    cluster.await_success("topic create s --assignment 0,1,2 -c min.insync.replicas=3");
    cluster.await_success("cluster health");
    let produce = |line| assert!(cluster.run("produce s -k = --compression none", line).0);
    produce("a=first");
    // The disks of nodes 0 and 1 return to this state, in which nothing shows that there was more.
    let mut earlier = Vec::new();
    for id in [0, 1] {
        let folder = cluster.folder(id);
        for name in ["replica-journal", "replica-journal.tmp", "recovery-point-offset-checkpoint"] {
            let path = folder.with_file_name(name);
            earlier.push((fs::read(&path).unwrap_or_default(), path));
        }
        let zeroed = [fs::read(cluster.segment(id, 0)).unwrap(), vec![0; 76]].concat();
        earlier.push((zeroed, cluster.segment(id, 0)));
    }
    produce("b=second");
    cluster.kill(&ALL);
    earlier.into_iter().for_each(|(bytes, path)| fs::write(path, bytes).unwrap());
    cluster.start(&[2, 1, 0]);
    cluster.await_success("cluster health");
    assert_eq!(cluster.keys(), "ab");
}

#[test]
fn an_intact_follower_leads_after_the_others_have_lost_their_last_segment() {
    let mut cluster = Cluster::with_segments("delete");
    cluster.await_success("partition move s:0 --to 0,1,2 --wait");
    cluster.poll("node 0 leads", || {
        cluster.run("partition elect s", "");
        let text = cluster.await_success("partition list s --format tsv");
        (text.starts_with("s\t0\t0\t"), text)
    });
    cluster.await_success("topic set s min.insync.replicas=3");
    cluster.produce_segment("d");
    cluster.await_text(cluster.segment(2, 4).to_str().unwrap(), "xxx");
    // The leader stops last, so that it has no successor.
    [2, 1, 0].into_iter().for_each(|id| cluster.stop(id));
    [0, 1].into_iter().for_each(|id| fs::remove_file(cluster.segment(id, 4)).unwrap());
    cluster.start(&ALL);
    cluster.await_success("cluster health");
    assert_eq!(cluster.keys(), "abbcd");
}

pub(super) fn flip_text(path: &std::path::Path, text: &str) {
    use std::os::unix::fs::FileExt as _;
    let bytes = fs::read(path).unwrap();
    let at = bytes.windows(text.len()).position(|some| some == text.as_bytes()).unwrap();
    File::options()
        .write(true)
        .open(path)
        .unwrap()
        .write_all_at(&[bytes[at] ^ 1], at as u64)
        .unwrap();
}

#[test]
fn all_nodes_repair_their_journals_and_identities_from_the_second_copies() {
    let mut cluster = Cluster::new();
    cluster.kill(&ALL);
    for id in ALL {
        for name in ["replica-journal", "meta.properties", "ottla-quorum.json"] {
            let file =
                File::options().write(true).open(cluster.path(format!("{id}/a/{name}"))).unwrap();
            file.set_len(file.metadata().unwrap().len() * id as u64 / 3).unwrap();
        }
    }
    cluster.start(&ALL);
    cluster.produce_to_all("second");
    assert_eq!(cluster.records(), "first second ");
}

impl Cluster {
    /// Only node 0, standalone or as a cluster of its own, with the record `first` in `t`.
    pub(super) fn single(is_standalone: bool) -> Self {
        let mut cluster = Self::stopped();
        let (clients, controller) = (&cluster.addresses[0], &cluster.addresses[3]);
        let mut text =
            format!("log.dirs=0/a\nottla.http.listener=\nlisteners=PLAINTEXT://{clients}");
        if !is_standalone {
            text += &format!(",CONTROLLER://{controller}\ncontroller.listener.names=CONTROLLER\n");
            text += &format!("controller.quorum.bootstrap.servers={controller}");
        }
        fs::write(cluster.path("0.properties"), text).unwrap();
        cluster.start(&[0]);
        cluster.await_success("topic create t:1");
        cluster.produce("first");
        cluster
    }

    fn flip_metadata(&self, id: usize, text: &str) {
        flip_text(&self.path(format!("{id}/a/__cluster_metadata-0/{:020}.log", 0)), text);
    }

    /// Damages the creation of the topic `late` on these nodes, and accepts its loss.
    fn lose_metadata(&mut self, ids: &[usize]) {
        self.await_success("cluster health");
        ids.iter().for_each(|id| self.stop(*id));
        for id in ids {
            let accept = format!("cluster accept-loss -c {id}.properties");
            self.await_output(&format!("{accept} --yes"), "nothing to do");
            self.flip_metadata(*id, "\"late\"");
            self.await_output(&format!("{accept} --dry-run --format tsv"), "\nlate\t");
            if !self.path("0/a/ottla-quorum.json").exists() {
                self.await_output("serve -c 0.properties", "ottla cluster accept-loss");
            }
            self.await_success(&format!("{accept} --yes"));
        }
    }
}

#[test]
fn a_cluster_continues_after_it_accepts_the_loss_of_metadata() {
    let mut cluster = Cluster::new();
    cluster.await_success("topic create moved --assignment 0");
    cluster.await_success("topic create late:1:3");
    cluster.await_success("partition move moved --to 1 --wait");
    assert!(cluster.run("produce moved", "record").0);
    cluster.lose_metadata(&ALL);
    cluster.await_success("cluster recover -c 0.properties --yes");
    cluster.start(&ALL);
    cluster.await_output("cluster health", "but that the other replicas have lost");
    cluster.produce("second");
    assert_eq!(cluster.records(), "first second ");
    assert!(!cluster.await_success("topic list").contains("late"));
}

#[test]
fn nodes_that_start_before_the_recovered_one_keep_their_sole_replicas() {
    let mut cluster = Cluster::new();
    cluster.await_success("topic create moved --assignment 0");
    // The damage sends the commit point back to an anchor, and the journal keeps one in 64 entries. These
    // changes put it between the creation and the move, where node 1 has no replica.
    for change in 0..64 {
        cluster.await_success(&format!("topic set t retention.bytes={}", (1 << 30) + change));
    }
    cluster.await_success("partition move moved --to 1 --wait");
    assert!(cluster.run("produce moved", "record").0);
    cluster.await_success("topic create late:1:3");
    cluster.lose_metadata(&ALL);
    cluster.await_success("cluster recover -c 0.properties --yes");
    cluster.spawn(&[1, 2]);
    cluster.await_text("1.log", "truncating a damaged log");
    cluster.start(&[0]);
    cluster.await_output("consume moved -e", "record");
    let log = fs::read_to_string(cluster.path("1.log")).unwrap();
    assert!(!log.contains("unassigned replica"), "{log}");
}

#[test]
fn a_single_broker_continues_after_it_accepts_the_loss_of_metadata() {
    for is_standalone in [true, false] {
        let mut cluster = Cluster::single(is_standalone);
        cluster.await_success("topic create late:1");
        cluster.lose_metadata(&[0]);
        if !is_standalone {
            cluster.await_success("cluster recover -c 0.properties --yes");
        }
        cluster.start(&[0]);
        cluster.produce("second");
        assert_eq!(cluster.records(), "first second ");
        assert!(!cluster.await_success("topic list").contains("late"));
    }
}

#[test]
fn a_running_controller_replaces_damaged_metadata_with_a_snapshot() {
    for is_standalone in [true, false] {
        let mut cluster = Cluster::single(is_standalone);
        cluster.flip_metadata(0, "\"t\"");
        cluster.await_success("cluster scrub");
        cluster.stop(0);
        cluster.start(&[0]);
        assert_eq!(cluster.records(), "first ");
    }
}

#[test]
fn a_sole_replica_whose_folder_is_gone_reports_the_loss() {
    let mut cluster = Cluster::single(true);
    cluster.produce("second");
    cluster.stop(0);
    fs::remove_dir_all(cluster.path("0/a/t-0")).unwrap();
    cluster.start(&[0]);
    // The next start must still know where the log ended.
    cluster.stop(0);
    cluster.start(&[0]);
    cluster.await_output("cluster health", "no intact copy");
    cluster.await_success("partition accept-loss t --yes");
    cluster.produce("third");
    assert_eq!(cluster.await_success("consume t -e -f %o"), "2");
}

#[test]
fn the_object_store_repairs_a_record_that_no_replica_has_intact() {
    for (policy, config) in
        [("delete", "remote.storage.enable=true"), ("compact", "min.cleanable.dirty.ratio=1")]
    {
        let mut cluster = Cluster::with_segments(policy);
        cluster.restart_all(Cluster::configure_store);
        cluster.await_success(&format!("topic set s {config}"));
        cluster.await_success("config set --broker default ottla.backup.compacted=true");
        cluster.await_success("cluster backup");
        // Segments are uploaded in order, so the first is complete once the third exists.
        cluster.poll("the upload", || {
            let all = Command::new("find").arg(cluster.path("store")).output().unwrap().stdout;
            let all = String::from_utf8(all).unwrap();
            (all.contains("/index-") || all.contains(&format!("/{:020}-", 2)), all)
        });
        cluster.restart_all(|cluster| ALL.into_iter().for_each(|id| cluster.flip(id, 0)));
        cluster.await_success("cluster scrub");
        assert!(
            ALL.into_iter().all(|id| fs::read(cluster.segment(id, 0)).unwrap()[1_000] == b'x'),
            "{policy}"
        );
    }
}
