//! The process's open file limit, and each listener's share of it. Every connection needs a file
//! descriptor, so without a limit per listener, idle clients could leave none for the store.

use rustix::process::{Resource, getrlimit, setrlimit};

const LOG_TARGET: &str = "curfew_base::open_files";

/// Files that a node needs besides the connections that it accepts: the store, the fixed runtimes,
/// and the connections to other nodes.
const OF_A_NODE: usize = 92;
/// Files that a verifier needs besides the connections that it accepts.
const OF_A_VERIFIER: usize = 64;
/// Files that each thread of a listener or of the session actors needs.
const PER_WORKER: usize = 4;
/// The most threads of a listener, or of the session actors.
pub const WORKERS_MAX: u64 = 256;
/// By default, there is at most one worker for this many files. So the threads of two listeners and
/// of the actors take less than a tenth of the files.
const FILES_FOR_A_WORKER: u64 = 128;
/// Every listener may have at least this many connections, however low the limit of open files is.
const CONNECTIONS_MIN: usize = 16;
/// The most connections from other nodes.
const PEERS_MAX: usize = 512;
/// The most connections of the `admin` listener: people, the CLI and Prometheus.
const ADMIN_MAX: usize = 1_024;

/// How many connections each listener of a node may have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Shares {
    /// The `api` listener.
    pub api: usize,
    /// The `admin` listener.
    pub admin: usize,
    /// The `peer` listener.
    pub peer: usize,
    /// The `redis` listener; 0 if it is off.
    pub redis: usize,
}

/// The threads whose number is a setting.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Workers {
    /// Those of the `api` listener.
    pub api: usize,
    /// Those of the `redis` listener; 0 if it is off.
    pub redis: usize,
    /// Those of the session actors.
    pub actors: usize,
}

/// The default number of threads of a listener, and of the session actors: one for each core that
/// this process may use, as far as it has files for them.
#[must_use]
pub fn default_workers() -> u64 {
    let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64);
    // The hard limit counts, because the process raises its own limit to it.
    workers_for(
        cores,
        getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX),
    )
}

fn workers_for(cores: u64, files: u64) -> u64 {
    cores.min(files / FILES_FOR_A_WORKER).clamp(1, WORKERS_MAX)
}

impl Shares {
    /// Splits a limit of open files among the listeners. `api` and `redis` have equal shares.
    #[must_use]
    pub fn divide(limit: usize, workers: Workers) -> Self {
        let (admin, peer) = (
            (limit / 16).clamp(CONNECTIONS_MIN, ADMIN_MAX),
            (limit / 8).clamp(CONNECTIONS_MIN, PEERS_MAX),
        );
        let rest = limit.saturating_sub(own_files(workers) + admin + peer);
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

    /// The shares for this process. Warns if its limit of open files is too low for them.
    #[must_use]
    pub fn now(workers: Workers) -> Self {
        let (limit, shares) = (limit(), Self::divide(limit(), workers));
        let needed = own_files(workers) + shares.sum();
        if needed > limit {
            tracing::warn!(target: LOG_TARGET, limit,
                needed,
                "the open file limit is too low for this node: raise it (ulimit -n, LimitNOFILE)"
            );
        }
        shares
    }

    fn sum(self) -> usize {
        self.api + self.admin + self.peer + self.redis
    }
}

/// How many connections a verifier with this many threads may have.
#[must_use]
pub fn of_verifier(limit: usize, workers: usize) -> usize {
    limit
        .saturating_sub(OF_A_VERIFIER + PER_WORKER * workers)
        .max(CONNECTIONS_MIN)
}

fn own_files(workers: Workers) -> usize {
    OF_A_NODE + PER_WORKER * (workers.api + workers.redis + workers.actors)
}

/// The current limit of open files.
#[must_use]
pub fn limit() -> usize {
    getrlimit(Resource::Nofile)
        .current
        .and_then(|limit| usize::try_from(limit).ok())
        .unwrap_or(usize::MAX)
}

/// Raises the limit of open files as far as this process may. The default is often 1024.
pub fn raise_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    let before = limit.current;
    // On macOS the maximum may be infinite, and the call then refuses more than `OPEN_MAX`.
    const OPEN_MAX: u64 = 10_240;
    limit.current = limit.maximum.or(before.map(|it| it.max(OPEN_MAX)));
    match setrlimit(Resource::Nofile, limit) {
        Ok(()) if before == limit.current => {}
        Ok(()) => tracing::info!(target: LOG_TARGET, before,
            now = limit.current,
            "the process raised its open file limit"
        ),
        Err(error) => {
            tracing::warn!(target: LOG_TARGET, %error, before, "the process cannot raise its open file limit")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_leave_files_for_the_store() {
        for limit in [192, 256, 1_024, 4_096, 20_000, 1_048_576] {
            for (api, redis) in [(1, 0), (2, 0), (8, 0), (2, 2)] {
                let workers = Workers {
                    api,
                    redis,
                    actors: 2,
                };
                let shares = Shares::divide(limit, workers);
                assert!(
                    own_files(workers) + shares.sum() <= limit,
                    "{limit} files, {workers:?}"
                );
                assert!(shares.api >= CONNECTIONS_MIN && of_verifier(limit, api) < limit);
                assert_eq!(shares.redis, if redis == 0 { 0 } else { shares.api });
            }
        }
        assert_eq!(
            Shares::divide(
                1_024,
                Workers {
                    api: 2,
                    redis: 0,
                    actors: 2
                }
            ),
            Shares {
                api: 724,
                admin: 64,
                peer: 128,
                redis: 0
            }
        );
    }

    #[test]
    fn workers_follow_the_cores_while_files_last() {
        for (cores, files, workers) in [
            (1, 524_288, 1),
            (48, 524_288, 48),
            (384, 524_288, 256),
            (48, 1_024, 8),
            (48, 64, 1),
        ] {
            assert_eq!(
                workers_for(cores, files),
                workers,
                "{cores} cores, {files} files"
            );
        }
    }

    #[test]
    fn every_listener_keeps_a_few_connections() {
        assert_eq!(
            Shares::divide(
                64,
                Workers {
                    api: 64,
                    redis: 1,
                    actors: 1
                }
            ),
            Shares {
                api: CONNECTIONS_MIN,
                admin: CONNECTIONS_MIN,
                peer: CONNECTIONS_MIN,
                redis: CONNECTIONS_MIN
            }
        );
        assert_eq!(of_verifier(0, 2), CONNECTIONS_MIN);
    }
}
