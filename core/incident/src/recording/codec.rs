//! The encoding of the values in a recording, on that of the core's log.

use bytes::Bytes;
use holdfast_core::codec::{DecodeError, Decoder, Encoder};

pub trait Codec: Sized {
    fn put(&self, e: &mut Encoder<'_>);

    fn get(d: &mut Decoder) -> Result<Self, DecodeError>;
}

/// Implements `Codec` by the order of the fields, and for an enum by the position of the variant. The compiler refuses
/// a list that lacks a field or a variant.
macro_rules! codec {
    ($(struct $type:ident { $($field:tt),* })*) => {$(
        impl Codec for $type {
            fn put(&self, e: &mut Encoder<'_>) {
                $(self.$field.put(e);)*
            }

            fn get(d: &mut Decoder) -> Result<$type, DecodeError> {
                Ok($type { $($field: Codec::get(d)?),* })
            }
        }
    )*};
    ($(enum $type:ident { $($tag:literal $variant:ident $(($value:ident))? $({ $($field:ident),* })?),* })*) => {$(
        impl Codec for $type {
            fn put(&self, e: &mut Encoder<'_>) {
                match self {$(
                    $type::$variant $(($value))? $({ $($field),* })? => {
                        e.u8($tag);
                        $($value.put(e);)?
                        $($($field.put(e);)*)?
                    }
                )*}
            }

            fn get(d: &mut Decoder) -> Result<$type, DecodeError> {
                Ok(match d.u8()? {
                    $($tag => {
                        $(let $value = Codec::get(d)?;)?
                        $($(let $field = Codec::get(d)?;)*)?
                        $type::$variant $(($value))? $({ $($field),* })?
                    })*
                    _ => return Err(DecodeError("a kind of value is unknown")),
                })
            }
        }
    )*};
}

pub(super) use codec;

macro_rules! plain {
    ($($type:ident)*) => {$(
        impl Codec for $type {
            fn put(&self, e: &mut Encoder<'_>) {
                e.$type(*self);
            }

            fn get(d: &mut Decoder) -> Result<$type, DecodeError> {
                d.$type()
            }
        }
    )*};
}

plain!(bool i32 u32 i64 u64);

impl Codec for usize {
    fn put(&self, e: &mut Encoder<'_>) {
        e.u64(*self as u64);
    }

    fn get(d: &mut Decoder) -> Result<usize, DecodeError> {
        Ok(usize::try_from(d.u64()?).unwrap_or(usize::MAX))
    }
}

impl Codec for u128 {
    fn put(&self, e: &mut Encoder<'_>) {
        e.u64((self >> 64) as u64).u64(*self as u64);
    }

    fn get(d: &mut Decoder) -> Result<u128, DecodeError> {
        let high = u128::from(d.u64()?) << 64;
        Ok(high | u128::from(d.u64()?))
    }
}

impl Codec for Bytes {
    fn put(&self, e: &mut Encoder<'_>) {
        e.bytes(self);
    }

    fn get(d: &mut Decoder) -> Result<Bytes, DecodeError> {
        d.bytes()
    }
}

impl Codec for String {
    fn put(&self, e: &mut Encoder<'_>) {
        e.str(self);
    }

    fn get(d: &mut Decoder) -> Result<String, DecodeError> {
        d.string()
    }
}

impl<T: Codec> Codec for Option<T> {
    fn put(&self, e: &mut Encoder<'_>) {
        e.bool(self.is_some());
        self.iter().for_each(|value| value.put(e));
    }

    fn get(d: &mut Decoder) -> Result<Option<T>, DecodeError> {
        d.bool()?.then(|| T::get(d)).transpose()
    }
}

impl<A: Codec, B: Codec> Codec for (A, B) {
    fn put(&self, e: &mut Encoder<'_>) {
        self.0.put(e);
        self.1.put(e);
    }

    fn get(d: &mut Decoder) -> Result<(A, B), DecodeError> {
        Ok((A::get(d)?, B::get(d)?))
    }
}

pub fn put_list<T: Codec>(items: &[T], e: &mut Encoder<'_>) {
    e.list_len(items.len());
    items.iter().for_each(|item| item.put(e));
}

impl<T: Codec> Codec for Vec<T> {
    fn put(&self, e: &mut Encoder<'_>) {
        put_list(self, e);
    }

    fn get(d: &mut Decoder) -> Result<Vec<T>, DecodeError> {
        (0..d.list_len()?).map(|_| T::get(d)).collect()
    }
}
