//! Routes to list, rotate, and withdraw signing keys.

use crate::request::call::{Call, HandlerResult};
use crate::request::confirm::{self, ConfirmLevel};
use crate::request::handler::{ReadRequest, Unwritten, WriteRequest};
use crate::request::position;
use actix_web::HttpResponse;
use curfew_model::as_text::AsText;
use curfew_model::command::{Command, Outcome, Refusal, RotateSigningKey, WithdrawSigningKey};
use curfew_model::domain::{
    Keyring, LogIndex, SigningKeyRecord, SigningKeyState, Timestamp, check_reason,
};
use curfew_service::actors::Successor;
use curfew_service::error::{Problem, problems};
use curfew_service::write::AppliedWrite;
use curfew_state::State;
use curfew_telemetry::names;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const LOG_TARGET: &str = "curfew_api::admin::keyring";

const KID_MAX_BYTES: usize = 64;
/// Maximum attempts at an update that conflicts with concurrent keyring updates.
const TRIES_MAX: usize = 16;
/// How long to wait for a write to be applied locally before responding.
const SHOWN_WAIT_MAX: Duration = Duration::from_secs(2);

/// Options for replacing the signing key.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RotateRequest {
    /// If `true`, rotates even if the next key is newer than the policy's `key_lead_seconds`.
    /// Verifiers may not have that key yet.
    pub force: Option<bool>,
}

/// Options for withdrawing a signing key.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WithdrawRequest {
    pub reason: Option<String>,
    pub confirm: Option<ConfirmLevel>,
}

/// `GET /admin/v1/keys`
pub(crate) struct ListSigningKeys;

impl ReadRequest for ListSigningKeys {
    type Found = KeyringShape;

    async fn read(_: &mut Call) -> Result<Self, Problem> {
        Ok(Self)
    }

    fn decide(&self, _: &Call, state: &State, _: Timestamp) -> Result<KeyringShape, Problem> {
        Ok(KeyringShape::from_state(state))
    }

    fn answer(&self, _: &Call, keyring: KeyringShape) -> HandlerResult {
        Ok(HttpResponse::Ok().json(keyring))
    }
}

/// `POST /admin/v1/keys/rotate`: replaces the signing key with the next key. Two simultaneous
/// requests rotate only once.
pub(crate) struct SigningKeyRotation {
    force: bool,
    /// The ID of the signing key when the request arrived. If it has changed since, a concurrent
    /// request has already rotated the key.
    signer: Option<String>,
}

impl WriteRequest for SigningKeyRotation {
    async fn read(call: &mut Call) -> Result<Self, Problem> {
        let signer = signer_of(call.shared.cluster.view().read().keyring());
        let RotateRequest { force } = call.optional_body().await?.read()?;
        Ok(Self {
            force: force.unwrap_or(false),
            signer,
        })
    }

    async fn act(&mut self, call: &Call) -> Result<AppliedWrite, Unwritten> {
        let written = change(call, |made| {
            let overtaken = signer_of(&made.keyring) != self.signer;
            if overtaken {
                Err(problems::refused(Refusal::KeyringChanged(
                    made.keyring.generation,
                )))
            } else {
                Ok(rotation(made, self.force))
            }
        });
        let written = written.await?;
        metrics::counter!(names::KEYS_ROTATED_TOTAL).increment(1);
        tracing::info!(
            target: LOG_TARGET,
            index = written.index,
            by = %call.caller.name(),
            "the signing key was rotated"
        );
        Ok(written)
    }

    async fn answer(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        respond_with_keyring(call, written.index, None)
    }
}

/// `POST /admin/v1/keys/{kid}/withdraw`: invalidates a key and all JWTs signed with it.
pub(crate) struct SigningKeyWithdrawal {
    kid: String,
    reason: Option<String>,
    confirm: ConfirmLevel,
}

impl WriteRequest for SigningKeyWithdrawal {
    async fn read(call: &mut Call) -> Result<Self, Problem> {
        let kid = kid_of(call)?;
        let WithdrawRequest { reason, confirm } = call.optional_body().await?.read()?;
        reason
            .as_deref()
            .map_or(Ok(()), check_reason)
            .map_err(|error| Problem::field(error.to_string()))?;
        call.selects(None, reason.as_ref());
        Ok(Self {
            kid,
            reason,
            confirm: confirm.unwrap_or_default(),
        })
    }

    async fn act(&mut self, call: &Call) -> Result<AppliedWrite, Unwritten> {
        let place = call
            .service()
            .confirm_place(self.confirm.confirms())
            .await?;
        let mut was_good = false;
        // Withdrawal is idempotent, so it is safe to retry after a concurrent keyring update.
        let written = change(call, |made| {
            was_good = made.keyring.verifies(&self.kid);
            Ok(withdrawal(made, &self.kid, self.reason.as_ref()))
        });
        let written = written.await?;
        if was_good {
            metrics::counter!(names::KEYS_WITHDRAWN_TOTAL).increment(1);
            tracing::warn!(
                target: LOG_TARGET,
                index = written.index,
                by = %call.caller.name(),
                kid = self.kid,
                "a signing key was withdrawn"
            );
        }
        Ok(written.confirmed_in(place))
    }

    async fn answer(&self, call: &Call, mut written: AppliedWrite) -> HandlerResult {
        let confirmed = self.confirm.wait(call, &mut written).await?;
        if confirmed.is_none() {
            // The withdrawal is committed. If this node does not apply it in time, the response
            // shows the old keyring.
            let _ = call
                .shared
                .cluster
                .caught_up(written.index, SHOWN_WAIT_MAX)
                .await;
        }
        respond_with_keyring(call, written.index, confirmed)
    }
}

/// Generates a next key and proposes a keyring update with it, retrying on conflict.
async fn change(
    call: &Call,
    mut command: impl FnMut(Successor) -> Result<Command, Problem>,
) -> Result<AppliedWrite, Unwritten> {
    let mut tries = 1;
    loop {
        let made = call
            .shared
            .actors
            .successor()
            .await
            .map_err(Problem::from)?;
        let done = call.service().propose(command(made)?, None).await?;
        if tries == TRIES_MAX
            || !matches!(done.outcome, Outcome::Refused(Refusal::KeyringChanged(_)))
        {
            return Ok(AppliedWrite::from_done(done)?);
        }
        tries += 1;
        call.service().catch_up().await?;
    }
}

fn signer_of(keyring: &Keyring) -> Option<String> {
    keyring.signing().map(|signer| signer.kid.clone())
}

fn rotation(made: Successor, force: bool) -> Command {
    Command::RotateSigningKey(RotateSigningKey {
        generation: made.keyring.generation,
        force,
        next: made.next,
    })
}

fn withdrawal(made: Successor, kid: &str, reason: Option<&String>) -> Command {
    Command::WithdrawSigningKey(WithdrawSigningKey {
        generation: made.keyring.generation,
        kid: kid.to_owned(),
        next: made.next,
        reason: reason.cloned(),
    })
}

/// Parses the key ID in the path without checking that the key exists.
fn kid_of(call: &Call) -> Result<String, Problem> {
    let kid = call.part("kid")?;
    let well_formed = (1..=KID_MAX_BYTES).contains(&kid.len())
        && kid
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'));
    if well_formed {
        Ok(kid)
    } else {
        Err(Problem::field(
            "kid must be the ID of a signing key, as shown by GET /admin/v1/keys",
        ))
    }
}

fn respond_with_keyring(
    call: &Call,
    index: LogIndex,
    confirmed: Option<confirm::Confirmation>,
) -> HandlerResult {
    let at = position::at(&call.shared, index)?;
    let keyring = KeyringShape::from_state(&call.shared.cluster.view().read());
    let elapsed_ms = call.shared.clock.boot().ms_since(call.started);
    let mut response = HttpResponse::Ok().json(KeyringChanged {
        keyring,
        index,
        position: at.to_string(),
        confirmed,
        elapsed_ms,
    });
    position::put(&mut response, at);
    Ok(response)
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct KeyringChanged {
    #[serde(flatten)]
    pub keyring: KeyringShape,
    pub index: LogIndex,
    pub position: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirmed: Option<confirm::Confirmation>,
    pub elapsed_ms: u64,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct KeyringShape {
    pub generation: u64,
    /// When the leader will rotate the signing key automatically.
    pub next_rotation_at: Option<AsText<Timestamp>>,
    pub keys: Vec<SigningKey>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct SigningKey {
    pub kid: String,
    pub alg: String,
    pub state: String,
    pub created_at: AsText<Timestamp>,
    /// When the key started signing. For the next key, this is the earliest time at which it can be
    /// rotated in without `force`.
    pub signs_from: Option<AsText<Timestamp>>,
    pub signed_until: Option<AsText<Timestamp>>,
    pub unpublished_at: Option<AsText<Timestamp>>,
    pub retires_at: Option<AsText<Timestamp>>,
    pub max_jwt_ttl_seconds: u64,
}

impl KeyringShape {
    fn from_state(state: &State) -> Self {
        let keyring = state.keyring();
        let keys = keyring
            .keys
            .iter()
            .map(|key| SigningKey::from_record(key, state.next_key_signs_from()))
            .collect();
        Self {
            generation: keyring.generation,
            next_rotation_at: state.next_rotation_at().map(AsText),
            keys,
        }
    }
}

impl SigningKey {
    fn from_record(key: &SigningKeyRecord, next_signs_from: Option<Timestamp>) -> Self {
        let is_next = matches!(key.state, SigningKeyState::Next(()));
        Self {
            kid: key.kid.clone(),
            alg: key.alg.name().to_owned(),
            state: key.state.name().to_owned(),
            created_at: AsText(key.created_at),
            signs_from: if is_next {
                next_signs_from.map(AsText)
            } else {
                key.signs_from.map(AsText)
            },
            signed_until: key.signed_until.map(AsText),
            unpublished_at: key.unpublished_at.map(AsText),
            retires_at: key.retires_at.map(AsText),
            max_jwt_ttl_seconds: key.max_jwt_ttl_seconds,
        }
    }
}
