//! Tests the comparison of nodes, with a table on each node and a heartbeat at each tick.

use super::*;

const WAIT: Duration = Duration::from_secs(30);

const fn millis(count: u64) -> Option<Duration> {
    Some(Duration::from_millis(count))
}

fn calm() -> Condition {
    let (cpu, network, disk) = (millis(1), millis(0), millis(3));
    Condition { has_partitions: true, cpu, network, disk, ..Condition::default() }
}

fn with_cpu(delay: u64) -> Condition {
    Condition { cpu: millis(delay), ..calm() }
}

fn with_disk(delay: u64, megabytes_per_second: u64) -> Condition {
    Condition { disk: millis(delay), disk_bytes_per_second: megabytes_per_second << 20, ..calm() }
}

struct Nodes {
    tables: Vec<FitnessTable>,
    contacts: Vec<Contact>,
    now: MonoTime,
}

impl Nodes {
    fn new(count: usize) -> Self {
        let tables = (0..).map(NodeId).map(FitnessTable::new).take(count).collect();
        Self { tables, contacts: vec![Contact::Responds; count], now: MonoTime::default() }
    }

    /// Returns which nodes are slow afterwards.
    fn run(&mut self, seconds: u64, measured: &[Condition]) -> Vec<Option<Resource>> {
        for _ in 0..seconds * 8 {
            self.now = self.now.plus(Duration::from_millis(125));
            for (table, own) in self.tables.iter_mut().zip(measured) {
                table.tick(*own, |node| self.contacts[node.0 as usize], self.now);
            }
            let reports = Vec::from_iter(self.tables.iter().map(|it| (it.me, it.condition(it.me))));
            for (node, report) in reports {
                for table in &mut self.tables {
                    table.on_report(node, report);
                }
            }
        }
        self.tables.iter().map(|table| table.slow(table.me)).collect()
    }

    fn fitness(&self, node: i32) -> Fitness {
        self.tables[0].fitness(NodeId(node), WAIT, self.now)
    }
}

fn slow_nodes(measured: &[Condition]) -> Vec<Option<Resource>> {
    Nodes::new(measured.len()).run(20, measured)
}

#[test]
fn one_slow_node_is_found_with_its_cause() {
    let starved = Condition { disk: millis(400), network: millis(90), ..with_cpu(90) };
    for (slow, cause) in [
        (starved, Resource::Cpu),
        (with_disk(200, 0), Resource::Disk),
        (Condition { network: millis(40), ..calm() }, Resource::Network),
    ] {
        assert_eq!(slow_nodes(&[calm(), calm(), slow]), [None, None, Some(cause)]);
    }
}

#[test]
fn no_node_is_slow_unless_a_majority_is_clearly_better_off() {
    let idle_controller = Condition { has_partitions: false, ..calm() };
    let unmeasured = Condition { disk: None, ..calm() };
    for (why, measured) in [
        ("too short to matter", vec![calm(), calm(), with_cpu(15)]),
        ("less than four times", vec![with_cpu(20), with_cpu(20), with_cpu(70)]),
        (
            "the peers are overloaded",
            vec![with_disk(600, 9), with_disk(700, 9), with_disk(3_900, 9)],
        ),
        ("it writes more", vec![with_disk(3, 1), with_disk(3, 1), with_disk(900, 20)]),
        ("two of three", vec![calm(), with_cpu(90), with_cpu(90)]),
        ("one of two", vec![calm(), with_cpu(90)]),
        ("of another kind", vec![idle_controller, idle_controller, with_cpu(90)]),
        ("the peers are unknown", vec![unmeasured, unmeasured, with_disk(900, 0)]),
        ("it hangs", vec![calm(), calm(), Condition { disk_hangs: true, ..with_disk(9_000, 0) }]),
    ] {
        assert!(slow_nodes(&measured).iter().all(Option::is_none), "{why}");
    }
}

#[test]
fn a_silent_peer_is_not_better_off() {
    let mut nodes = Nodes::new(3);
    nodes.contacts[0] = Contact::Silent;
    assert_eq!(nodes.run(20, &[calm(), calm(), with_cpu(90)]), [None; 3]);
}

#[test]
fn at_most_a_minority_is_slow_even_with_different_causes() {
    let lossy = Condition { network: millis(40), ..calm() };
    let found = slow_nodes(&[lossy, with_cpu(50), with_disk(200, 0)]);
    assert_eq!(found, [Some(Resource::Network), None, None]);
    let found = slow_nodes(&[calm(), calm(), with_cpu(50), with_disk(200, 0), lossy]);
    assert_eq!(found.iter().flatten().count(), 2);
}

#[test]
fn becoming_slow_and_recovering_take_time_and_a_clear_change() {
    let mut nodes = Nodes::new(3);
    let mut is_slow_after =
        |seconds, cpu| nodes.run(seconds, &[calm(), calm(), with_cpu(cpu)])[2].is_some();
    let steps = [(2, 90), (1, 1), (2, 90), (2, 90), (60, 15), (9, 1), (2, 1)];
    let seen = steps.map(|(seconds, cpu)| is_slow_after(seconds, cpu));
    assert_eq!(seen, [false, false, false, true, true, true, false]);
}

#[test]
fn only_a_clearly_faster_node_relieves_a_slow_one() {
    let mut nodes = Nodes::new(5);
    nodes.run(20, &[with_cpu(90), calm(), calm(), calm(), with_disk(900, 0)]);
    let relieves = |from: usize| [1, 4].map(|to| nodes.tables[from].is_faster(NodeId(to)));
    assert_eq!([relieves(0), relieves(2)], [[true, false], [false, false]]);
}

#[test]
fn a_stall_is_shared_unless_it_is_much_longer_here() {
    let mut nodes = Nodes::new(3);
    nodes.run(1, &[calm(), calm(), Condition { stall: Duration::from_secs(3), ..calm() }]);
    let escapes =
        |node, seconds| nodes.tables[0].escapes_stall(NodeId(node), Duration::from_secs(seconds));
    assert_eq!([escapes(1, 4), escapes(2, 4), escapes(2, 12)], [true, false, true]);
    assert!(escapes(7, 4), "a node of an earlier release");
}

#[test]
fn each_relapse_doubles_the_wait_and_a_clean_stop_is_none() {
    let (mut nodes, measured) = (Nodes::new(2), [calm(); 2]);
    let mut wait_after = |contacts: &[Contact], calm_seconds| {
        nodes.run(calm_seconds, &measured);
        for contact in contacts.iter().chain(&[Contact::Responds]) {
            nodes.contacts[1] = *contact;
            nodes.run(1, &measured);
        }
        match nodes.fitness(1) {
            Fitness::Recovering { left, .. } => left.as_secs() + 1,
            _ => 0,
        }
    };
    assert_eq!(wait_after(&[Contact::Stopped, Contact::Silent], 1), 0);
    let waits = [1, 1, 60, 60, 60, 60, 60, 1_800].map(|calm| wait_after(&[Contact::Silent], calm));
    assert_eq!(waits, [30, 30, 60, 120, 240, 480, 480, 30]);
}

#[test]
fn an_overloaded_node_is_fit_again_only_after_a_calm_wait() {
    let mut nodes = Nodes::new(2);
    nodes.run(5, &[with_disk(900, 20); 2]);
    nodes.run(29, &[calm(); 2]);
    assert_eq!([nodes.fitness(0), nodes.fitness(1)], [Fitness::Overloaded; 2]);
    nodes.run(2, &[calm(); 2]);
    assert_eq!([nodes.fitness(0), nodes.fitness(1)], [Fitness::Good; 2]);
}

#[test]
fn an_election_is_as_late_as_the_slowest_voter_that_it_needs() {
    let mut nodes = Nodes::new(3);
    nodes.run(2, &[with_disk(1, 0), with_disk(2, 0), with_disk(300, 0)]);
    let delay = |voters: &[i32]| {
        let voters = Vec::from_iter(voters.iter().copied().map(NodeId));
        nodes.tables[0].majority_delay(&voters).as_millis()
    };
    assert_eq!(
        [delay(&[0, 1, 2]), delay(&[0, 2]), delay(&[0, 2, 9]), delay(&[9])],
        [3, 301, 301, 0]
    );
}

#[test]
fn slowness_that_follows_the_leaders_moves_them_once() {
    for count in [3, 5, 9] {
        let mut nodes = Nodes::new(count);
        let mut leader = 0;
        for _second in 0..600 {
            let mut measured = vec![calm(); count];
            measured[leader].network = millis(60);
            if nodes.run(1, &measured)[leader].is_some() {
                leader += 1;
            }
        }
        assert_eq!((leader, nodes.fitness(1)), (1, Fitness::Overloaded), "{count} nodes");
    }
}

#[test]
fn a_node_is_slow_after_a_peers_long_or_different_or_earlier_fault() {
    let lossy = Condition { network: millis(60), ..calm() };
    for (first, seconds, calm_seconds) in [(lossy, 60, 0), (with_cpu(90), 5, 0), (lossy, 5, 30)] {
        let mut nodes = Nodes::new(3);
        assert!(nodes.run(seconds, &[first, calm(), calm()])[0].is_some());
        nodes.run(calm_seconds, &[calm(); 3]);
        assert_eq!(nodes.run(20, &[calm(), lossy, calm()])[1], Some(Resource::Network));
    }
}

#[test]
fn a_busy_node_gives_up_its_leaders_for_another_cause() {
    let lossy = Condition { network: millis(60), ..calm() };
    let mut nodes = Nodes::new(3);
    nodes.run(5, &[lossy, calm(), calm()]);
    assert_eq!(nodes.run(30, &[calm(), lossy, calm()]), [None; 3]);
    assert_eq!(nodes.run(5, &[calm(), with_disk(200, 0), calm()])[1], Some(Resource::Disk));
}
