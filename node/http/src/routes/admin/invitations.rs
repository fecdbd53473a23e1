//! Routes to create, list, and revoke invitations for new nodes. An invitation's code contains its
//! secret and is returned only at creation, or in a retry with the same `Idempotency-Key`.
//!
//! A member has full access to the cluster, so creating an invitation requires every scope.

use crate::request::call::{Call, HandlerResult, set_log_subject};
use crate::request::handler::{EarlyReturn, ReadRequest, WriteRequest};
use crate::request::position::WritePosition;
use actix_web::HttpResponse;
use actix_web::http::header::{CACHE_CONTROL, LOCATION};
use curfew_consensus::raft::InvitationCode;
use curfew_model::command;
use curfew_model::command_rules::Permission;
use curfew_model::domain::{
    Invitation, InvitationId, InvitationRejection, LogIndex, StoreUuid, Timestamp,
};
use curfew_model::serde_string::AsText;
use curfew_platform::random;
use curfew_service::error::{Kind, Problem, problems};
use curfew_service::write::{AppliedWrite, require_for_replay};
use curfew_state::{INVITATION_TTL_MAX_MS, INVITATION_USES_MAX, State};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

const TTL_DEFAULT_SECONDS: u64 = 1_800;

/// How many nodes the invitation is for, and how long it is valid.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct InviteRequest {
    /// From 1 to 32. Defaults to 1.
    pub uses: Option<u64>,
    /// Up to 7 days. Defaults to 30 minutes.
    pub expires_in_seconds: Option<u64>,
}

/// `POST /admin/v1/cluster/invitations`
pub(crate) struct CreateInvitation {
    uses: u64,
    ttl_ms: u64,
    proposed_invitation: Option<Invitation>,
}

impl WriteRequest for CreateInvitation {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        let InviteRequest {
            uses,
            expires_in_seconds,
        } = call.optional_body().await?.deserialize()?;
        let uses = uses.unwrap_or(1);
        let ttl_seconds = expires_in_seconds.unwrap_or(TTL_DEFAULT_SECONDS);
        check_range("uses", uses, INVITATION_USES_MAX)?;
        check_range(
            "expires_in_seconds",
            ttl_seconds,
            INVITATION_TTL_MAX_MS / 1_000,
        )?;
        call.service().authorize(Permission::ObtainRootKey)?;
        Ok(Self {
            uses,
            ttl_ms: ttl_seconds * 1_000,
            proposed_invitation: None,
        })
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        let id = random::invitation_id();
        let secret = random::token_bytes();
        let hash = build_code(call, id, secret)?.hash();
        let created_by = call.caller.name().to_owned();
        let command = command::CreateInvitation {
            id,
            hash,
            uses: self.uses,
            ttl_ms: self.ttl_ms,
            created_by,
        };
        let written = call
            .service()
            .create_invitation(command.clone(), secret)
            .await?;
        self.proposed_invitation = Some(build_invitation(
            command,
            written.index,
            call.shared.cluster.now(),
        ));
        Ok(written)
    }

    async fn respond(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        let secret = written.issued_secret()?;
        let record = call
            .shared
            .cluster
            .view()
            .read()
            .invitations()
            .find(|invitation| invitation.index == written.index)
            .map(|invitation| Invitation::clone(invitation));
        // If this node has not applied the entry yet, fall back to the proposed invitation.
        let record = require_for_replay(
            "the invitation",
            record.or_else(|| self.proposed_invitation.clone()),
        )?;
        call.set_audit_target(Some(format!("invitation_id {}", record.id)), None);
        let code = build_code(call, record.id, secret)?;
        let invitation = InvitationView::new(&record, call.shared.cluster.now());
        let mut builder = HttpResponse::Created();
        builder
            .insert_header((
                LOCATION,
                format!("/admin/v1/cluster/invitations/{}", record.id),
            ))
            .insert_header((CACHE_CONTROL, "no-store"));
        let mut response = builder.json(InviteResponse {
            invitation,
            code: code.to_string(),
            addresses: code.addresses.clone(),
        });
        set_log_subject(&mut response, &record.id.0);
        Ok(response)
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct InvitationList {
    pub invitations: Vec<InvitationView>,
}

/// `GET /admin/v1/cluster/invitations`
pub(crate) struct ListInvitations;

impl ReadRequest for ListInvitations {
    type Output = (Vec<Arc<Invitation>>, Timestamp);

    async fn parse(_: &mut Call) -> Result<Self, Problem> {
        Ok(Self)
    }

    fn evaluate(&self, _: &Call, state: &State, now: Timestamp) -> Result<Self::Output, Problem> {
        Ok((state.invitations().cloned().collect(), now))
    }

    fn respond(&self, _: &Call, (records, now): Self::Output) -> HandlerResult {
        let invitations = records
            .iter()
            .map(|invitation| InvitationView::new(invitation, now))
            .collect();
        Ok(HttpResponse::Ok().json(InvitationList { invitations }))
    }
}

/// `DELETE /admin/v1/cluster/invitations/{invitation_id}`
pub(crate) struct RevokeInvitation(InvitationId);

impl WriteRequest for RevokeInvitation {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        let not_found = |error| {
            Problem::new(
                Kind::UnknownInvitation,
                format!("there is no such invitation: {error}"),
            )
        };
        call.path_param("invitation_id")?
            .parse()
            .map(Self)
            .map_err(not_found)
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        Ok(call.service().revoke_invitation(self.0).await?)
    }

    async fn respond(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        let mut response = WritePosition::response(call, written.index)?;
        set_log_subject(&mut response, &self.0.0);
        Ok(response)
    }
}

fn check_range(field: &str, value: u64, max: u64) -> Result<(), Problem> {
    if (1..=max).contains(&value) {
        Ok(())
    } else {
        Err(Problem::invalid_field(format!(
            "{field} must be 1 to {max}"
        )))
    }
}

fn build_code(call: &Call, id: InvitationId, secret: [u8; 32]) -> Result<InvitationCode, Problem> {
    call.shared
        .cluster
        .invitation_code(id, secret)
        .ok_or_else(problems::not_formed)
}

fn build_invitation(
    command: command::CreateInvitation,
    index: LogIndex,
    now: Timestamp,
) -> Invitation {
    let command::CreateInvitation {
        id,
        hash,
        uses,
        ttl_ms,
        created_by,
    } = command;
    Invitation {
        index,
        id,
        hash,
        uses,
        used_by: Vec::new(),
        created_at: now,
        expires_at: now.plus_ms(ttl_ms),
        created_by,
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "InvitationCreated")]
pub struct InviteResponse {
    pub invitation: InvitationView,
    /// The secret for `curfew join`. It is returned only in this response.
    pub code: String,
    pub addresses: Vec<String>,
}

/// An invitation, without its secret.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "InvitationShape")]
pub struct InvitationView {
    pub id: AsText<InvitationId>,
    /// `open`, `used` or `expired`.
    pub status: String,
    /// The maximum number of nodes that can use the invitation.
    pub uses: u64,
    /// The number of nodes that have used the invitation.
    pub used: usize,
    pub created_at: AsText<Timestamp>,
    /// The name of the API key that created the invitation.
    pub created_by: String,
    pub expires_at: AsText<Timestamp>,
}

impl InvitationView {
    fn new(invitation: &Invitation, now: Timestamp) -> Self {
        // No node has the zero store UUID, so it stands in for a node that has not joined yet.
        let status = match invitation.rejection_reason(StoreUuid::default(), now) {
            None => "open",
            Some(InvitationRejection::Expired) => "expired",
            Some(InvitationRejection::Used) => "used",
        };
        let id = invitation.id;
        let uses = invitation.uses;
        let used = invitation.used_by.len();
        Self {
            id: AsText(id),
            status: status.to_owned(),
            uses,
            used,
            created_at: AsText(invitation.created_at),
            created_by: invitation.created_by.clone(),
            expires_at: AsText(invitation.expires_at),
        }
    }
}
