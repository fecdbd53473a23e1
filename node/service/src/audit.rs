//! Records calls for the audit log: admin calls, revocations, and calls that were rejected because
//! of their API key or scope.

use super::caller::Caller;
use super::node::Service;
use crate::actors::Audited;
use crate::error::{Kind, Problem};
use crate::json::holds_credential;
use curfew_model::domain::AuditRecord;
use std::cell::RefCell;
use std::net::IpAddr;

/// What a call has set out to do. It stays empty for a call that does not belong in the audit log.
#[derive(Default)]
pub struct AuditNote(RefCell<Option<Box<NotedCall>>>);

struct NotedCall {
    kind: Audited,
    caller: Caller,
    target: Option<String>,
    reason: Option<String>,
}

/// A call that has ended, in the terms of its protocol.
pub struct EndedCall<'a> {
    pub method: &'a str,
    /// Without ids, so that equal calls can be counted.
    pub path: &'a str,
    /// The same with the ids, if it has any.
    pub full_path: Option<&'a dyn Fn() -> String>,
    pub client: Option<IpAddr>,
    pub request_id: &'a str,
    /// The caller, if the protocol knows one that the note does not.
    pub caller: Option<&'a Caller>,
    /// The HTTP status, or the one that such a request would get.
    pub status: u16,
    pub problem: Option<&'a Problem>,
}

impl AuditNote {
    /// Notes that the call belongs in the audit log, unless that is noted already.
    pub fn begin(&self, kind: Audited, caller: &Caller) {
        self.0.borrow_mut().get_or_insert_with(|| {
            Box::new(NotedCall {
                kind,
                caller: caller.clone(),
                target: None,
                reason: None,
            })
        });
    }

    /// Notes what such a call selects, and the reason that the caller gave.
    pub fn selects(&self, target: Option<String>, reason: Option<&str>) {
        if let Some(noted) = &mut *self.0.borrow_mut() {
            (noted.target, noted.reason) = (target, reason.map(open));
        }
    }

    pub(crate) fn has_begun(&self) -> bool {
        self.0.borrow().is_some()
    }

    /// Takes the call out of the audit log again.
    pub fn forget(&self) {
        self.0.take();
    }
}

impl Service {
    /// Writes a call to the audit log, if it belongs there. Never waits.
    pub fn audit(&self, note: &AuditNote, call: &EndedCall<'_>) {
        let refusal = call.problem.filter(|problem| {
            matches!(
                problem.kind(),
                Kind::ApiKeyMissing | Kind::ApiKeyInvalid | Kind::InsufficientScope
            )
        });
        let noted = note.0.take();
        // Ids and the target stay out of refusals and reads, so that equal ones can be counted.
        let (kind, target, reason) = match (refusal, &noted) {
            (Some(_), _) => (Audited::Refusal, None, None),
            (None, Some(it)) => (it.kind, it.target.clone(), it.reason.clone()),
            (None, None) => return,
        };
        let is_counted = matches!(kind, Audited::Refusal | Audited::Read);
        let refused = refusal.and_then(Problem::key).and_then(|hash| {
            let state = self.cluster.view().read();
            state.api_key_by_hash(&hash).cloned()
        });
        let caller = noted.as_ref().map(|noted| &noted.caller).or(call.caller);
        let key = refused.as_deref().or(caller.and_then(Caller::api_key));
        let name = key
            .map(|key| key.name.as_str())
            .or(caller.map(Caller::name));
        let full_path = call.full_path.filter(|_| !is_counted);
        let record = AuditRecord {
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
            request_id: open(call.request_id),
            status: call.status,
            code: call.problem.map(|problem| problem.kind().code().to_owned()),
            count: 1,
        };
        self.actors.audit(kind, record);
    }
}

/// Returns a caller-supplied string, or a placeholder if it contains a credential.
pub fn open(text: &str) -> String {
    if holds_credential(text) {
        "(a credential)".to_owned()
    } else {
        text.to_owned()
    }
}
