//! The hash that etcd returns for a revision, computed from the model's own history.
//!
//! Source: etcd 3.7.4 server/storage/mvcc/hash.go (kvHasher), revision.go (BucketKeyToBytes).

use holdfast_core::boundary::EventKind;

use super::store::{Change, Store};

/// The hash of the changes up to `revision`. Of those up to `compact_revision`, only the current ones count, or
/// all that the compaction has left if no key exists. `None`: etcd has a quirk if the revision changes a key twice.
pub fn hash_of(store: &Store, revision: i64, compact_revision: i64) -> Option<u32> {
    let last = store.changes(revision);
    let is_repeated = |change: &Change| {
        last[..change.sub as usize]
            .iter()
            .any(|other| other.kind != change.kind && other.kv.key == change.kv.key)
    };
    let is_current = |change: &Change, at| store.get(&change.kv.key, at) == Some(&change.kv);
    let changes = || store.changes_within(2, revision);
    if last.iter().any(is_repeated) {
        return None;
    }
    let kept_at =
        if changes().any(|change| is_current(change, revision)) { revision } else { compact_revision };
    let hashed =
        changes().filter(|change| change.kv.mod_revision > compact_revision || is_current(change, kept_at));
    Some(hashed.fold(crc32c::crc32c(b"key"), |crc, change| crc32c::crc32c_append(crc, &encode(change))))
}

/// Shape: the key of a change in etcd's database, and then its value, which is the message `mvccpb.KeyValue`.
fn encode(Change { sub, kind, kv }: &Change) -> Vec<u8> {
    let mut bytes = [&kv.mod_revision.to_be_bytes()[..], b"_", &u64::from(*sub).to_be_bytes()].concat();
    if *kind == EventKind::Delete {
        bytes.push(b't');
        push_text(&mut bytes, 1, &kv.key);
        return bytes;
    }
    push_text(&mut bytes, 1, &kv.key);
    push_number(&mut bytes, 2, kv.create_revision);
    push_number(&mut bytes, 3, kv.mod_revision);
    push_number(&mut bytes, 4, kv.version);
    push_text(&mut bytes, 5, &kv.value);
    push_number(&mut bytes, 6, kv.lease.0);
    bytes
}

fn push_number(bytes: &mut Vec<u8>, field: u8, number: i64) {
    if number != 0 {
        bytes.push(field * 8);
        push_varint(bytes, number.cast_unsigned());
    }
}

fn push_text(bytes: &mut Vec<u8>, field: u8, text: &[u8]) {
    if !text.is_empty() {
        bytes.push(field * 8 + 2);
        push_varint(bytes, text.len() as u64);
        bytes.extend_from_slice(text);
    }
}

fn push_varint(bytes: &mut Vec<u8>, mut number: u64) {
    while number >= 128 {
        bytes.push(128 + (number % 128) as u8);
        number /= 128;
    }
    bytes.push(number as u8);
}
