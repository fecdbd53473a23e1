//! The process's open file limit, and each listener's share of it. Every connection needs a file
//! descriptor, so without a limit per listener, idle clients could leave none for the store.

use rustix::process::{Resource, getrlimit, setrlimit};

/// File descriptors reserved for a node's store, fixed runtimes, and outgoing peer connections.
const NODE_RESERVED_FILES: usize = 92;
/// File descriptors that a verifier needs in addition to its incoming connections.
const VERIFIER_RESERVED_FILES: usize = 64;
const FILES_PER_WORKER: usize = 4;
/// The maximum number of worker threads for a listener or for the session actors.
pub const WORKERS_MAX: u64 = 256;
/// By default, each thread pool gets at most one worker per this many file descriptors, so that the
/// three pools together use less than a tenth of the limit.
const FILE_BUDGET_PER_WORKER: u64 = 128;
/// The minimum connection limit per listener, regardless of the open file limit.
const CONNECTIONS_MIN: usize = 16;
const PEER_CONNECTIONS_MAX: usize = 512;
/// The connection limit of the `admin` listener, which serves operators, the CLI, and Prometheus.
const ADMIN_CONNECTIONS_MAX: usize = 1_024;

/// The memory of an idle HTTP connection. A Redis connection needs about half as much.
const HTTP_CONNECTION_BYTES: usize = 26 << 10;

/// The maximum number of connections for each listener.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ConnectionLimits {
    pub api: usize,
    pub admin: usize,
    pub peer: usize,
    /// 0 if the `redis` listener is disabled.
    pub redis: usize,
}

/// The sizes of the configurable thread pools.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct WorkerCounts {
    pub api: usize,
    /// 0 if the `redis` listener is disabled.
    pub redis: usize,
    pub actors: usize,
}

/// Returns the default thread pool size: one thread per available core, if the open file limit
/// allows it.
pub fn default_workers() -> u64 {
    let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64);
    // Use the hard limit, because the process raises its soft limit to match.
    worker_count(
        cores,
        getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX),
    )
}

fn worker_count(cores: u64, files: u64) -> u64 {
    cores
        .min(files / FILE_BUDGET_PER_WORKER)
        .clamp(1, WORKERS_MAX)
}

impl ConnectionLimits {
    /// Divides an open file limit among the listeners. `api` and `redis` get equal shares.
    pub fn from_file_limit(limit: usize, workers: WorkerCounts) -> Self {
        let admin = (limit / 16).clamp(CONNECTIONS_MIN, ADMIN_CONNECTIONS_MAX);
        let peer = (limit / 8).clamp(CONNECTIONS_MIN, PEER_CONNECTIONS_MAX);
        let rest = limit.saturating_sub(reserved_files(workers) + admin + peer);
        let (api, redis) = if workers.redis == 0 {
            (rest.max(CONNECTIONS_MIN), 0)
        } else {
            let half = (rest / 2).max(CONNECTIONS_MIN);
            (half, half)
        };
        Self {
            api,
            admin,
            peer,
            redis,
        }
    }

    /// Computes the connection limits for this process. Logs a warning if its open file limit is
    /// too low.
    pub fn for_current_process(workers: WorkerCounts) -> Self {
        let limit = limit();
        let connections = Self::from_file_limit(limit, workers);
        let needed = reserved_files(workers) + connections.total();
        if needed > limit {
            tracing::warn!(
                limit,
                needed,
                "the open file limit is too low for this node: raise it (ulimit -n, LimitNOFILE)"
            );
        }
        let memory = crate::memory::limit().map_or(usize::MAX, |bytes| bytes as usize);
        connections.within_memory(memory)
    }

    /// Lowers the limits so that the open connections of a listener need at most a fifth of `memory`.
    fn within_memory(self, memory: usize) -> Self {
        let http = (memory / (5 * HTTP_CONNECTION_BYTES)).max(CONNECTIONS_MIN * 8);
        Self {
            api: self.api.min(http),
            admin: self.admin.min(http / 8),
            peer: self.peer,
            redis: self.redis.min(2 * http),
        }
    }

    fn total(self) -> usize {
        self.api + self.admin + self.peer + self.redis
    }
}

/// Returns the connection limit for a verifier with the given number of worker threads.
pub fn verifier_connection_limit(limit: usize, workers: usize) -> usize {
    limit
        .saturating_sub(VERIFIER_RESERVED_FILES + FILES_PER_WORKER * workers)
        .max(CONNECTIONS_MIN)
}

fn reserved_files(workers: WorkerCounts) -> usize {
    NODE_RESERVED_FILES + FILES_PER_WORKER * (workers.api + workers.redis + workers.actors)
}

/// Returns the current open file limit.
pub fn limit() -> usize {
    getrlimit(Resource::Nofile)
        .current
        .and_then(|limit| usize::try_from(limit).ok())
        .unwrap_or(usize::MAX)
}

/// Raises the soft open file limit, which often defaults to 1024, to the hard limit.
pub fn raise_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    let before = limit.current;
    // On macOS the hard limit may be infinite, but `setrlimit` rejects values above `OPEN_MAX`.
    const OPEN_MAX: u64 = 10_240;
    limit.current = limit
        .maximum
        .or(before.map(|current| current.max(OPEN_MAX)));
    match setrlimit(Resource::Nofile, limit) {
        Ok(()) if before == limit.current => {}
        Ok(()) => tracing::info!(
            before,
            now = limit.current,
            "the process raised its open file limit"
        ),
        Err(error) => {
            tracing::warn!(%error, before, "the process cannot raise its open file limit")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_limits_reserve_files_for_the_store() {
        for limit in [192, 256, 1_024, 4_096, 20_000, 1_048_576] {
            for (api, redis) in [(1, 0), (2, 0), (8, 0), (2, 2)] {
                let workers = WorkerCounts {
                    api,
                    redis,
                    actors: 2,
                };
                let connections = ConnectionLimits::from_file_limit(limit, workers);
                assert!(
                    reserved_files(workers) + connections.total() <= limit,
                    "{limit} files, {workers:?}"
                );
                assert!(
                    connections.api >= CONNECTIONS_MIN
                        && verifier_connection_limit(limit, api) < limit
                );
                assert_eq!(
                    connections.redis,
                    if redis == 0 { 0 } else { connections.api }
                );
            }
        }
        assert_eq!(
            ConnectionLimits::from_file_limit(
                1_024,
                WorkerCounts {
                    api: 2,
                    redis: 0,
                    actors: 2
                }
            ),
            ConnectionLimits {
                api: 724,
                admin: 64,
                peer: 128,
                redis: 0
            }
        );
    }

    #[test]
    fn worker_count_is_limited_by_cores_and_open_files() {
        for (cores, files, workers) in [
            (1, 524_288, 1),
            (48, 524_288, 48),
            (384, 524_288, 256),
            (48, 1_024, 8),
            (48, 64, 1),
        ] {
            assert_eq!(
                worker_count(cores, files),
                workers,
                "{cores} cores, {files} files"
            );
        }
    }

    #[test]
    fn low_file_limit_still_allows_minimum_connections() {
        assert_eq!(
            ConnectionLimits::from_file_limit(
                64,
                WorkerCounts {
                    api: 64,
                    redis: 1,
                    actors: 1
                }
            ),
            ConnectionLimits {
                api: CONNECTIONS_MIN,
                admin: CONNECTIONS_MIN,
                peer: CONNECTIONS_MIN,
                redis: CONNECTIONS_MIN
            }
        );
        assert_eq!(verifier_connection_limit(0, 2), CONNECTIONS_MIN);
    }
}
