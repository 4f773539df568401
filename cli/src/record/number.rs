//! Reads a key or value as a big-endian number, the form that Kafka's serializers write.
//!
//! Invariant: the text is Java's, so that it equals the output of Kafka's console consumer.

use std::fmt::{Display, UpperExp};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NumberType {
    Int16,
    Int32,
    Int64,
    Float32,
    Float64,
}

/// Each type, its modifier in a record format, and its name in Java.
const NAMES: [(NumberType, &str, &str); 5] = [
    (NumberType::Int16, "int16", "Short"),
    (NumberType::Int32, "int32", "Integer"),
    (NumberType::Int64, "int64", "Long"),
    (NumberType::Float32, "float32", "Float"),
    (NumberType::Float64, "float64", "Double"),
];

impl NumberType {
    pub(crate) fn from_modifier(name: &str) -> Option<Self> {
        NAMES.iter().find(|(_, modifier, _)| *modifier == name).map(|(ty, ..)| *ty)
    }

    pub(crate) fn from_java_name(name: &str) -> Option<Self> {
        NAMES.iter().find(|(.., java)| *java == name).map(|(ty, ..)| *ty)
    }

    pub(crate) const fn size(self) -> usize {
        match self {
            Self::Int16 => 2,
            Self::Int32 | Self::Float32 => 4,
            Self::Int64 | Self::Float64 => 8,
        }
    }

    /// `None` if `bytes` has another size than this type.
    pub(crate) fn text(self, bytes: &[u8]) -> Option<String> {
        Some(match self {
            Self::Int16 => i16::from_be_bytes(bytes.try_into().ok()?).to_string(),
            Self::Int32 => i32::from_be_bytes(bytes.try_into().ok()?).to_string(),
            Self::Int64 => i64::from_be_bytes(bytes.try_into().ok()?).to_string(),
            Self::Float32 => float_text(f32::from_be_bytes(bytes.try_into().ok()?)),
            Self::Float64 => float_text(f64::from_be_bytes(bytes.try_into().ok()?)),
        })
    }
}

/// Java writes at least one decimal place, and an exponent outside 0.001 to 10,000,000.
fn float_text(number: impl Copy + Display + UpperExp + Into<f64>) -> String {
    let magnitude = number.into().abs();
    if !magnitude.is_finite() {
        return number.to_string().replace("inf", "Infinity");
    }
    let is_plain = magnitude == 0.0 || (1e-3..1e7).contains(&magnitude);
    let mut text = if is_plain { number.to_string() } else { format!("{number:E}") };
    if !text.contains('.') {
        text.insert_str(text.find('E').unwrap_or(text.len()), ".0");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_written_as_in_java() {
        for (number, text) in [
            (1.0, "1.0"),
            (-0.0, "-0.0"),
            (0.001, "0.001"),
            (0.000_25, "2.5E-4"),
            (1e7, "1.0E7"),
            (f64::NEG_INFINITY, "-Infinity"),
            (f64::NAN, "NaN"),
        ] {
            assert_eq!(NumberType::Float64.text(&f64::to_be_bytes(number)).as_deref(), Some(text));
        }
        assert_eq!(NumberType::Float32.text(&0.1_f32.to_be_bytes()).as_deref(), Some("0.1"));
        assert_eq!(NumberType::Int16.text(&[255, 254]).as_deref(), Some("-2"));
    }

    #[test]
    fn only_the_types_own_size_is_a_number() {
        for (ty, ..) in NAMES {
            let sizes = (0..10).filter(|size| ty.text(&vec![0; *size]).is_some());
            assert_eq!(Vec::from_iter(sizes), [ty.size()]);
        }
    }
}
