//! Disk and memory limits, as a function of the amount of stored data.

use super::samples::{Figure, NodeSample};

const MIB_IN_MB: f64 = 1.048_576;

const TABLES_TIMES_ROWS: f64 = 3.0;
const TABLES_BASE_MB: f64 = 32.0;

/// Allows for the tables, two snapshots, and one snapshot in progress.
const DISK_TIMES_ROWS: f64 = 6.0;
/// Between snapshots, the log grows by this much or by the total row size, whichever is larger.
const NEW_LOG_MB: f64 = 256.0 * MIB_IN_MB;
/// Mostly log entries retained from before the last snapshot.
const DISK_BASE_MB: f64 = 400.0 * MIB_IN_MB;

const MEMORY_BASE_MB: f64 = 200.0;
const MEMORY_TIMES_ROWS: f64 = 2.0;
const MEMORY_PER_SESSION_MB: f64 = 400e-6;
/// Above this total row size, a node uses huge pages, which waste some memory.
const HUGE_PAGES_FROM_MB: f64 = 32.0 * MIB_IN_MB;
const HUGE_PAGES_MB: f64 = 150.0;

/// The row size needs its own limit, because leaked rows would raise all the others. The factor
/// allows for abandoned sessions that haven't expired yet.
const ROWS_TIMES_STORED: f64 = 2.0;
/// The size of a session record, which is retained briefly after the session ends.
const RECORD_MB: f64 = 250e-6;
const ROWS_BASE_MB: f64 = 8.0;

/// Returns the limit for a metric, or `None` if it has none or the sample is incomplete.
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
