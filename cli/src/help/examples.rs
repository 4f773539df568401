//! The examples at the end of each command's help.
//!
//! Invariant: every command has one, and each parses and fits a terminal of 80 columns without wrapping.

/// How many of the first examples `ottla --help` shows.
const QUICK_START_LEN: usize = 4;

/// Each example belongs to the command that it runs and to that command's parents. Those that delete data
/// use `--dry-run`, because people paste them.
const EXAMPLES: &[&str] = &[
    "ottla dev",
    "ottla topic create orders --partitions 3",
    "seq 3 | ottla produce orders",
    "ottla consume orders --offset start",
    "ottla dev --brokers 3 --data ./data",
    "ottla dev --mirror kafka:9092",
    "ottla dev --apply kafka.yaml",
    "ottla serve -c server.properties",
    "ottla topic create prices -c cleanup.policy=compact",
    "ottla topic list",
    "ottla topic describe orders",
    "ottla topic delete orders --dry-run",
    "ottla topic set orders retention.ms=604800000",
    "ottla topic set orders ottla.iceberg.mode=json",
    "ottla topic unset orders retention.ms",
    "ottla topic grow orders 6",
    "ottla topic trim orders:0 --before end --dry-run",
    "ottla topic trim orders --before @2026-12-21T09:00:00Z --dry-run",
    "ottla topic trim orders --before @-2h --dry-run",
    "ottla topic compact prices",
    "ottla topic offsets orders",
    "ottla topic drop-table orders --dry-run",
    "ottla topic erase-rows orders --key ann --dry-run",
    "ottla topic erase-rows --table orders_v1 --key ann --dry-run",
    "echo ann:paid | ottla produce orders --key-separator :",
    "ottla consume orders --last 10 --format json",
    "ottla consume orders --group app",
    "ottla apply kafka.yaml --dry-run",
    "ottla apply manifests --prune --check",
    "ottla export --only topics,acls",
    "ottla schema list",
    "ottla schema show orders-value",
    "ottla schema register orders-value order.avsc",
    "ottla schema register carts-value cart.avsc --reference Order=orders-value",
    "ottla schema check orders-value order.avsc",
    "ottla schema diff orders-value 1 2",
    "ottla schema delete orders-value --version 1 --dry-run",
    "ottla schema compatibility orders-value --set FULL",
    "ottla schema mode orders-value",
    "ottla schema import http://localhost:8082 --dry-run",
    "ottla bench produce --partitions 6 --duration 30s",
    "ottla bench consume --records 100000",
    "ottla bench e2e --rate 1000",
    "ottla bench transactions --clients 4",
    "ottla group list --sort lag",
    "ottla group describe app",
    "ottla group lag app --by partition",
    "ottla group seek app --to start --dry-run",
    "ottla group seek app --to @2026-12-21T09:00:00Z --dry-run",
    "ottla group seek app --to @-2h --dry-run",
    "ottla group delete app --dry-run",
    "ottla group delete-offsets app orders --dry-run",
    "ottla group remove-members app worker-1 --dry-run",
    "ottla group remove-members app --all --dry-run",
    "ottla client list --topic orders",
    "ottla txn list --older-than 5m",
    "ottla txn describe payments-1",
    "ottla txn producers orders --open",
    "ottla txn hanging",
    "ottla txn abort payments-1 --dry-run",
    "ottla config get --topic orders retention.ms",
    "ottla config set --topic orders retention.ms=604800000",
    "ottla config unset --topic orders retention.ms",
    "ottla config list --topic orders --non-default",
    "ottla config explain retention.ms --topic orders",
    "ottla config show -c server.properties",
    "ottla config check server.properties",
    "ottla cluster info",
    "ottla cluster health",
    "ottla cluster health --strict",
    "ottla cluster quorum",
    "ottla cluster quorum add 4",
    "ottla cluster quorum remove 3 --dry-run",
    "ottla cluster recover -c server.properties --dry-run",
    "ottla cluster accept-loss -c server.properties --dry-run",
    "ottla cluster backup",
    "ottla cluster scrub",
    "ottla cluster finalize-upgrade --dry-run",
    "ottla cluster restore --dry-run",
    "ottla cluster secret cluster.secret",
    "ottla partition list orders",
    "ottla partition dirs orders --broker 1",
    "ottla partition move orders:0 --to 1,2,3 --wait",
    "ottla partition rebalance",
    "ottla partition elect orders",
    "ottla partition moves --watch",
    "ottla partition cancel orders",
    "ottla partition unpin orders",
    "ottla partition verify orders",
    "ottla partition accept-loss orders:3 --dry-run",
    "ottla broker list",
    "ottla broker apis",
    "ottla broker may-stop 3 --wait",
    "ottla broker may-stop 3 --partitions",
    "ottla broker maintain 3",
    "ottla broker drain 3 --wait",
    "ottla broker resume 3",
    "ottla broker remove 3 --dry-run",
    "ottla mirror check old",
    "ottla mirror create old",
    "ottla mirror create old --topics 'orders.*' --throttle 50MiB",
    "ottla mirror status old --wait",
    "ottla mirror verify old",
    "ottla mirror pause old orders",
    "ottla mirror resume old",
    "ottla mirror promote old --dry-run",
    "ottla mirror failover old --dry-run",
    "ottla mirror reverse old --dry-run",
    "ottla mirror delete old --dry-run",
    "ottla log dump /var/lib/ottla/orders-0 --records",
    "ottla log stat /var/lib/ottla",
    "ottla log verify /var/lib/ottla",
    "ottla log find /var/lib/ottla/orders-0 --key ann",
    "ottla log export /var/lib/ottla --topic orders",
    "ottla log replay /var/lib/ottla",
    "ottla user list",
    "ottla user set ann --password-file password.txt",
    "ottla user delete ann --dry-run",
    "ottla user import /var/lib/kafka/data --dry-run",
    "ottla acl list ann",
    "ottla acl grant ann --produce orders",
    "ottla acl grant ann --consume orders --group app",
    "ottla acl revoke ann --produce orders",
    "ottla acl revoke ann --all --dry-run",
    "ottla acl check ann read orders",
    "ottla quota list",
    "ottla quota set --user ann produce=10MiB",
    "ottla quota unset --user ann produce",
    "ottla quota resolve --user ann --client-id app",
    "ottla cert dev --dir certs",
    "ottla profile create prod -b node1:9092 --command-config admin.properties",
    "ottla profile use prod",
    "ottla profile use --none",
    "ottla profile list",
    "ottla profile delete prod --dry-run",
    "ottla doctor -b localhost:9092",
    "ottla doctor --bundle bundle.tar.gz",
    "ottla completion bash",
    "ottla help topic create",
    "ottla help settings",
    "ottla help units",
];

/// The examples of the command with this full name, which is empty for the root.
pub(super) fn of(name: &str) -> Vec<&'static str> {
    if name.is_empty() {
        return EXAMPLES[..QUICK_START_LEN].to_vec();
    }
    let name: Vec<&str> = ["ottla"].into_iter().chain(name.split(' ')).collect();
    EXAMPLES.iter().copied().filter(|example| words(example).starts_with(&name)).collect()
}

/// The words of an example from `ottla` on.
fn words(example: &str) -> Vec<&str> {
    example.split(' ').skip_while(|word| *word != "ottla").collect()
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};

    use super::*;
    use crate::args::Cli;

    fn assert_has_examples(command: &clap::Command, name: &str) {
        assert!(!of(name).is_empty(), "`ottla {name}` has no example");
        for sub in command.get_subcommands().filter(|sub| !sub.is_hide_set()) {
            assert_has_examples(sub, format!("{name} {}", sub.get_name()).trim_start());
        }
    }

    #[test]
    fn every_visible_command_has_an_example() {
        assert_has_examples(&Cli::command(), "");
    }

    #[test]
    fn every_example_parses_and_fits_one_line() {
        for example in EXAMPLES {
            let parsed = Cli::try_parse_from(words(example));
            assert!(parsed.is_ok(), "{example}: {parsed:?}");
            assert!(example.len() <= 78, "{example}");
        }
    }

    #[test]
    fn seek_and_trim_show_how_to_write_a_time() {
        for name in ["group seek", "topic trim"] {
            assert!(of(name).iter().any(|example| example.contains(" @")), "{name}");
        }
    }
}
