//! Reads and changes session data that is a JSON object of strings, as the SDKs store it.

use super::authenticate::{json_response, parse_credential};
use super::data_encoding::DataChanges;
use crate::request::call::{Call, HandlerResult, set_debug_log_subject};
use crate::request::handler::{EarlyReturn, WriteRequest};
use actix_web::HttpResponse;
use curfew_model::command::KeyChanges;
use curfew_model::domain::{Session, SessionId};
use curfew_model::serde_string::AsText;
use curfew_service::caller::Access;
use curfew_service::consistency::ReadConsistency;
use curfew_service::credential::{SessionCredential, StepUp};
use curfew_service::error::{Problem, problems};
use curfew_service::sessions::authenticate::{AuthenticateParams, read_session_data};
use curfew_service::sessions::browser::BrowserId;
use curfew_service::sessions::keyed_data::KeyUpdate;
use curfew_service::write::AppliedWrite;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The session whose keys to read.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ReadKeysRequest {
    /// Reads the data of this token's session.
    session_token: Option<String>,
    /// Reads the data of this JWT's session.
    session_jwt: Option<String>,
    /// Without a credential, reads the data of this browser's anonymous session.
    browser_id: Option<String>,
    /// If `false`, reading a login's data doesn't reset its idle timeout. The default is `true`.
    touch: Option<bool>,
}

/// A session's keys and values.
#[derive(Serialize, JsonSchema)]
pub(crate) struct KeysResponse<'a> {
    /// The session that has this data.
    session_id: AsText<SessionId>,
    /// The user of a provisional session, who has not been authenticated.
    #[serde(skip_serializing_if = "Option::is_none")]
    provisional_user_id: Option<&'a str>,
    /// The time until the session expires, even if it is in use.
    expires_in_seconds: u64,
    /// The session's attribute of this name, in which the SDKs record when its cookie ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    cookie_lifetime: Option<Value>,
    /// The value of each key.
    #[schemars(with = "BTreeMap<String, String>")]
    values: &'a RawValue,
}

#[derive(Deserialize)]
struct CookieAttributes {
    cookie_lifetime: Option<Value>,
}

/// `POST /v1/sessions/data/read`
pub(crate) async fn read_keys(mut call: Call) -> HandlerResult {
    let body: ReadKeysRequest = call.json().await?;
    let service = call.service();
    // The data may have just been written through another node.
    let strict = ReadConsistency::PreferStrict;
    let credential = parse_optional_credential(body.session_token, body.session_jwt)?;
    let (credential, level) = match (credential, BrowserId::parse(body.browser_id.as_deref())?) {
        (Some(credential), _) if body.touch == Some(false) => {
            let check = service.check_user_session(Access::Sessions, strict, &credential);
            let session = Box::pin(check).await?.0.session;
            let data = read_session_data(&call.shared, &session)?;
            return respond_with_keys(&call, &session, data.as_ref().map(|row| &*row.data.0));
        }
        (Some(credential), _) => (credential, strict),
        (None, Some(id)) => (
            Box::pin(service.anonymous_credential(id, strict)).await?,
            ReadConsistency::Local,
        ),
        (None, None) => {
            return Err(Problem::invalid_field(
                "send session_token, session_jwt, or browser_id",
            ));
        }
    };
    let params = AuthenticateParams {
        credential,
        level,
        extend_ms: None,
        step_up: StepUp::default(),
        with_data: true,
        with_jwt: false,
    };
    let found = service.authenticate(&params).await?;
    let data = found.data.as_ref().map(|row| &*row.data.0);
    respond_with_keys(&call, &found.session, data)
}

fn respond_with_keys(call: &Call, session: &Session, data: Option<&[u8]>) -> HandlerResult {
    let data = data.filter(|data| !data.is_empty()).unwrap_or(b"{}");
    let values = (serde_json::from_slice::<&RawValue>(data).ok())
        .filter(|values| values.get().starts_with('{') && session.stored_key.is_none());
    let attributes = serde_json::from_str::<CookieAttributes>(&session.attributes).ok();
    let remaining_ms = session.expires_at.ms_since(call.shared.cluster.now());
    let body = KeysResponse {
        session_id: AsText(session.id),
        provisional_user_id: session.is_provisional.then(|| session.user()),
        expires_in_seconds: remaining_ms.div_ceil(1000).max(1),
        cookie_lifetime: attributes.and_then(|attributes| attributes.cookie_lifetime),
        values: values.ok_or_else(problems::data_has_no_keys)?,
    };
    let body = serde_json::to_vec(&body).expect("the response always serializes");
    let mut response = json_response(body.into());
    set_debug_log_subject(&mut response, &session.id.0);
    Ok(response)
}

fn parse_optional_credential(
    token: Option<String>,
    jwt: Option<String>,
) -> Result<Option<SessionCredential>, Problem> {
    match (token, jwt) {
        (None, None) => Ok(None),
        (token, jwt) => parse_credential(token, jwt).map(Some),
    }
}

/// Changes to individual keys. They take effect together, in this order: `clear`, `remove`, `set`.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct DataRequest {
    /// Changes the data of this token's session.
    session_token: Option<String>,
    /// Changes the data of this JWT's session.
    session_jwt: Option<String>,
    /// Without a credential, changes the data of this browser's anonymous session. The first request
    /// that sets a key creates that session.
    browser_id: Option<String>,
    /// The value that each of these keys must have, or `null` if it must be absent. Otherwise, the
    /// node returns 412. Requires the additional scope `sessions:read`.
    expect: Option<BTreeMap<String, Option<String>>>,
    /// If `true`, removes all keys.
    clear: Option<bool>,
    /// The keys to remove.
    remove: Option<Vec<String>>,
    /// The values to store. The SDKs store JSON in each string.
    set: Option<BTreeMap<String, String>>,
}

/// `POST /v1/sessions/data`
pub(crate) struct ChangeData {
    credential: Option<SessionCredential>,
    browser: Option<BrowserId>,
    update: Arc<KeyUpdate>,
}

impl WriteRequest for ChangeData {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        let body: DataRequest = call.json().await?;
        Ok(Self {
            credential: parse_optional_credential(body.session_token, body.session_jwt)?,
            browser: BrowserId::parse(body.browser_id.as_deref())?,
            update: Arc::new(KeyUpdate {
                expect: body.expect.unwrap_or_default(),
                changes: KeyChanges::from(DataChanges {
                    clear: body.clear,
                    remove: body.remove,
                    set: body.set,
                }),
            }),
        })
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        let write =
            call.service()
                .change_keys(self.credential.as_ref(), self.browser, &self.update);
        Ok(write.await?)
    }

    async fn respond(&self, _: &Call, _: AppliedWrite) -> HandlerResult {
        Ok(HttpResponse::NoContent().finish())
    }
}
