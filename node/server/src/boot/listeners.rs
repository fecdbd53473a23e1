//! Starts, drains, and stops the HTTP and Redis listeners together.

use curfew_connection::server::RunningServer;
use curfew_http::{ApiDeps, HttpListeners, ListenerDeps, StartupProgress};
use curfew_platform::clock::wait;
use curfew_redis::listener::{RedisListener, RunningRedis};
use futures::future::{join, join_all};
use std::io;
use std::time::Duration;

/// The client-facing listeners of a node. All clones control the same listeners.
#[derive(Clone)]
pub(super) struct Listeners {
    http: HttpListeners,
    redis: Option<RunningRedis>,
}

impl Listeners {
    /// Starts the listeners. Until [`Self::open`], they report that the node is starting. Must be
    /// called on an actix system.
    pub(super) fn start(http: ListenerDeps, redis: Option<RedisListener>) -> io::Result<Self> {
        let connections_max = http.connection_limits.redis;
        let clock = http.clock.clone();
        let timing = http.settings.timing;
        Ok(Self {
            http: HttpListeners::start(http)?,
            redis: redis
                .map(|redis| redis.start(connections_max, clock, timing))
                .transpose()?,
        })
    }

    /// Returns a handle for reporting startup progress.
    pub(super) fn progress(&self) -> StartupProgress {
        self.http.progress()
    }

    /// Starts serving requests, including on connections that are already open.
    pub(super) fn open(&self, deps: ApiDeps) {
        let store = deps.store.clone();
        let service = self.http.open(deps);
        if let Some(redis) = &self.redis {
            redis.open(&service, store);
        }
    }

    /// Tells load balancers and clients to use another node, but keeps serving requests.
    pub(super) fn drain(&self) {
        self.http.drain();
        if let Some(redis) = &self.redis {
            redis.drain();
        }
    }

    /// After [`Self::drain`], gives Redis clients time to switch to another node.
    pub(super) async fn hand_over(&self) {
        if let Some(redis) = &self.redis {
            redis.hand_over().await;
        }
    }

    /// Lets the requests that hold a session lock finish. Other Redis clients get at least `notice`
    /// to switch to another node.
    pub(super) async fn wait_for_session_locks(&self, notice: Duration) {
        if let Some(redis) = &self.redis
            && redis.has_seen_session_locks()
        {
            self.drain();
            wait::sleep(notice).await;
            redis.hand_over().await;
            redis.wait_for_session_locks().await;
        }
    }

    /// Stops accepting connections, and gives in-flight requests a few seconds to finish.
    pub(super) async fn stop(&self) {
        self.drain();
        if let Some(redis) = &self.redis {
            redis.report_session_locks();
        }
        let redis = join_all(self.redis_servers().map(RunningServer::stop));
        join(self.http.stop(), redis).await;
    }

    /// Closes all connections immediately, after a failed start.
    pub(super) async fn abort(&self) {
        let redis = join_all(self.redis_servers().map(RunningServer::abort));
        join(self.http.abort(), redis).await;
    }

    fn redis_servers(&self) -> impl Iterator<Item = &RunningServer> {
        self.redis.iter().flat_map(|redis| &redis.servers)
    }
}
