//! Records calls for the audit log: admin calls, revocations, and calls that were rejected because
//! of their API key or scope.

use super::caller::Caller;
use super::service::Service;
use crate::actors::AuditKind;
use crate::error::{Kind, Problem};
use crate::json::contains_credential;
use curfew_model::domain::{AUDIT_TEXT_MAX_BYTES, AuditRecord, Session};
use std::cell::RefCell;
use std::net::IpAddr;

/// Collects audit details while a call runs. Stays empty if the call is not audited.
#[derive(Default)]
pub struct AuditContext(RefCell<Option<Box<AuditDetails>>>);

struct AuditDetails {
    kind: AuditKind,
    caller: Caller,
    target: Option<String>,
    /// The continuation of `target`. Each part gets a record.
    more_targets: Vec<String>,
    reason: Option<String>,
}

/// The protocol-level details of a completed call.
pub struct CompletedCall<'a> {
    pub method: &'a str,
    /// The path without IDs, so that identical calls can be aggregated.
    pub path: &'a str,
    /// Builds the path including IDs, if it has any.
    pub full_path: Option<&'a dyn Fn() -> String>,
    pub client: Option<IpAddr>,
    pub request_id: &'a str,
    /// The caller to record if the audit context is empty.
    pub caller: Option<&'a Caller>,
    /// The HTTP status, or its equivalent for other protocols.
    pub status: u16,
    pub problem: Option<&'a Problem>,
}

impl AuditContext {
    /// Marks the call as audited. Does nothing if it is already marked.
    pub fn begin(&self, kind: AuditKind, caller: &Caller) {
        self.0.borrow_mut().get_or_insert_with(|| {
            Box::new(AuditDetails {
                kind,
                caller: caller.clone(),
                target: None,
                more_targets: Vec::new(),
                reason: None,
            })
        });
    }

    /// Sets an audited call's target and the caller-supplied reason.
    pub fn set_target(&self, target: Option<String>, reason: Option<&str>) {
        if let Some(details) = &mut *self.0.borrow_mut() {
            details.target = target;
            details.more_targets.clear();
            details.reason = reason.map(redact_credential);
        }
    }

    /// Sets a target that consists of several lines, using as many records as they need.
    pub fn set_target_lines(&self, lines: impl Iterator<Item = String>) {
        let mut parts: Vec<String> = Vec::new();
        for line in lines {
            let mut rest = line.as_str();
            if let Some(last) = parts.last_mut()
                && last.len() + "; ".len() + rest.len() <= AUDIT_TEXT_MAX_BYTES
            {
                last.extend(["; ", rest]);
                continue;
            }
            while !rest.is_empty() {
                let part;
                (part, rest) = rest.split_at(rest.floor_char_boundary(AUDIT_TEXT_MAX_BYTES));
                parts.push(part.to_owned());
            }
        }
        if let Some(details) = &mut *self.0.borrow_mut() {
            let mut parts = parts.into_iter();
            details.target = parts.next();
            details.more_targets = parts.collect();
        }
    }

    /// Excludes the call from the audit log.
    pub fn discard(&self) {
        self.0.take();
    }
}

impl Service {
    /// Queues an audit record if the call needs one. Never blocks.
    pub fn audit(&self, context: &AuditContext, call: &CompletedCall<'_>) {
        let rejection = call.problem.filter(|problem| {
            matches!(
                problem.kind(),
                Kind::ApiKeyMissing | Kind::ApiKeyInvalid | Kind::InsufficientScope
            )
        });
        let details = context.0.take();
        // Omit IDs and the target from rejections and reads so that they can be aggregated.
        let (kind, target, reason) = match (rejection, &details) {
            (Some(_), _) => (AuditKind::Rejection, None, None),
            // The request was malformed, so it has changed nothing and identifies no session.
            (None, Some(details))
                if details.kind == AuditKind::Revocation
                    && details.target.is_none()
                    && call.status == 400 =>
            {
                return;
            }
            (None, Some(details)) => (details.kind, details.target.clone(), details.reason.clone()),
            (None, None) => return,
        };
        let is_aggregated = matches!(kind, AuditKind::Rejection | AuditKind::Read);
        let rejected_key = rejection.and_then(Problem::api_key_hash).and_then(|hash| {
            let state = self.cluster.view().read();
            state.api_key_by_hash(&hash).cloned()
        });
        let caller = details
            .as_ref()
            .map(|details| &details.caller)
            .or(call.caller);
        let key = rejected_key.as_deref().or(caller.and_then(Caller::api_key));
        let name = key
            .map(|key| key.name.as_str())
            .or(caller.map(Caller::name));
        let full_path = call.full_path.filter(|_| !is_aggregated);
        let mut record = AuditRecord {
            at: self.cluster.now(),
            key_name: name.unwrap_or("-").to_owned(),
            key_id: key.map(|key| key.id),
            client: call
                .client
                .map_or_else(|| "-".to_owned(), |client| client.to_string()),
            method: call.method.to_owned(),
            path: full_path.map_or_else(|| call.path.to_owned(), |path| path()),
            target,
            reason,
            request_id: redact_credential(call.request_id),
            status: call.status,
            code: call.problem.map(|problem| problem.kind().code().to_owned()),
            count: 1,
        };
        let more_targets = details.iter().flat_map(|details| &details.more_targets);
        for target in more_targets.filter(|_| rejection.is_none()) {
            self.actors.audit(kind, record.clone());
            record.target = Some(target.clone());
        }
        self.actors.audit(kind, record);
    }
}

/// Describes a session as the target of a call, so that the log can be filtered by its user.
pub fn describe_session(session: &Session) -> String {
    match &session.user_id {
        Some(user) => format!(
            "session_id {} user_id {}",
            session.id,
            redact_credential(user)
        ),
        None => format!("session_id {}", session.id),
    }
}

/// Returns a caller-supplied string, or a placeholder if it contains a credential.
pub fn redact_credential(text: &str) -> String {
    if contains_credential(text) {
        "(a credential)".to_owned()
    } else {
        text.to_owned()
    }
}
