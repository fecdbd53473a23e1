//! Runs many independent requests at once, so that they share disk syncs.

const THREADS: usize = 8;

/// Calls `task` for each index in `0..count` on several threads, and returns the results in order.
pub fn run_concurrently<T: Send>(count: usize, task: impl Fn(usize) -> T + Sync) -> Vec<T> {
    let task = &task;
    let chunk_size = count.div_ceil(THREADS).max(1);
    std::thread::scope(|scope| {
        let spawn = |first: usize| {
            let indexes = first..count.min(first + chunk_size);
            scope.spawn(move || indexes.map(task).collect::<Vec<_>>())
        };
        let threads: Vec<_> = (0..count).step_by(chunk_size).map(spawn).collect();
        let results = threads.into_iter().map(|thread| thread.join());
        results
            .flat_map(|chunk| chunk.expect("no call failed"))
            .collect()
    })
}
