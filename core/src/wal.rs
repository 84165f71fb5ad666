//! The write-ahead log: its format, the disk operations for appends, and replay.
//!
//! Cost of a put of 256 bytes: one entry of about 380 bytes. All entries of a turn share one frame, one write padded to
//! 4 KiB, and one flush. With 128 puts in a turn, that is 400 bytes and 1/128 flush for each put.
//!
//! Nothing here performs I/O: `Layout` plans disk operations, and `Replay` receives the bytes of the files.

pub mod layout;
mod scan;
pub mod scrub;
pub mod watermark;

// The format of the files. Only Holdfast's own tools need it.
#[doc(hidden)]
pub mod frame;
#[doc(hidden)]
pub mod replay;
#[doc(hidden)]
pub mod seal;
#[doc(hidden)]
pub mod segment;

#[doc(hidden)]
pub use frame::{Entry, EntryKind, Frame, FrameKind, FrameWriter, HardState, RawFrame};
pub use layout::{Layout, LayoutConfig, LogResume};
#[doc(hidden)]
pub use replay::{
    Damage, DroppedFrame, EntryFrame, Replay, Replayed, SEGMENT_HEAD_LEN, Why, needless_segments,
};
#[doc(inline)]
pub use segment::Identity;
#[doc(hidden)]
pub use segment::{FileKind, HeaderError, SegmentHeader, file_kind};
pub use watermark::Watermark;

#[cfg(test)]
mod tests;
