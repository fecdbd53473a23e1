//! Multi-node tests.

mod archive_check;
mod connections;
mod pair_reads;
