//! Revokes everything that an attacker could use after the data and the cluster secret are
//! compromised.
//!
//! The data contains only hashes of session tokens, API keys, and invitations, which are useless to
//! an attacker. However, the cluster secret decrypts every [`EncryptedKind`], including secrets in
//! cached responses. The state deletes a cached response after an hour, but logs and backups keep
//! it longer. The state cannot tell which of those secrets the attacker has, so it revokes all that
//! might be exposed.

use super::Entry;
use super::deduplication::CommandResult;
use super::sessions::session::session_revocation;
use super::sessions::termination::OPERATOR;
use crate::State;
use crate::rows::{CompromiseRecovery, IdempotentWrite, RootKey, StoredOutcome, Watermarks};
use curfew_model::command::{
    Event, ExposedSessions, LISTED_SESSIONS_MAX, Rejection, RevokeExposed, RotateApiKey, SecretEnd,
};
use curfew_model::domain::{
    ApiKey, EncryptedKind, EndCause, LogIndex, RevocationDetails, SecretHash, Session, SessionEnd,
    SigningKeyRecord,
};
use std::sync::Arc;

const REVOCATION_REASON: &str = "the data of the cluster was stolen";

impl State {
    pub(super) fn revoke_exposed(
        &mut self,
        entry: Entry,
        command: RevokeExposed,
    ) -> Result<CommandResult, Rejection> {
        let RevokeExposed {
            secret_id,
            keyring,
            root_key,
            keep_sessions,
            api_key_hash_seed,
            exposed,
        } = command;
        if self
            .last_compromise_recovery()
            .is_some_and(|last| last.secret_id == secret_id)
        {
            return Ok(CommandResult::applied(StoredOutcome::Done));
        }
        if keyring
            .keys
            .iter()
            .any(|key| self.keyring().get(&key.kid).is_some())
        {
            return Err(Rejection::AlreadyInUse);
        }
        let exposed = exposed.filter(|_| keep_sessions);
        let counts = exposed
            .as_ref()
            .map(|exposed| exposed.counts)
            .unwrap_or_default();
        let exposed_count = keep_sessions.then_some(counts.total());
        let mut recovery = CompromiseRecovery {
            index: entry.index,
            at: entry.at,
            secret_id,
            revoked: self.count_exposed_credentials(
                entry.at,
                exposed_count,
                api_key_hash_seed.is_none(),
            ),
            purge_from: 0,
            clean_from: None,
            exposed_sessions: counts,
            revoked_cas: self.count_compromised_cas(secret_id),
            // Sessions revoked by an earlier compromise recovery must stay revoked.
            finalize_from: self.pending_compromise_recovery().map(|(from, _)| from),
        };
        let until = entry.at.plus_ms(self.revocation_retention_ms(entry.at));
        // Send the new keys before the revocations, or a feed client that reconnects between the
        // two would miss the keys.
        self.ledger.emit_once(Event::SigningKeys);
        match exposed
            .as_ref()
            .map(|exposed| exposed.rev_below.min(entry.index))
        {
            _ if !keep_sessions => self.revoke_all_sessions(entry, REVOCATION_REASON, until),
            None | Some(0) => self.revoke_all_jwts(entry, REVOCATION_REASON, until, None),
            Some(rev_below) => {
                self.revoke_sessions_below(entry, rev_below, REVOCATION_REASON, until)
            }
        }
        for kind in EncryptedKind::ALL {
            match kind {
                EncryptedKind::SigningKey => {
                    self.replace_signing_keys(entry, keyring.clone(), |key| SigningKeyRecord {
                        wrapped: key.wrapped.to_tombstone(),
                        ..key
                    });
                }
                // Later entries mark the stored sessions as revoked. The feed need not list them,
                // because withdrawing the signing keys already invalidates their JWTs.
                EncryptedKind::SessionKey => {
                    recovery.finalize_from = exposed.as_ref().map(|_| 0).or(recovery.finalize_from);
                }
                EncryptedKind::ShownSecret => {
                    if let Some(exposed) = &exposed {
                        self.revoke_exposed_sessions(&recovery, exposed);
                    }
                    if let Some(filler) = api_key_hash_seed {
                        self.invalidate_api_key_secrets(entry, filler);
                    }
                    self.revoke_all_invitations();
                }
                EncryptedKind::CaKey => self.remove_compromised_cas(secret_id),
                EncryptedKind::WebhookSecret => self.clear_webhook_secrets(),
                EncryptedKind::PlainKey => self.expire_values_with_ttl(),
            }
        }
        self.tables
            .root_key
            .put(RootKey { hash: root_key }, &mut self.ledger);
        self.tables
            .compromise_recovery
            .put(recovery, &mut self.ledger);
        if exposed.is_some() {
            self.revoke_orphaned_impersonations(entry);
        }
        Ok(CommandResult::applied(StoredOutcome::Done))
    }

    /// Revokes the listed sessions and publishes them to the feed, which revocation exports read.
    fn revoke_exposed_sessions(
        &mut self,
        recovery: &CompromiseRecovery,
        exposed: &ExposedSessions,
    ) {
        let index = recovery.index;
        let at = recovery.at;
        let entry = Entry { index, at };
        for rev in exposed.listed.iter().take(LISTED_SESSIONS_MAX) {
            let session = self.session_by_rev(*rev);
            if let Some(session) =
                session.filter(|session| self.resolve_session_end(entry, session).is_none())
            {
                let revocation = session_revocation(&session, Some(REVOCATION_REASON.to_owned()));
                self.publish_revocations(entry, revocation.into_iter().collect());
                self.mark_ended(&session, compromise_revocation(recovery));
            }
        }
    }

    /// Returns the compromise recovery that is still marking stored sessions as revoked, if any,
    /// along with the start index of the next session to process.
    pub(crate) fn pending_compromise_recovery(&self) -> Option<(LogIndex, &CompromiseRecovery)> {
        let recovery = self.last_compromise_recovery()?;
        Some((recovery.finalize_from?, recovery))
    }

    /// A compromise recovery revokes stored sessions at once, but updates their rows in batches.
    /// Returns this session's revocation if its batch has not run yet.
    pub(crate) fn pending_compromise_revocation(&self, session: &Session) -> Option<SessionEnd> {
        let recovery = session
            .stored_key
            .and_then(|_| self.pending_recovery_for_session(session.rev));
        recovery.map(compromise_revocation)
    }

    /// Returns the pending compromise recovery if it has yet to process the session at `rev`.
    pub(super) fn pending_recovery_for_session(
        &self,
        rev: LogIndex,
    ) -> Option<&CompromiseRecovery> {
        let (from, recovery) = self.pending_compromise_recovery()?;
        (from..recovery.index).contains(&rev).then_some(recovery)
    }

    /// Records that this session's token was in a cached response that is now deleted. Logs and
    /// backups may still expose the token. Older releases do not track this.
    pub(super) fn record_pruned_token(&mut self, rev: LogIndex) {
        if self.tracks_pruned_tokens() && rev >= self.pruned_tokens_below() {
            let floor = Watermarks {
                pruned_tokens_below: rev + 1,
                ..self.watermarks()
            };
            self.tables.watermarks.put(floor, &mut self.ledger);
        }
    }

    /// Invalidates every API key's secret. The keys remain so that an operator can rotate them.
    fn invalidate_api_key_secrets(&mut self, entry: Entry, filler: SecretHash) {
        let keys: Vec<Arc<ApiKey>> = self.tables.api_keys.values().cloned().collect();
        for key in &keys {
            let mut hash = filler;
            hash.0[..size_of::<LogIndex>()].copy_from_slice(&key.index.to_be_bytes());
            self.end_secrets(key, SecretEnd::Rotated);
            self.put_api_key(
                RotateApiKey {
                    id: key.id,
                    hash,
                    overlap_ms: 0,
                }
                .apply_to(key, entry.at),
            );
            self.ledger.emit(Event::ApiKeyRevoked(key.id));
        }
    }

    /// Deletes what the attacker can decrypt: first the keys of stored sessions, then the secrets
    /// in cached responses. Scans up to `max` rows and returns the number scanned.
    pub(super) fn purge_compromised_data(&mut self, entry: Entry, max: usize) -> u64 {
        let Some(recovery) = self
            .last_compromise_recovery()
            .copied()
            .filter(|recovery| recovery.clean_from.is_none() && max > 0)
        else {
            return 0;
        };
        let (recovery, scanned) = match recovery.finalize_from {
            Some(from) => self.finalize_stored_sessions(entry, recovery, from, max),
            None => self.purge_response_secrets(entry, recovery, max),
        };
        self.tables
            .compromise_recovery
            .put(recovery, &mut self.ledger);
        scanned.max(1) as u64
    }

    fn finalize_stored_sessions(
        &mut self,
        entry: Entry,
        recovery: CompromiseRecovery,
        from: LogIndex,
        max: usize,
    ) -> (CompromiseRecovery, usize) {
        let sessions = self.tables.sessions.range(from..recovery.index);
        let sessions: Vec<Session> = sessions.take(max).collect();
        for session in &sessions {
            if session.stored_key.is_some() && session.ended.is_none() {
                self.finalize_session(entry, session.rev);
            }
        }
        // Reload the whole batch for the webhooks. A write to a session's key may have marked that
        // session as revoked before the loop above reached it.
        let is_compromised = |session: &Session| {
            session.stored_key.is_some() && session.ended == Some(compromise_revocation(&recovery))
        };
        let current = sessions
            .iter()
            .filter_map(|session| self.tables.sessions.get(session.rev));
        let compromised: Vec<Session> = current.filter(is_compromised).collect();
        self.enqueue_ended_sessions(entry, &compromised, REVOCATION_REASON);
        let last = sessions.last().filter(|_| sessions.len() == max);
        let finalize_from = last.map(|session| session.rev + 1);
        (
            CompromiseRecovery {
                finalize_from,
                ..recovery
            },
            sessions.len(),
        )
    }

    fn purge_response_secrets(
        &mut self,
        entry: Entry,
        recovery: CompromiseRecovery,
        max: usize,
    ) -> (CompromiseRecovery, usize) {
        let rows: Vec<IdempotentWrite> = self
            .tables
            .idempotent_writes
            .range(recovery.purge_from..recovery.index)
            .take(max)
            .collect();
        for row in rows.iter().filter(|row| row.sealed.is_some()) {
            self.tables.idempotent_writes.put(
                &IdempotentWrite {
                    sealed: None,
                    ..IdempotentWrite::clone(row)
                },
                &mut self.ledger,
            );
        }
        let purge_from = rows.last().map_or(recovery.index, |row| row.index + 1);
        let clean_from = (rows.len() < max).then_some(entry.index);
        let recovery = CompromiseRecovery {
            purge_from,
            clean_from,
            ..recovery
        };
        (recovery, rows.len())
    }
}

fn compromise_revocation(recovery: &CompromiseRecovery) -> SessionEnd {
    SessionEnd {
        at: recovery.at,
        index: recovery.index,
        cause: EndCause::Revoked(RevocationDetails {
            by: OPERATOR.to_owned(),
            reason: Some(REVOCATION_REASON.into()),
        }),
    }
}
