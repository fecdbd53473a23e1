//! This process's command statistics for `INFO`. Each thread has its own counters, so that no two
//! threads write to the same memory.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The counters of all threads.
static COMMAND_STATS: Mutex<Vec<Arc<CommandStats>>> = Mutex::new(Vec::new());
static TRAFFIC: Mutex<Vec<Arc<[AtomicU64; 2]>>> = Mutex::new(Vec::new());

thread_local! {
    static THREAD_TRAFFIC: Arc<[AtomicU64; 2]> = register(&TRAFFIC, Default::default());
}

/// One thread's counters for a command and result.
#[derive(Default)]
pub(crate) struct CommandStats {
    command: &'static str,
    has_failed: bool,
    pub(crate) calls: AtomicU64,
    pub(crate) elapsed_us: AtomicU64,
    pub(crate) hits: AtomicU64,
    pub(crate) misses: AtomicU64,
}

impl CommandStats {
    pub(crate) fn new(command: &'static str, has_failed: bool) -> Arc<Self> {
        register(
            &COMMAND_STATS,
            Self {
                command,
                has_failed,
                ..Self::default()
            },
        )
    }
}

fn register<T>(list: &Mutex<Vec<Arc<T>>>, counters: T) -> Arc<T> {
    let mut list = list.lock();
    list.push_mut(Arc::new(counters)).clone()
}

pub(crate) fn record_traffic(received: usize, sent: usize) {
    THREAD_TRAFFIC.with(|traffic| {
        traffic[0].fetch_add(received as u64, Relaxed);
        traffic[1].fetch_add(sent as u64, Relaxed);
    });
}

/// Formats the `Stats` section of `INFO`.
pub(crate) fn format_totals() -> String {
    let all_stats = COMMAND_STATS.lock();
    let sum = |counter: fn(&CommandStats) -> &AtomicU64| {
        all_stats
            .iter()
            .map(|stats| counter(stats).load(Relaxed))
            .sum::<u64>()
    };
    let traffic = TRAFFIC.lock();
    let bytes = |index: usize| {
        traffic
            .iter()
            .map(|counters| counters[index].load(Relaxed))
            .sum::<u64>()
    };
    format!(
        "total_commands_processed:{}\r\ntotal_net_input_bytes:{}\r\ntotal_net_output_bytes:{}\r\n\
         keyspace_hits:{}\r\nkeyspace_misses:{}\r\n",
        sum(|stats| &stats.calls),
        bytes(0),
        bytes(1),
        sum(|stats| &stats.hits),
        sum(|stats| &stats.misses),
    )
}

/// Formats the `Commandstats` section of `INFO`.
pub(crate) fn format_command_stats() -> String {
    let mut commands = BTreeMap::<_, (u64, u64, u64)>::new();
    for stats in COMMAND_STATS.lock().iter() {
        let (calls, us, failed) = commands.entry(stats.command).or_default();
        let thread_calls = stats.calls.load(Relaxed);
        *calls += thread_calls;
        *us += stats.elapsed_us.load(Relaxed);
        *failed += if stats.has_failed { thread_calls } else { 0 };
    }
    let mut text = String::new();
    for (name, (calls, us, failed)) in commands {
        let name = name.to_ascii_lowercase();
        let us_per_call = us / calls.max(1);
        // Writing to a `String` cannot fail.
        let _ = write!(
            text,
            "cmdstat_{name}:calls={calls},usec={us},usec_per_call={us_per_call}.00,rejected_calls=0,failed_calls={failed}\r\n"
        );
    }
    text
}
