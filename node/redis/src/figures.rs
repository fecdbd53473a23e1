//! This process's command statistics for `INFO`. Each thread has its own counters, so that no two
//! threads write to the same memory.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};

/// The counters of all threads.
static ALL: Mutex<Vec<Arc<CommandFigures>>> = Mutex::new(Vec::new());
static TRAFFIC: Mutex<Vec<Arc<[AtomicU64; 2]>>> = Mutex::new(Vec::new());

thread_local! {
    static OWN_TRAFFIC: Arc<[AtomicU64; 2]> = listed(&TRAFFIC, Default::default());
}

/// One thread's counters for a command and result.
#[derive(Default)]
pub(crate) struct CommandFigures {
    command: &'static str,
    has_failed: bool,
    pub(crate) calls: AtomicU64,
    pub(crate) elapsed_us: AtomicU64,
    pub(crate) hits: AtomicU64,
    pub(crate) misses: AtomicU64,
}

impl CommandFigures {
    pub(crate) fn new(command: &'static str, has_failed: bool) -> Arc<Self> {
        listed(
            &ALL,
            Self {
                command,
                has_failed,
                ..Self::default()
            },
        )
    }
}

fn listed<T>(list: &Mutex<Vec<Arc<T>>>, new: T) -> Arc<T> {
    let mut list = list.lock().unwrap_or_else(PoisonError::into_inner);
    list.push_mut(Arc::new(new)).clone()
}

pub(crate) fn count_traffic(received: usize, sent: usize) {
    OWN_TRAFFIC.with(|own| {
        own[0].fetch_add(received as u64, Relaxed);
        own[1].fetch_add(sent as u64, Relaxed);
    });
}

/// Formats the `Stats` section of `INFO`.
pub(crate) fn totals() -> String {
    let all = ALL.lock().unwrap_or_else(PoisonError::into_inner);
    let sum = |of: fn(&CommandFigures) -> &AtomicU64| {
        all.iter().map(|it| of(it).load(Relaxed)).sum::<u64>()
    };
    let traffic = TRAFFIC.lock().unwrap_or_else(PoisonError::into_inner);
    let bytes = |at: usize| traffic.iter().map(|it| it[at].load(Relaxed)).sum::<u64>();
    format!(
        "total_commands_processed:{}\r\ntotal_net_input_bytes:{}\r\ntotal_net_output_bytes:{}\r\n\
         keyspace_hits:{}\r\nkeyspace_misses:{}\r\n",
        sum(|it| &it.calls),
        bytes(0),
        bytes(1),
        sum(|it| &it.hits),
        sum(|it| &it.misses),
    )
}

/// Formats the `Commandstats` section of `INFO`.
pub(crate) fn by_command() -> String {
    let mut commands = BTreeMap::<_, (u64, u64, u64)>::new();
    for figures in ALL.lock().unwrap_or_else(PoisonError::into_inner).iter() {
        let (calls, us, failed) = commands.entry(figures.command).or_default();
        let own = figures.calls.load(Relaxed);
        *calls += own;
        *us += figures.elapsed_us.load(Relaxed);
        *failed += if figures.has_failed { own } else { 0 };
    }
    let mut text = String::new();
    for (name, (calls, us, failed)) in commands {
        let (name, each) = (name.to_ascii_lowercase(), us / calls.max(1));
        // Writing to a `String` cannot fail.
        let _ = write!(
            text,
            "cmdstat_{name}:calls={calls},usec={us},usec_per_call={each}.00,rejected_calls=0,failed_calls={failed}\r\n"
        );
    }
    text
}
