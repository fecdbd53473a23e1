//! Provides the same items as the `machine` module of `curfew-consensus`.

use crate::rng;
use curfew_platform::clock::wait::sleep;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use tokio::task::JoinHandle;

pub use crate::raft_runtime::RaftRuntime;
pub use crate::socket::{TcpListener, TcpListener as BoundListener, TcpStream, lookup_host};

thread_local! {
    /// Maps each production page size to this run's size. `None` keeps the production sizes.
    static PAGE_SIZES: RefCell<Option<BTreeMap<usize, usize>>> = RefCell::default();
}

/// Makes [`page_size`] return random sizes, so that a short run crosses page boundaries.
pub fn randomize_page_sizes() {
    #[cfg(curfew_simulation)]
    curfew_model::paging::SIMULATED.get_or_init(|| page_size);
    PAGE_SIZES.set(Some(BTreeMap::new()));
}

/// Returns the size of a page or batch, which stays the same throughout a run.
pub fn page_size(max: usize) -> usize {
    let generate = || rng::log_uniform(1..=max as u64) as usize;
    PAGE_SIZES.with_borrow_mut(|sizes| match sizes {
        Some(sizes) => *sizes.entry(max).or_insert_with(generate),
        None => max,
    })
}

/// Runs `work` in a task after a random delay that simulates a blocking thread.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    tokio::spawn(async {
        sleep(Duration::from_millis(rng::log_uniform(1..=30))).await;
        work()
    })
}

pub fn peer_connections_max() -> usize {
    256
}

/// Does nothing, because simulated sockets have no options.
pub fn prepare(stream: TcpStream) -> TcpStream {
    stream
}

/// Does nothing, because simulated sockets work with any runtime.
pub fn move_here(_: &mut TcpStream) -> io::Result<()> {
    Ok(())
}
