//! Formats the numbers of the benchmark tables and charts.

use anyhow::{Context as _, Result};
use serde_json::Value;

/// The number under `key`, which a result must have.
pub(super) fn field(data: &Value, key: &str) -> Result<f64> {
    data[key].as_f64().with_context(|| format!("a result has no number `{key}`"))
}

/// A whole number with thousands separators.
pub(super) fn count(value: f64) -> String {
    let digits = format!("{value:.0}");
    let mut text = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// A measured number, with two significant digits below 100 and three from there on. Rounds differ
/// by more than further digits would say.
pub(super) fn number(value: f64) -> String {
    match value {
        1000.0.. => {
            let step = 10_f64.powf(value.log10().floor() - 2.0);
            count((value / step).round() * step)
        }
        9.95.. | 0.0 => count(value),
        0.995.. => format!("{value:.1}"),
        0.0995.. => format!("{value:.2}"),
        _ => format!("{value:.3}"),
    }
}

/// Milliseconds, in the unit that reads best.
pub(super) fn duration(milliseconds: f64) -> String {
    if milliseconds < 999.5 {
        format!("{} ms", number(milliseconds))
    } else {
        format!("{} s", number(milliseconds / 1000.0))
    }
}

/// A ratio near 1 gets another digit, so that a small loss does not read as a tie.
pub(super) fn ratio(value: f64) -> String {
    if (0.995..2.0).contains(&value) { format!("{value:.2}") } else { number(value) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_short() {
        let numbers = [1_234_567.4, 999.6, 55.55, 2.04, 0.123, 0.0047, 0.0].map(number);
        assert_eq!(numbers, ["1,230,000", "1,000", "56", "2.0", "0.12", "0.005", "0"]);
        assert_eq!([0.5, 18.2, 3833.0].map(duration), ["0.50 ms", "18 ms", "3.8 s"]);
        assert_eq!([0.79, 1.04, 73.1].map(ratio), ["0.79", "1.04", "73"]);
    }
}
