//! The log entries, stored in append-only files: `log/segments/<number>.seg`.
//!
//! A sync costs one write and one `fdatasync`, and each entry is written once. sled writes an entry
//! about five times, and wakes seven threads twice for each sync.
//!
//! A segment is a sequence of frames (frame.rs). A truncation adds a frame, and a purge deletes whole
//! segments. So no byte that was acknowledged is ever overwritten.

mod frame;
mod index;
mod reader;
mod scan;
mod writer;

pub(super) use reader::Segments;
pub(super) use scan::FoundSegments;
pub(super) use writer::SegmentWriter;
