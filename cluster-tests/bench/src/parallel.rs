//! Sends an exact number of requests over many connections.

use super::BenchError;
use std::io;
use std::panic::resume_unwind;
use std::sync::atomic::{AtomicU64, Ordering};

const CONNECTIONS: usize = 128;

/// Calls `request` for each index in `0..count`, and collects the results in arbitrary order. Stops
/// at the first error.
pub(crate) fn send<C, T: Send>(
    count: u64,
    connect: impl Fn() -> io::Result<C> + Sync,
    request: impl Fn(&mut C, u64) -> Result<Option<T>, BenchError> + Sync,
) -> Result<Vec<T>, BenchError> {
    let next = AtomicU64::new(0);
    let work = || -> Result<Vec<T>, BenchError> {
        let mut connection = connect()?;
        std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed))
            .take_while(|index| *index < count)
            .filter_map(|index| request(&mut connection, index).transpose())
            .collect()
    };
    let work_or_stop_all = || work().inspect_err(|_| next.store(count, Ordering::Relaxed));
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..CONNECTIONS)
            .map(|_| scope.spawn(work_or_stop_all))
            .collect();
        let mut results = Vec::new();
        for worker in workers {
            results.extend(worker.join().unwrap_or_else(|panic| resume_unwind(panic))?);
        }
        Ok(results)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_index_is_sent_once() {
        let mut sent = send(1_000, || Ok(()), |(), index| Ok(Some(index))).unwrap();
        sent.sort_unstable();
        assert_eq!(sent, Vec::from_iter(0..1_000));
    }

    #[test]
    fn first_error_stops_all_workers() {
        let request = |(): &mut (), index| match index {
            7 => Err(BenchError::failed("refused")),
            _ => Ok(None::<()>),
        };
        let result = send(u64::MAX / 2, || Ok(()), request);
        assert_eq!(result, Err(BenchError::failed("refused")));
    }
}
