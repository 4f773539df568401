//! Parses `ottla.iceberg.column.types`.

use std::collections::BTreeMap;

use super::partition_by::split_terms;

const TYPES: [&str; 7] =
    ["boolean", "long", "double", "string", "date", "timestamp", "timestamptz"];
const FIELDS_MAX: usize = 200;
const NAME_BYTES_MAX: usize = 255;

/// Iceberg's name of each field's type. The error is the reason why the text is invalid.
pub(super) fn parse(text: &str) -> Result<BTreeMap<String, String>, String> {
    let mut types = BTreeMap::new();
    for term in split_terms(text).filter(|_| !text.is_empty()) {
        let (field, ty) = term
            .rsplit_once(':')
            .map(|(field, ty)| (field.trim(), ty.trim().to_ascii_lowercase()))
            .filter(|(field, _)| (1..=NAME_BYTES_MAX).contains(&field.len()))
            .ok_or("write FIELD:TYPE, separated by commas")?;
        if !TYPES.contains(&ty.as_str()) && !is_decimal(&ty) && !has_time_unit(&ty) {
            return Err(format!(
                "{ty} is not one of {} and decimal(DIGITS, SCALE) with up to 38 digits; \
                 a timestamp may have the unit (s), (ms), (us) or (ns)",
                TYPES.join(", ")
            ));
        }
        if types.insert(field.to_owned(), ty).is_some() {
            return Err(format!("{field} is listed twice"));
        }
    }
    if types.len() > FIELDS_MAX {
        return Err(format!("at most {FIELDS_MAX} fields can be listed"));
    }
    Ok(types)
}

/// The unit says what a number counts.
pub(super) fn has_time_unit(ty: &str) -> bool {
    let parts = ty.strip_suffix(')').and_then(|rest| rest.split_once('('));
    matches!(parts, Some(("timestamp" | "timestamptz", "s" | "ms" | "us" | "ns")))
}

fn is_decimal(ty: &str) -> bool {
    let numbers =
        ty.strip_prefix("decimal(").and_then(|rest| rest.strip_suffix(')')?.split_once(','));
    let numbers =
        numbers.map(|(digits, scale)| (digits.trim().parse::<u8>(), scale.trim().parse::<u8>()));
    matches!(numbers, Some((Ok(digits @ 1..=38), Ok(scale))) if scale <= digits)
}
