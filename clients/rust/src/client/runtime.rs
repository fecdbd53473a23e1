//! The threads that own the connections to nodes. On an application's own runtime, a pooled
//! connection would stall every caller whenever the worker that opened it was blocked.

use crate::Error;
use parking_lot::Mutex;
use std::future::poll_fn;
use std::pin::pin;
use std::thread::available_parallelism;
use tokio::runtime::{Builder, Handle, Runtime};

const CORES_PER_THREAD: usize = 4;

/// Returns the runtime that all clients in the process share.
pub(super) fn shared() -> Result<Handle, Error> {
    static RUNTIME: Mutex<Option<Runtime>> = Mutex::new(None);
    let mut slot = RUNTIME.lock();
    if let Some(runtime) = &*slot {
        return Ok(runtime.handle().clone());
    }
    let cores = available_parallelism().map_or(1, usize::from);
    let runtime = Builder::new_multi_thread()
        .worker_threads(cores.div_ceil(CORES_PER_THREAD))
        .thread_name("curfew-client")
        .enable_all()
        .build()
        .map_err(|error| Error::settings(format!("cannot start the client's threads: {error}")))?;
    Ok(slot.insert(runtime).handle().clone())
}

/// Polls `future` on the caller's task, but gives its sockets, timers, and tasks to `runtime`.
pub(super) async fn with_runtime<T>(runtime: &Handle, future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    poll_fn(|context| {
        let _guard = runtime.enter();
        future.as_mut().poll(context)
    })
    .await
}
