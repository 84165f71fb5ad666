//! The subjects and issuers of certificates.
//!
//! Source: Go crypto/x509/parser.go (parseName, parseASN1String), pkix/pkix.go (FillFromRDNSequence).

use std::fmt;

use super::reader::{DerReader, SET};

const COMMON_NAME: &str = "2.5.4.3";

const LABELS: [(&str, &str); 11] = [
    (COMMON_NAME, "CN"),
    ("2.5.4.5", "SERIALNUMBER"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("1.2.840.113549.1.9.1", "EMAIL"),
];

const UTF8_STRING: u8 = 0x0c;
const NUMERIC_STRING: u8 = 0x12;
const PRINTABLE_STRING: u8 = 0x13;
const T61_STRING: u8 = 0x14;
const IA5_STRING: u8 = 0x16;
const BMP_STRING: u8 = 0x1e;

/// A distinguished name. Two names are equal only if their encodings are. It is displayed as in RFC 4514.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DistinguishedName {
    der: Vec<u8>,
    /// Shape: sets of attributes, the most general set first.
    sets: Vec<Vec<Attribute>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Attribute {
    oid: String,
    value: String,
}

impl DistinguishedName {
    pub(super) fn read(reader: &mut DerReader<'_>) -> Option<DistinguishedName> {
        let der = reader.whole()?;
        let sets = DerReader(der).sequence()?.list(|sets| sets.nested(SET)?.list(Attribute::read))?;
        Some(DistinguishedName { der: der.to_vec(), sets })
    }

    pub fn der(&self) -> &[u8] {
        &self.der
    }

    /// The last common name. Empty: there is none.
    pub fn common_name(&self) -> &str {
        let last = self.sets.iter().flatten().rfind(|attribute| attribute.oid == COMMON_NAME);
        last.map_or("", |attribute| &attribute.value)
    }
}

impl fmt::Display for DistinguishedName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |set: &Vec<Attribute>| set.iter().map(Attribute::to_string).collect::<Vec<_>>().join("+");
        f.write_str(&self.sets.iter().rev().map(text).collect::<Vec<_>>().join(","))
    }
}

impl Attribute {
    fn read(set: &mut DerReader<'_>) -> Option<Attribute> {
        let mut fields = set.sequence()?;
        let oid = fields.oid()?;
        let (tag, bytes) = fields.any()?;
        Some(Attribute { oid, value: string(tag, bytes)? })
    }
}

impl fmt::Display for Attribute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let label = LABELS.iter().find(|(oid, _)| *oid == self.oid);
        write!(f, "{}=", label.map_or(self.oid.as_str(), |(_, label)| label))?;
        self.value.chars().try_for_each(|character| match character {
            '"' | '+' | ',' | ';' | '<' | '>' | '\\' => write!(f, "\\{character}"),
            _ if character.is_control() => write!(f, "\\{:02x}", u32::from(character)),
            _ => write!(f, "{character}"),
        })
    }
}

fn string(tag: u8, bytes: &[u8]) -> Option<String> {
    let is_allowed: fn(&u8) -> bool = match tag {
        UTF8_STRING => return String::from_utf8(bytes.to_vec()).ok(),
        BMP_STRING => return bmp_string(bytes),
        NUMERIC_STRING => |byte| byte.is_ascii_digit() || *byte == b' ',
        PRINTABLE_STRING => |byte| byte.is_ascii_alphanumeric() || b" &'()*+,-./:=?".contains(byte),
        IA5_STRING => u8::is_ascii,
        // Go reads these as Latin-1.
        T61_STRING => |_| true,
        _ => return None,
    };
    bytes.iter().map(|byte| is_allowed(byte).then_some(char::from(*byte))).collect()
}

/// Shape: two bytes for each character, big-endian. A final zero is not part of the text.
fn bmp_string(bytes: &[u8]) -> Option<String> {
    let character = |pair: &[u8]| match u16::from_be_bytes(pair.try_into().ok()?) {
        0xfdd0..=0xfdef | 0xfffe | 0xffff => None,
        code => char::from_u32(code.into()),
    };
    bytes.strip_suffix(&[0, 0]).unwrap_or(bytes).chunks(2).map(character).collect()
}
