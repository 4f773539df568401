//! [`Decimal`]: exact comparison and divisibility of JSON numbers, in time linear in their text.
//!
//! Floating point would confuse neighbouring 64-bit ids, and find that 19.99 is no multiple of 0.01.

use std::borrow::Cow;
use std::cmp::Ordering;

/// Exponents saturate here, so that sums of them cannot overflow.
const EXPONENT_MAX: i64 = 1 << 56;

/// The number `sign * 0.digits * 10^exponent`.
#[derive(Debug)]
pub(super) struct Decimal<'a> {
    sign: i8,
    /// From the first to the last digit that is not zero. A point between them has no meaning.
    digits: Cow<'a, [u8]>,
    exponent: i64,
}

impl<'a> Decimal<'a> {
    /// `text` is a number in JSON's syntax.
    pub(super) fn new(text: &'a str) -> Self {
        let text = text.as_bytes();
        let end = text.iter().position(|byte| matches!(byte, b'e' | b'E')).unwrap_or(text.len());
        let (mantissa, suffix) = text.split_at(end);
        let is_significant = |byte: &u8| matches!(byte, b'1'..=b'9');
        let Some(first) = mantissa.iter().position(is_significant) else {
            return Self { sign: 0, digits: Cow::Borrowed(&[]), exponent: 0 };
        };
        let last = mantissa.iter().rposition(is_significant).unwrap_or(first);
        let point = mantissa.iter().position(|byte| *byte == b'.').unwrap_or(end);
        let power =
            digits(suffix).fold(0, |sum, digit| EXPONENT_MAX.min(sum * 10 + i64::from(digit)));
        let power = if suffix.contains(&b'-') { -power } else { power };
        Self {
            sign: if text.starts_with(b"-") { -1 } else { 1 },
            digits: Cow::Borrowed(&mantissa[first..=last]),
            exponent: power + point as i64 - first as i64 + i64::from(first > point),
        }
    }

    pub(super) fn into_owned(self) -> Decimal<'static> {
        Decimal {
            sign: self.sign,
            digits: self.digits.into_owned().into(),
            exponent: self.exponent,
        }
    }

    pub(super) fn is_integer(&self) -> bool {
        self.last_digit_exponent() >= 0
    }

    pub(super) fn compare(&self, other: &Decimal<'_>) -> Ordering {
        self.sign.cmp(&other.sign).then_with(|| {
            let magnitude = (self.exponent.cmp(&other.exponent))
                .then_with(|| digits(&self.digits).cmp(digits(&other.digits)));
            if self.sign < 0 { magnitude.reverse() } else { magnitude }
        })
    }

    /// The significant digits as an integer. `None` if this is zero or has more than 37 of them.
    pub(super) fn as_divisor(&self) -> Option<u128> {
        (1..=37)
            .contains(&digits(&self.digits).count())
            .then(|| digits(&self.digits).fold(0, |sum, digit| sum * 10 + u128::from(digit)))
    }

    pub(super) fn is_multiple_of(&self, divisor: &Decimal<'_>) -> bool {
        let zeros = self.last_digit_exponent() - divisor.last_digit_exponent();
        let Some(modulus) = divisor.as_divisor().filter(|_| zeros >= 0) else {
            return self.sign == 0;
        };
        // Zeros only add the factors 2 and 5, and the modulus has fewer of those than it has bits.
        let zeros = std::iter::repeat_n(0, zeros.min(modulus.ilog2().into()) as usize);
        let digits = digits(&self.digits).chain(zeros);
        digits.fold(0, |rest, digit| (rest * 10 + u128::from(digit)) % modulus) == 0
    }

    /// Appends bytes that are equal exactly for equal numbers.
    pub(super) fn write_canonical(&self, out: &mut Vec<u8>) {
        out.extend(self.sign.to_le_bytes());
        out.extend(self.exponent.to_le_bytes());
        out.extend(digits(&self.digits));
    }

    fn last_digit_exponent(&self) -> i64 {
        self.exponent - digits(&self.digits).count() as i64
    }
}

fn digits(text: &[u8]) -> impl Iterator<Item = u8> {
    text.iter().filter(|byte| byte.is_ascii_digit()).map(|byte| byte - b'0')
}
