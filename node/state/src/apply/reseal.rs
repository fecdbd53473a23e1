//! Replaces encrypted values with copies encrypted under a different cluster secret. Nothing else
//! changes, so no version is incremented.

use crate::State;
use crate::plain::PlainValue;
use crate::rows::{IdempotentWrite, SessionData};
use curfew_model::command::{Event, Reseal, Resealed, SWEEP_ENTRY_MAX};
use curfew_model::domain::{EncryptedKind, Keyring, SealedSecret};

impl State {
    /// Applies a [`Reseal`] during a restore. This bypasses the log, because the caller persists
    /// the entire state.
    pub fn reseal_restored(&mut self, command: Reseal) {
        self.reseal(command);
        self.ledger.take();
    }

    /// Returns the number of values replaced. Skips any that changed after the proposer read them.
    pub(super) fn reseal(&mut self, Reseal { kind, values }: Reseal) -> u64 {
        let values = values.into_iter().take(SWEEP_ENTRY_MAX as usize);
        let replaced = values.filter_map(|value| match kind {
            EncryptedKind::SigningKey(()) => self.reseal_signing_key(value),
            EncryptedKind::SessionKey(()) => self.reseal_session_key(value),
            EncryptedKind::ShownSecret(()) => self.reseal_shown_secret(value),
            EncryptedKind::CaKey(()) => self.reseal_ca_key(value),
            EncryptedKind::WebhookSecret(()) => self.reseal_webhook_secret(value),
            EncryptedKind::PlainKey(()) => self.reseal_plain_key(value),
        });
        replaced.count() as u64
    }

    fn reseal_signing_key(&mut self, value: Resealed) -> Option<()> {
        let mut keyring = Keyring::clone(self.keyring());
        let mut keys = keyring.keys.iter_mut();
        let key = keys.find(|key| key.signs_or_will() && key.wrapped.nonce == value.old_nonce)?;
        key.wrapped = value.sealed.into();
        self.write_keyring(keyring);
        self.ledger.tell_once(Event::SigningKeysRewrapped);
        Some(())
    }

    fn reseal_session_key(&mut self, value: Resealed) -> Option<()> {
        let data = self.data(value.place)?;
        was_read(data.name.as_ref(), &value).then(|| {
            self.write_data(SessionData {
                name: Some(value.sealed),
                ..data
            });
        })
    }

    fn reseal_plain_key(&mut self, value: Resealed) -> Option<()> {
        let mut plain = PlainValue::clone(self.tables.plain.get(value.place)?);
        was_read(Some(&plain.name), &value).then_some(())?;
        plain.name = value.sealed;
        self.put_plain(plain);
        Some(())
    }

    fn reseal_shown_secret(&mut self, value: Resealed) -> Option<()> {
        let row = self.tables.keyed.get(value.place)?.clone();
        was_read(row.sealed.as_ref(), &value).then_some(())?;
        let row = IdempotentWrite {
            sealed: Some(value.sealed),
            ..IdempotentWrite::clone(&row)
        };
        self.tables.keyed.put(row, &mut self.ledger);
        Some(())
    }
}

fn was_read(present: Option<&SealedSecret>, value: &Resealed) -> bool {
    present.is_some_and(|present| present.nonce == value.old_nonce)
}
