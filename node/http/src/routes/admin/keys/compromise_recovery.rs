//! Revokes everything that an attacker could use with a copy of the data and the cluster secret.
//!
//! The caller generates the new root API key and sends only its hash, so the key never reaches a
//! node or a log.

use super::rewrap::SecretHolder;
use crate::request::call::{Call, HandlerResult};
use crate::request::handler::{EarlyReturn, WriteRequest};
use crate::request::position;
use crate::routes::admin::sessions::scan;
use actix_web::HttpResponse;
use curfew_consensus::propose::NotApplied;
use curfew_consensus::raft::MemberSecretIds;
use curfew_crypto::secret::hex;
use curfew_crypto::tokens::initial_keyring;
use curfew_model::command::{
    ExposedSessionCounts, ExposedSessions, LISTED_SESSIONS_MAX, RevokeExposed,
};
use curfew_model::command_rules::Permission;
use curfew_model::domain::{
    EncryptedKind, Keyring, LogIndex, SecretHash, SessionStatus, Timestamp, decode_exact,
};
use curfew_model::serde_string::AsText;
use curfew_platform::random;
use curfew_service::error::{Kind, Problem};
use curfew_service::rewrap;
use curfew_service::write::{AppliedWrite, require_for_replay};
use curfew_state::{ExposedCredentials, State};
use curfew_telemetry::names;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::Duration;

/// How long to wait for the write to be applied locally before responding.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReplaceSecretRequest {
    /// The SHA-256 of the new root API key, in base64url. Do not send the key itself. Required
    /// unless `dry_run` is set.
    pub root_key_hash: Option<String>,
    /// If `true`, sessions remain valid. Sessions exposed by the old secret are still revoked, and
    /// are counted in the response's `given_away` field.
    pub keep_sessions: Option<bool>,
    /// If `true`, API keys remain valid.
    pub keep_api_keys: Option<bool>,
    /// Set to `true` if the signing keys are already encrypted with the new secret.
    pub rewrapped: Option<bool>,
    /// If `true`, only reports what would be revoked.
    pub dry_run: Option<bool>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SecretReplaced")]
pub struct ReplaceSecretResponse {
    /// The ID of the new cluster secret, which is this node's first secret.
    pub secret_id: String,
    /// When the old secret was replaced, or `null` if it has not been replaced yet.
    pub replaced_at: Option<AsText<Timestamp>>,
    /// Whether this request performed the replacement, in which case its root API key is valid.
    pub by_this_request: bool,
    /// What was revoked or, in a dry run, would be revoked.
    pub ended: RevokedCounts,
    /// The number of sessions that were revoked despite `keep_sessions`, by cause.
    #[schemars(with = "ExposedSessionsView")]
    pub given_away: Option<ExposedSessionsView>,
    /// The names of the API keys that need a new secret or, in a dry run, would need one.
    pub api_keys: Vec<String>,
    /// The names of the webhooks that need a new secret or, in a dry run, would need one.
    #[serde(default)]
    pub webhooks: Vec<String>,
    /// The number of non-session keys that are kept because they have no TTL. Omitted if there are
    /// no non-session keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plain_values_kept: Option<u64>,
    /// The cluster secrets that each member has.
    pub members: Vec<SecretHolder>,
    /// The log index of the change.
    pub index: LogIndex,
    /// The log position. Send it as `Curfew-Position` to read data that is at least this recent.
    pub position: String,
}

/// The number of revoked items of each kind.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Ended")]
pub struct RevokedCounts {
    pub signing_keys: u64,
    pub sessions: u64,
    pub api_keys: u64,
    pub invitations: u64,
    /// The nodes create a new CA if none remains. If this is not 0, clients need the current
    /// `/ca.pem`.
    pub cas: u64,
}

/// The exposed sessions, whose credentials the attacker can decrypt.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "GivenAway")]
pub struct ExposedSessionsView {
    /// Stored sessions, whose keys are in the stolen data.
    pub session_keys: u64,
    /// Other sessions whose tokens are or may be in the stolen data because of an
    /// `Idempotency-Key`.
    pub shown_tokens: u64,
}

impl RevokedCounts {
    fn new(
        ExposedCredentials {
            signing_keys,
            sessions,
            api_keys,
            invitations,
        }: ExposedCredentials,
        cas: u64,
    ) -> Self {
        Self {
            signing_keys,
            sessions,
            api_keys,
            invitations,
            cas,
        }
    }
}

/// `POST /admin/v1/secrets/replace`
pub(crate) struct ReplaceSecret {
    /// `None` for a dry run.
    root_key: Option<SecretHash>,
    keep_sessions: bool,
    keep_api_keys: bool,
    is_rewrapped: bool,
    member_secret_ids: MemberSecretIds,
    exposed_counts: ExposedSessionCounts,
}

impl WriteRequest for ReplaceSecret {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        let request: ReplaceSecretRequest = call.body().await?.deserialize()?;
        // The caller ends up holding the root API key. Check that first, even for a dry run.
        call.service().authorize(Permission::ObtainRootKey)?;
        let is_dry_run = request.dry_run.unwrap_or(false);
        let invalid_hash = || {
            Problem::invalid_field(
                "root_key_hash must be the SHA-256 of the new root API key, in base64url without padding",
            )
        };
        let root_key = if is_dry_run {
            None
        } else {
            Some(
                request
                    .root_key_hash
                    .as_deref()
                    .and_then(decode_exact)
                    .map(SecretHash)
                    .ok_or_else(invalid_hash)?,
            )
        };
        call.set_audit_target(
            Some(
                if is_dry_run {
                    "stolen data (dry run)"
                } else {
                    "stolen data"
                }
                .to_owned(),
            ),
            None,
        );
        Ok(Self {
            root_key,
            keep_sessions: request.keep_sessions.unwrap_or(false),
            keep_api_keys: request.keep_api_keys.unwrap_or(false),
            is_rewrapped: request.rewrapped.unwrap_or(false),
            member_secret_ids: Vec::new(),
            exposed_counts: ExposedSessionCounts::default(),
        })
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        let cluster = &call.shared.cluster;
        self.member_secret_ids = cluster.check_active_secret().await.map_err(Problem::from)?;
        let secret_id = call.shared.secrets.first_id();
        let is_replaced = cluster
            .view()
            .read()
            .last_compromise_recovery()
            .is_some_and(|last| last.secret_id == secret_id);
        if !is_replaced && !self.is_rewrapped {
            ensure_secret_is_new(&cluster.view().read(), &secret_id)?;
        }
        let exposed_sessions = if self.keep_sessions && !is_replaced {
            find_exposed_sessions(call).await?
        } else {
            None
        };
        self.exposed_counts = exposed_sessions
            .as_ref()
            .map(|exposed| exposed.counts)
            .unwrap_or_default();
        let Some(root_key) = self.root_key.filter(|_| !is_replaced) else {
            return Err(self.build_response(call, is_replaced, None)?.into());
        };
        let keyring = generate_keyring(call).await?;
        let api_key_hash_seed = (!self.keep_api_keys).then(|| SecretHash(random::bytes()));
        let command = RevokeExposed {
            secret_id,
            keyring,
            root_key,
            keep_sessions: self.keep_sessions,
            api_key_hash_seed,
            exposed: exposed_sessions,
        };
        Ok(call.service().revoke_exposed(command).await?)
    }

    async fn respond(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        // The write is committed. If it isn't applied locally in time, `build_response` reports
        // that.
        let _ = call
            .shared
            .cluster
            .wait_for_applied(written.index, APPLY_TIMEOUT)
            .await;
        self.build_response(call, true, Some(written.index))
    }
}

impl ReplaceSecret {
    /// Reports what was revoked or, in a dry run, would be. `write_index` is the log index of this
    /// request's write, if it made one.
    fn build_response(
        &self,
        call: &Call,
        is_replaced: bool,
        write_index: Option<LogIndex>,
    ) -> HandlerResult {
        let cluster = &call.shared.cluster;
        let (recovery, ended, api_keys, webhooks) = {
            let state = cluster.view().read();
            let recovery = state
                .last_compromise_recovery()
                .copied()
                .filter(|_| is_replaced);
            let exposed_session_count = self.keep_sessions.then_some(self.exposed_counts.total());
            let credentials = recovery.map_or_else(
                || {
                    state.count_exposed_credentials(
                        cluster.now(),
                        exposed_session_count,
                        self.keep_api_keys,
                    )
                },
                |recovery| recovery.revoked,
            );
            let secret_id = call.shared.secrets.first_id();
            let cas = recovery.map_or_else(
                || state.count_compromised_cas(secret_id),
                |recovery| recovery.revoked_cas,
            );
            let ended = RevokedCounts::new(credentials, cas);
            let webhooks = state
                .webhooks()
                .filter(|webhook| !is_replaced || webhook.secrets.is_empty());
            let webhooks = webhooks.map(|webhook| webhook.name.clone()).collect();
            (
                recovery,
                ended,
                api_keys_to_reissue(&state, is_replaced, self.keep_api_keys),
                webhooks,
            )
        };
        if is_replaced {
            require_for_replay("the record of what was revoked", recovery)?;
        }
        let index = recovery.map_or(cluster.last_applied(), |recovery| recovery.index);
        if let Some(recovery) = recovery.filter(|recovery| write_index == Some(recovery.index)) {
            metrics::counter!(names::KEYS_WITHDRAWN_TOTAL).increment(recovery.revoked.signing_keys);
        }
        let exposed = recovery.map_or(self.exposed_counts, |recovery| recovery.exposed_sessions);
        let position = position::from_index(&call.shared, index)?;
        let mut response = HttpResponse::Ok().json(ReplaceSecretResponse {
            secret_id: hex(&call.shared.secrets.first_id()),
            replaced_at: recovery.map(|recovery| AsText(recovery.at)),
            by_this_request: write_index == Some(index),
            ended,
            given_away: Some(ExposedSessionsView {
                session_keys: exposed.session_keys,
                shown_tokens: exposed.cached_tokens,
            }),
            api_keys,
            webhooks,
            plain_values_kept: cluster.view().read().count_permanent_values(),
            members: self
                .member_secret_ids
                .iter()
                .cloned()
                .map(SecretHolder::from)
                .collect(),
            index,
            position: position.to_string(),
        });
        position::set_header(&mut response, position);
        Ok(response)
    }
}

/// Finds the active sessions whose credentials the attacker can decrypt, or returns `None` if there
/// are none. By this point all members encrypt with the new secret, so later writes cannot expose
/// any more sessions.
///
/// It doesn't matter which secret currently encrypts a value, because the attacker's copy may
/// predate a rewrap.
async fn find_exposed_sessions(call: &Call) -> Result<Option<ExposedSessions>, Problem> {
    let now = call.shared.cluster.now();
    scan::run(call, move |scan| {
        let read_page = |from| {
            scan.view
                .read()
                .encrypted_values(EncryptedKind::ShownSecret, from, now)
        };
        let cached_token_revs: BTreeSet<_> = rewrap::values(read_page)
            .filter_map(|value| value.session)
            .collect();
        let mut newest_first = cached_token_revs.into_iter().rev();
        let listed: Vec<_> = newest_first.by_ref().take(LISTED_SESSIONS_MAX).collect();
        // Read this after the scan, which misses any idempotency records pruned while it runs.
        let pruned_below = scan.view.read().pruned_tokens_below();
        let rev_below = newest_first
            .next()
            .map_or(0, |rev| rev + 1)
            .max(pruned_below);
        let mut counts = ExposedSessionCounts::default();
        scan.for_each(|state, encoded| {
            let session = state.session_by_rev(encoded.rev);
            match session
                .filter(|session| state.session_status(session, now) == SessionStatus::Active)
            {
                Some(session) if session.stored_key.is_some() => counts.session_keys += 1,
                Some(session) if session.rev < rev_below || listed.contains(&session.rev) => {
                    counts.cached_tokens += 1
                }
                _ => {}
            }
            ControlFlow::Continue(())
        });
        // A concurrent login gives a stored session a new revision, so the scan above can miss it.
        // Iterating over the encrypted session keys still finds it.
        let read_page = |from| {
            scan.view
                .read()
                .encrypted_values(EncryptedKind::SessionKey, from, now)
        };
        let any_exposed = counts.total() > 0 || rewrap::values(read_page).next().is_some();
        any_exposed.then_some(ExposedSessions {
            rev_below,
            listed,
            counts,
        })
    })
    .await
}

fn api_keys_to_reissue(state: &State, is_replaced: bool, keep_api_keys: bool) -> Vec<String> {
    if is_replaced {
        return state
            .api_keys_without_secret()
            .map(|key| key.name.clone())
            .collect();
    }
    if keep_api_keys {
        Vec::new()
    } else {
        state
            .api_keys_after(None, usize::MAX)
            .iter()
            .map(|key| key.name.clone())
            .collect()
    }
}

/// Fails if this node's active cluster secret could be the leaked one.
fn ensure_secret_is_new(state: &State, secret_id: &[u8; 8]) -> Result<(), Problem> {
    let is_old = state
        .keyring()
        .signing()
        .is_some_and(|signer| signer.wrapped.secret_id == *secret_id);
    let id = hex(secret_id);
    let detail = || {
        format!(
            "no changes were made: {id}, this node's first cluster secret, already encrypts the \
             signing keys. If it has leaked, put a new secret first in the settings of all nodes, \
             restart them one at a time, and try again. If it is the new secret and the keys have \
             already been rewrapped, set rewrapped"
        )
    };
    if is_old {
        Err(Problem::new(Kind::Conflict, detail()))
    } else {
        Ok(())
    }
}

/// Generates signing keys on a blocking thread, because RSA key generation is slow.
async fn generate_keyring(call: &Call) -> Result<Keyring, Problem> {
    let ring = call.shared.secrets.clone();
    let now = call.shared.cluster.now();
    let nonces = [random::bytes(), random::bytes()];
    let policy = call.shared.cluster.view().read().policy().clone();
    let result =
        tokio::task::spawn_blocking(move || initial_keyring(&ring, now, &policy, nonces)).await;
    result.map_err(|_| NotApplied::Draining.into())
}
