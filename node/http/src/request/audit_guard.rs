//! Records a request in the audit log when it finishes, regardless of the outcome.

use super::call::Incoming;
use super::context::ApiContext;
use super::route::Route;
use crate::format::percent::percent_decode;
use curfew_model::domain::{ApiKeyId, InvitationId, NodeId, SessionId};
use curfew_service::audit::{AuditContext, CompletedCall};
use curfew_service::error::Problem;
use curfew_state::State;
use std::net::IpAddr;
use std::rc::Rc;

/// The status that proxies conventionally log if the client disconnects before the response.
const CLIENT_CLOSED_REQUEST: u16 = 499;

/// Audits a request on drop. A client that disconnects early cancels the handler, but not a write
/// that is already in progress.
pub(crate) struct AuditGuard<'a> {
    shared: &'a ApiContext,
    route: Option<&'static Route>,
    request: Incoming,
    request_id: &'a str,
    client: Option<IpAddr>,
    pub(crate) context: Rc<AuditContext>,
    pub(crate) status: u16,
    pub(crate) problem: Option<Problem>,
}

impl<'a> AuditGuard<'a> {
    pub(crate) fn new(
        shared: &'a ApiContext,
        route: Option<&'static Route>,
        request: &Incoming,
        request_id: &'a str,
        client: Option<IpAddr>,
    ) -> Self {
        Self {
            shared,
            route,
            request: request.clone(),
            request_id,
            client,
            context: Rc::default(),
            status: CLIENT_CLOSED_REQUEST,
            problem: None,
        }
    }
}

impl Drop for AuditGuard<'_> {
    fn drop(&mut self) {
        // A second panic would abort the process.
        let Some(route) = self.route.filter(|_| !std::thread::panicking()) else {
            return;
        };
        let full_path = || {
            path_with_ids(
                route.pattern,
                self.request.uri.path(),
                &self.shared.cluster.view().read(),
            )
        };
        let call = CompletedCall {
            method: route.method.as_str(),
            path: route.pattern,
            full_path: Some(&full_path),
            client: self.client,
            request_id: self.request_id,
            caller: None,
            status: self.status,
            problem: self.problem.as_ref(),
        };
        self.shared.audit(&self.context, &call);
    }
}

/// Substitutes the path's parameters into `pattern`. Values that aren't valid IDs are left as
/// placeholders, because they could be credentials pasted by mistake.
fn path_with_ids(pattern: &str, path: &str, state: &State) -> String {
    let segments = pattern
        .split('/')
        .zip(path.split('/'))
        .map(|(pattern_segment, raw)| {
            let name = pattern_segment
                .strip_prefix('{')
                .and_then(|rest| rest.strip_suffix('}'));
            let value = name
                .zip(percent_decode(raw, false))
                .filter(|(name, value)| is_id(name, value, state));
            value.map_or_else(|| pattern_segment.to_owned(), |(_, value)| value)
        });
    segments.collect::<Vec<_>>().join("/")
}

fn is_id(name: &str, value: &str, state: &State) -> bool {
    match name {
        "session_id" => value.parse::<SessionId>().is_ok(),
        "key_id" => value.parse::<ApiKeyId>().is_ok(),
        "invitation_id" => value.parse::<InvitationId>().is_ok(),
        "id" => value.parse::<NodeId>().is_ok(),
        "application" => state.application(value).is_some(),
        "provider" => state.provider(value).is_some(),
        "webhook" => state.webhook(value).is_some(),
        "kid" => state.keyring().get(value).is_some(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_service::audit::redact_credential;

    #[test]
    fn audited_path_includes_only_valid_ids() {
        let state = State::default();
        let path = |pattern: &str, path: &str| path_with_ids(pattern, path, &state);
        let session = SessionId([1; 16]);
        let key = ApiKeyId([2; 12]);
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
        for invalid_id in [
            "cft_abc",
            "a-root-key-of-at-least-32-characters",
            "ses_x",
            "%ff",
        ] {
            assert_eq!(
                path(
                    "/v1/sessions/{session_id}",
                    &format!("/v1/sessions/{invalid_id}")
                ),
                "/v1/sessions/{session_id}"
            );
            assert_eq!(
                path(
                    "/admin/v1/keys/{kid}/withdraw",
                    &format!("/admin/v1/keys/{invalid_id}/withdraw")
                ),
                "/admin/v1/keys/{kid}/withdraw"
            );
        }
    }

    #[test]
    fn credentials_are_redacted() {
        assert_eq!(redact_credential("logout"), "logout");
        for secret in ["my cfk_abc", "cft_abc", "eyJh.eyJz.c2ln"] {
            assert_eq!(redact_credential(secret), "(a credential)");
        }
    }
}
