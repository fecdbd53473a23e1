//! Keeps the JWTs of slow handlers current, with one task for all requests.

use crate::Client;
use curfew_verifier::sleep;
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::task::JoinHandle;

const SWEEP_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct InFlight(Arc<Mutex<Handlers>>);

#[derive(Default)]
struct Handlers {
    tokens: Vec<Weak<str>>,
    sweeper: Option<JoinHandle<()>>,
}

impl InFlight {
    /// Calls `renew` regularly, until it returns `false` or the last clone of `token` is dropped.
    /// All tokens share the `renew` of the call that started the task.
    pub(super) fn track(
        &self,
        token: &Arc<str>,
        client: &Client,
        renew: impl Fn(&str) -> bool + Send + 'static,
    ) {
        let mut handlers = self.0.lock();
        // Reusing the slot of a finished request keeps the list short between sweeps.
        let _finished = handlers.tokens.pop_if(|last| last.strong_count() == 0);
        handlers.tokens.push(Arc::downgrade(token));
        // The task also finishes if its runtime shuts down.
        if handlers
            .sweeper
            .as_ref()
            .is_none_or(JoinHandle::is_finished)
        {
            handlers.sweeper = Some(client.spawn(sweep(self.0.clone(), renew)));
        }
    }
}

async fn sweep(shared: Arc<Mutex<Handlers>>, renew: impl Fn(&str) -> bool) {
    loop {
        sleep(SWEEP_INTERVAL).await;
        let mut tokens = std::mem::take(&mut shared.lock().tokens);
        tokens.retain(|token| token.upgrade().is_some_and(|token| renew(&token)));
        let mut handlers = shared.lock();
        handlers.tokens.append(&mut tokens);
        if handlers.tokens.is_empty() {
            handlers.sweeper = None;
            return;
        }
    }
}
