//! Little-endian encoding for log entries, messages between members, and checkpoints.
//!
//! Shape: integers have a fixed width; byte strings and lists start with their length as u32. Decoding never panics,
//! and allocates no more than the length of its input.

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// Why bytes could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DecodeError(pub &'static str);

/// Appends fields to a buffer.
pub struct Encoder<'a>(pub &'a mut BytesMut);

impl Encoder<'_> {
    pub fn u8(&mut self, value: u8) -> &mut Self {
        self.0.put_u8(value);
        self
    }

    pub fn bool(&mut self, value: bool) -> &mut Self {
        self.u8(u8::from(value))
    }

    pub fn u32(&mut self, value: u32) -> &mut Self {
        self.0.put_u32_le(value);
        self
    }

    pub fn i32(&mut self, value: i32) -> &mut Self {
        self.0.put_i32_le(value);
        self
    }

    pub fn u64(&mut self, value: u64) -> &mut Self {
        self.0.put_u64_le(value);
        self
    }

    pub fn i64(&mut self, value: i64) -> &mut Self {
        self.0.put_i64_le(value);
        self
    }

    /// The length of the list or byte string that follows.
    pub fn list_len(&mut self, value: usize) -> &mut Self {
        self.u32(u32::try_from(value).expect("requests are much shorter than 4 GiB"))
    }

    pub fn bytes(&mut self, value: &[u8]) -> &mut Self {
        self.list_len(value.len());
        self.0.put_slice(value);
        self
    }

    pub fn str(&mut self, value: &str) -> &mut Self {
        self.bytes(value.as_bytes())
    }

    pub fn strs(&mut self, values: &[String]) -> &mut Self {
        self.list_len(values.len());
        for value in values {
            self.str(value);
        }
        self
    }
}

/// Takes an integer of N bytes from the front of `bytes`.
pub fn take<const N: usize>(bytes: &mut &[u8]) -> Result<[u8; N], DecodeError> {
    let (field, rest) = bytes.split_first_chunk().ok_or(DecodeError("the bytes end within a field"))?;
    *bytes = rest;
    Ok(*field)
}

/// Takes a byte string from the front of `bytes`, without copying it.
pub fn take_slice<'a>(bytes: &mut &'a [u8]) -> Result<&'a [u8], DecodeError> {
    let len = u32::from_le_bytes(take(bytes)?) as usize;
    let (field, rest) =
        bytes.split_at_checked(len).ok_or(DecodeError("a length is beyond the end of the bytes"))?;
    *bytes = rest;
    Ok(field)
}

/// The bits of a number in each byte of its short form. The eighth says that another byte follows.
const SHORT_BITS: u32 = 7;
const CONTINUES: u8 = 1 << SHORT_BITS;

/// Appends a number in as few bytes as it needs, for data of which there is much.
#[inline]
pub(crate) fn put_short(bytes: &mut impl BufMut, mut number: u64) {
    while number >= u64::from(CONTINUES) {
        bytes.put_u8(number as u8 | CONTINUES);
        number >>= SHORT_BITS;
    }
    bytes.put_u8(number as u8);
}

/// Takes what `put_short` has appended from the front of `bytes`.
pub(crate) fn take_short(bytes: &mut &[u8]) -> Result<u64, DecodeError> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(SHORT_BITS as usize) {
        let [byte] = take(bytes)?;
        number |= u64::from(byte & !CONTINUES) << shift;
        if byte & CONTINUES == 0 {
            return Ok(number);
        }
    }
    Err(DecodeError("a number is too long"))
}

/// Reads fields from the front of a byte string.
pub struct Decoder(pub Bytes);

impl Decoder {
    fn take<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let field = take(&mut &self.0[..])?;
        self.0.advance(N);
        Ok(field)
    }

    pub fn u8(&mut self) -> Result<u8, DecodeError> {
        Ok(self.take::<1>()?[0])
    }

    pub fn bool(&mut self) -> Result<bool, DecodeError> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(DecodeError("a flag is neither 0 nor 1")),
        }
    }

    pub fn u32(&mut self) -> Result<u32, DecodeError> {
        self.take().map(u32::from_le_bytes)
    }

    pub fn i32(&mut self) -> Result<i32, DecodeError> {
        self.take().map(i32::from_le_bytes)
    }

    pub fn u64(&mut self) -> Result<u64, DecodeError> {
        self.take().map(u64::from_le_bytes)
    }

    pub fn i64(&mut self) -> Result<i64, DecodeError> {
        self.take().map(i64::from_le_bytes)
    }

    /// Reads the length of a list whose items take at least one byte each.
    pub fn list_len(&mut self) -> Result<usize, DecodeError> {
        let len = self.u32()? as usize;
        if len > self.0.len() {
            return Err(DecodeError("a length is beyond the end of the bytes"));
        }
        Ok(len)
    }

    pub fn bytes(&mut self) -> Result<Bytes, DecodeError> {
        let len = self.list_len()?;
        Ok(self.0.split_to(len))
    }

    /// Reads a byte string into an allocation of its own. A slice would keep the whole input in memory.
    pub fn copied<T: for<'a> From<&'a [u8]>>(&mut self) -> Result<T, DecodeError> {
        let len = self.list_len()?;
        let copy = T::from(&self.0[..len]);
        self.0.advance(len);
        Ok(copy)
    }

    pub fn string(&mut self) -> Result<String, DecodeError> {
        String::from_utf8(self.copied()?).map_err(|_| DecodeError("a text is not UTF-8"))
    }

    pub fn strings(&mut self) -> Result<Vec<String>, DecodeError> {
        let len = self.list_len()?;
        (0..len).map(|_| self.string()).collect()
    }

    /// Checks that no bytes are left.
    pub fn finish(self) -> Result<(), DecodeError> {
        if self.0.is_empty() { Ok(()) } else { Err(DecodeError("there are bytes after the last field")) }
    }
}
