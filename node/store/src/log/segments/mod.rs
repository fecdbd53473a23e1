//! The log entries, stored in append-only files: `log/segments/<number>.seg`.
//!
//! A sync costs one write and one `fdatasync`, and each entry is written once. By comparison, sled
//! writes each entry about five times and wakes seven threads twice per sync.
//!
//! A segment is a sequence of frames (see frame.rs). A truncation appends a frame and a purge
//! deletes whole segments, so acknowledged data is never overwritten.

mod frame;
mod index;
mod reader;
mod scan;
mod writer;

pub(super) use reader::Segments;
pub(super) use scan::SegmentScan;
pub(super) use writer::SegmentWriter;
