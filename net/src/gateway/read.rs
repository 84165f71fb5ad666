//! Converts JSON to messages with the same rules as etcd's gateway. No field may occur twice, and only one field of a
//! oneof may be set. Whole numbers may have any notation. Unknown names of enum values are ignored.
//!
//! Source: google.golang.org/protobuf 1.36 `encoding/protojson/decode.go`. The reader of prost-reflect accepts more,
//! and can lose data: if a field occurs twice, it uses the last value.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;

use base64::Engine as _;
use base64::alphabet;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use prost::{Message as _, encoding};
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, Value};
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};

/// Greater than any integer of the API. A smaller whole number can be converted to an integer without loss.
const WHOLE_MAX: f64 = (1_u128 << 64) as f64;

/// Reads a message with this descriptor, and returns it encoded.
///
/// The messages inside it are encoded one by one as they are read. As values, they would take fifty times the memory of
/// their text.
pub struct Message<'a>(pub &'a MessageDescriptor);

impl<'de> DeserializeSeed<'de> for Message<'_> {
    type Value = Vec<u8>;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Vec<u8>, D::Error> {
        from.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for Message<'_> {
    type Value = Vec<u8>;

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Vec<u8>, A::Error> {
        let mut message = DynamicMessage::new(self.0.clone());
        let mut nested = Vec::new();
        let mut fields_read = BTreeSet::new();
        let mut oneofs_read = BTreeSet::new();
        while let Some(name) = fields.next_key::<Cow<str>>()? {
            let field = self.0.get_field_by_json_name(&name).or_else(|| self.0.get_field_by_name(&name));
            let Some(field) = field else {
                fields.next_value::<IgnoredAny>()?;
                continue;
            };
            if !fields_read.insert(field.number()) {
                return Err(A::Error::custom(format!("duplicate field {name:?}")));
            }
            let Some(value) = fields.next_value_seed(Field(&field))? else { continue };
            if let Some(oneof) = field.containing_oneof()
                && !oneofs_read.insert(oneof.full_name().to_owned())
            {
                return Err(A::Error::custom(format!(
                    "{name:?}: oneof {} is already set",
                    oneof.full_name()
                )));
            }
            match value {
                FieldValue::Plain(value) => {
                    value.into_iter().for_each(|value| message.set_field(&field, value))
                }
                FieldValue::Encoded(bytes) => nested.extend(bytes),
            }
        }
        message.encode_raw(&mut nested);
        Ok(nested)
    }
}

/// The value of a field.
enum FieldValue {
    /// `None`: an enum value with an unknown name.
    Plain(Option<Value>),
    /// A message or a list of messages, each with the number of the field.
    Encoded(Vec<u8>),
}

/// Reads the value of a field. `None`: the value is null.
struct Field<'a>(&'a FieldDescriptor);

impl<'de> DeserializeSeed<'de> for Field<'_> {
    type Value = Option<FieldValue>;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Option<FieldValue>, D::Error> {
        from.deserialize_option(self)
    }
}

impl<'de> Visitor<'de> for Field<'_> {
    type Value = Option<FieldValue>;

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        write!(f, "field {}", self.0.name())
    }

    fn visit_unit<E: Error>(self) -> Result<Option<FieldValue>, E> {
        Ok(None)
    }

    fn visit_none<E: Error>(self) -> Result<Option<FieldValue>, E> {
        Ok(None)
    }

    fn visit_some<D: Deserializer<'de>>(self, from: D) -> Result<Option<FieldValue>, D::Error> {
        let kind = self.0.kind();
        let number = self.0.number();
        Ok(Some(match (&kind, self.0.is_list()) {
            (Kind::Message(descriptor), true) => {
                FieldValue::Encoded(from.deserialize_seq(Messages { descriptor, number })?)
            }
            (Kind::Message(descriptor), false) => {
                let mut encoded = Vec::new();
                encoding::bytes::encode(number, &Message(descriptor).deserialize(from)?, &mut encoded);
                FieldValue::Encoded(encoded)
            }
            (_, true) => FieldValue::Plain(Some(Value::List(from.deserialize_seq(List(&kind))?))),
            (_, false) => FieldValue::Plain(SingleValue(&kind).deserialize(from)?),
        }))
    }
}

/// Reads the messages of the repeated field `number`.
struct Messages<'a> {
    descriptor: &'a MessageDescriptor,
    number: u32,
}

impl<'de> Visitor<'de> for Messages<'_> {
    type Value = Vec<u8>;

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Vec<u8>, A::Error> {
        let mut encoded = Vec::new();
        while let Some(message) = elements.next_element_seed(Message(self.descriptor))? {
            encoding::bytes::encode(self.number, &message, &mut encoded);
        }
        Ok(encoded)
    }
}

struct List<'a>(&'a Kind);

impl<'de> Visitor<'de> for List<'_> {
    type Value = Vec<Value>;

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Vec<Value>, A::Error> {
        let mut values = Vec::new();
        while let Some(value) = elements.next_element_seed(SingleValue(self.0))? {
            values.extend(value);
        }
        Ok(values)
    }
}

/// Reads a value that is not a message: the value of a field, or an element of its list.
struct SingleValue<'a>(&'a Kind);

impl<'de> DeserializeSeed<'de> for SingleValue<'_> {
    type Value = Option<Value>;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Option<Value>, D::Error> {
        from.deserialize_any(self)
    }
}

impl SingleValue<'_> {
    fn number<E: Error>(self, number: i128) -> Result<Option<Value>, E> {
        let value = match self.0 {
            Kind::Int32 => i32::try_from(number).ok().map(Value::I32),
            Kind::Int64 => i64::try_from(number).ok().map(Value::I64),
            Kind::Uint32 => u32::try_from(number).ok().map(Value::U32),
            Kind::Uint64 => u64::try_from(number).ok().map(Value::U64),
            Kind::Enum(_) => i32::try_from(number).ok().map(Value::EnumNumber),
            _ => None,
        };
        value.map(Some).ok_or_else(|| E::custom(format!("invalid value for {:?}: {number}", self.0)))
    }
}

impl Visitor<'_> for SingleValue<'_> {
    type Value = Option<Value>;

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        write!(f, "a value for {:?}", self.0)
    }

    fn visit_bool<E: Error>(self, flag: bool) -> Result<Option<Value>, E> {
        match self.0 {
            Kind::Bool => Ok(Some(Value::Bool(flag))),
            _ => Err(E::custom(format!("invalid value for {:?}: {flag}", self.0))),
        }
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Option<Value>, E> {
        self.number(number.into())
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Option<Value>, E> {
        self.number(number.into())
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<Option<Value>, E> {
        if number.fract() == 0.0 && number.abs() < WHOLE_MAX {
            self.number(number as i128)
        } else {
            Err(E::custom(format!("invalid value for {:?}: {number}", self.0)))
        }
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Option<Value>, E> {
        let invalid = || E::custom(format!("invalid value for {:?}: {text:?}", self.0));
        match self.0 {
            Kind::String => Ok(Some(Value::String(text.to_owned()))),
            Kind::Bytes => match decode_base64(text) {
                Some(bytes) => Ok(Some(Value::Bytes(bytes.into()))),
                None => Err(E::custom(format!("not base64: {text:?}"))),
            },
            Kind::Enum(names) => {
                Ok(names.get_value_by_name(text).map(|value| Value::EnumNumber(value.number())))
            }
            // Numbers in quotes have the same notation as numbers without, so no spaces are allowed.
            _ if text.trim() != text => Err(invalid()),
            _ => match serde_json::from_str::<serde_json::Number>(text) {
                Ok(number) => match (number.as_i64(), number.as_u64(), number.as_f64()) {
                    (Some(number), _, _) => self.visit_i64(number),
                    (_, Some(number), _) => self.visit_u64(number),
                    (_, _, Some(number)) => self.visit_f64(number),
                    _ => Err(invalid()),
                },
                Err(_) => Err(invalid()),
            },
        }
    }
}

/// Decodes base64 in the standard or the URL-safe alphabet, with or without padding. Line breaks, which some encoders
/// add, are ignored.
fn decode_base64(text: &str) -> Option<Vec<u8>> {
    const fn engine(alphabet: &alphabet::Alphabet, padding: DecodePaddingMode) -> GeneralPurpose {
        let config = GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true);
        GeneralPurpose::new(alphabet, config.with_decode_padding_mode(padding))
    }
    use DecodePaddingMode::{RequireCanonical, RequireNone};
    const ENGINES: [[GeneralPurpose; 2]; 2] = [
        [engine(&alphabet::STANDARD, RequireCanonical), engine(&alphabet::STANDARD, RequireNone)],
        [engine(&alphabet::URL_SAFE, RequireCanonical), engine(&alphabet::URL_SAFE, RequireNone)],
    ];
    let is_url_safe = text.contains(['-', '_']);
    let engine = &ENGINES[usize::from(is_url_safe)][usize::from(!text.len().is_multiple_of(4))];
    if text.contains(['\r', '\n']) {
        engine.decode(text.replace(['\r', '\n'], "")).ok()
    } else {
        engine.decode(text).ok()
    }
}
