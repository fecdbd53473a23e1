//! Disk and memory limits, as a function of the amount of stored data.

use super::samples::{Metric, NodeSample};

const MIB_IN_MB: f64 = 1.048_576;

const TABLES_FACTOR: f64 = 3.0;
const TABLES_BASE_MB: f64 = 32.0;

/// Allows for the tables, two snapshots, and one snapshot in progress.
const DISK_FACTOR: f64 = 6.0;
/// Between snapshots, the log grows by this much or by the total row size, whichever is larger.
const NEW_LOG_MB: f64 = 256.0 * MIB_IN_MB;
/// Mostly log entries retained from before the last snapshot.
const DISK_BASE_MB: f64 = 400.0 * MIB_IN_MB;

const MEMORY_BASE_MB: f64 = 200.0;
const MEMORY_FACTOR: f64 = 2.0;
const MEMORY_PER_SESSION_MB: f64 = 400e-6;
/// Above this total row size, a node uses huge pages, which waste some memory.
const HUGE_PAGES_THRESHOLD_MB: f64 = 32.0 * MIB_IN_MB;
const HUGE_PAGES_OVERHEAD_MB: f64 = 150.0;

/// The row size needs its own limit, because leaked rows would raise all the others. The factor
/// allows for abandoned sessions that haven't expired yet.
const ROWS_FACTOR: f64 = 2.0;
/// The size of a session record, which is retained briefly after the session ends.
const RECORD_MB: f64 = 250e-6;
const ROWS_BASE_MB: f64 = 8.0;

/// Returns the limit for a metric, or `None` if it has none or the sample is incomplete.
pub(super) fn limit_mb(metric: Metric, node: &NodeSample, stored_mb: f64) -> Option<f64> {
    let rows = *node.metrics.get(&Metric::RowsMb)?;
    let sessions = *node.metrics.get(&Metric::Sessions)?;
    Some(match metric {
        Metric::TablesMb => TABLES_FACTOR * rows + TABLES_BASE_MB,
        Metric::DiskMb => DISK_FACTOR * rows + rows.max(NEW_LOG_MB) + DISK_BASE_MB,
        Metric::MemoryMb => {
            let overhead = if rows >= HUGE_PAGES_THRESHOLD_MB {
                HUGE_PAGES_OVERHEAD_MB
            } else {
                0.0
            };
            MEMORY_BASE_MB + overhead + MEMORY_FACTOR * rows + MEMORY_PER_SESSION_MB * sessions
        }
        Metric::RowsMb => ROWS_FACTOR * stored_mb + RECORD_MB * sessions + ROWS_BASE_MB,
        Metric::OpenFiles | Metric::Threads | Metric::DataFiles | Metric::Sessions => return None,
    })
}
