//! What members add to a command or a membership change on its way into the log, from state version 5 on.
//!
//! Shape: a format byte that no content begins with, the leader's time if there is one, the client's address, and then
//! the content. The first entry of each term has a time, and later ones only if it has changed.

use bytes::{Buf, BufMut, Bytes};

use super::{ClientAddress, LeaderTime};
use crate::codec::DecodeError;

/// Numbers on disk. They are never reused.
mod format {
    pub const WITHOUT_TIME: u8 = 0x40;
    pub const WITH_TIME: u8 = 0x41;
}

/// The facts that precede the content of an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Envelope {
    pub address: Option<ClientAddress>,
    pub(crate) time: Option<LeaderTime>,
}

impl Envelope {
    /// Limit for the length of an envelope.
    pub(crate) const BYTES_MAX: usize = 40;

    /// The envelope of an entry, and its content. The envelope is empty if there is none.
    #[inline(always)]
    pub fn split(entry: &[u8]) -> Result<(Envelope, &[u8]), DecodeError> {
        if !Envelope::is_on(entry) {
            return Ok((Envelope::default(), entry));
        }

        let mut rest = &entry[1..];
        let time = Envelope::has_time(entry).then(|| LeaderTime::decode(&mut rest)).transpose()?;
        let address = ClientAddress::decode(&mut rest)?;
        Ok((Envelope { address, time }, rest))
    }

    /// Removes the envelope from an entry.
    #[inline(always)]
    pub(crate) fn take(entry: &mut Bytes) -> Result<Envelope, DecodeError> {
        let (envelope, content) = Envelope::split(entry)?;
        entry.advance(entry.len() - content.len());
        Ok(envelope)
    }

    /// An entry without its envelope.
    #[inline(always)]
    pub(crate) fn content(mut entry: Bytes) -> Result<Bytes, DecodeError> {
        if Envelope::is_on(&entry) {
            Envelope::take(&mut entry)?;
        }
        Ok(entry)
    }

    pub(crate) fn is_on(entry: &[u8]) -> bool {
        matches!(entry.first(), Some(&(format::WITHOUT_TIME | format::WITH_TIME)))
    }

    pub(crate) fn has_time(entry: &[u8]) -> bool {
        entry.first() == Some(&format::WITH_TIME)
    }

    pub(crate) fn encode(&self, entry: &mut impl BufMut) {
        entry.put_u8(if self.time.is_some() { format::WITH_TIME } else { format::WITHOUT_TIME });
        if let Some(time) = self.time {
            time.encode(entry);
        }
        ClientAddress::encode(self.address, entry);
    }

    /// Copies a content into this envelope.
    pub(crate) fn around(&self, content: &[u8]) -> Bytes {
        let mut entry = Vec::with_capacity(Envelope::BYTES_MAX + content.len());
        self.encode(&mut entry);
        entry.extend_from_slice(content);
        entry.into()
    }
}
