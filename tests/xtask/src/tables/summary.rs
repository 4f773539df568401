//! Chooses the eight comparisons that sum up the benchmarks, and words them for the README.
//!
//! Invariant: the choice does not depend on the results, and each sentence holds whichever broker wins.

use anyhow::Result;

use super::compare::{Comparison, Verdict};
use super::figures::Figures;
use super::markdown;
use super::numbers::{count, number, ratio};

/// One metric of one load, and its description for a reader.
struct Headline {
    words: &'static str,
    part: &'static str,
    /// The row's label in the results.
    label: &'static str,
    key: &'static str,
}

const START: Headline = Headline {
    words: "time from start to the first record",
    part: "start",
    label: "start without data",
    key: "start_ms",
};
const IDLE_MEMORY: Headline = Headline { words: "memory when idle", key: "rss_mb", ..START };
const PRODUCE_CPU: Headline = Headline {
    words: "CPU time per GB produced",
    part: "one-node",
    label: "produce 1 KiB",
    key: "cpu_s_per_gb",
};
const DISK_READ_CPU: Headline = Headline {
    words: "CPU time per GB read from the disk",
    label: "consume 1 KiB, from the disk",
    ..PRODUCE_CPU
};
const TRANSACTION_CPU: Headline = Headline {
    words: "CPU time per transaction",
    part: "one-node",
    label: "transactions, 8 producers",
    key: "cpu_us_per_transaction",
};
const REPLICATED_RATE: Headline = Headline {
    words: "records a second to three replicas",
    part: "three-nodes",
    label: "produce 1 KiB, 3 replicas",
    key: "records_per_s",
};
const LATENCY: Headline = Headline {
    words: "median time from producer to consumer",
    part: "one-node",
    label: "500 records/s of 100 B, end to end",
    key: "p50_ms",
};
const DISK_WRITES: Headline = Headline {
    words: "disk writes a second under a light load",
    part: "overload",
    label: "calm",
    key: "disk_writes_s",
};
const HEADLINES: [Headline; 8] = [
    START,
    IDLE_MEMORY,
    PRODUCE_CPU,
    DISK_READ_CPU,
    TRANSACTION_CPU,
    LATENCY,
    REPLICATED_RATE,
    DISK_WRITES,
];

impl Headline {
    fn compare(&self, figures: &Figures) -> Result<Comparison> {
        figures.row(self.part, self.label)?.compare(self.key)
    }

    /// Ottla's figure in words that follow "is".
    fn relative(&self, figures: &Figures) -> Result<String> {
        Ok(match self.compare(figures)?.verdict {
            Verdict::Win(value) | Verdict::Loss(value) if value < 0.995 => {
                format!("{} % of Kafka's", number(100.0 * value))
            }
            Verdict::Win(value) | Verdict::Loss(value) => format!("{} times Kafka's", ratio(value)),
            Verdict::Overlapping => "about the same as Kafka's".to_owned(),
            Verdict::Warming | Verdict::Saturated => {
                "not comparable with Kafka's on this machine".to_owned()
            }
        })
    }

    /// Kafka's and Ottla's figure, with the unit.
    fn both(&self, figures: &Figures) -> Result<[String; 2]> {
        let comparison = self.compare(figures)?;
        let [kafka, ottla, _] = comparison.cells(|value| comparison.with_unit(value));
        Ok([kafka, ottla])
    }
}

/// All eight or none, because a summary with gaps could hide a loss.
pub(super) fn comparisons(figures: &Figures) -> Result<Vec<(&'static str, Comparison)>> {
    HEADLINES.iter().map(|line| Ok((line.words, line.compare(figures)?))).collect()
}

/// The verdict in words, for readers who have not seen the method.
pub(super) fn verdict(comparison: &Comparison) -> String {
    let factor = |value: f64| ratio(value.max(value.recip()));
    match comparison.verdict {
        Verdict::Win(value) => format!("{}× better", factor(value)),
        Verdict::Loss(value) => format!("{}× worse", factor(value)),
        Verdict::Overlapping => "about equal".to_owned(),
        Verdict::Warming | Verdict::Saturated => "not comparable".to_owned(),
    }
}

pub(super) fn table(figures: &Figures) -> Result<String> {
    let mut lines = Vec::new();
    for (words, comparison) in comparisons(figures)? {
        let [kafka, ottla, _] = comparison.cells(|value| comparison.with_unit(value));
        let verdict = match comparison.verdict {
            Verdict::Loss(_) => format!("**{}**", verdict(&comparison)),
            Verdict::Warming => format!("{} †", verdict(&comparison)),
            _ => verdict(&comparison),
        };
        lines.push(vec![words.to_owned(), kafka, ottla, verdict]);
    }
    Ok(markdown(&["", &figures.kafka()?, &figures.ottla()?, "Ottla is"], &lines))
}

/// The five sentences of the README.
pub(super) fn sentences(figures: &Figures) -> Result<String> {
    let [kafka_start, start] = START.both(figures)?;
    let [kafka_memory, memory] = IDLE_MEMORY.both(figures)?;
    Ok(format!(
        "These [measurements](docs/performance.md) compare {} with {} on {} cores, with their default durability: \
         Ottla waits for the disk before it acknowledges a record, and Kafka does not.\n\n\
         - Ottla takes its first record {start} after it starts and then idles in {memory} of memory, \
         where Kafka needs {kafka_start} and {kafka_memory}.\n\
         - Ottla's CPU time for a transaction is {}, and for reading old records from the disk it is {}.\n\
         - Ottla's median time to pass a single record from a producer to a consumer is {}.\n\
         - When a producer writes to three replicas as fast as it can, Ottla's throughput is {}.",
        figures.ottla()?,
        figures.kafka()?,
        count(figures.cores()?),
        TRANSACTION_CPU.relative(figures)?,
        DISK_READ_CPU.relative(figures)?,
        LATENCY.relative(figures)?,
        REPLICATED_RATE.relative(figures)?,
    ))
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::tables::figures::tests::figures;

    /// Each of Ottla's figures is `ottla`, and each of Kafka's is 4.
    pub(in crate::tables) fn uniform(ottla: u8) -> Figures {
        let part = |name: &'static str| {
            let rounds = |value: u8| {
                let mut round = json!({"machine_cores": 1});
                for line in HEADLINES {
                    round[line.key] = value.into();
                }
                json!([round])
            };
            let row = |line: &Headline| json!({"label": line.label, "kafka": rounds(4), "ottla": rounds(ottla)});
            (name, json!({"rows": HEADLINES.iter().map(row).collect::<Value>()}))
        };
        figures(["start", "one-node", "three-nodes", "overload"].map(part))
    }

    #[test]
    fn more_is_worse_except_for_a_rate() {
        let text = table(&uniform(8)).unwrap();
        assert!(text.contains("| memory when idle | 4.0 MB | 8.0 MB | **2.0× worse** |"), "{text}");
        assert!(text.contains("three replicas | 4.0 | 8.0 | 2.0× better |"), "{text}");
    }

    #[test]
    fn the_readme_has_five_sentences_whichever_broker_wins() {
        for (ottla, words) in
            [(2, "is 50 % of Kafka's"), (4, "is about the same"), (8, "is 2.0 times Kafka's")]
        {
            let text = sentences(&uniform(ottla)).unwrap();
            assert_eq!(text.matches(words).count(), 4, "{text}");
            assert_eq!(text.lines().filter(|line| line.ends_with('.')).count(), 5, "{text}");
        }
    }
}
