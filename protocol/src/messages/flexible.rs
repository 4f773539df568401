//! Macros that derive a message's encoding and decoding from its declaration, for messages that
//! kafka-protocol lacks and whose versions are all flexible.
//!
//! [`Field`] defines the wire format of each field type. The messages themselves are declared elsewhere.
//! Invariant: `get` is the inverse of `put`. Unknown tags are skipped.

use anyhow::{Result, bail};
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};

use super::primitives::{
    get_array_len, get_items, get_nullable_array_len, get_nullable_string, get_string, put_len,
    put_nullable_string, put_string, put_varint,
};

/// A type that can be a field of a flexible message.
pub(super) trait Field: Sized {
    fn put(&self, out: &mut impl ByteBufMut, version: i16) -> Result<()>;
    fn get(buf: &mut impl ByteBuf, version: i16) -> Result<Self>;
}

/// A field that is a nested struct, and may be null as a whole.
pub(super) trait Structure: Field {}

macro_rules! fixed {
    ($($kind:ty: $put:ident $get:ident),*) => {$(
        impl Field for $kind {
            fn put(&self, out: &mut impl ByteBufMut, _version: i16) -> Result<()> {
                out.$put(*self);
                Ok(())
            }

            fn get(buf: &mut impl ByteBuf, _version: i16) -> Result<Self> {
                Ok(buf.$get()?)
            }
        }
    )*};
}

fixed!(i8: put_i8 try_get_i8, i16: put_i16 try_get_i16, u16: put_u16 try_get_u16);
fixed!(i32: put_i32 try_get_i32, i64: put_i64 try_get_i64);

impl Field for bool {
    fn put(&self, out: &mut impl ByteBufMut, _version: i16) -> Result<()> {
        out.put_u8(u8::from(*self));
        Ok(())
    }

    fn get(buf: &mut impl ByteBuf, _version: i16) -> Result<Self> {
        Ok(buf.try_get_u8()? != 0)
    }
}

impl Field for StrBytes {
    fn put(&self, out: &mut impl ByteBufMut, _version: i16) -> Result<()> {
        put_string(out, self)
    }

    fn get(buf: &mut impl ByteBuf, _version: i16) -> Result<Self> {
        get_string(buf)
    }
}

impl Field for Option<StrBytes> {
    fn put(&self, out: &mut impl ByteBufMut, _version: i16) -> Result<()> {
        put_nullable_string(out, self.as_deref())
    }

    fn get(buf: &mut impl ByteBuf, _version: i16) -> Result<Self> {
        get_nullable_string(buf)
    }
}

impl<T: Field> Field for Vec<T> {
    fn put(&self, out: &mut impl ByteBufMut, version: i16) -> Result<()> {
        put_len(out, self.len())?;
        self.iter().try_for_each(|item| item.put(out, version))
    }

    fn get(buf: &mut impl ByteBuf, version: i16) -> Result<Self> {
        let len = get_array_len(buf)?;
        get_items(buf, len, |buf| T::get(buf, version))
    }
}

impl<T: Field> Field for Option<Vec<T>> {
    fn put(&self, out: &mut impl ByteBufMut, version: i16) -> Result<()> {
        match self {
            Some(items) => items.put(out, version),
            None => {
                put_varint(out, 0);
                Ok(())
            }
        }
    }

    fn get(buf: &mut impl ByteBuf, version: i16) -> Result<Self> {
        let Some(len) = get_nullable_array_len(buf)? else { return Ok(None) };
        get_items(buf, len, |buf| T::get(buf, version)).map(Some)
    }
}

impl<T: Structure> Field for Option<T> {
    fn put(&self, out: &mut impl ByteBufMut, version: i16) -> Result<()> {
        match self {
            Some(structure) => {
                out.put_i8(1);
                structure.put(out, version)
            }
            None => {
                out.put_i8(-1);
                Ok(())
            }
        }
    }

    fn get(buf: &mut impl ByteBuf, version: i16) -> Result<Self> {
        match buf.try_get_i8()? {
            1 => T::get(buf, version).map(Some),
            ..=-1 => Ok(None),
            other => bail!("{other} is not a valid presence byte for a nullable struct"),
        }
    }
}

/// Whether a field exists in a version. A field without a version range exists in all versions.
macro_rules! is_in {
    ($version:ident) => {
        true
    };
    ($version:ident, $versions:expr) => {
        ($versions).contains(&$version)
    };
}

/// Declares structs. A field that exists only in some versions is followed by `= versions`.
macro_rules! structures {
    ($(
        $(#[$about:meta])*
        pub struct $name:ident {
            $($(#[$about_field:meta])* pub $field:ident: $kind:ty $(= $versions:expr)?,)*
        }
    )*) => {$(
        $(#[$about])*
        #[derive(Clone, PartialEq, Debug, Default)]
        pub struct $name {
            $($(#[$about_field])* pub $field: $kind,)*
        }

        impl Field for $name {
            fn put(&self, out: &mut impl ByteBufMut, version: i16) -> Result<()> {
                $(if is_in!(version $(, $versions)?) {
                    self.$field.put(out, version)?;
                })*
                put_tags(out, &Tags::new())
            }

            fn get(buf: &mut impl ByteBuf, version: i16) -> Result<Self> {
                let mut value = Self::default();
                $(if is_in!(version $(, $versions)?) {
                    value.$field = Field::get(buf, version)?;
                })*
                get_tags(buf)?;
                Ok(value)
            }
        }

        impl Structure for $name {}
    )*};
}

/// Implements the message traits for a request struct and its response struct.
macro_rules! messages {
    ($key:literal, $versions:expr, $request:ident, $response:ident) => {
        messages!(@message $versions, $request, 2);
        messages!(@message $versions, $response, 1);

        impl Request for $request {
            const KEY: i16 = $key;
            type Response = $response;
        }
    };
    (@message $versions:expr, $name:ident, $header:literal) => {
        impl Encodable for $name {
            fn encode<B: ByteBufMut>(&self, buf: &mut B, version: i16) -> Result<()> {
                self.put(buf, version)
            }

            fn compute_size(&self, version: i16) -> Result<usize> {
                let mut out = BytesMut::new();
                self.put(&mut out, version)?;
                Ok(out.len())
            }
        }

        impl Decodable for $name {
            fn decode<B: ByteBuf>(buf: &mut B, version: i16) -> Result<Self> {
                Self::get(buf, version)
            }
        }

        impl Message for $name {
            const VERSIONS: VersionRange = $versions;
            const DEPRECATED_VERSIONS: Option<VersionRange> = None;
        }

        impl HeaderVersion for $name {
            fn header_version(_version: i16) -> i16 {
                $header
            }
        }
    };
}

pub(super) use {is_in, messages, structures};
