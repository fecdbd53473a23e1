//! Dispatches the events of applied entries to the other components of the node.
//!
//! Events are delivered in a fixed order: to the signing keys, then the subscribers, then the
//! actors. A subscriber that receives a `keys` event fetches the keys immediately and must get the
//! new ones. Decrypting a keyring is rare and takes less than a millisecond.

use curfew_consensus::feed::Hub;
use curfew_consensus::raft::{FailedEntry, Listener};
use curfew_crypto::secret::SecretRing;
use curfew_crypto::tokens::SigningKeys;
use curfew_model::command::Event;
use curfew_model::domain::LogIndex;
use curfew_service::actors::Actors;
use curfew_service::node::SigningKeySource;
use curfew_state::View;
use curfew_telemetry as telemetry;
use std::sync::{Arc, OnceLock};

const LOG_TARGET: &str = "curfew_node::boot::listener";

pub(super) struct EventListener {
    hub: Hub,
    keys: SigningKeyWatch,
    actors: OnceLock<Actors>,
}

impl EventListener {
    pub(super) fn new(hub: Hub, keys: SigningKeyWatch) -> Self {
        Self {
            hub,
            keys,
            actors: OnceLock::new(),
        }
    }

    pub(super) fn set_actors(&self, actors: Actors) {
        let _ = self.actors.set(actors);
    }
}

impl Listener for EventListener {
    fn applied(&self, applied: LogIndex, events: &[Event]) {
        if events
            .iter()
            .any(|event| matches!(event, Event::SigningKeys | Event::SigningKeysRewrapped))
        {
            self.keys.reload();
        }
        self.hub.publish(applied, events);
        if let Some(actors) = self.actors.get()
            && !events.is_empty()
        {
            actors.reported(events);
        }
    }

    fn installed(&self, applied: LogIndex) {
        self.keys.reload();
        self.hub.installed(applied);
        if let Some(actors) = self.actors.get() {
            actors.installed();
        }
    }

    /// Logs immediately instead of at exit, because any thread that reads the state may now panic.
    fn failed(&self, entry: &FailedEntry) {
        telemetry::fatal_and_last(entry);
    }
}

/// Reloads the decrypted signing keys whenever the replicated keyring changes.
pub(super) struct SigningKeyWatch {
    view: View,
    ring: Arc<SecretRing>,
    keys: SigningKeySource,
}

impl SigningKeyWatch {
    pub(super) fn new(view: View, ring: Arc<SecretRing>, keys: SigningKeySource) -> Self {
        Self { view, ring, keys }
    }

    /// Decrypts the current keyring. On failure, the node keeps serving but cannot sign or verify
    /// JWTs.
    pub(super) fn reload(&self) {
        let (keyring, typ) = {
            let state = self.view.read();
            (state.keyring().clone(), state.jwt_typ())
        };
        if keyring.keys.is_empty() {
            return;
        }
        let opened = match self.keys.load_full() {
            Some(earlier) => earlier.open_successor(&keyring, &self.ring, typ),
            None => SigningKeys::open_for(&keyring, &self.ring, typ),
        };
        match opened {
            Ok(keys) => self.keys.store(Some(Arc::new(keys))),
            Err(error) => {
                tracing::error!(
                    target: LOG_TARGET,
                    %error,
                    "the node cannot decrypt the signing keys with its cluster secrets"
                );
                self.keys.store(None);
            }
        }
    }
}
