//! Revokes everything that an attacker could use after the data and the cluster secret are
//! compromised.
//!
//! The data contains only hashes of session tokens, API keys, and invitations, which are useless to
//! an attacker. However, the cluster secret decrypts the values of every [`EncryptedKind`]. The
//! state retains a response for an hour, but logs and backups keep it longer. The state therefore
//! cannot determine which secrets from responses the attacker has, and revokes all that might be
//! exposed.

use super::Entry;
use super::remember::CommandResult;
use super::sessions::ending::OPERATOR;
use super::sessions::session::of_session;
use crate::State;
use crate::rows::{Floor, IdempotentWrite, RootKey, StolenEnded, StoredOutcome};
use curfew_model::codec::APPLICATIONS_LEVEL;
use curfew_model::command::{Event, GivenAway, LISTED_MAX, Refusal, RevokeExposed, RotateApiKey};
use curfew_model::domain::{
    ApiKey, Cause, EncryptedKind, Ending, LogIndex, Revoked, SecretHash, Session, SigningKeyRecord,
};
use std::sync::Arc;

const REASON: &str = "the data of the cluster was stolen";

impl State {
    pub(super) fn end_stolen(
        &mut self,
        entry: Entry,
        command: RevokeExposed,
    ) -> Result<CommandResult, Refusal> {
        let RevokeExposed {
            secret_id,
            keyring,
            root_key,
            keep_sessions,
            api_key_filler,
            given_away,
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
        let given_away = given_away.filter(|_| keep_sessions);
        let counts = given_away.as_ref().map(|it| it.counts).unwrap_or_default();
        let kept_except = keep_sessions.then_some(counts.total());
        let mut ended = StolenEnded {
            index: entry.index,
            at: entry.at,
            secret_id,
            ended: self.stolen(entry.at, kept_except, api_key_filler.is_none()),
            answers_from: 0,
            clean_from: None,
            given_away: counts,
            cas: self.stolen_cas(secret_id),
            // Sessions revoked by an earlier compromise recovery must stay revoked.
            stored_from: self.pending_theft().map(|(from, _)| from),
        };
        let until = entry.at.plus_ms(self.revocation_retention_ms(entry.at));
        // Feed clients must receive the new keys first, as in a key withdrawal.
        self.ledger.tell_once(Event::SigningKeys);
        match given_away.as_ref().map(|it| it.rev_below.min(entry.index)) {
            _ if !keep_sessions => self.end_everything(entry, REASON, until),
            None | Some(0) => self.revoke_signed(entry, REASON, until, None),
            Some(rev_below) => self.end_below(entry, rev_below, REASON, until),
        }
        for kind in EncryptedKind::ALL {
            match kind {
                EncryptedKind::SigningKey(()) => {
                    self.begin_keys_again(entry, keyring.clone(), |key| SigningKeyRecord {
                        wrapped: key.wrapped.deleted(),
                        ..key
                    });
                }
                // The feed can omit these sessions, because withdrawing the signing keys
                // invalidates their JWTs.
                EncryptedKind::SessionKey(()) => {
                    ended.stored_from = given_away.as_ref().map(|_| 0).or(ended.stored_from);
                }
                EncryptedKind::ShownSecret(()) => {
                    if let Some(given_away) = &given_away {
                        self.end_listed(&ended, given_away);
                    }
                    if let Some(filler) = api_key_filler {
                        self.end_api_key_secrets(entry, filler);
                    }
                    self.revoke_every_invitation();
                }
                EncryptedKind::CaKey(()) => self.end_stolen_cas(secret_id),
                EncryptedKind::WebhookSecret(()) => self.end_stolen_webhook_secrets(),
                EncryptedKind::PlainKey(()) => self.end_plain_lifetimes(),
            }
        }
        self.tables
            .root_key
            .put(RootKey { hash: root_key }, &mut self.ledger);
        self.tables.stolen_ended.put(ended, &mut self.ledger);
        if given_away.is_some() {
            self.end_acting_of_covered(entry);
        }
        Ok(CommandResult::once(StoredOutcome::Done(())))
    }

    /// Revokes the listed sessions and publishes them to the feed, so that exports include them.
    fn end_listed(&mut self, theft: &StolenEnded, given_away: &GivenAway) {
        let (index, at) = (theft.index, theft.at);
        let entry = Entry { index, at };
        for rev in given_away.listed.iter().take(LISTED_MAX) {
            let session = self.session_by_rev(*rev);
            if let Some(session) = session.filter(|it| self.ending_of(entry, it).is_none()) {
                let reported = of_session(&session, Some(REASON.to_owned()));
                self.tell_revoked(entry, reported.into_iter().collect());
                self.end(&session, ending(theft));
            }
        }
    }

    /// If a compromise recovery is still marking stored sessions as revoked, returns the start
    /// index to resume from and the recovery.
    pub(crate) fn pending_theft(&self) -> Option<(LogIndex, &StolenEnded)> {
        let theft = self.stolen_ended()?;
        Some((theft.stored_from?, theft))
    }

    /// Returns the revocation that a pending compromise recovery has yet to write to this session.
    pub(crate) fn theft_ending(&self, session: &Session) -> Option<Ending> {
        let theft = session
            .own_key
            .and_then(|_| self.pending_theft_for(session.rev));
        theft.map(ending)
    }

    /// Returns the pending compromise recovery if it has yet to process the session at `rev`.
    pub(super) fn pending_theft_for(&self, rev: LogIndex) -> Option<&StolenEnded> {
        let (from, theft) = self.pending_theft()?;
        (from..theft.index).contains(&rev).then_some(theft)
    }

    /// Records that a deleted idempotent write contained this session's token. Older releases do
    /// not track this.
    pub(super) fn note_forgotten_token(&mut self, rev: LogIndex) {
        if self.has_level(APPLICATIONS_LEVEL) && rev >= self.shown_tokens_below() {
            let floor = Floor {
                shown_tokens_below: rev + 1,
                ..self.floor()
            };
            self.tables.floor.put(floor, &mut self.ledger);
        }
    }

    /// Invalidates every API key's secret. The keys remain so that an operator can rotate them.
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

    /// Deletes what the attacker can decrypt: first the keys of stored sessions, then the secrets
    /// in cached responses. Scans up to `max` rows and returns the number scanned.
    pub(super) fn forget_stolen(&mut self, entry: Entry, max: usize) -> u64 {
        let Some(ended) = self
            .stolen_ended()
            .copied()
            .filter(|ended| ended.clean_from.is_none() && max > 0)
        else {
            return 0;
        };
        let (ended, visited) = match ended.stored_from {
            Some(from) => self.finalize_stored(entry, ended, from, max),
            None => self.forget_stolen_answers(entry, ended, max),
        };
        self.tables.stolen_ended.put(ended, &mut self.ledger);
        visited.max(1) as u64
    }

    fn finalize_stored(
        &mut self,
        entry: Entry,
        ended: StolenEnded,
        from: LogIndex,
        max: usize,
    ) -> (StolenEnded, usize) {
        let sessions = self.tables.sessions.range(from..ended.index);
        let sessions: Vec<Session> = sessions.take(max).collect();
        for session in &sessions {
            if session.own_key.is_some() && session.ended.is_none() {
                self.finalize_one(entry, session.rev);
            }
        }
        // Include sessions that a later write to the same key has already finalized.
        let is_stolen = |it: &Session| it.own_key.is_some() && it.ended == Some(ending(&ended));
        let present = sessions
            .iter()
            .filter_map(|it| self.tables.sessions.get(it.rev));
        let stolen: Vec<Session> = present.filter(is_stolen).collect();
        self.post_ended(entry, &stolen, REASON);
        let last = sessions.last().filter(|_| sessions.len() == max);
        let stored_from = last.map(|session| session.rev + 1);
        (
            StolenEnded {
                stored_from,
                ..ended
            },
            sessions.len(),
        )
    }

    fn forget_stolen_answers(
        &mut self,
        entry: Entry,
        ended: StolenEnded,
        max: usize,
    ) -> (StolenEnded, usize) {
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
        let ended = StolenEnded {
            answers_from,
            clean_from,
            ..ended
        };
        (ended, rows.len())
    }
}

fn ending(theft: &StolenEnded) -> Ending {
    Ending {
        at: theft.at,
        index: theft.index,
        cause: Cause::Revoked(Revoked {
            by: OPERATOR.to_owned(),
            reason: Some(REASON.to_owned()),
        }),
    }
}
