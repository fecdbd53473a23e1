//! Revokes everything that an attacker could use with a copy of the data and the cluster secret.
//!
//! The caller generates the new root API key and sends only its hash, so the key never reaches a
//! node or a log.

use super::secrets::SecretHolder;
use crate::request::call::{Call, HandlerResult};
use crate::request::handler::{Unwritten, WriteRequest};
use crate::request::position;
use crate::routes::admin::scan;
use actix_web::HttpResponse;
use curfew_consensus::propose::NotDone;
use curfew_consensus::raft::Holders;
use curfew_crypto::secret::hex;
use curfew_crypto::tokens::first_keyring;
use curfew_model::as_text::AsText;
use curfew_model::command::{Command, GivenAway, GivenAwayCounts, LISTED_MAX, RevokeExposed};
use curfew_model::domain::{
    EncryptedKind, Keyring, LogIndex, SecretHash, SessionStatus, Timestamp, decode_exact,
};
use curfew_platform::random;
use curfew_service::error::{Kind, Problem};
use curfew_service::rewrap;
use curfew_service::scope::{ApiScope, ApiScopes};
use curfew_service::write::{AppliedWrite, still_there};
use curfew_state::{State, Stolen};
use curfew_telemetry::names;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::Duration;

const LOG_TARGET: &str = "curfew_api::admin::stolen";

/// How long to wait for the write to be applied locally before responding.
const SHOWN_WAIT_MAX: Duration = Duration::from_secs(2);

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
pub struct SecretReplaced {
    /// The ID of the new cluster secret, which is this node's first secret.
    pub secret_id: String,
    /// When the old secret was replaced, or `null` if it has not been replaced yet.
    pub replaced_at: Option<AsText<Timestamp>>,
    /// Whether this request performed the replacement, in which case its root API key is valid.
    pub by_this_request: bool,
    /// What was revoked or, in a dry run, would be revoked.
    pub ended: EndedCounts,
    /// The number of sessions that were revoked despite `keep_sessions`, by cause.
    #[schemars(with = "GivenAwayShape")]
    pub given_away: Option<GivenAwayShape>,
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
    pub index: LogIndex,
    pub position: String,
}

/// The number of revoked items of each kind.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Ended")]
pub struct EndedCounts {
    pub signing_keys: u64,
    pub sessions: u64,
    pub api_keys: u64,
    pub invitations: u64,
    /// The nodes create a new CA if none remains. If this is not 0, clients need the current
    /// `/ca.pem`.
    #[serde(default)]
    #[schemars(!default)]
    pub cas: u64,
}

/// The exposed sessions, whose credentials the attacker can decrypt.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "GivenAway")]
pub struct GivenAwayShape {
    /// Stored sessions, whose keys are in the stolen data.
    pub session_keys: u64,
    /// Other sessions whose tokens are or may be in the stolen data because of an
    /// `Idempotency-Key`.
    pub shown_tokens: u64,
}

impl EndedCounts {
    fn new(
        Stolen {
            signing_keys,
            sessions,
            api_keys,
            invitations,
        }: Stolen,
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
    holders: Holders,
    given_away: GivenAwayCounts,
}

impl WriteRequest for ReplaceSecret {
    async fn read(call: &mut Call) -> Result<Self, Problem> {
        let request: ReplaceSecretRequest = call.body().await?.read()?;
        // All scopes are required, because the caller ends up holding the root API key.
        let every = ApiScope::ALL
            .into_iter()
            .fold(ApiScopes::NONE, ApiScopes::with);
        call.caller
            .scopes
            .first_lacking(every)
            .map_or(Ok(()), |lacking| Err(Problem::scope(lacking)))?;
        let is_dry_run = request.dry_run.unwrap_or(false);
        let wrong = || {
            Problem::field(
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
                    .ok_or_else(wrong)?,
            )
        };
        call.selects(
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
            holders: Vec::new(),
            given_away: GivenAwayCounts::default(),
        })
    }

    async fn act(&mut self, call: &Call) -> Result<AppliedWrite, Unwritten> {
        let cluster = &call.shared.cluster;
        self.holders = cluster
            .holders_that_encrypt()
            .await
            .map_err(Problem::from)?;
        let secret_id = call.shared.secrets.first_id();
        let is_done = cluster
            .view()
            .read()
            .stolen_ended()
            .is_some_and(|last| last.secret_id == secret_id);
        if !is_done && !self.is_rewrapped {
            must_be_new(&cluster.view().read(), &secret_id)?;
        }
        let given_away = if self.keep_sessions && !is_done {
            given_away(call).await?
        } else {
            None
        };
        self.given_away = given_away.as_ref().map(|it| it.counts).unwrap_or_default();
        let Some(root_key) = self.root_key.filter(|_| !is_done) else {
            return Err(self.show(call, is_done, None)?.into());
        };
        let keyring = new_keyring(call).await?;
        let api_key_filler = (!self.keep_api_keys).then(|| SecretHash(random::bytes()));
        let command = RevokeExposed {
            secret_id,
            keyring,
            root_key,
            keep_sessions: self.keep_sessions,
            api_key_filler,
            given_away,
        };
        let proposed = call
            .service()
            .propose(Command::RevokeExposed(command), None);
        let written = AppliedWrite::from_done(proposed.await.map_err(not_replaced)?)?;
        tracing::warn!(
            target: LOG_TARGET,
            secret = hex(&secret_id),
            index = written.index,
            by = %call.caller.name(),
            "audit: replaced the leaked cluster secret, the signing keys and the root API key"
        );
        Ok(written)
    }

    async fn answer(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        // The write is committed. If it isn't applied locally in time, `build_response` reports
        // that.
        let _ = call
            .shared
            .cluster
            .caught_up(written.index, SHOWN_WAIT_MAX)
            .await;
        self.show(call, true, Some(written.index))
    }
}

impl ReplaceSecret {
    /// Reports what was revoked or, in a dry run, would be. `write_index` is the log index of this
    /// request's write, if it made one.
    fn show(&self, call: &Call, is_done: bool, written: Option<LogIndex>) -> HandlerResult {
        let cluster = &call.shared.cluster;
        let (done, ended, api_keys, webhooks) = {
            let state = cluster.view().read();
            let done = state.stolen_ended().copied().filter(|_| is_done);
            let kept_except = self.keep_sessions.then_some(self.given_away.total());
            let stolen = done.map_or_else(
                || state.stolen(cluster.now(), kept_except, self.keep_api_keys),
                |done| done.ended,
            );
            let secret_id = call.shared.secrets.first_id();
            let cas = done.map_or_else(|| state.stolen_cas(secret_id), |done| done.cas);
            let ended = EndedCounts::new(stolen, cas);
            let webhooks = state
                .webhooks()
                .filter(|it| !is_done || it.secrets.is_empty());
            let webhooks = webhooks.map(|it| it.name.clone()).collect();
            (
                done,
                ended,
                api_keys(&state, is_done, self.keep_api_keys),
                webhooks,
            )
        };
        if is_done {
            still_there("the record of what was revoked", done)?;
        }
        let index = done.map_or(cluster.applied(), |done| done.index);
        if let Some(done) = done.filter(|done| written == Some(done.index)) {
            metrics::counter!(names::KEYS_WITHDRAWN_TOTAL).increment(done.ended.signing_keys);
        }
        let given_away = done.map_or(self.given_away, |done| done.given_away);
        let at = position::at(&call.shared, index)?;
        let mut response = HttpResponse::Ok().json(SecretReplaced {
            secret_id: hex(&call.shared.secrets.first_id()),
            replaced_at: done.map(|done| AsText(done.at)),
            by_this_request: written == Some(index),
            ended,
            given_away: Some(GivenAwayShape {
                session_keys: given_away.session_keys,
                shown_tokens: given_away.shown_tokens,
            }),
            api_keys,
            webhooks,
            plain_values_kept: cluster.view().read().permanent_plain_values(),
            members: self
                .holders
                .iter()
                .cloned()
                .map(SecretHolder::from)
                .collect(),
            index,
            position: at.to_string(),
        });
        position::put(&mut response, at);
        Ok(response)
    }
}

/// Finds the active sessions whose credentials the attacker can decrypt, or returns `None` if there
/// are none. By this point all members encrypt with the new secret, so later writes cannot expose
/// any more sessions.
///
/// It doesn't matter which secret currently encrypts a value, because the attacker's copy may
/// predate a rewrap.
async fn given_away(call: &Call) -> Result<Option<GivenAway>, Problem> {
    let now = call.shared.cluster.now();
    scan::run(call, move |scan| {
        let read = |from| {
            scan.view
                .read()
                .encrypted(EncryptedKind::ShownSecret(()), from, now)
        };
        let shown: BTreeSet<_> = rewrap::values(read).filter_map(|it| it.session).collect();
        let mut newest = shown.into_iter().rev();
        let listed: Vec<_> = newest.by_ref().take(LISTED_MAX).collect();
        // Read this after the scan, which misses any idempotency records pruned while it runs.
        let forgotten = scan.view.read().shown_tokens_below();
        let rev_below = newest.next().map_or(0, |rev| rev + 1).max(forgotten);
        let mut counts = GivenAwayCounts::default();
        scan.all(|state, stored| {
            let session = state.session_by_rev(stored.rev);
            match session.filter(|it| state.session_status(it, now) == SessionStatus::Active) {
                Some(it) if it.own_key.is_some() => counts.session_keys += 1,
                Some(it) if it.rev < rev_below || listed.contains(&it.rev) => {
                    counts.shown_tokens += 1
                }
                _ => {}
            }
            ControlFlow::Continue(())
        });
        // A concurrent login gives a stored session a new revision, so the scan above can miss it.
        // Iterating over the encrypted session keys still finds it.
        let read = |from| {
            scan.view
                .read()
                .encrypted(EncryptedKind::SessionKey(()), from, now)
        };
        let is_any = counts.total() > 0 || rewrap::values(read).next().is_some();
        is_any.then_some(GivenAway {
            rev_below,
            listed,
            counts,
        })
    })
    .await
}

fn not_replaced(problem: Problem) -> Problem {
    // A proposal fails with a conflict only if a member runs an older release.
    if problem.kind() != Kind::Conflict {
        return problem;
    }
    Problem::new(
        Kind::Conflict,
        "the old secret exposes some sessions, and a member that runs an earlier release cannot \
         revoke only those; no changes were made. Upgrade and start all nodes first, or do not \
         keep the sessions",
    )
}

fn api_keys(state: &State, is_done: bool, are_kept: bool) -> Vec<String> {
    if is_done {
        return state
            .api_keys_without_secret()
            .map(|key| key.name.clone())
            .collect();
    }
    if are_kept {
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
fn must_be_new(state: &State, secret_id: &[u8; 8]) -> Result<(), Problem> {
    let is_old = state
        .keyring()
        .signing()
        .is_some_and(|signer| signer.wrapped.secret_id == *secret_id);
    let id = hex(secret_id);
    let why = || {
        format!(
            "no changes were made: {id}, this node's first cluster secret, already encrypts the \
             signing keys. If it has leaked, put a new secret first in the settings of all nodes, \
             restart them one at a time, and try again. If it is the new secret and the keys have \
             already been rewrapped, set rewrapped"
        )
    };
    if is_old {
        Err(Problem::new(Kind::Conflict, why()))
    } else {
        Ok(())
    }
}

/// Generates signing keys on a blocking thread, because RSA key generation is slow.
async fn new_keyring(call: &Call) -> Result<Keyring, Problem> {
    let (ring, now, nonces) = (
        call.shared.secrets.clone(),
        call.shared.cluster.now(),
        [random::bytes(), random::bytes()],
    );
    let policy = call.shared.cluster.view().read().policy().clone();
    let made =
        tokio::task::spawn_blocking(move || first_keyring(&ring, now, &policy, nonces)).await;
    made.map_err(|_| NotDone::Draining.into())
}
