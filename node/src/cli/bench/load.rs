//! Generates background load by creating sessions at a fixed rate during the measurement.
//!
//! A single thread sends all requests and doesn't parse the responses. It shares the CPUs with the
//! verifiers being measured, so any extra work would inflate their latency.

use super::sessions::{START, Supply};
use crate::cli::client::http::NodeClient;
use crate::cli::error::CliError;
use curfew_platform::clock::{BootTime, Clock, wait};
use futures::StreamExt as _;
use futures::stream::{self, FuturesUnordered};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

pub(super) const LOADERS: u32 = 256;

/// Starts sessions until it is dropped.
pub(super) struct Load {
    turns: Arc<LoadTurns>,
    thread: Option<JoinHandle<()>>,
}

struct LoadTurns {
    supply: Supply,
    per_second: u32,
    clock: Clock,
    began: BootTime,
    stop: AtomicBool,
    done: AtomicU64,
    failed: AtomicU64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub(super) struct Loaded {
    pub(super) wanted_per_second: u64,
    pub(super) done_per_second: u64,
    pub(super) failed: u64,
}

impl Load {
    /// Returns `None` if `per_second` is 0.
    ///
    /// # Errors
    /// If the thread cannot be spawned.
    pub(super) fn begin(
        supply: Supply,
        per_second: u32,
        clock: &Clock,
    ) -> Result<Option<Self>, CliError> {
        if per_second == 0 {
            return Ok(None);
        }
        let failed =
            |error| CliError::Failed(format!("a thread for the load cannot be started: {error}"));
        let turns = Arc::new(LoadTurns {
            supply,
            per_second,
            clock: clock.clone(),
            began: clock.boot(),
            stop: AtomicBool::new(false),
            done: AtomicU64::new(0),
            failed: AtomicU64::new(0),
        });
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let (runtime, own) = (runtime.enable_all().build().map_err(failed)?, turns.clone());
        let thread = std::thread::Builder::new()
            .name("load".to_owned())
            .spawn(move || {
                // Create the clients here, because each owns a runtime that must not be dropped
                // inside another runtime.
                let clients = own.supply.clients();
                runtime.block_on(own.run(&clients));
            });
        Ok(Some(Self {
            turns,
            thread: Some(thread.map_err(failed)?),
        }))
    }

    pub(super) fn so_far(&self) -> Loaded {
        let turns = &self.turns;
        let count = |of: &AtomicU64| of.load(Ordering::Relaxed);
        Loaded {
            wanted_per_second: turns.per_second.into(),
            done_per_second: count(&turns.done).saturating_mul(1_000_000)
                / turns.elapsed_us().max(1),
            failed: count(&turns.failed),
        }
    }
}

impl LoadTurns {
    /// Starts sessions on a fixed schedule. An overdue request is sent as soon as fewer than
    /// [`IN_FLIGHT_MAX`] are in flight.
    async fn run(&self, clients: &[NodeClient]) {
        let mut running = FuturesUnordered::new();
        for (turn, client) in (0_u64..).zip(clients.iter().cycle()) {
            let due_us = turn * 1_000_000 / u64::from(self.per_second);
            let early_us = due_us.saturating_sub(self.elapsed_us());
            if early_us > 0 {
                let drive = running.by_ref().chain(stream::pending()).count();
                let _ = wait::timeout(Duration::from_micros(early_us), drive).await;
            }
            if running.len() >= LOADERS as usize {
                running.next().await;
            }
            if self.stop.load(Ordering::Relaxed) {
                return;
            }
            running.push(self.start(client));
        }
    }

    async fn start(&self, client: &NodeClient) {
        let is_done = client.post_unread(START, &self.supply.next_start()).await;
        let counted = if is_done { &self.done } else { &self.failed };
        counted.fetch_add(1, Ordering::Relaxed);
    }

    fn elapsed_us(&self) -> u64 {
        self.clock.boot().us_since(self.began)
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.turns.stop.store(true, Ordering::Relaxed);
        // A thread that panicked has stopped anyway.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
