//! Certificates that are encoded field by field, so that they can have anything that rcgen would refuse to write.

use super::key::{Digest, Key};
use super::wrap;

/// A certificate without its issuer. Shape: fields of bytes are whole DER values.
#[derive(Clone, Debug)]
pub struct Draft {
    pub version: u8,
    pub serial_number: Vec<u8>,
    pub not_before: Vec<u8>,
    pub not_after: Vec<u8>,
    /// `None`: `chain` chooses a name.
    pub subject: Option<Vec<u8>>,
    pub key: Key,
    /// A public key to write instead of that of `key`.
    pub public_key: Option<Vec<u8>>,
    pub extensions: Vec<Vec<u8>>,
    pub digest: Digest,
}

impl Draft {
    /// A certificate without extensions.
    pub fn leaf() -> Draft {
        Draft {
            version: 3,
            serial_number: vec![2, 1, 1],
            not_before: wrap(0x17, b"000101000000Z"),
            not_after: wrap(0x18, b"20900101000000Z"),
            subject: None,
            key: Key::P256,
            public_key: None,
            extensions: Vec::new(),
            digest: Digest::Sha256,
        }
    }

    pub fn authority() -> Draft {
        Draft::leaf().critical("2.5.29.19", &sequence(&[&[1, 1, 0xff]]))
    }

    /// Adds an extension that is not critical.
    pub fn with(mut self, id: &str, value: &[u8]) -> Draft {
        self.extensions.push(sequence(&[&oid(id), &wrap(0x04, value)]));
        self
    }

    pub fn critical(mut self, id: &str, value: &[u8]) -> Draft {
        self.extensions.push(sequence(&[&oid(id), &[1, 1, 0xff], &wrap(0x04, value)]));
        self
    }

    fn sign(&self, subject: &[u8], issuer: &[u8], signer: Key) -> Vec<u8> {
        let algorithm = signer.algorithm(self.digest);
        let version = if self.version == 1 { Vec::new() } else { wrap(0xa0, &[2, 1, self.version - 1]) };
        let extensions = if self.extensions.is_empty() {
            Vec::new()
        } else {
            wrap(0xa3, &wrap(0x30, &self.extensions.concat()))
        };
        let validity = sequence(&[&self.not_before, &self.not_after]);
        let key = self.public_key.clone().unwrap_or_else(|| self.key.public());
        let signed = sequence(&[
            &version,
            &self.serial_number,
            &algorithm,
            issuer,
            &validity,
            subject,
            &key,
            &extensions,
        ]);
        let signature = [vec![0], signer.sign(self.digest, &signed)].concat();
        sequence(&[&signed, &algorithm, &wrap(0x03, &signature)])
    }
}

/// Signs the first draft with its own key, and each other one with the key of the draft before it. The subjects begin
/// with `name`.
pub fn chain(name: &str, drafts: &[Draft]) -> Vec<Vec<u8>> {
    let subject_of = |index: usize| {
        drafts[index].subject.clone().unwrap_or_else(|| subject(0x0c, format!("{name} {index}").as_bytes()))
    };
    let sign = |(index, draft): (usize, &Draft)| {
        let issuer = index.saturating_sub(1);
        draft.sign(&subject_of(index), &subject_of(issuer), drafts[issuer].key)
    };
    drafts.iter().enumerate().map(sign).collect()
}

/// A subject with only a common name, which is a string of the type `tag`.
pub fn subject(tag: u8, common_name: &[u8]) -> Vec<u8> {
    sequence(&[&wrap(0x31, &sequence(&[&oid("2.5.4.3"), &wrap(tag, common_name)]))])
}

pub fn sequence(values: &[&[u8]]) -> Vec<u8> {
    wrap(0x30, &values.concat())
}

/// Encodes an object identifier such as `2.5.4.3`.
pub fn oid(text: &str) -> Vec<u8> {
    let mut numbers: Vec<u128> = text.split('.').map(|number| number.parse().expect("a number")).collect();
    let first = numbers.remove(0);
    numbers[0] += first * 40;
    let mut contents = Vec::new();
    for number in numbers {
        for position in (0..=number.max(1).ilog(128)).rev() {
            let digit = (number / 128_u128.pow(position) % 128) as u8;
            contents.push(if position == 0 { digit } else { digit + 128 });
        }
    }
    wrap(0x06, &contents)
}
