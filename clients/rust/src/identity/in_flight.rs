//! Keeps the JWTs of slow handlers current, with one task for all requests.

use super::checker::Checker;
use crate::lock;
use curfew_verifier::sleep;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::task::JoinHandle;

const SWEEP_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct InFlight {
    tokens: Vec<Weak<str>>,
    sweeper: Option<JoinHandle<()>>,
}

impl Checker {
    /// Renews the token's JWT until the session ends or the last clone of `token` is dropped.
    pub(crate) fn keep_current(self: &Arc<Self>, token: &Arc<str>) {
        let mut in_flight = lock(&self.in_flight);
        // Reusing the slot of a finished request keeps the list short between sweeps.
        let _finished = in_flight.tokens.pop_if(|last| last.strong_count() == 0);
        in_flight.tokens.push(Arc::downgrade(token));
        // The task also finishes if its runtime shuts down.
        if in_flight
            .sweeper
            .as_ref()
            .is_none_or(JoinHandle::is_finished)
        {
            in_flight.sweeper = Some(self.client.spawn(sweep(Arc::downgrade(self))));
        }
    }
}

async fn sweep(checker: Weak<Checker>) {
    loop {
        sleep(SWEEP_INTERVAL).await;
        let Some(checker) = checker.upgrade() else {
            return;
        };
        let mut tokens = std::mem::take(&mut lock(&checker.in_flight).tokens);
        tokens.retain(|token| {
            token
                .upgrade()
                .is_some_and(|token| checker.renew_if_due(&token))
        });
        let mut in_flight = lock(&checker.in_flight);
        in_flight.tokens.append(&mut tokens);
        if in_flight.tokens.is_empty() {
            in_flight.sweeper = None;
            return;
        }
    }
}
