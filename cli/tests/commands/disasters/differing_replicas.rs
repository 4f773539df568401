//! Tests that `partition verify` finds a replica whose intact files have other records, and that its advice
//! removes them.

use ottla_protocol::records::{BatchHeader, HEADER};

use super::*;

impl Cluster {
    /// Changes the value of the first record of `s` on one broker, and corrects its checksum.
    fn forge_value(&mut self, id: usize) {
        self.stop(id);
        let mut bytes = fs::read(self.segment(id, 0)).unwrap();
        let at = bytes.windows(5).position(|word| word == b"right").unwrap();
        bytes[at..at + 5].copy_from_slice(b"wrong");
        let mut header = BatchHeader::parse(&bytes).unwrap();
        header.crc = header.compute_crc(&bytes[HEADER..header.size()]);
        bytes[..HEADER].copy_from_slice(&header.encode());
        fs::write(self.segment(id, 0), bytes).unwrap();
        self.start(&[id]);
    }

    fn verify(&self) -> (Option<i32>, String) {
        let mut command = self.command("partition verify s --format tsv");
        let output = command.env("OTTLA_BOOTSTRAP_SERVERS", &self.addresses[0]).output().unwrap();
        (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    }
}

#[test]
fn a_leader_that_differs_is_named_and_replaced() {
    let mut cluster = Cluster::new();
    cluster.await_success("topic create s --assignment 2,0,1 -c cleanup.policy=compact");
    for record in ["a=right", "b=right"] {
        let (is_done, text) = cluster.run("produce s -k = --compression none", record);
        assert!(is_done, "{text}");
    }
    cluster.await_output("partition verify s --format tsv", "s\t0\tsame\t2,0,1\t-\t-\t0\t2\t");

    cluster.forge_value(2);
    cluster.await_success("cluster health");
    cluster.await_success("partition elect s");
    cluster.await_output("consume s -e -f %v", "wrongright");
    cluster
        .await_output("partition verify s --format tsv", "s\t0\tdiffers\t0,1\t2\t-\t0\t2\t0\ta\n");
    let (code, text) = cluster.verify();
    assert_eq!(code, Some(3), "{text}");
    let advice = Vec::from_iter(text.lines().filter_map(|line| line.strip_prefix("    ottla ")));
    assert_eq!(advice.len(), 4, "{text}");
    for command in advice {
        cluster.await_success(command);
    }
    cluster.await_success("partition elect s");
    cluster.await_output("partition list s --format tsv", "\tok\n");
    assert_eq!(cluster.await_success("consume s -e -f %v"), "rightright");

    cluster.stop(1);
    cluster.await_output("partition verify s --format tsv", "s\t0\tincomplete\t2,0\t-\t1\t");
    let (code, text) = cluster.verify();
    assert!(code == Some(1) && text.contains("on broker 1 was not compared"), "{text}");
}
