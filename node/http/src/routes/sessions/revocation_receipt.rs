//! Writes the receipt of a confirmed revocation into the replicated state. The response does not
//! wait for that write, and never fails because of it.

use super::device_info::DeviceInfo;
use crate::request::call::Call;
use crate::request::confirm::ConfirmResult;
use crate::request::context::ApiContext;
use curfew_crypto::tokens::unverified_session_id;
use curfew_model::codec;
use curfew_model::domain::{
    EndReason, LogIndex, Position, Receipt, ReceiptDevice, ReceiptScope, RevocationDetails, Session,
};
use curfew_platform::clock::BootTime;
use curfew_service::confirmation::store_receipt;
use curfew_service::sessions::selector::SessionSelector;
use curfew_service::write::AppliedWrite;
use curfew_state::{RECEIPT_MAX_BYTES, State};
use std::sync::Arc;

const DEVICE_FIELD_MAX_CHARS: usize = 128;
/// The lengths to which a receipt's lists are successively truncated until the receipt fits.
const LIST_LENGTHS: [usize; 4] = [usize::MAX, 16, 4, 0];
/// The selector and reason of a revocation.
pub(super) struct ReceiptSubject {
    pub(super) selector: SessionSelector,
    pub(super) reason: Option<String>,
}

/// The receipt fields that are known before the confirmation completes.
pub(super) struct ReceiptDraft {
    shared: Arc<ApiContext>,
    started: BootTime,
    is_admin: bool,
    by: String,
    /// Set if the caller is restricted to one application's sessions.
    application_restriction: Option<String>,
    subject: ReceiptSubject,
    index: LogIndex,
    first_index: LogIndex,
    sessions: u64,
}

impl ReceiptDraft {
    /// Returns `None` if no sessions were revoked, or if a browser presented none.
    pub(super) fn new(
        call: &Call,
        written: &AppliedWrite,
        mut subject: ReceiptSubject,
    ) -> Option<Self> {
        if let SessionSelector::Browser(_, presented) = subject.selector {
            subject.selector = *presented?;
        }
        Some(Self {
            sessions: written.count.filter(|count| *count > 0)?,
            shared: call.shared.clone(),
            started: call.started,
            is_admin: call.is_admin_listener,
            by: call.caller.name().to_owned(),
            application_restriction: call.caller.application_restriction().map(str::to_owned),
            subject,
            index: written.index,
            first_index: written.first_index.unwrap_or(written.index),
        })
    }

    /// Stores the receipt in the background. Returns its position, or `None` if it will not be
    /// stored.
    pub(super) fn store(self, result: &ConfirmResult) -> Option<Position> {
        let shared = self.shared.clone();
        let receipt = {
            let state = shared.cluster.view().read();
            let cluster = state.cluster()?;
            let position = Position {
                cluster: cluster.cluster_id,
                index: self.index,
            };
            // This request is a retry.
            if state.receipt(position).is_some() {
                return Some(position);
            }
            if !shared
                .receipt_quota
                .try_acquire(self.is_admin, shared.clock.boot())
            {
                return None;
            }
            self.into_receipt(&state, position)
        };
        let receipt = attach_confirmation(receipt, result.clone())?;
        let position = receipt.position();
        actix_web::rt::spawn(store_receipt(shared.cluster.clone(), receipt));
        Some(position)
    }

    /// Builds the receipt, leaving the confirmation fields empty.
    fn into_receipt(self, state: &State, Position { cluster, index }: Position) -> Receipt {
        let ReceiptSubject { selector, reason } = self.subject;
        let (mut tag, mut provider) = (None, None);
        let (scope, session, user_id, application) = match selector {
            SessionSelector::Id(id) | SessionSelector::Version(id, _) => {
                (ReceiptScope::Session, state.session(&id), None, None)
            }
            SessionSelector::Jwt(jwt) => {
                let session = unverified_session_id(&jwt).and_then(|id| state.session(&id));
                (ReceiptScope::Session, session, None, None)
            }
            SessionSelector::Browser(..) => (ReceiptScope::Session, None, None, None),
            SessionSelector::Token(token) => {
                // A newer session may have reused the token.
                let session = state
                    .sessions_by_token(&token)
                    .chain(state.session_to_revoke(&token))
                    .find(|session| session.rev < index);
                (ReceiptScope::Session, session, None, None)
            }
            SessionSelector::Matching(criteria) => {
                let scope = match (&criteria.user_id, &criteria.tag) {
                    (Some(_), _) => ReceiptScope::User,
                    (None, Some(_)) => ReceiptScope::Tag,
                    (None, None) => ReceiptScope::Provider,
                };
                (tag, provider) = (criteria.tag, criteria.provider);
                (
                    scope,
                    None,
                    criteria.user_id,
                    self.application_restriction.or(criteria.application),
                )
            }
            SessionSelector::Application(name) => {
                (ReceiptScope::Application, None, None, Some(name))
            }
            SessionSelector::IssuedBefore(_) => (ReceiptScope::All, None, None, None),
        };
        let entry = state
            .last_revocation_up_to(index)
            .filter(|entry| entry.index == index);
        Receipt {
            cluster,
            index,
            first_index: self.first_index,
            at: entry.map_or_else(|| state.last_applied_at(), |entry| entry.at),
            node_id: self.shared.cluster.node_id(),
            is_admin: self.is_admin,
            details: RevocationDetails {
                by: self.by,
                reason: reason.map(EndReason::from_stored),
            },
            sessions: self.sessions,
            scope,
            user_id: user_id.or_else(|| session.as_ref()?.user_id.clone()),
            application: application.or_else(|| Some(session.as_ref()?.client_id.clone())),
            device: session.as_deref().map(receipt_device),
            elapsed_ms: self.shared.clock.boot().ms_since(self.started),
            confirmed: String::new(),
            nodes: String::new(),
            tag,
            provider,
        }
    }
}

fn receipt_device(session: &Session) -> ReceiptDevice {
    let device = DeviceInfo::from_session(session);
    let truncate =
        |text: Option<String>| text.map(|text| text.chars().take(DEVICE_FIELD_MAX_CHARS).collect());
    ReceiptDevice {
        session_id: session.id,
        name: truncate(device.name),
        browser: truncate(device.browser),
        system: truncate(device.system),
        ip_address: truncate(device.ip_address),
        location: truncate(device.place),
    }
}

/// Adds the confirmation result, truncating it to fit. Returns `None` if it is still too large.
fn attach_confirmation(mut receipt: Receipt, mut result: ConfirmResult) -> Option<Receipt> {
    for max_len in LIST_LENGTHS {
        result.truncate(max_len);
        receipt.confirmed = serde_json::to_string(&result.summary).ok()?;
        receipt.nodes = serde_json::to_string(&result.nodes).ok()?;
        if codec::encode(&receipt).len() <= RECEIPT_MAX_BYTES {
            return Some(receipt);
        }
    }
    None
}
