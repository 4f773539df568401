//! Converts a value to a column type that the user or Kafka Connect has declared for it.

use std::borrow::Cow;

use arrow_schema::DataType;
use ottla_iceberg_model::columns::Cast;
use ottla_schema::{
    Primitive, TimeUnit, Value, parse_date, parse_local_timestamp, parse_timestamp,
};

use super::batch::{Batch, Slot};
use super::scalar;

/// Like [`scalar::store`].
pub(super) fn store(batch: &mut Batch, slot: Slot, value: Primitive<'_>, cast: Cast) -> Option<()> {
    use {DataType as To, Primitive as From};
    let value = if let From::Int(number) = value { From::Long(number.into()) } else { value };
    let value = match (value, cast) {
        (From::Long(count), Cast::Time(unit)) => From::Time(count, unit),
        (From::Long(count), Cast::Timestamp(unit)) => From::LocalTimestamp(count, unit),
        (_, Cast::Epoch(digits))
            if let Some((micros, _)) = as_text(value).and_then(|text| unscaled(&text, digits)) =>
        {
            From::Timestamp(micros, TimeUnit::Micros)
        }
        _ => value,
    };
    let text;
    let value = match (value, batch.layout.nodes[slot.node].field.data_type()) {
        (From::Long(days), To::Date32) => From::Date(days.try_into().ok()?),
        (From::Long(count), To::Timestamp(..)) => From::LocalTimestamp(count, TimeUnit::Millis),
        (From::String(text), To::Date32) => From::Date(parse_date(text)?.try_into().ok()?),
        (From::String(text), To::Timestamp(_, zone)) => {
            let parse = if zone.is_some() { parse_timestamp } else { parse_local_timestamp };
            let (seconds, nanos) = parse(text)?;
            From::LocalTimestamp(seconds * 1_000_000 + i64::from(nanos / 1_000), TimeUnit::Micros)
        }
        (From::Bool(flag), To::Utf8) => From::String(if flag { "true" } else { "false" }),
        (From::Long(_) | From::Time(..), To::Int64)
        | (From::Float(_) | From::Double(_), To::Float64) => value,
        (_, To::Int64) => {
            let (number, _) = unscaled(&as_text(value)?, 0).filter(|(_, is_exact)| *is_exact)?;
            From::Long(number.try_into().ok()?)
        }
        (_, &To::Decimal128(precision, scale)) => {
            let (number, is_exact) = unscaled(&as_text(value)?, scale)
                .filter(|(number, _)| number.unsigned_abs() < 10_u128.pow(precision.into()))?;
            batch.set(slot, &number.to_ne_bytes());
            return is_exact.then_some(());
        }
        (_, To::Float64) => {
            text = as_text(value)?;
            From::Number(&text)
        }
        (_, To::Utf8) => {
            text = as_text(value)?;
            From::String(&text)
        }
        _ => value,
    };
    scalar::store(batch, slot, value)
}

/// The text of a number or string.
pub(super) fn as_text(value: Primitive<'_>) -> Option<Cow<'_, str>> {
    Some(Cow::Owned(match value {
        Primitive::Number(text) | Primitive::String(text) => return Some(text.into()),
        Primitive::Long(number) => number.to_string(),
        Primitive::UnsignedLong(number) => number.to_string(),
        Primitive::Float(number) => number.to_string(),
        Primitive::Double(number) => number.to_string(),
        other => {
            let Value::Decimal(text) = other.into() else { return None };
            text
        }
    }))
}

/// A number times `10^scale`, rounded half away from zero, and whether that is exact.
fn unscaled(text: &str, scale: i8) -> Option<(i128, bool)> {
    let (sign, text) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    if whole.is_empty() {
        return None;
    }
    // The digits before the point of the result that are still to come.
    let mut left = whole.len() as i64 + i64::from(exponent.parse::<i32>().ok()?) + i64::from(scale);
    let (mut number, mut is_exact) = (0_i128, true);
    for digit in whole.chars().chain(fraction.chars()) {
        let digit = digit.to_digit(10)?;
        number = match left {
            1.. => number.checked_mul(10)?.checked_add(digit.into())?,
            0 => number.checked_add((digit >= 5).into())?,
            _ => number,
        };
        is_exact &= left > 0 || digit == 0;
        left -= 1;
    }
    if number != 0 && left > 0 {
        number = number.checked_mul(10_i128.checked_pow(left.try_into().ok()?)?)?;
    }
    Some((sign * number, is_exact))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_scaled_and_rounded() {
        for (text, number) in [("4", 400), ("-0.050", -5), ("1.5E+3", 150_000), ("0e999", 0)] {
            assert_eq!(unscaled(text, 2), Some((number, true)), "{text}");
        }
        for (text, number) in [("-1.995", -200), ("0.0049", 0), ("5e-3", 1), ("9e-999", 0)] {
            assert_eq!(unscaled(text, 2), Some((number, false)), "{text}");
        }
        for text in ["", "-", "1e", "1.2.3", "NaN", "1e37", &"9".repeat(50)] {
            assert_eq!(unscaled(text, 2), None, "{text}");
        }
    }
}
