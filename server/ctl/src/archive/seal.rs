//! Compresses links with zlib, and encrypts links and bases.
//!
//! Shape of an encrypted object: `MAGIC`, a random salt, a check value of the key, a checksum of these three, and
//! segments of AES-256-GCM. HKDF-SHA-256 derives its key from the key file, the salt and the object's name. The nonce
//! of a segment is its number. Only the last segment is shorter than `SEGMENT_BYTES`, so a cut is always noticed.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use encoding_rs::UTF_8;
use flate2::Compression;
use flate2::bufread::{ZlibDecoder, ZlibEncoder};
use holdfast_api::go::system::error_text;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce};
use ring::rand::{SecureRandom as _, SystemRandom};
use ring::{digest, hkdf, hmac};

use crate::exit::Exit;

const MAGIC: &[u8] = b"HFASTENC";
const SALT_BYTES: usize = 32;
const CHECK_BYTES: usize = 8;
const HEADER_BYTES: usize = MAGIC.len() + SALT_BYTES + 2 * CHECK_BYTES;
const SEGMENT_BYTES: usize = 1 << 20;

/// The lengths that a key file may have. The key is not stretched, so a password would be too weak.
const KEY_BYTES: std::ops::RangeInclusive<usize> = 32..=4096;

/// Limit of a link after decompression.
const LINK_BYTES_MAX: u64 = 1 << 30;

pub const NEEDS_KEY: &str = "is encrypted; pass --encryption-key-file";

pub struct Key(Vec<u8>);

#[derive(Debug)]
pub enum UnsealError {
    Io(io::Error),
    Altered,
    /// The object is intact as far as can be seen, but does not fit the key. The text follows its name.
    Key(&'static str),
}

impl From<io::Error> for UnsealError {
    fn from(error: io::Error) -> UnsealError {
        UnsealError::Io(error)
    }
}

impl Key {
    /// What an editor may add around the key does not count.
    pub fn read(path: &Path) -> Result<Key, Exit> {
        let failed = |why: &str| Exit::error(format!("--encryption-key-file={}: {why}", path.display()));
        let bytes = File::open(path).and_then(|file| read_up_to(file, KEY_BYTES.end() + 1));
        let bytes = bytes.map_err(|error| failed(&error_text(&error)))?;

        // Any other bytes are a binary key, even if they begin like UTF-16.
        let (text, is_binary) = UTF_8.decode_with_bom_removal(&bytes);
        let key = if is_binary { &bytes } else { text.trim().as_bytes() };
        if !KEY_BYTES.contains(&key.len()) || !KEY_BYTES.contains(&bytes.len()) {
            return Err(failed("a key has 32 to 4096 random bytes; create one with `openssl rand -hex 32`"));
        }
        Ok(Key(key.to_vec()))
    }

    pub fn seal(&self, name: &str, mut plain: impl Read, mut sealed: impl Write) -> io::Result<()> {
        let mut salt = [0; SALT_BYTES];
        SystemRandom::new()
            .fill(&mut salt)
            .map_err(|_| io::Error::other("the system has no random numbers"))?;
        let (header, key) = self.derive(&salt, name);
        sealed.write_all(&header)?;
        for number in 0.. {
            let mut segment = read_up_to(&mut plain, SEGMENT_BYTES)?;
            let is_last = segment.len() < SEGMENT_BYTES;
            key.seal_in_place_append_tag(nonce(number), Aad::empty(), &mut segment)
                .expect("a segment is short");
            sealed.write_all(&segment)?;
            if is_last {
                break;
            }
        }
        Ok(())
    }

    pub fn open(&self, name: &str, mut sealed: impl Read, mut plain: impl Write) -> Result<(), UnsealError> {
        let header = read_up_to(&mut sealed, HEADER_BYTES)?;
        let (expected, key) = self.derive(salt_of(&header).ok_or(UnsealError::Altered)?, name);
        if header != expected {
            return Err(UnsealError::Key("is encrypted with another key"));
        }
        for number in 0.. {
            let mut segment = read_up_to(&mut sealed, SEGMENT_BYTES + MAX_TAG_LEN)?;
            let opened = key
                .open_in_place(nonce(number), Aad::empty(), &mut segment)
                .map_err(|_| UnsealError::Altered)?;
            plain.write_all(opened)?;
            if opened.len() < SEGMENT_BYTES {
                break;
            }
        }
        Ok(())
    }

    /// The header and the key of an object.
    fn derive(&self, salt: &[u8], name: &str) -> (Vec<u8>, LessSafeKey) {
        let secret = hkdf::Salt::new(hkdf::HKDF_SHA256, salt).extract(&self.0);
        let check_key =
            hmac::Key::from(secret.expand(&[b"check"], hmac::HMAC_SHA256).expect("a key is short"));
        let header = [MAGIC, salt, &hmac::sign(&check_key, b"").as_ref()[..CHECK_BYTES]].concat();
        let purpose = [b"object ", name.as_bytes()];
        let key = secret.expand(&purpose, &AES_256_GCM).expect("a key is short");
        (with_checksum(&header), LessSafeKey::new(key.into()))
    }
}

pub fn is_sealed(file: &File) -> bool {
    let mut magic = [0; MAGIC.len()];
    file.read_exact_at(&mut magic, 0).is_ok() && magic == MAGIC
}

pub fn pack(key: Option<&Key>, name: &str, link: &[u8]) -> io::Result<Vec<u8>> {
    let mut compressed = ZlibEncoder::new(link, Compression::fast());
    let mut packed = Vec::new();
    match key {
        Some(key) => key.seal(name, compressed, &mut packed)?,
        None => compressed.read_to_end(&mut packed).map(drop)?,
    }
    Ok(packed)
}

pub fn unpack(key: Option<&Key>, name: &str, packed: &[u8]) -> Result<Vec<u8>, UnsealError> {
    match (key, salt_of(packed)) {
        (None, None) => decompress(packed),
        (None, Some(_)) => Err(UnsealError::Key(NEEDS_KEY)),
        // Otherwise, write access to the store would suffice to forge a link.
        (Some(_), None) => {
            decompress(packed).and(Err(UnsealError::Key("is not encrypted, but a key was given")))
        }
        (Some(key), Some(_)) => {
            let mut compressed = Vec::new();
            key.open(name, packed, &mut compressed)?;
            decompress(&compressed)
        }
    }
}

fn decompress(mut compressed: &[u8]) -> Result<Vec<u8>, UnsealError> {
    let mut link = Vec::new();
    let read = ZlibDecoder::new(&mut compressed).take(LINK_BYTES_MAX).read_to_end(&mut link);
    if matches!(read, Ok(1..)) && compressed.is_empty() { Ok(link) } else { Err(UnsealError::Altered) }
}

/// `None`: the object does not begin with an intact header. So damage is never taken for a wrong key.
fn salt_of(object: &[u8]) -> Option<&[u8]> {
    let header = object.get(..HEADER_BYTES)?;
    let is_intact = with_checksum(&header[..HEADER_BYTES - CHECK_BYTES]) == header;
    header.strip_prefix(MAGIC).filter(|_| is_intact)?.get(..SALT_BYTES)
}

fn with_checksum(bytes: &[u8]) -> Vec<u8> {
    [bytes, &digest::digest(&digest::SHA256, bytes).as_ref()[..CHECK_BYTES]].concat()
}

fn nonce(number: u64) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[..size_of::<u64>()].copy_from_slice(&number.to_le_bytes());
    Nonce::assume_unique_for_key(nonce)
}

fn read_up_to(source: impl Read, limit: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(limit + MAX_TAG_LEN);
    source.take(limit as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cut_and_every_changed_byte_is_damage() {
        for key in [None, Some(&Key(vec![1; 32]))] {
            let packed = pack(key, "a", b"the contents of a link").expect("memory takes it");
            assert_eq!(unpack(key, "a", &packed).expect("it is intact"), b"the contents of a link");
            let is_damage = |bytes: &[u8]| matches!(unpack(key, "a", bytes), Err(UnsealError::Altered));
            for at in 0..packed.len() {
                let mut changed = packed.clone();
                changed[at] ^= 0xff;
                assert!(is_damage(&changed), "byte {at}");
                assert!(is_damage(&packed[..at]), "cut at {at}");
            }
            assert!(is_damage(&[&packed[..], b"\n"].concat()));
        }
    }

    #[test]
    fn object_needs_its_key_and_its_name() {
        let keys = [None, Some(&Key(vec![1; 32])), Some(&Key(vec![2; 32]))];
        let open = |writer: usize, reader: usize, name| {
            unpack(keys[reader], name, &pack(keys[writer], "a", b"link").expect("memory takes it"))
        };
        for (writer, reader) in [(0, 1), (1, 0), (1, 2)] {
            assert!(matches!(open(writer, reader, "a"), Err(UnsealError::Key(_))), "{writer}, {reader}");
        }
        assert!(matches!(open(1, 1, "b"), Err(UnsealError::Altered)));
    }

    #[test]
    fn segments_cannot_be_dropped_or_swapped() {
        let key = Key(vec![1; 32]);
        let mut sealed = Vec::new();
        key.seal("a", &vec![7; 2 * SEGMENT_BYTES][..], &mut sealed).expect("memory takes it");
        let (header, rest) = sealed.split_at(HEADER_BYTES);
        let segments: Vec<&[u8]> = rest.chunks(SEGMENT_BYTES + MAX_TAG_LEN).collect();
        for order in [&[0, 1, 2][..], &[0, 1], &[0, 2], &[1, 0, 2]] {
            let parts: Vec<&[u8]> =
                [header].into_iter().chain(order.iter().map(|at| segments[*at])).collect();
            assert_eq!(key.open("a", &parts.concat()[..], io::sink()).is_ok(), order == [0, 1, 2]);
        }
    }
}
