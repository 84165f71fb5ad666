//! Rows about signatures, the rights of authorities, and the search for a path.

use holdfast_tests::pki::draft::{Draft, chain, oid, sequence, subject};
use holdfast_tests::pki::key::{Digest, Key};
use holdfast_tests::pki::{pem, wrap};

use super::Table;

const NOT_SIGNED: &str = "the authority has not created the signature";
const MAY_NOT_SIGN: &str = "parent certificate cannot sign this kind of certificate";
const PURPOSE: &str = "incompatible key usage";
const LIMIT: &str = "signature check attempts limit reached";

pub fn signatures(table: &mut Table) {
    let mut pairs = vec![(Key::Ed25519, Digest::Sha512), (Key::Rsa, Digest::Pss(32))];
    for key in [Key::P224, Key::P256, Key::P384, Key::P521, Key::Rsa] {
        pairs.extend([Digest::Sha256, Digest::Sha384, Digest::Sha512].map(|digest| (key, digest)));
    }
    let drafts = |key, digest| [Draft { key, ..Draft::authority() }, Draft { digest, ..Draft::leaf() }];
    for (key, digest) in pairs {
        table.add(&format!("{key:?} with {digest:?}"), &drafts(key, digest), Ok(()));
        let row =
            table.add(&format!("{key:?} with {digest:?}, changed"), &drafts(key, digest), Err(NOT_SIGNED));
        let in_signature = row.presented[0].len() - 2;
        row.presented[0][in_signature] ^= 1;
    }
    table.add("SHA-1", &drafts(Key::P256, Digest::Sha1), Err("insecure algorithm ECDSA-SHA1"));
    table.add("a short salt", &drafts(Key::Rsa, Digest::Pss(20)), Err("algorithm unimplemented"));
    let old_root = Draft { digest: Digest::Sha1, ..Draft::authority() };
    table.add("a root that has signed itself with SHA-1", &[old_root, Draft::leaf()], Ok(()));
}

pub fn handshakes(table: &mut Table) {
    for key in Key::FOR_HANDSHAKES {
        table.add_leaf(&format!("a client with {key:?}"), Draft { key, ..Draft::leaf() }, Ok(()));
    }
    for key in Key::FOR_HANDSHAKES.into_iter().filter(|key| *key != Key::P256) {
        let leaf = Draft { public_key: Some(key.public()), ..Draft::leaf() };
        table.add_leaf(&format!("a client without its key of {key:?}"), leaf, Err("BadSignature"));
    }
}

pub fn authorities(table: &mut Table) {
    let (authority, leaf) = (Draft::authority, Draft::leaf);
    let limited = |count: &[u8]| leaf().with("2.5.29.19", &sequence(&[&[1, 1, 0xff], &wrap(0x02, count)]));
    let purposes = |id: &str| authority().with("2.5.29.37", &sequence(&[&oid(id)]));
    for (name, draft, verdict) in [
        ("a path length of 1", limited(&[1]), Ok(())),
        ("a path length of 1000", limited(&[3, 0xe8]), Ok(())),
        ("a path length of 0", limited(&[0]), Err("too many intermediates")),
        ("an empty key usage", authority().with("2.5.29.15", &[3, 1, 0]), Ok(())),
        ("only keyCertSign", authority().with("2.5.29.15", &[3, 2, 2, 0x04]), Ok(())),
        ("only cRLSign", authority().with("2.5.29.15", &[3, 2, 1, 0x02]), Err(MAY_NOT_SIGN)),
        ("only decipherOnly", authority().with("2.5.29.15", &[3, 3, 7, 0, 0x80]), Err(MAY_NOT_SIGN)),
        ("no basic constraints", leaf(), Err(MAY_NOT_SIGN)),
        ("any purpose", purposes("2.5.29.37.0"), Ok(())),
        ("clients", purposes("1.3.6.1.5.5.7.3.2"), Ok(())),
        ("servers", purposes("1.3.6.1.5.5.7.3.1"), Err(PURPOSE)),
        ("an unknown purpose", purposes("1.2.3"), Err(PURPOSE)),
        ("a critical extension", authority().critical("1.2.3", &[5, 0]), Err("unhandled critical extension")),
        (
            "an end in 1999",
            Draft { not_after: wrap(0x17, b"991231000000Z"), ..authority() },
            Err("has expired"),
        ),
    ] {
        table.add(&format!("a root with {name}"), &[draft.clone(), authority(), leaf()], verdict);
        table.add(
            &format!("an intermediate with {name}"),
            &[authority(), draft, authority(), leaf()],
            verdict,
        );
    }
    let old = [authority(), Draft { version: 1, ..leaf() }, leaf()];
    table.add("an intermediate of version 1", &old, Err("not authorized to sign other certificates"));
    let named = |draft: Draft| Draft { subject: Some(subject(0x0c, b"with a new key")), ..draft };
    let renewed = [named(limited(&[0])), named(Draft { key: Key::Ed25519, ..authority() }), leaf()];
    table.add(
        "a self-issued intermediate counts for the path length",
        &renewed,
        Err("too many intermediates"),
    );
    for (authorities, verdict) in [(100, Ok(())), (101, Err(LIMIT))] {
        let drafts = [vec![authority(); authorities], vec![leaf()]].concat();
        table.add(&format!("{authorities} authorities"), &drafts, verdict);
    }
    let root = Draft { subject: Some(subject(0x13, b"printable")), ..authority() };
    let same_text = Draft { subject: Some(subject(0x0c, b"printable")), ..authority() };
    table.add("an issuer in another type of string", &[root, leaf()], Err("unknown authority")).presented =
        chain("other type", &[same_text, leaf()]).split_off(1);
}

pub fn unused_certificates(table: &mut Table) {
    let (authority, leaf) = (Draft::authority, Draft::leaf);
    table
        .add_leaf("an empty sequence", leaf(), Err("certificate 2 of the chain"))
        .presented
        .push(sequence(&[]));
    let negative = chain("unused", &[Draft { serial_number: vec![2, 1, 0xff], ..authority() }]);
    table
        .add_leaf("an unused negative serial", leaf(), Err("negative serial number"))
        .presented
        .extend(negative);
    let row = table.add("any order", &[authority(), authority(), authority(), leaf()], Ok(()));
    row.presented.swap(1, 2);
    // Each decoy has the name of the intermediate, another key, and an unknown issuer.
    for (name, serials, has_key_ids, verdict) in [
        ("98 decoys", (1..=98).collect(), false, Ok(())),
        ("99 decoys", (1..=99).collect(), false, Err(LIMIT)),
        ("99 decoys with other key identifiers", (1..=99).collect(), true, Ok(())),
        ("99 copies of a decoy", vec![1; 99], false, Ok(())),
    ] {
        let intermediate = Draft { subject: Some(subject(0x0c, name.as_bytes())), ..authority() };
        let decoy = |serial: u8| {
            let draft =
                Draft { serial_number: vec![2, 1, serial], key: Key::Ed25519, ..intermediate.clone() };
            chain("decoy", &[Draft { key: Key::Ed25519, ..authority() }, draft]).remove(1)
        };
        let decoys: Vec<_> = serials.into_iter().map(decoy).collect();
        let drafts = if has_key_ids {
            [
                authority(),
                intermediate.with("2.5.29.14", &wrap(0x04, b"id")),
                leaf().with("2.5.29.35", &sequence(&[&wrap(0x80, b"id")])),
            ]
        } else {
            [authority(), intermediate, leaf()]
        };
        table.add(name, &drafts, verdict).presented.splice(1..1, decoys);
    }
    // The first root with this name and key allows no clients, the second does.
    let twin = Draft { subject: Some(subject(0x0c, b"twin")), ..authority() };
    let for_servers = twin.clone().with("2.5.29.37", &sequence(&[&oid("1.3.6.1.5.5.7.3.1")]));
    table.trusted += &pem("CERTIFICATE", &chain("twin", &[for_servers])[0]);
    table.add("a second path", &[twin, leaf()], Ok(()));
}
