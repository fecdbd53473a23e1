//! Divides the work of loading a large state. The caller supplies the threads, and the results never
//! depend on how they are scheduled.

/// The minimum row count for parallel loading. Below it, a thread costs about as much as it saves.
pub(crate) const ROWS_MIN: usize = 2_000;

/// Calls both tasks once, possibly concurrently, and returns when both have finished.
pub type Join = fn(&mut (dyn FnMut() + Send), &mut dyn FnMut());

/// Runs tasks with the caller's threads, if there are any.
#[derive(Clone, Copy, Default)]
pub(crate) struct Workers(pub(crate) Option<Join>);

impl Workers {
    /// Disables parallelism if there are too few rows to benefit.
    pub(crate) fn for_rows(self, rows: usize) -> Self {
        Self(self.0.filter(|_| rows >= ROWS_MIN))
    }

    pub(crate) fn join<A: Send, B>(
        self,
        first: impl FnOnce() -> A + Send,
        second: impl FnOnce() -> B,
    ) -> (A, B) {
        let Some(join) = self.0 else {
            return (first(), second());
        };
        let mut first = Some(first);
        let mut second = Some(second);
        let mut results = (None, None);
        join(
            &mut || results.0 = first.take().map(|task| task()),
            &mut || results.1 = second.take().map(|task| task()),
        );
        results.0.zip(results.1).expect("each task was called once")
    }

    /// Calls `task` for each item, on up to four threads. Returns the error for the earliest item
    /// that fails.
    pub(crate) fn try_for_each<T: Sync, E: Send>(
        self,
        items: &[T],
        task: impl Fn(&T) -> Result<(), E> + Sync,
    ) -> Result<(), E> {
        self.split_and_join(items, |half| {
            self.split_and_join(half, |quarter| quarter.iter().try_for_each(&task))
        })
    }

    fn split_and_join<T: Sync, E: Send>(
        self,
        items: &[T],
        task: impl Fn(&[T]) -> Result<(), E> + Sync,
    ) -> Result<(), E> {
        let (front, back) = items.split_at(items.len() / 2);
        let (front, back) = self.join(|| task(front), || task(back));
        front.and(back)
    }
}
