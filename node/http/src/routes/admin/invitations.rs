//! Routes to create, list, and revoke invitations for new nodes. An invitation's code contains its
//! secret and is returned only at creation, or in a retry with the same `Idempotency-Key`.
//!
//! A member has full access to the cluster, so creating an invitation requires every scope.

use crate::request::call::{Call, HandlerResult, about};
use crate::request::handler::{ReadRequest, Unwritten, WriteRequest};
use crate::request::position::WritePosition;
use actix_web::HttpResponse;
use actix_web::http::header::{CACHE_CONTROL, LOCATION};
use curfew_consensus::raft::InvitationCode;
use curfew_model::as_text::AsText;
use curfew_model::command::{self, Command};
use curfew_model::domain::{
    Invitation, InvitationId, InvitationRefusal, LogIndex, StoreUuid, Timestamp,
};
use curfew_platform::random;
use curfew_service::error::{Kind, Problem, problems};
use curfew_service::scope::{ApiScope, ApiScopes};
use curfew_service::write::{AppliedWrite, still_there};
use curfew_state::{INVITATION_LIFE_MAX_MS, INVITATION_USES_MAX, State};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

const EXPIRES_IN_SECONDS: u64 = 1_800;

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
pub(crate) struct NewInvitation {
    uses: u64,
    life_ms: u64,
    made: Option<Invitation>,
}

impl WriteRequest for NewInvitation {
    async fn read(call: &mut Call) -> Result<Self, Problem> {
        let InviteRequest {
            uses,
            expires_in_seconds,
        } = call.optional_body().await?.read()?;
        let (uses, seconds) = (
            uses.unwrap_or(1),
            expires_in_seconds.unwrap_or(EXPIRES_IN_SECONDS),
        );
        check_range("uses", uses, INVITATION_USES_MAX)?;
        check_range(
            "expires_in_seconds",
            seconds,
            INVITATION_LIFE_MAX_MS / 1_000,
        )?;
        let every = ApiScope::ALL
            .into_iter()
            .fold(ApiScopes::NONE, ApiScopes::with);
        call.caller
            .scopes
            .first_lacking(every)
            .map_or(Ok(()), |lacking| Err(Problem::scope(lacking)))?;
        Ok(Self {
            uses,
            life_ms: seconds * 1_000,
            made: None,
        })
    }

    async fn act(&mut self, call: &Call) -> Result<AppliedWrite, Unwritten> {
        let (id, secret) = (random::invitation_id(), random::token_bytes());
        let (hash, by) = (
            code(call, id, secret)?.hash(),
            call.caller.name().to_owned(),
        );
        let command = command::CreateInvitation {
            id,
            hash,
            uses: self.uses,
            life_ms: self.life_ms,
            by,
        };
        let written = AppliedWrite::from_done(
            call.service()
                .propose(Command::CreateInvitation(command.clone()), Some(&secret))
                .await?,
        )?;
        self.made = Some(invitation_from(
            command,
            written.index,
            call.shared.cluster.now(),
        ));
        Ok(written.showing(Some(secret)))
    }

    async fn answer(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        let secret = written.must_have_shown()?;
        let row = call
            .shared
            .cluster
            .view()
            .read()
            .invitations()
            .find(|row| row.index == written.index)
            .map(|row| Invitation::clone(row));
        // If this node has not applied the entry yet, fall back to the proposed invitation.
        let row = still_there("the invitation", row.or_else(|| self.made.clone()))?;
        call.selects(Some(format!("invitation_id {}", row.id)), None);
        let code = code(call, row.id, secret)?;
        let invitation = InvitationShape::new(&row, call.shared.cluster.now());
        let mut answer = HttpResponse::Created();
        answer
            .insert_header((
                LOCATION,
                format!("/admin/v1/cluster/invitations/{}", row.id),
            ))
            .insert_header((CACHE_CONTROL, "no-store"));
        let mut response = answer.json(InvitationCreated {
            invitation,
            code: code.to_string(),
            addresses: code.addresses.clone(),
        });
        about(&mut response, &row.id.0);
        Ok(response)
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct InvitationList {
    pub invitations: Vec<InvitationShape>,
}

/// `GET /admin/v1/cluster/invitations`
pub(crate) struct ListInvitations;

impl ReadRequest for ListInvitations {
    type Found = (Vec<Arc<Invitation>>, Timestamp);

    async fn read(_: &mut Call) -> Result<Self, Problem> {
        Ok(Self)
    }

    fn decide(&self, _: &Call, state: &State, now: Timestamp) -> Result<Self::Found, Problem> {
        Ok((state.invitations().cloned().collect(), now))
    }

    fn answer(&self, _: &Call, (rows, now): Self::Found) -> HandlerResult {
        let invitations = rows
            .iter()
            .map(|row| InvitationShape::new(row, now))
            .collect();
        Ok(HttpResponse::Ok().json(InvitationList { invitations }))
    }
}

/// `DELETE /admin/v1/cluster/invitations/{invitation_id}`
pub(crate) struct RevokeInvitation(InvitationId);

impl WriteRequest for RevokeInvitation {
    async fn read(call: &mut Call) -> Result<Self, Problem> {
        let unknown = |error| {
            Problem::new(
                Kind::UnknownInvitation,
                format!("there is no such invitation: {error}"),
            )
        };
        call.part("invitation_id")?
            .parse()
            .map(Self)
            .map_err(unknown)
    }

    async fn act(&mut self, call: &Call) -> Result<AppliedWrite, Unwritten> {
        Ok(call
            .service()
            .write(Command::RevokeInvitation(self.0), None)
            .await?)
    }

    async fn answer(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        let mut response = WritePosition::at(call, written.index)?;
        about(&mut response, &self.0.0);
        Ok(response)
    }
}

fn check_range(member: &str, value: u64, max: u64) -> Result<(), Problem> {
    if (1..=max).contains(&value) {
        Ok(())
    } else {
        Err(Problem::field(format!("{member} must be 1 to {max}")))
    }
}

fn code(call: &Call, id: InvitationId, secret: [u8; 32]) -> Result<InvitationCode, Problem> {
    call.shared
        .cluster
        .invitation_code(id, secret)
        .ok_or_else(problems::not_formed)
}

fn invitation_from(
    command: command::CreateInvitation,
    index: LogIndex,
    now: Timestamp,
) -> Invitation {
    let command::CreateInvitation {
        id,
        hash,
        uses,
        life_ms,
        by,
    } = command;
    Invitation {
        index,
        id,
        hash,
        uses,
        used_by: Vec::new(),
        created_at: now,
        expires_at: now.plus_ms(life_ms),
        created_by: by,
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct InvitationCreated {
    pub invitation: InvitationShape,
    /// The secret for `curfew join`. It is returned only in this response.
    pub code: String,
    pub addresses: Vec<String>,
}

/// An invitation, without its secret.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct InvitationShape {
    pub id: AsText<InvitationId>,
    /// `open`, `used` or `expired`.
    pub status: String,
    pub uses: u64,
    pub used: usize,
    pub created_at: AsText<Timestamp>,
    pub created_by: String,
    pub expires_at: AsText<Timestamp>,
}

impl InvitationShape {
    fn new(row: &Invitation, now: Timestamp) -> Self {
        // No node has the zero store UUID, so it stands in for a node that has not joined yet.
        let status = match row.refusal(StoreUuid::default(), now) {
            None => "open",
            Some(InvitationRefusal::Expired) => "expired",
            Some(InvitationRefusal::Used) => "used",
        };
        let (id, uses, used) = (row.id, row.uses, row.used_by.len());
        Self {
            id: AsText(id),
            status: status.to_owned(),
            uses,
            used,
            created_at: AsText(row.created_at),
            created_by: row.created_by.clone(),
            expires_at: AsText(row.expires_at),
        }
    }
}
