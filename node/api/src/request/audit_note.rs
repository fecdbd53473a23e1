//! Notes calls for the audit log: those of admins, revocations, and calls that were refused for
//! their API key or scope. For any other request this only finds that there is nothing to note.

use super::call::{Caller, ConsoleRead, Selected};
use super::context::ApiContext;
use super::route::Route;
use crate::actors::Audited;
use crate::error::{Kind, Problem};
use crate::format::json::holds_credential;
use crate::format::query;
use actix_http::Request;
use actix_web::HttpMessage as _;
use curfew_core::domain::{ApiKeyId, AuditRecord, InvitationId, NodeId, SecretHash, SessionId};
use curfew_core::state::State;
use std::net::IpAddr;
use std::rc::Rc;

/// The status of a call whose client closed the connection before the response, as proxies log it.
const CLIENT_GONE: u16 = 499;

/// Notes a request for the audit log when it is dropped. A client that closes the connection early
/// ends the handling of its request, but not a change that the request has already begun.
pub(crate) struct AuditNote<'a> {
    shared: &'a ApiContext,
    route: Option<&'static Route>,
    request_id: &'a str,
    client: Option<IpAddr>,
    /// The request and its kind, if its route is audited.
    audited: Option<(Audited, Rc<Request>)>,
    /// Whether the API key or its scopes were the cause of a refusal, and the hash of that key.
    refused: Option<Option<SecretHash>>,
    status: u16,
    code: Option<&'static str>,
}

impl<'a> AuditNote<'a> {
    pub(crate) fn new(
        shared: &'a ApiContext,
        route: Option<&'static Route>,
        request: &Rc<Request>,
        request_id: &'a str,
        client: Option<IpAddr>,
    ) -> Self {
        let audited = route
            .and_then(Route::audited)
            .map(|kind| (kind, request.clone()));
        Self {
            shared,
            route,
            request_id,
            client,
            audited,
            refused: None,
            status: CLIENT_GONE,
            code: None,
        }
    }

    /// Notes why the request failed.
    pub(crate) fn failed(&mut self, problem: &Problem) {
        self.code = Some(problem.kind().code());
        if matches!(
            problem.kind(),
            Kind::ApiKeyMissing | Kind::ApiKeyInvalid | Kind::InsufficientScope
        ) {
            self.refused = Some(problem.key());
        }
    }

    /// Notes that the request was answered.
    pub(crate) fn answered(mut self, status: u16) {
        self.status = status;
    }

    fn is_noted(&self) -> bool {
        let is_audited = |(_, request): &(Audited, Rc<Request>)| {
            let extensions = request.extensions();
            // An open console reads every few seconds. Its sign-in shows who looks.
            extensions.contains::<Caller>() && !extensions.contains::<ConsoleRead>()
        };
        self.refused.is_some() || self.audited.as_ref().is_some_and(is_audited)
    }

    /// The record of the call; `None` if it does not belong in the audit log.
    fn record(&mut self) -> Option<(Audited, AuditRecord)> {
        let (route, at) = (self.route?, self.shared.cluster.now());
        let state = self.shared.cluster.view().read();
        let (mut path, mut selected) = (route.pattern.to_owned(), Selected::default());
        let caller = self
            .audited
            .as_ref()
            .and_then(|(_, request)| request.extensions_mut().remove::<Caller>());
        let kind = match (&self.audited, &caller) {
            // The path and the target stay out, so that equal refusals can be counted.
            _ if self.refused.is_some() => Audited::Refusal,
            (Some((kind, request)), Some(_)) => {
                // Equal reads are counted, so they show no ids.
                if *kind != Audited::Read {
                    path = filled(route.pattern, request.uri().path(), &state);
                }
                selected = request.extensions_mut().remove().unwrap_or_default();
                *kind
            }
            // The request failed before its API key was checked, so its sender is unknown.
            _ => return None,
        };
        let key = self
            .refused
            .flatten()
            .and_then(|hash| state.api_key_by_hash(&hash))
            .map(|key| &**key);
        let key = key.or(caller.as_ref().and_then(Caller::api_key));
        let name = key
            .map(|key| key.name.as_str())
            .or(caller.as_ref().map(Caller::name));
        let record = AuditRecord {
            at,
            key_name: name.unwrap_or("-").to_owned(),
            key_id: key.map(|key| key.id),
            client: self
                .client
                .map_or_else(|| "-".to_owned(), |client| client.to_string()),
            method: route.method.to_string(),
            path,
            target: selected.target,
            reason: selected.reason.as_deref().map(open),
            request_id: open(self.request_id),
            status: self.status,
            code: self.code.map(str::to_owned),
            count: 1,
        };
        Some((kind, record))
    }
}

impl Drop for AuditNote<'_> {
    fn drop(&mut self) {
        // A second panic would end the process.
        if std::thread::panicking() || !self.is_noted() {
            return;
        }
        if let Some((kind, record)) = self.record() {
            self.shared.actors.audit(kind, record);
        }
    }
}

/// The pattern with the values of its parameters. A value that is not an id of the expected kind
/// may be a credential that the caller has pasted there, so the parameter stays in braces.
fn filled(pattern: &str, path: &str, state: &State) -> String {
    let parts = pattern
        .split('/')
        .zip(path.split('/'))
        .map(|(of_pattern, raw)| {
            let name = of_pattern
                .strip_prefix('{')
                .and_then(|rest| rest.strip_suffix('}'));
            let value = name
                .zip(query::decode(raw, false))
                .filter(|(name, value)| is_id(name, value, state));
            value.map_or_else(|| of_pattern.to_owned(), |(_, value)| value)
        });
    parts.collect::<Vec<_>>().join("/")
}

fn is_id(name: &str, value: &str, state: &State) -> bool {
    match name {
        "session_id" => value.parse::<SessionId>().is_ok(),
        "key_id" => value.parse::<ApiKeyId>().is_ok(),
        "invitation_id" => value.parse::<InvitationId>().is_ok(),
        "id" => value.parse::<NodeId>().is_ok(),
        "kid" => state.keyring().get(value).is_some(),
        _ => false,
    }
}

/// A text from the caller, unless it is a credential.
pub(crate) fn open(text: &str) -> String {
    if holds_credential(text) {
        "(a credential)".to_owned()
    } else {
        text.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_shows_ids_and_nothing_else() {
        let state = State::default();
        let path = |pattern: &str, path: &str| filled(pattern, path, &state);
        let (session, key) = (SessionId([1; 16]), ApiKeyId([2; 12]));
        assert_eq!(
            path(
                "/v1/sessions/{session_id}",
                &format!("/v1/sessions/{session}")
            ),
            format!("/v1/sessions/{session}")
        );
        assert_eq!(
            path(
                "/admin/v1/api-keys/{key_id}/rotate",
                &format!("/admin/v1/api-keys/{key}/rotate")
            ),
            format!("/admin/v1/api-keys/{key}/rotate")
        );
        assert_eq!(
            path(
                "/admin/v1/cluster/members/{id}",
                "/admin/v1/cluster/members/3"
            ),
            "/admin/v1/cluster/members/3"
        );
        for pasted in [
            "cft_abc",
            "a-root-key-of-at-least-32-characters",
            "ses_x",
            "%ff",
        ] {
            assert_eq!(
                path(
                    "/v1/sessions/{session_id}",
                    &format!("/v1/sessions/{pasted}")
                ),
                "/v1/sessions/{session_id}"
            );
            assert_eq!(
                path(
                    "/admin/v1/keys/{kid}/withdraw",
                    &format!("/admin/v1/keys/{pasted}/withdraw")
                ),
                "/admin/v1/keys/{kid}/withdraw"
            );
        }
    }

    #[test]
    fn credentials_are_left_out_of_texts() {
        assert_eq!(open("logout"), "logout");
        for secret in ["my cfk_abc", "cft_abc", "eyJh.eyJz.c2ln"] {
            assert_eq!(open(secret), "(a credential)");
        }
    }
}
