//! Reads the DER values that certificates, keys and revocation lists consist of.

use der::{Decode, Length, Reader as _, SliceReader};

pub const BOOLEAN: u8 = 0x01;
pub const INTEGER: u8 = 0x02;
pub const BIT_STRING: u8 = 0x03;
pub const OCTET_STRING: u8 = 0x04;
pub const OID: u8 = 0x06;
pub const SEQUENCE: u8 = 0x30;
pub const SET: u8 = 0x31;

/// The whole encoding of the value NULL.
pub const NULL: &[u8] = &[0x05, 0];

/// The tag of the field `[number]`, if the field contains plain bytes.
pub const fn primitive(number: u8) -> u8 {
    0x80 | number
}

/// The tag of the field `[number]`, if the field contains further values.
pub const fn constructed(number: u8) -> u8 {
    0xa0 | number
}

/// A series of DER values. Each method consumes one value, and returns `None` if it is missing or malformed.
///
/// Values that the caller does not read are not checked, so a sequence may have further fields, as in Go.
#[derive(Clone, Copy, Debug)]
pub struct DerReader<'a>(pub &'a [u8]);

/// An algorithm identifier.
pub struct Identifier<'a> {
    pub oid: String,
    /// The whole encoding of the parameters. Empty: there are none.
    pub parameters: &'a [u8],
}

impl<'a> DerReader<'a> {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn is_at(&self, tag: u8) -> bool {
        self.0.first() == Some(&tag)
    }

    /// Returns the tag and the contents of a value.
    pub fn any(&mut self) -> Option<(u8, &'a [u8])> {
        const TAG_CONTINUES: u8 = 0x1f;
        let mut reader = SliceReader::new(self.0).ok()?;
        let tag = reader.read_byte().ok().filter(|tag| tag & TAG_CONTINUES != TAG_CONTINUES)?;
        let length = Length::decode(&mut reader).ok()?;
        let contents = reader.read_slice(length).ok()?;
        self.0 = reader.read_slice(reader.remaining_len()).ok()?;
        Some((tag, contents))
    }

    /// Returns a value with its tag and length.
    pub fn whole(&mut self) -> Option<&'a [u8]> {
        let before = self.0;
        self.any()?;
        Some(&before[..before.len() - self.0.len()])
    }

    pub fn contents(&mut self, tag: u8) -> Option<&'a [u8]> {
        self.any().filter(|(found, _)| *found == tag).map(|(_, contents)| contents)
    }

    pub fn nested(&mut self, tag: u8) -> Option<DerReader<'a>> {
        self.contents(tag).map(DerReader)
    }

    pub fn sequence(&mut self) -> Option<DerReader<'a>> {
        self.nested(SEQUENCE)
    }

    /// Reads a value with `read` if it has this tag. `Some(None)`: it has another tag, or no value is left.
    pub fn optional<T>(
        &mut self,
        tag: u8,
        read: impl FnOnce(&mut Self, u8) -> Option<T>,
    ) -> Option<Option<T>> {
        if self.is_at(tag) { read(self, tag).map(Some) } else { Some(None) }
    }

    /// Reads all remaining values with `read`, which must consume at least one.
    pub fn list<T>(mut self, mut read: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let mut all = Vec::new();
        while !self.is_empty() {
            all.push(read(&mut self)?);
        }
        Some(all)
    }

    /// Reads a boolean that is false if it is absent.
    pub fn flag(&mut self) -> Option<bool> {
        match self.optional(BOOLEAN, Self::contents)? {
            None | Some([0]) => Some(false),
            Some([0xff]) => Some(true),
            Some(_) => None,
        }
    }

    /// Reads an integer of any size. Shape: big-endian two's complement, at least one byte.
    pub fn integer(&mut self, tag: u8) -> Option<&'a [u8]> {
        self.contents(tag).filter(|bytes| !matches!(bytes, [] | [0, 0..=0x7f, ..] | [0xff, 0x80..=0xff, ..]))
    }

    pub fn i64(&mut self, tag: u8) -> Option<i64> {
        let bytes = self.integer(tag).filter(|bytes| bytes.len() <= 8)?;
        let sign = if is_negative(bytes) { -1 } else { 0 };
        Some(bytes.iter().fold(sign, |number, byte| (number << 8) | i64::from(*byte)))
    }

    /// Reads an object identifier as text, such as `2.5.4.3`. Go limits its numbers to 31 bits.
    pub fn oid(&mut self) -> Option<String> {
        let mut numbers = oid_numbers(self.contents(OID)?)?.map(|digits| {
            digits
                .iter()
                .try_fold(0i32, |number, digit| Some(number.checked_mul(128)? + i32::from(digit & 0x7f)))
        });
        // The first number contains two.
        let first = numbers.next()??;
        let root = (first / 40).min(2);
        let mut text = format!("{root}.{}", first - root * 40);
        for number in numbers {
            text += &format!(".{}", number?);
        }
        Some(text)
    }

    pub fn identifier(&mut self) -> Option<Identifier<'a>> {
        let mut fields = self.sequence()?;
        let oid = fields.oid()?;
        let parameters = if fields.is_empty() { &[] } else { fields.whole()? };
        Some(Identifier { oid, parameters })
    }

    /// Reads a bit string. Its first bit is the highest of the first byte, and the last byte is filled with zeros.
    pub fn bits(&mut self) -> Option<&'a [u8]> {
        let (&unused, bytes) = self.contents(BIT_STRING)?.split_first()?;
        let zeros = bytes.last().map_or(0, |last| last.trailing_zeros().min(7));
        (u32::from(unused) <= zeros).then_some(bytes)
    }

    /// Reads a bit string of whole bytes.
    pub fn bytes_of_bits(&mut self) -> Option<&'a [u8]> {
        self.contents(BIT_STRING)?.strip_prefix(&[0])
    }
}

pub fn is_negative(integer: &[u8]) -> bool {
    matches!(integer, [0x80..=0xff, ..])
}

/// Splits the contents of an object identifier into numbers, each in base 128. `None`: it is malformed.
pub fn oid_numbers(contents: &[u8]) -> Option<impl Iterator<Item = &[u8]>> {
    let is_last_digit = |digit: &u8| *digit < 0x80;
    let numbers = contents.split_inclusive(is_last_digit);
    let has_leading_zero = numbers.clone().any(|digits| digits[0] == 0x80);
    (contents.last().is_some_and(is_last_digit) && !has_leading_zero).then_some(numbers)
}
