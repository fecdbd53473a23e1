//! Routes to show and rotate the cluster's CA.

use crate::request::call::{Call, HandlerResult};
use crate::request::handler::{EarlyReturn, ReadRequest, WriteRequest};
use crate::routes::ca::no_ca_error;
use actix_web::HttpResponse;
use curfew_crypto::ca;
use curfew_crypto::secret::hex;
use curfew_model::domain::{Ca, CaChange, CaRing, SecondaryCa, Timestamp};
use curfew_model::serde_string::AsText;
use curfew_service::error::{Kind, Problem};
use curfew_service::write::AppliedWrite;
use curfew_state::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How long to wait for a write to be applied locally before responding.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct CaList {
    /// The signing CA, followed by the next or previous CA. Empty if the cluster has no CA.
    pub cas: Vec<CaView>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "CaShape")]
pub struct CaView {
    pub name: String,
    /// `next`, `signing` or `previous`.
    pub state: String,
    /// The SHA-256 of the certificate, in hexadecimal.
    pub fingerprint: String,
    pub created_at: AsText<Timestamp>,
    pub expires_at: AsText<Timestamp>,
    /// Whether this is the CA that clients should trust, which `/ca.pem` returns.
    pub trusted: bool,
    /// The CA's certificate, in PEM format.
    pub pem: String,
}

impl CaList {
    fn from_state(state: &State) -> Self {
        let cas = state.ca_ring().into_iter().flat_map(|ring| {
            ring.all().map(move |ca| CaView {
                name: ca.name.clone(),
                state: ca_state(ring, ca).to_owned(),
                fingerprint: hex(&ca.fingerprint),
                created_at: AsText(ca.created_at),
                expires_at: AsText(ca.expires_at),
                trusted: ca == ring.trusted(),
                pem: ca.pem.clone(),
            })
        });
        Self { cas: cas.collect() }
    }
}

fn ca_state(ring: &CaRing, ca: &Ca) -> &'static str {
    if *ca == ring.signing {
        "signing"
    } else if ca == ring.trusted() {
        "next"
    } else {
        "previous"
    }
}

/// `GET /admin/v1/ca`
pub(crate) struct ShowCa;

impl ReadRequest for ShowCa {
    type Output = CaList;

    async fn parse(_: &mut Call) -> Result<Self, Problem> {
        Ok(Self)
    }

    fn evaluate(&self, _: &Call, state: &State, _: Timestamp) -> Result<CaList, Problem> {
        Ok(CaList::from_state(state))
    }

    fn respond(&self, _: &Call, list: CaList) -> HandlerResult {
        Ok(HttpResponse::Ok().json(list))
    }
}

/// One step of a CA rotation. Each step has a dedicated route.
pub(crate) trait CaStep: Default {
    /// Returns the change to propose and the name of the affected CA.
    async fn prepare_change(call: &Call, ring: &CaRing) -> Result<(CaChange, String), Problem>;
}

/// `POST /admin/v1/ca/add`
#[derive(Default)]
pub(crate) struct AddCa;

impl CaStep for AddCa {
    async fn prepare_change(call: &Call, ring: &CaRing) -> Result<(CaChange, String), Problem> {
        if ring.secondary.is_some() {
            return Err(out_of_order_error(ring));
        }
        let cluster = &call.shared.cluster;
        let secrets = &call.shared.secrets;
        // Prefer the active secret. A CA that was never encrypted with an older secret can be kept
        // if that older secret turns out to be compromised.
        let secret_id = match cluster.check_active_secret().await {
            Ok(_) => secrets.first_id(),
            Err(_) => cluster
                .view()
                .read()
                .common_secret_id()
                .ok_or_else(no_ca_error)?,
        };
        let next = ca::create(secrets, secret_id, cluster.now())
            .and_then(|next| ca::cross_sign(secrets, &ring.signing, next))
            .map_err(|error| {
                Problem::new(Kind::Conflict, format!("no changes were made: {error}"))
            })?;
        let name = next.ca.name.clone();
        Ok((CaChange::Add((ring.signing.fingerprint, next)), name))
    }
}

/// `POST /admin/v1/ca/activate`
#[derive(Default)]
pub(crate) struct ActivateCa;

impl CaStep for ActivateCa {
    async fn prepare_change(_: &Call, ring: &CaRing) -> Result<(CaChange, String), Problem> {
        let next = secondary_ca_name(ring, |secondary| secondary.is_next)?;
        Ok((CaChange::Activate(ring.signing.fingerprint), next))
    }
}

/// `POST /admin/v1/ca/retire`
#[derive(Default)]
pub(crate) struct RetireCa;

impl CaStep for RetireCa {
    async fn prepare_change(_: &Call, ring: &CaRing) -> Result<(CaChange, String), Problem> {
        let previous = secondary_ca_name(ring, |secondary| !secondary.is_next)?;
        Ok((CaChange::Retire(ring.signing.fingerprint), previous))
    }
}

/// `POST /admin/v1/ca/reset`
#[derive(Default)]
pub(crate) struct ResetCa;

impl CaStep for ResetCa {
    async fn prepare_change(_: &Call, ring: &CaRing) -> Result<(CaChange, String), Problem> {
        let Ca {
            fingerprint, name, ..
        } = &ring.signing;
        Ok((CaChange::Reset(*fingerprint), name.clone()))
    }
}

impl<Step: CaStep> WriteRequest for Step {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        call.require_empty_body().await.map(|()| Self::default())
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        let ring = call.shared.cluster.view().read().ca_ring().cloned();
        let (change, name) = Step::prepare_change(call, &ring.ok_or_else(no_ca_error)?).await?;
        Ok(call.service().change_ca(change, &name).await?)
    }

    async fn respond(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        let cluster = &call.shared.cluster;
        // The write is committed. If this node does not apply it in time, the response shows the old CAs.
        let _ = cluster.wait_for_applied(written.index, APPLY_TIMEOUT).await;
        Ok(HttpResponse::Ok().json(CaList::from_state(&cluster.view().read())))
    }
}

/// Returns the secondary CA's name, or an error if there is none or it fails `predicate`.
fn secondary_ca_name(
    ring: &CaRing,
    predicate: impl Fn(&SecondaryCa) -> bool,
) -> Result<String, Problem> {
    let secondary = ring
        .secondary
        .as_ref()
        .filter(|secondary| predicate(secondary));
    secondary
        .map(|secondary| secondary.ca.name.clone())
        .ok_or_else(|| out_of_order_error(ring))
}

fn out_of_order_error(ring: &CaRing) -> Problem {
    let (state, step) = match &ring.secondary {
        None => ("the cluster has only one CA", "add"),
        Some(secondary) if secondary.is_next => {
            ("the next CA has not been activated yet", "activate")
        }
        Some(_) => (
            "the new CA is active, but the previous one has not been retired",
            "retire",
        ),
    };
    Problem::new(
        Kind::Conflict,
        format!("no changes were made: {state}. The next step is `curfew ca {step}`"),
    )
}
