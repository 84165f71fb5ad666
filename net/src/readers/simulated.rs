//! The simulated transport has no flow control, so it takes every response at once, and no client loses one.

use holdfast_core::internal::clients::MemoryHolder;
use tonic::Extensions;

use crate::connection_memory::Connection;

#[derive(Debug, Default)]
pub struct Readers(());

#[derive(Clone)]
pub(crate) struct Reader;

impl Readers {
    pub fn end_if_unread(&self, _: MemoryHolder) -> bool {
        false
    }

    pub fn end(&self, _: MemoryHolder) -> bool {
        false
    }

    pub fn connection(&self, _: MemoryHolder) -> Option<Connection> {
        None
    }

    pub(crate) fn add(&self, _: MemoryHolder, _: &Reader) {}

    pub(crate) fn remove(&self, _: MemoryHolder) {}
}

impl Reader {
    pub fn of(_: &Extensions) -> Reader {
        Reader
    }
}
