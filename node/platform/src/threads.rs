//! Short-lived threads for CPU-bound work at startup.

use std::thread;

/// Runs two tasks concurrently, or sequentially if no thread can be started.
pub fn join(first: &mut (dyn FnMut() + Send), second: &mut dyn FnMut()) {
    let has_started = thread::scope(|scope| {
        let started = thread::Builder::new().spawn_scoped(scope, &mut *first);
        second();
        started.is_ok()
    });
    if !has_started {
        first();
    }
}
