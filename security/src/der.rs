//! A minimal DER reader for certificates and key stores.
//!
//! Splits bytes into tagged values without interpreting them. Invariant: malformed input returns `None` and
//! never panics.

pub(crate) const INTEGER: u8 = 0x02;
pub(crate) const OCTET_STRING: u8 = 0x04;
pub(crate) const OBJECT_ID: u8 = 0x06;
pub(crate) const SEQUENCE: u8 = 0x30;
pub(crate) const SET: u8 = 0x31;

/// Reads consecutive DER values.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    /// Tag and contents of the next value.
    pub(crate) fn next(&mut self) -> Option<(u8, &'a [u8])> {
        let (&[tag, first], mut rest) = self.0.split_first_chunk::<2>()?;
        let mut len = usize::from(first);
        if first & 0x80 != 0 {
            let bytes = usize::from(first & 0x7f);
            if bytes == 0 || bytes > 4 {
                return None;
            }
            let (digits, tail) = rest.split_at_checked(bytes)?;
            len = digits.iter().fold(0, |len, digit| len << 8 | usize::from(*digit));
            rest = tail;
        }
        let (contents, tail) = rest.split_at_checked(len)?;
        self.0 = tail;
        Some((tag, contents))
    }

    pub(crate) fn expect(&mut self, wanted: u8) -> Option<&'a [u8]> {
        self.next().filter(|(tag, _)| *tag == wanted).map(|(_, contents)| contents)
    }

    /// Reads an unsigned integer of at most four bytes.
    pub(crate) fn read_u32(&mut self) -> Option<u32> {
        let digits = self.expect(INTEGER)?;
        let digits = digits.strip_prefix(&[0]).unwrap_or(digits);
        let fits = digits.len() <= 4;
        fits.then(|| digits.iter().fold(0, |number, digit| number << 8 | u32::from(*digit)))
    }
}
