//! The encoding of one record in a chunk of the history. Most records take seven bytes besides their key and value.
//!
//! Shape: 1 and the lease as i64, or 0 if there is none; then, in groups of seven bits, the main revision minus
//! `create`, `version`, and the length of the key; the key; and the value, or the number of a shared value as u32.

use super::record::{RecordRef, Rev, ValueRef};
use crate::base::{LeaseId, Value};

/// Values up to this size are part of the encoding, and are copied for readers. Readers share longer ones, each of
/// which has a handle of 32 bytes.
pub(super) const PACKED_VALUE_MAX: usize = 512;

/// Maximum length of everything except the key and the value: lease, three numbers, and that of a shared value.
const HEAD_LEN_MAX: usize = 9 + 3 * 10 + 4;

/// Whether readers share the value of a record.
pub(super) fn is_shared(record: &RecordRef) -> bool {
    record.value.len() > PACKED_VALUE_MAX
}

/// An upper limit of the length of a record's encoding.
pub(super) fn len_max(record: &RecordRef) -> usize {
    let packed = if is_shared(record) { 0 } else { record.value.len() };
    HEAD_LEN_MAX + record.key.len() + packed
}

/// The length of a record's encoding, with its value even if that is shared.
pub(super) fn len(record: &RecordRef) -> usize {
    let numbers =
        [record.main.wrapping_sub(record.create) as u64, record.version as u64, record.key.len() as u64];
    let numbers_len: u32 = numbers.iter().map(|number| number.checked_ilog2().unwrap_or(0) / 7 + 1).sum();
    let lease_len = if record.lease == LeaseId(0) { 1 } else { 9 };
    let shared_len = if is_shared(record) { size_of::<u32>() } else { 0 };
    lease_len + numbers_len as usize + record.key.len() + shared_len + record.value.len()
}

/// Appends a record to `bytes`, and its value to `shared` if readers share it.
pub(super) fn encode(record: &RecordRef, bytes: &mut Vec<u8>, shared: &mut Vec<Value>) {
    let has_lease = record.lease != LeaseId(0);
    bytes.push(u8::from(has_lease));
    if has_lease {
        bytes.extend_from_slice(&record.lease.0.to_le_bytes());
    }
    // A damaged backup can contain any numbers. All of them are restored.
    put_number(record.main.wrapping_sub(record.create) as u64, bytes);
    put_number(record.version as u64, bytes);
    put_number(record.key.len() as u64, bytes);
    bytes.extend_from_slice(record.key);
    if is_shared(record) {
        bytes.extend_from_slice(&(shared.len() as u32).to_le_bytes());
        shared.push(Value::copy_from_slice(&record.value));
    } else {
        bytes.extend_from_slice(&record.value);
    }
}

/// Reads the record at `rev`. `shared`: the values that readers share, if its value is one of them.
pub(super) fn decode<'a>(rev: Rev, encoded: &'a [u8], shared: Option<&'a [Value]>) -> RecordRef<'a> {
    let (&has_lease, mut rest) = encoded.split_first().expect(WHOLE);
    let mut lease = LeaseId(0);
    if has_lease != 0 {
        let (bytes, after) = rest.split_first_chunk().expect(WHOLE);
        (lease, rest) = (LeaseId(i64::from_le_bytes(*bytes)), after);
    }
    let create = rev.main.0.wrapping_sub(take_number(&mut rest) as i64);
    let version = take_number(&mut rest) as i64;
    let key_len = take_number(&mut rest) as usize;
    let (key, value) = rest.split_at(key_len);
    let value = match shared {
        None => ValueRef::Copied(value),
        Some(shared) => ValueRef::Shared(&shared[shared_number(value)]),
    };
    RecordRef { main: rev.main.0, sub: rev.sub, key, value, create, version, lease }
}

const WHOLE: &str = "records are encoded as a whole";

/// Detaches a record from its lease.
pub(super) fn drop_lease(encoded: &mut [u8]) {
    if encoded[0] != 0 {
        encoded[1..9].fill(0);
    }
}

/// The number of a record's shared value, at the end of the encoding.
pub(super) fn shared_number(encoded: &[u8]) -> usize {
    u32::from_le_bytes(*encoded.last_chunk().expect(WHOLE)) as usize
}

/// Changes the number of a record's shared value.
pub(super) fn set_shared_number(encoded: &mut [u8], number: usize) {
    *encoded.last_chunk_mut().expect(WHOLE) = (number as u32).to_le_bytes();
}

/// Seven bits in each byte, lowest first. All bytes except the last one have the highest bit set.
fn put_number(mut number: u64, bytes: &mut Vec<u8>) {
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
}

fn take_number(bytes: &mut &[u8]) -> u64 {
    let mut number = 0;
    for shift in (0..).step_by(7) {
        let (&byte, rest) = bytes.split_first().expect(WHOLE);
        *bytes = rest;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            break;
        }
    }
    number
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(record: RecordRef) -> usize {
        let mut bytes = b"before".to_vec();
        let mut shared = vec![Value::from_static(b"other")];
        encode(&record, &mut bytes, &mut shared);
        let encoded = &mut bytes[6..];
        assert!(encoded.len() <= len_max(&record));
        let mut expected = record;
        for _ in 0..2 {
            let shared = is_shared(&record).then_some(&shared[..]);
            assert_eq!(decode(record.rev(), encoded, shared), expected);
            drop_lease(encoded);
            expected.lease = LeaseId(0);
        }
        encoded.len()
    }

    #[test]
    fn every_record_can_be_read_and_detached() {
        let long = vec![7; PACKED_VALUE_MAX + 1];
        for value in [&b""[..], b"v", &long[1..], &long] {
            for (create, version) in
                [(0, 0), (1, 1), (300, 127), (301, i64::MAX), (i64::MIN, 128), (i64::MAX, -1)]
            {
                for lease in [0, 1, -1, i64::MAX] {
                    let value = ValueRef::Copied(value);
                    check(RecordRef {
                        main: 300,
                        sub: 3,
                        key: b"key",
                        value,
                        create,
                        version,
                        lease: LeaseId(lease),
                    });
                }
            }
        }
    }

    #[test]
    fn most_records_take_few_bytes_besides_key_and_value() {
        let key = &[b'k'; 35][..];
        let value = ValueRef::Copied(&[b'v'; 256]);
        let record =
            RecordRef { main: 1 << 40, sub: 0, key, value, create: 1 << 40, version: 1, lease: LeaseId(0) };
        assert_eq!(check(record), 4 + 35 + 256);
        let record = RecordRef { create: (1 << 40) - 1_000_000, version: 1000, ..record };
        assert_eq!(check(record), 7 + 35 + 256);
    }
}
