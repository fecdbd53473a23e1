//! Routes to list, rotate, and withdraw signing keys.

use crate::request::call::{Call, HandlerResult};
use crate::request::confirm::{self, ConfirmLevel};
use crate::request::handler::{EarlyReturn, ReadRequest, WriteRequest};
use crate::request::position;
use actix_web::HttpResponse;
use curfew_model::domain::{
    Keyring, LogIndex, SigningKeyRecord, SigningKeyState, Timestamp, check_reason,
};
use curfew_model::serde_string::AsText;
use curfew_service::error::Problem;
use curfew_service::write::AppliedWrite;
use curfew_state::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const KID_MAX_BYTES: usize = 64;
/// How long to wait for a write to be applied locally before responding.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);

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
    /// Why the key is being withdrawn.
    pub reason: Option<String>,
    /// How far the withdrawal must propagate before the node responds. The default is `quorum`.
    pub confirm: Option<ConfirmLevel>,
}

/// `GET /admin/v1/keys`
pub(crate) struct ListSigningKeys;

impl ReadRequest for ListSigningKeys {
    type Output = KeyringView;

    async fn parse(_: &mut Call) -> Result<Self, Problem> {
        Ok(Self)
    }

    fn evaluate(&self, _: &Call, state: &State, _: Timestamp) -> Result<KeyringView, Problem> {
        Ok(KeyringView::from_state(state))
    }

    fn respond(&self, _: &Call, keyring: KeyringView) -> HandlerResult {
        Ok(HttpResponse::Ok().json(keyring))
    }
}

/// `POST /admin/v1/keys/rotate`: replaces the signing key with the next key. Two simultaneous
/// requests rotate only once.
pub(crate) struct RotateKey {
    force: bool,
    /// The ID of the signing key when the request arrived. If it has changed since, a concurrent
    /// request has already rotated the key.
    expected_kid: Option<String>,
}

impl WriteRequest for RotateKey {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        let expected_kid = signing_kid(call.shared.cluster.view().read().keyring());
        let RotateRequest { force } = call.optional_body().await?.deserialize()?;
        Ok(Self {
            force: force.unwrap_or(false),
            expected_kid,
        })
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        let expected_kid = self.expected_kid.as_deref();
        Ok(call
            .service()
            .rotate_signing_key(expected_kid, self.force)
            .await?)
    }

    async fn respond(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        respond_with_keyring(call, written.index, None)
    }
}

/// `POST /admin/v1/keys/{kid}/withdraw`: invalidates a key and all JWTs signed with it.
pub(crate) struct WithdrawKey {
    kid: String,
    reason: Option<String>,
    confirm: ConfirmLevel,
}

impl WriteRequest for WithdrawKey {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        let kid = parse_kid(call)?;
        let WithdrawRequest { reason, confirm } = call.optional_body().await?.deserialize()?;
        reason
            .as_deref()
            .map_or(Ok(()), check_reason)
            .map_err(|error| Problem::invalid_field(error.to_string()))?;
        call.set_audit_target(None, reason.as_ref());
        Ok(Self {
            kid,
            reason,
            confirm: confirm.unwrap_or_default(),
        })
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        let permit = call
            .service()
            .acquire_confirm_permit(self.confirm.is_everywhere())
            .await?;
        let written = call
            .service()
            .withdraw_signing_key(&self.kid, self.reason.as_deref())
            .await?;
        Ok(written.with_confirm_permit(permit))
    }

    async fn respond(&self, call: &Call, mut written: AppliedWrite) -> HandlerResult {
        let confirmed = self.confirm.wait(call, &mut written).await?;
        if confirmed.is_none() {
            // The withdrawal is committed. If this node does not apply it in time, the response
            // shows the old keyring.
            let _ = call
                .shared
                .cluster
                .wait_for_applied(written.index, APPLY_TIMEOUT)
                .await;
        }
        respond_with_keyring(call, written.index, confirmed)
    }
}

fn signing_kid(keyring: &Keyring) -> Option<String> {
    keyring.signing().map(|signer| signer.kid.clone())
}

/// Parses the key ID in the path without checking that the key exists.
fn parse_kid(call: &Call) -> Result<String, Problem> {
    let kid = call.path_param("kid")?;
    let well_formed = (1..=KID_MAX_BYTES).contains(&kid.len())
        && kid
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'));
    if well_formed {
        Ok(kid)
    } else {
        Err(Problem::invalid_field(
            "kid must be the ID of a signing key, as shown by GET /admin/v1/keys",
        ))
    }
}

fn respond_with_keyring(
    call: &Call,
    index: LogIndex,
    confirmed: Option<confirm::Confirmation>,
) -> HandlerResult {
    let position = position::from_index(&call.shared, index)?;
    let keyring = KeyringView::from_state(&call.shared.cluster.view().read());
    let elapsed_ms = call.shared.clock.boot().ms_since(call.started);
    let mut response = HttpResponse::Ok().json(KeyringChangeResponse {
        keyring,
        index,
        position: position.to_string(),
        confirmed,
        elapsed_ms,
    });
    position::set_header(&mut response, position);
    Ok(response)
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "KeyringChanged")]
pub struct KeyringChangeResponse {
    #[serde(flatten)]
    pub keyring: KeyringView,
    /// The log index of the change.
    pub index: LogIndex,
    /// The log position. Send it as `Curfew-Position` to read data that is at least this recent.
    pub position: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirmed: Option<confirm::Confirmation>,
    /// The time since the node received the request, in milliseconds.
    pub elapsed_ms: u64,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "KeyringShape")]
pub struct KeyringView {
    /// A counter that increases with each change to the signing keys.
    pub generation: u64,
    /// When the leader will rotate the signing key automatically.
    pub next_rotation_at: Option<AsText<Timestamp>>,
    /// The signing keys, oldest first.
    pub keys: Vec<SigningKey>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct SigningKey {
    /// The key ID, which is the key's RFC 7638 thumbprint.
    pub kid: String,
    /// The signature algorithm: `ES256`, `EdDSA` or `RS256`.
    pub alg: String,
    /// `next`, `signing`, `verifying`, `retired` or `withdrawn`.
    pub state: String,
    pub created_at: AsText<Timestamp>,
    /// When the key started signing. For the next key, this is the earliest time at which it can be
    /// rotated in without `force`.
    pub signs_from: Option<AsText<Timestamp>>,
    /// When the key stopped signing, or `null` if it still signs or has never signed.
    pub signed_until: Option<AsText<Timestamp>>,
    /// When the key can be removed from the published key set. `null` until it stops signing.
    pub unpublished_at: Option<AsText<Timestamp>>,
    /// When the key's JWTs can no longer be exchanged. `null` until it stops signing.
    pub retires_at: Option<AsText<Timestamp>>,
    /// The longest lifetime of any JWT signed with this key, in seconds.
    pub max_jwt_ttl_seconds: u64,
}

impl KeyringView {
    fn from_state(state: &State) -> Self {
        let keyring = state.keyring();
        let keys = keyring
            .keys
            .iter()
            .map(|key| SigningKey::from_record(key, state.next_key_ready_at()))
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
        let is_next = matches!(key.state, SigningKeyState::Next);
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
