//! Converts a decoded value to its column's type, and tells whether that changed it.

use std::fmt;
use std::io::{Cursor, Write as _};
use std::ops::RangeInclusive;

use arrow_schema::DataType;
use ottla_schema::{Primitive, TimeUnit, Value};

use super::batch::{Batch, Slot};

/// The years 1 to 9999. Python's readers fail on a table with another date.
const DAYS: RangeInclusive<i32> = -719_162..=2_932_896;
const MICROS: RangeInclusive<i64> = -62_135_596_800_000_000..=253_402_300_799_999_999;

/// Returns `None` if the column is left null or has a rounded number, so the value must be kept elsewhere.
#[inline]
pub(super) fn store(batch: &mut Batch, slot: Slot, value: Primitive<'_>) -> Option<()> {
    use {DataType as To, Primitive as From};
    match (value, batch.layout.nodes[slot.node].field.data_type()) {
        (From::Null, _) => {}
        (From::Bool(value), To::Boolean) => batch.set(slot, &[value.into()]),
        (From::Int(value), To::Int32) => batch.set(slot, &value.to_ne_bytes()),
        (From::Int(value), To::Int64) => batch.set(slot, &i64::from(value).to_ne_bytes()),
        (From::Long(value), To::Int64) => batch.set(slot, &value.to_ne_bytes()),
        (From::Float(value), To::Float32) => batch.set(slot, &value.to_ne_bytes()),
        (From::Float(value), To::Float64) => batch.set(slot, &f64::from(value).to_ne_bytes()),
        (From::Double(value), To::Float64) => batch.set(slot, &value.to_ne_bytes()),
        (From::Number(text), To::Float64) => {
            let value = text.parse::<f64>().ok().filter(|value| value.is_finite())?;
            batch.set(slot, &value.to_ne_bytes());
            return has_all_digits(text, value).then_some(());
        }
        (From::String(text), To::Utf8) => batch.set(slot, text.as_bytes()),
        (From::Enum(symbol), To::Utf8) => batch.set(slot, symbol.as_bytes()),
        (_, To::Utf8) => store_text(batch, slot, value)?,
        (From::Bytes(bytes), To::Binary) => batch.set(slot, bytes),
        (From::UnsignedLong(value), To::Decimal128(..)) => {
            batch.set(slot, &i128::from(value).to_ne_bytes())
        }
        // The decoder has checked the precision.
        (From::Decimal { unscaled, .. }, To::Decimal128(..)) => {
            batch.set(slot, &big_endian(unscaled)?.to_ne_bytes())
        }
        (From::Date(days), To::Date32) if DAYS.contains(&days) => {
            batch.set(slot, &days.to_ne_bytes())
        }
        (From::Time(count, unit), To::Int64) => {
            batch.set(slot, &micros(count.into(), unit)?.to_ne_bytes())
        }
        (From::Duration(nanos), To::Int64) => {
            batch.set(slot, &micros(nanos, TimeUnit::Nanos)?.to_ne_bytes())
        }
        (From::Timestamp(count, unit), To::Timestamp(..)) => {
            batch.set(slot, &timestamp(count, unit)?)
        }
        (From::LocalTimestamp(count, unit), To::Timestamp(..)) => {
            batch.set(slot, &timestamp(count.into(), unit)?)
        }
        _ => return None,
    }
    Some(())
}

fn store_text(batch: &mut Batch, slot: Slot, value: Primitive<'_>) -> Option<()> {
    let buffer = &mut [0; 36];
    match value {
        // The number of a Protobuf enum that has no name for it.
        Primitive::Int(number) => batch.set(slot, print(buffer, format_args!("{number}"))?),
        Primitive::Uuid(bytes) => {
            let bits = u128::from_be_bytes(bytes);
            let [a, b, c] = [80, 64, 48].map(|shift| (bits >> shift) as u16);
            let (first, last) = (bits >> 96, bits & 0xffff_ffff_ffff);
            batch.set(
                slot,
                print(buffer, format_args!("{first:08x}-{a:04x}-{b:04x}-{c:04x}-{last:012x}"))?,
            );
        }
        Primitive::Decimal { .. } => {
            let Value::Decimal(text) = value.into() else { return None };
            batch.set(slot, text.as_bytes());
        }
        _ => return None,
    }
    Some(())
}

/// Whether printing `value` with as many digits as the JSON number `text` has gives that number again.
fn has_all_digits(text: &str, value: f64) -> bool {
    if text.len() <= f64::DIGITS as usize && value.is_normal() {
        return true;
    }
    let written = || significant_digits(text.as_bytes());
    let Some(places) = written().count().checked_sub(1) else { return true };
    let buffer = &mut [0; 64];
    places < buffer.len()
        && print(buffer, format_args!("{value:.places$e}"))
            .is_some_and(|printed| significant_digits(printed).eq(written()))
}

fn significant_digits(number: &[u8]) -> impl Iterator<Item = u8> {
    let mantissa = number.iter().copied().take_while(|byte| !matches!(byte, b'e' | b'E'));
    mantissa.filter(u8::is_ascii_digit).skip_while(|digit| *digit == b'0')
}

fn print<'a>(buffer: &'a mut [u8], text: fmt::Arguments<'_>) -> Option<&'a [u8]> {
    let mut cursor = Cursor::new(buffer);
    cursor.write_fmt(text).ok()?;
    let len = cursor.position() as usize;
    Some(&cursor.into_inner()[..len])
}

fn big_endian(bytes: &[u8]) -> Option<i128> {
    let (first, rest) = bytes.split_first()?;
    rest.iter().try_fold(i128::from(*first as i8), |high, byte| {
        Some(high.checked_mul(256)? | i128::from(*byte))
    })
}

fn micros(count: i128, unit: TimeUnit) -> Option<i64> {
    match unit {
        TimeUnit::Millis => i64::try_from(count).ok()?.checked_mul(1000),
        TimeUnit::Micros => count.try_into().ok(),
        TimeUnit::Nanos => count.div_euclid(1000).try_into().ok(),
    }
}

fn timestamp(count: i128, unit: TimeUnit) -> Option<[u8; 8]> {
    micros(count, unit).filter(|micros| MICROS.contains(micros)).map(i64::to_ne_bytes)
}
