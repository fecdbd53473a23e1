//! How much disk and memory a node may use for what it stores.

use super::samples::{Figure, NodeSample};

const MIB_IN_MB: f64 = 1.048_576;

const TABLES_TIMES_ROWS: f64 = 3.0;
const TABLES_BASE_MB: f64 = 32.0;

/// The tables, two snapshots, and the snapshot that the node is writing.
const DISK_TIMES_ROWS: f64 = 6.0;
/// The log since the last snapshot has at most this size, or that of the rows.
const NEW_LOG_MB: f64 = 256.0 * MIB_IN_MB;
/// Mostly the log before the last snapshot.
const DISK_BASE_MB: f64 = 400.0 * MIB_IN_MB;

const MEMORY_BASE_MB: f64 = 200.0;
const MEMORY_TIMES_ROWS: f64 = 2.0;
const MEMORY_PER_SESSION_MB: f64 = 400e-6;
/// With more rows, a node uses huge pages, which leave some memory unused.
const HUGE_PAGES_FROM_MB: f64 = 32.0 * MIB_IN_MB;
const HUGE_PAGES_MB: f64 = 150.0;

/// The node reports its rows itself, so a leak of rows would raise all other bounds. This factor
/// leaves room for unused sessions that have not expired yet.
const ROWS_TIMES_STORED: f64 = 2.0;
/// The record of a session, which stays for a while after its end.
const RECORD_MB: f64 = 250e-6;
const ROWS_BASE_MB: f64 = 8.0;

/// The most that a figure may be while the load has stored `stored_mb` of data. `None` if the
/// figure has no bound, or the node gave no metrics.
pub(super) fn bound_mb(figure: Figure, node: &NodeSample, stored_mb: f64) -> Option<f64> {
    let rows = *node.figures.get(&Figure::RowsMb)?;
    let sessions = *node.figures.get(&Figure::Sessions)?;
    Some(match figure {
        Figure::TablesMb => TABLES_TIMES_ROWS * rows + TABLES_BASE_MB,
        Figure::DiskMb => DISK_TIMES_ROWS * rows + rows.max(NEW_LOG_MB) + DISK_BASE_MB,
        Figure::MemoryMb => {
            let unused = if rows >= HUGE_PAGES_FROM_MB {
                HUGE_PAGES_MB
            } else {
                0.0
            };
            MEMORY_BASE_MB + unused + MEMORY_TIMES_ROWS * rows + MEMORY_PER_SESSION_MB * sessions
        }
        Figure::RowsMb => ROWS_TIMES_STORED * stored_mb + RECORD_MB * sessions + ROWS_BASE_MB,
        Figure::OpenFiles | Figure::Threads | Figure::DataFiles | Figure::Sessions => return None,
    })
}
