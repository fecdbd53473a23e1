//! Generates background load by creating sessions at a fixed rate during the measurement.
//!
//! A single thread sends all requests and doesn't parse the responses. It shares the CPUs with the
//! verifiers being measured, so any extra work would inflate their latency.

use super::sessions::{SESSIONS_PATH, SessionFactory};
use crate::cli::client::http::NodeClient;
use crate::cli::error::CliError;
use curfew_platform::clock::{BootTime, Clock, wait};
use futures::StreamExt as _;
use futures::stream::{self, FuturesUnordered};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

pub(super) const IN_FLIGHT_MAX: u32 = 256;

/// Starts sessions until it is dropped.
pub(super) struct LoadGenerator {
    state: Arc<LoadState>,
    thread: Option<JoinHandle<()>>,
}

struct LoadState {
    factory: SessionFactory,
    per_second: u32,
    clock: Clock,
    started_at: BootTime,
    stop: AtomicBool,
    succeeded: AtomicU64,
    failed: AtomicU64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub(super) struct LoadStats {
    pub(super) wanted_per_second: u64,
    pub(super) done_per_second: u64,
    pub(super) failed: u64,
}

impl LoadGenerator {
    /// Returns `None` if `per_second` is 0.
    pub(super) fn start(
        factory: SessionFactory,
        per_second: u32,
        clock: &Clock,
    ) -> Result<Option<Self>, CliError> {
        if per_second == 0 {
            return Ok(None);
        }
        let spawn_error =
            |error| CliError::Failed(format!("a thread for the load cannot be started: {error}"));
        let state = Arc::new(LoadState {
            factory,
            per_second,
            clock: clock.clone(),
            started_at: clock.boot(),
            stop: AtomicBool::new(false),
            succeeded: AtomicU64::new(0),
            failed: AtomicU64::new(0),
        });
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build().map_err(spawn_error)?;
        let thread_state = state.clone();
        let thread = std::thread::Builder::new()
            .name("load".to_owned())
            .spawn(move || {
                // Create the clients here, because each owns a runtime that must not be dropped
                // inside another runtime.
                let clients = thread_state.factory.clients();
                runtime.block_on(thread_state.run(&clients));
            });
        Ok(Some(Self {
            state,
            thread: Some(thread.map_err(spawn_error)?),
        }))
    }

    pub(super) fn stats(&self) -> LoadStats {
        let state = &self.state;
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        LoadStats {
            wanted_per_second: state.per_second.into(),
            done_per_second: count(&state.succeeded).saturating_mul(1_000_000)
                / state.elapsed_us().max(1),
            failed: count(&state.failed),
        }
    }
}

impl LoadState {
    /// Starts sessions on a fixed schedule. An overdue request is sent as soon as fewer than
    /// [`IN_FLIGHT_MAX`] are in flight.
    async fn run(&self, clients: &[NodeClient]) {
        let mut in_flight = FuturesUnordered::new();
        for (index, client) in (0_u64..).zip(clients.iter().cycle()) {
            let due_us = index * 1_000_000 / u64::from(self.per_second);
            let delay_us = due_us.saturating_sub(self.elapsed_us());
            if delay_us > 0 {
                let drive = in_flight.by_ref().chain(stream::pending()).count();
                let _ = wait::timeout(Duration::from_micros(delay_us), drive).await;
            }
            if in_flight.len() >= IN_FLIGHT_MAX as usize {
                in_flight.next().await;
            }
            if self.stop.load(Ordering::Relaxed) {
                return;
            }
            in_flight.push(self.start_session(client));
        }
    }

    async fn start_session(&self, client: &NodeClient) {
        let succeeded = client
            .post_and_discard(SESSIONS_PATH, &self.factory.next_request())
            .await;
        let counter = if succeeded {
            &self.succeeded
        } else {
            &self.failed
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    fn elapsed_us(&self) -> u64 {
        self.clock.boot().us_since(self.started_at)
    }
}

impl Drop for LoadGenerator {
    fn drop(&mut self) {
        self.state.stop.store(true, Ordering::Relaxed);
        // A thread that panicked has stopped anyway.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
