//! The simulated transport has no flow control, so it takes every response at once, and no client loses one.

use holdfast_core::base::{StreamId, WaiterId};
use tonic::Extensions;

use crate::connection_memory::Connection;

pub enum Holder {
    Response(WaiterId),
    Stream(StreamId),
}

#[derive(Debug, Default)]
pub struct Readers(());

#[derive(Clone)]
pub(crate) struct Reader;

impl Readers {
    pub fn end_if_unread(&self, _: Holder) -> bool {
        false
    }

    pub fn end(&self, _: Holder) -> bool {
        false
    }

    pub fn connection(&self, _: Holder) -> Option<Connection> {
        None
    }

    pub(crate) fn add(&self, _: Holder, _: &Reader) {}

    pub(crate) fn remove(&self, _: Holder) {}
}

impl Reader {
    pub fn of(_: &Extensions) -> Reader {
        Reader
    }
}
