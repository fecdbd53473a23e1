//! Runs many independent requests at once, so that they share disk syncs.

const THREADS: usize = 8;

/// Calls `task` for each index in `0..count` on several threads, and returns the results in order.
pub fn concurrently<T: Send>(count: usize, act: impl Fn(usize) -> T + Sync) -> Vec<T> {
    let (act, share) = (&act, count.div_ceil(THREADS).max(1));
    std::thread::scope(|scope| {
        let spawn = |first: usize| {
            let numbers = first..count.min(first + share);
            scope.spawn(move || numbers.map(act).collect::<Vec<_>>())
        };
        let threads: Vec<_> = (0..count).step_by(share).map(spawn).collect();
        let results = threads.into_iter().map(|thread| thread.join());
        results
            .flat_map(|part| part.expect("no call failed"))
            .collect()
    })
}
