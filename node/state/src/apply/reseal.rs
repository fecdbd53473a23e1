//! Replaces encrypted values with copies encrypted under a different cluster secret. Nothing else
//! changes, so no version is incremented.

use crate::State;
use crate::non_session::NonSessionValue;
use crate::rows::{IdempotentWrite, SessionData};
use curfew_model::command::{Event, Reseal, ResealedValue, SWEEP_ENTRY_MAX};
use curfew_model::domain::{EncryptedKind, Keyring, SealedSecret};

impl State {
    /// Applies a [`Reseal`] during a restore. This bypasses the log, because the caller persists
    /// the entire state.
    pub fn reseal_for_restore(&mut self, command: Reseal) {
        self.reseal(command);
        self.ledger.take();
    }

    /// Returns the number of values replaced. Skips any that changed after the proposer read them.
    pub(super) fn reseal(&mut self, Reseal { kind, values }: Reseal) -> u64 {
        let values = values.into_iter().take(SWEEP_ENTRY_MAX as usize);
        let replaced = values.filter_map(|value| match kind {
            EncryptedKind::SigningKey => self.reseal_signing_key(value),
            EncryptedKind::SessionKey => self.reseal_session_key(value),
            EncryptedKind::ShownSecret => self.reseal_response_secret(value),
            EncryptedKind::CaKey => self.reseal_ca_key(value),
            EncryptedKind::WebhookSecret => self.reseal_webhook_secret(value),
            EncryptedKind::PlainKey => self.reseal_non_session_key(value),
        });
        replaced.count() as u64
    }

    fn reseal_signing_key(&mut self, value: ResealedValue) -> Option<()> {
        let mut keyring = Keyring::clone(self.keyring());
        let mut keys = keyring.keys.iter_mut();
        let key =
            keys.find(|key| key.is_signing_or_next() && key.wrapped.nonce == value.old_nonce)?;
        key.wrapped = value.sealed.into();
        self.write_keyring(keyring);
        self.ledger.emit_once(Event::SigningKeysRewrapped);
        Some(())
    }

    fn reseal_session_key(&mut self, value: ResealedValue) -> Option<()> {
        let data = self.session_data(value.slot)?;
        let session = self.session_by_rev(data.rev)?;
        matches_old_nonce(data.name.as_ref(), &value).then(|| {
            self.write_data(
                &session,
                SessionData {
                    name: Some(value.sealed),
                    ..data
                },
            );
        })
    }

    fn reseal_non_session_key(&mut self, value: ResealedValue) -> Option<()> {
        let mut row = NonSessionValue::clone(self.tables.non_session.get(value.slot)?);
        matches_old_nonce(Some(&row.name), &value).then_some(())?;
        row.name = value.sealed;
        self.put_non_session_value(row);
        Some(())
    }

    fn reseal_response_secret(&mut self, value: ResealedValue) -> Option<()> {
        let row = self.tables.idempotent_writes.get(value.slot)?;
        matches_old_nonce(row.sealed.as_ref(), &value).then_some(())?;
        let row = IdempotentWrite {
            sealed: Some(value.sealed),
            ..row
        };
        self.tables.idempotent_writes.put(&row, &mut self.ledger);
        Some(())
    }
}

fn matches_old_nonce(current: Option<&SealedSecret>, value: &ResealedValue) -> bool {
    current.is_some_and(|current| current.nonce == value.old_nonce)
}
