//! Generates valid random message bodies from the guard's table, for tests and fuzzing.
//!
//! The bodies cover every field of every version. Other crates' tests use them too, but a broker never does.
//! Invariant: every body passes the guard and depends only on the numbers drawn from `random`.

use super::shape::{Field, Kind, Request, Struct};

/// An array is empty, or a nullable field is null, once in this many times.
const EMPTY_ONE_IN: u64 = 4;

/// A valid random body, or `None` for an unknown API key or version.
#[must_use]
pub fn body(api_key: i16, version: i16, random: &mut dyn FnMut() -> u64) -> Option<Vec<u8>> {
    sample(super::shape(api_key)?, version, random)
}

/// Like [`body`], for the response.
#[must_use]
pub fn response(api_key: i16, version: i16, random: &mut dyn FnMut() -> u64) -> Option<Vec<u8>> {
    sample(super::response_shape(api_key)?, version, random)
}

fn sample(request: &Request, version: i16, random: &mut dyn FnMut() -> u64) -> Option<Vec<u8>> {
    if version < request.from || version > request.to {
        return None;
    }
    let flexible = request.is_flexible(version);
    let mut sampler = Sampler { out: Vec::new(), version, flexible, random };
    sampler.structure(request.body);
    Some(sampler.out)
}

struct Sampler<'r> {
    out: Vec<u8>,
    version: i16,
    flexible: bool,
    random: &'r mut dyn FnMut() -> u64,
}

impl Sampler<'_> {
    fn one_in(&mut self, n: u64) -> bool {
        (self.random)().is_multiple_of(n)
    }

    fn structure(&mut self, shape: &Struct) {
        for field in shape.fields {
            if field.tag < 0 && field.has(self.version) {
                self.field(field);
            }
        }
        if self.flexible {
            self.tags(shape);
        }
    }

    fn field(&mut self, field: &Field) {
        let null = field.nullable(self.version) && self.one_in(EMPTY_ONE_IN);
        match &field.kind {
            Kind::Struct(shape) if field.nullable(self.version) => {
                self.out.push(if null { 0xff } else { 1 });
                if !null {
                    self.structure(shape);
                }
            }
            kind if null => self.null(kind),
            kind => self.value(kind),
        }
    }

    fn null(&mut self, kind: &Kind) {
        match kind {
            _ if self.flexible => self.out.push(0),
            Kind::Text => self.out.extend_from_slice(&[0xff; 2]),
            _ => self.out.extend_from_slice(&[0xff; 4]),
        }
    }

    fn value(&mut self, kind: &Kind) {
        match kind {
            Kind::Fixed(len) => {
                for _ in 0..*len {
                    let byte = (self.random)() as u8;
                    self.out.push(byte);
                }
            }
            Kind::Text | Kind::Bytes => {
                let len = ((self.random)() % 6) as u8;
                match kind {
                    Kind::Text if !self.flexible => self.out.extend_from_slice(&[0, len]),
                    _ => self.len(len),
                }
                // ASCII, so that the bytes are also a valid string.
                self.out.extend((0..len).map(|index| b'a' + index));
            }
            Kind::Array(element) => {
                let count =
                    if self.one_in(EMPTY_ONE_IN) { 0 } else { 1 + ((self.random)() % 2) as u8 };
                self.len(count);
                for _ in 0..count {
                    self.value(element);
                }
            }
            Kind::Struct(shape) => self.structure(shape),
        }
    }

    fn len(&mut self, len: u8) {
        if self.flexible {
            self.out.push(len + 1);
        } else {
            self.out.extend_from_slice(&u32::from(len).to_be_bytes());
        }
    }

    /// Writes about half of the version's tagged fields, and occasionally an unknown tag.
    fn tags(&mut self, shape: &Struct) {
        let at = self.out.len();
        self.out.push(0);
        let mut count = 0;
        for field in shape.fields {
            if field.tag >= 0 && field.has(self.version) && self.one_in(2) {
                count += 1;
                self.tag(field.tag as u8, |sampler| sampler.field(field));
            }
        }
        if self.one_in(8) {
            count += 1;
            self.tag(99, |sampler| sampler.out.extend_from_slice(b"unknown"));
        }
        self.out[at] = count;
    }

    fn tag(&mut self, tag: u8, value: impl FnOnce(&mut Self)) {
        self.out.push(tag);
        let at = self.out.len();
        value(self);
        let value = self.out.split_off(at);
        let mut len = value.len();
        while len >= 0x80 {
            self.out.push(len as u8 | 0x80);
            len >>= 7;
        }
        self.out.push(len as u8);
        self.out.extend_from_slice(&value);
    }
}
