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
use curfew_platform::clock::Clock;
use curfew_service::actors::Actors;
use curfew_service::service::SigningKeySource;
use curfew_state::View;
use curfew_store::Identity;
use curfew_stored::Store;
use curfew_telemetry as telemetry;
use std::sync::{Arc, Once, OnceLock};

pub(crate) struct EventListener {
    hub: Hub,
    keys: SigningKeyWatcher,
    clock: Clock,
    actors: OnceLock<Actors>,
    pub(crate) store: Arc<Store>,
    identity: Identity,
    previous_release_excluded: Once,
}

impl EventListener {
    pub(crate) fn new(hub: Hub, keys: SigningKeyWatcher, clock: Clock, identity: Identity) -> Self {
        Self {
            hub,
            keys,
            clock,
            actors: OnceLock::new(),
            store: Arc::default(),
            identity,
            previous_release_excluded: Once::new(),
        }
    }

    pub(crate) fn set_actors(&self, actors: Actors) {
        let _ = self.actors.set(actors);
    }

    /// Marks the data directory once the cluster has reached the newest format level. This blocks for
    /// a single sync in the life of a directory.
    fn exclude_previous_release(&self) {
        let once = &self.previous_release_excluded;
        if !once.is_completed() && self.keys.view.read().has_left_previous_release() {
            once.call_once(|| {
                if let Err(error) = self.identity.exclude_previous_release() {
                    tracing::error!(%error, "the data directory's format was not updated; the node retries when it restarts");
                }
            });
        }
    }
}

impl Listener for EventListener {
    fn on_applied(&self, applied: LogIndex, events: &[Event]) {
        self.exclude_previous_release();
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
            actors.on_events(events);
        }
        for event in events {
            match event {
                Event::Conflict(keys) => self.store.on_conflict(keys),
                Event::DroppedAtLogout(item) => {
                    let name = telemetry::names::LOGOUT_ITEMS_DROPPED_TOTAL;
                    metrics::counter!(name, "item" => item.name()).increment(1);
                }
                Event::KeyClosed(index, key) => {
                    self.store.on_key_closed(*index, key, self.clock.boot())
                }
                _ => {}
            }
        }
    }

    fn on_snapshot_installed(&self, applied: LogIndex) {
        self.exclude_previous_release();
        self.keys.reload();
        self.hub.publish_snapshot(applied);
        if let Some(actors) = self.actors.get() {
            actors.on_snapshot_installed();
        }
    }

    /// Logs immediately instead of at exit, because any thread that reads the state may now panic.
    fn on_apply_failed(&self, entry: &FailedEntry) {
        telemetry::log_fatal_and_close(entry);
    }
}

/// Reloads the decrypted signing keys whenever the replicated keyring changes.
pub(crate) struct SigningKeyWatcher {
    view: View,
    ring: Arc<SecretRing>,
    keys: SigningKeySource,
}

impl SigningKeyWatcher {
    pub(crate) fn new(view: View, ring: Arc<SecretRing>, keys: SigningKeySource) -> Self {
        Self { view, ring, keys }
    }

    /// Decrypts the current keyring. On failure, the node keeps serving but cannot sign or verify
    /// JWTs.
    pub(crate) fn reload(&self) {
        let (keyring, typ) = {
            let state = self.view.read();
            (state.keyring().clone(), state.jwt_typ())
        };
        if keyring.keys.is_empty() {
            return;
        }
        let result = match self.keys.load_full() {
            Some(previous) => previous.load_successor(&keyring, &self.ring, typ),
            None => SigningKeys::load_with_typ(&keyring, &self.ring, typ),
        };
        match result {
            Ok(keys) => self.keys.store(Some(Arc::new(keys))),
            Err(error) => {
                tracing::error!(
                    %error,
                    "the node cannot decrypt the signing keys with its cluster secrets"
                );
                self.keys.store(None);
            }
        }
    }
}
