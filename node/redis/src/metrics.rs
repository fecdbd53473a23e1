//! Per-command metrics.

use super::commands::call::CommandReply;
use super::reply::Reply;
use super::stats::CommandStats;
use curfew_telemetry::names;
use metrics::{Counter, Histogram, counter, histogram};
use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The error codes that have a dedicated label. All others are counted as `ERR`.
const LABELED_ERROR_CODES: [&str; 8] = [
    "EXECABORT",
    "LOADING",
    "NOAUTH",
    "NOPERM",
    "NOSCRIPT",
    "OOM",
    "UNKNOWN",
    "WRONGPASS",
];

struct CommandMetrics {
    commands: Counter,
    seconds: Histogram,
    stats: Arc<CommandStats>,
}

thread_local! {
    /// Clients use few distinct commands, so a linear search is faster than hashing.
    static METRICS: RefCell<Vec<((&'static str, &'static str), CommandMetrics)>> = RefCell::default();
}

/// Records a completed command. `command` must come from a fixed set, because it becomes a label.
pub(crate) fn record(command: &'static str, reply: &CommandReply, elapsed_us: u64) {
    let result = reply.as_ref().map_or_else(
        |error| {
            let code = LABELED_ERROR_CODES
                .into_iter()
                .find(|code| *code == error.code());
            code.unwrap_or("ERR")
        },
        |_| "OK",
    );
    let key = (command, result);
    METRICS.with_borrow_mut(|entries| {
        let index = entries
            .iter()
            .position(|(entry_key, _)| *entry_key == key)
            .unwrap_or_else(|| {
                entries.push((key, CommandMetrics::new(command, result)));
                entries.len() - 1
            });
        let (_, entry) = &entries[index];
        entry.commands.increment(1);
        let stats = &entry.stats;
        stats.calls.fetch_add(1, Relaxed);
        stats.elapsed_us.fetch_add(elapsed_us, Relaxed);
        if let ("GET" | "GETEX" | "GETDEL" | "HGETALL", Ok(reply)) = (command, reply) {
            let is_miss = matches!(reply, Reply::Nil)
                || matches!(reply, Reply::Pairs(pairs) if pairs.is_empty());
            if is_miss { &stats.misses } else { &stats.hits }.fetch_add(1, Relaxed);
        }
        entry
            .seconds
            .record(Duration::from_micros(elapsed_us).as_secs_f64());
    });
}

impl CommandMetrics {
    fn new(command: &'static str, result: &'static str) -> Self {
        Self {
            commands: counter!(names::REDIS_COMMANDS_TOTAL, "command" => command, "result" => result),
            seconds: histogram!(names::REDIS_COMMAND_DURATION_SECONDS, "command" => command),
            stats: CommandStats::new(command, result != "OK"),
        }
    }
}
