//! Short-lived threads for CPU-bound work at startup.

use std::thread;

/// Runs two tasks concurrently, or sequentially if no thread can be started.
pub fn join(first: &mut (dyn FnMut() + Send), second: &mut dyn FnMut()) {
    let was_spawned = thread::scope(|scope| {
        let handle = thread::Builder::new().spawn_scoped(scope, &mut *first);
        second();
        handle.is_ok()
    });
    if !was_spawned {
        first();
    }
}
