//! After a theft of the data and the cluster secret, ends everything that the thief could use.
//!
//! The data has only hashes of session tokens, API keys and invitations. These are useless to the
//! thief. But the cluster secret decrypts the signing keys. It also decrypts the tokens, API keys
//! and invitations that a response to a request with an `Idempotency-Key` has shown. The state
//! remembers such a response for an hour, but logs and backups have it for longer. So the state
//! cannot tell which secrets the thief has, and ends all of them.

use super::Entry;
use super::remember::CommandResult;
use crate::command::{EndStolen, Event, Refusal, RotateApiKey};
use crate::domain::{ApiKey, LogIndex, SecretHash, SigningKeyRecord};
use crate::state::State;
use crate::state::rows::{IdempotentWrite, RootKey, StolenEnded, StoredOutcome};
use std::sync::Arc;

/// The reason in the records of the sessions and in the feed.
const REASON: &str = "the data of the cluster was stolen";

impl State {
    pub(super) fn end_stolen(
        &mut self,
        entry: Entry,
        command: EndStolen,
    ) -> Result<CommandResult, Refusal> {
        let EndStolen {
            secret_id,
            keyring,
            root_key,
            keep_sessions,
            api_key_filler,
        } = command;
        if self
            .stolen_ended()
            .is_some_and(|last| last.secret_id == secret_id)
        {
            return Ok(CommandResult::once(StoredOutcome::Done(())));
        }
        if keyring
            .keys
            .iter()
            .any(|key| self.keyring().get(&key.kid).is_some())
        {
            return Err(Refusal::Taken(()));
        }
        let stolen = self.stolen(entry.at, keep_sessions, api_key_filler.is_none());
        let until = entry.at.plus_ms(self.revocation_retention_ms(entry.at));
        // Feed clients must learn of the new keys first, as in a withdrawal of a key.
        self.ledger.tell_once(Event::SigningKeys);
        if keep_sessions {
            self.revoke_signed(entry, REASON, until, None);
        } else {
            self.end_everything(entry, REASON, until);
        }
        self.begin_keys_again(entry, keyring, |key| SigningKeyRecord {
            wrapped: key.wrapped.deleted(),
            ..key
        });
        self.tables
            .root_key
            .put(RootKey { hash: root_key }, &mut self.ledger);
        if let Some(filler) = api_key_filler {
            self.end_api_key_secrets(entry, filler);
        }
        self.revoke_every_invitation();
        let ended = StolenEnded {
            index: entry.index,
            at: entry.at,
            secret_id,
            ended: stolen,
            answers_from: 0,
            clean_from: None,
        };
        self.tables.stolen_ended.put(ended, &mut self.ledger);
        Ok(CommandResult::once(StoredOutcome::Done(())))
    }

    /// Ends the secrets of all API keys. The keys stay, so that an operator can give each a new
    /// secret.
    fn end_api_key_secrets(&mut self, entry: Entry, filler: SecretHash) {
        let keys: Vec<Arc<ApiKey>> = self.tables.api_keys.values().cloned().collect();
        for key in &keys {
            let mut hash = filler;
            hash.0[..size_of::<LogIndex>()].copy_from_slice(&key.index.to_be_bytes());
            self.put_api_key(
                RotateApiKey {
                    id: key.id,
                    hash,
                    overlap_ms: 0,
                }
                .rotated(key, entry.at),
            );
            self.ledger.tell(Event::ApiKeyRevoked(key.id));
        }
    }

    /// Deletes the secrets that responses showed before `EndStolen`. Looks at no more than `max`
    /// remembered writes, and returns at how many.
    pub(super) fn forget_stolen_answers(&mut self, entry: Entry, max: usize) -> u64 {
        let Some(ended) = self
            .stolen_ended()
            .copied()
            .filter(|ended| ended.clean_from.is_none() && max > 0)
        else {
            return 0;
        };
        let rows: Vec<Arc<IdempotentWrite>> = self
            .tables
            .keyed
            .range(ended.answers_from..ended.index)
            .take(max)
            .cloned()
            .collect();
        for row in rows.iter().filter(|row| row.sealed.is_some()) {
            self.tables.keyed.put(
                IdempotentWrite {
                    sealed: None,
                    ..IdempotentWrite::clone(row)
                },
                &mut self.ledger,
            );
        }
        let answers_from = rows.last().map_or(ended.index, |row| row.index + 1);
        let clean_from = (rows.len() < max).then_some(entry.index);
        self.tables.stolen_ended.put(
            StolenEnded {
                answers_from,
                clean_from,
                ..ended
            },
            &mut self.ledger,
        );
        rows.len().max(1) as u64
    }
}
