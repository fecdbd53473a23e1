//! Multi-node tests.

mod archive_check;
mod connections;
mod level_gate;
mod pair_reads;
