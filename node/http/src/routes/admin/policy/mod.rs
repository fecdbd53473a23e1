//! Routes that show and change the policy.

mod change;
mod settings;
mod shape;
mod values;

use crate::format::etag;
use crate::request::call::{Call, HandlerResult};
use crate::request::context::ApiContext;
use crate::request::handler::{ReadRequest, Unwritten, WriteRequest};
use crate::request::position;
use crate::routes::sessions::change::PATCH_TYPES;
use actix_web::HttpResponse;
use actix_web::http::header::ETAG;
pub(crate) use change::PolicyRequest;
use curfew_model::command::{
    Command, Outcome, Refusal, SetAuditEntriesMax, SetIssuer, SetJwtTyp, SetPolicy, SetSettings,
};
use curfew_model::domain::{JwtTyp, LogIndex, Policy, PolicyInForce, SigningKeyRecord, Timestamp};
use curfew_service::error::{Kind, Problem, problems};
use curfew_service::sessions::versions::Expected;
use curfew_service::write::AppliedWrite;
use curfew_state::State;
pub use settings::NamedSettings;
pub use settings::{SettingList, SettingShape};
pub use shape::PolicyAnswer;
pub(crate) use shape::PolicyShape;
pub use values::{AlgName, Exchange, LimitName};

use change::PolicyChange;
use shape::{AuditLimits, SettingChanged, changed};
use std::sync::Arc;

const LOG_TARGET: &str = "curfew_api::admin::policy";

/// Maximum attempts at a conflicting update. Up to this many concurrent updates all succeed.
const TRIES_MAX: usize = 64;

/// `GET /admin/v1/policy`
pub(crate) struct ShowPolicy;

impl ReadRequest for ShowPolicy {
    type Found = CurrentPolicy;

    async fn read(_: &mut Call) -> Result<Self, Problem> {
        Ok(Self)
    }

    fn decide(&self, _: &Call, state: &State, _: Timestamp) -> Result<CurrentPolicy, Problem> {
        CurrentPolicy::from_state(state)
    }

    fn answer(&self, call: &Call, seen: CurrentPolicy) -> HandlerResult {
        let position = position::at(&call.shared, seen.applied)?.to_string();
        Ok(answer(&seen.answer(position), seen.in_force.version))
    }
}

/// `GET /admin/v1/policy/settings`
pub(crate) async fn settings(_: Call) -> HandlerResult {
    Ok(HttpResponse::Ok().json(SettingList::all()))
}

/// `PATCH /admin/v1/policy` (or `PUT`). Omitted settings are left unchanged.
pub(crate) struct ChangePolicy {
    change: PolicyChange,
    expected: Expected,
    /// The settings that this request changed. `None` for a replayed response.
    changed: Option<Vec<SettingChanged>>,
}

impl WriteRequest for ChangePolicy {
    async fn read(call: &mut Call) -> Result<Self, Problem> {
        let in_header = etag::if_match(call.headers())?;
        let change = PolicyChange::read(call.body_of_type(PATCH_TYPES).await?)?;
        if change.dry_run {
            call.only_reads();
        }
        let expected = match change.version {
            Some(version) if !in_header.allows(version) => {
                return Err(Problem::field(
                    "If-Match and the version field differ; send only one of them",
                ));
            }
            Some(version) => Expected::only(version),
            None => in_header,
        };
        Ok(Self {
            change,
            expected,
            changed: None,
        })
    }

    async fn act(&mut self, call: &Call) -> Result<AppliedWrite, Unwritten> {
        for _ in 0..TRIES_MAX {
            let seen = CurrentPolicy::now(&call.shared)?;
            let wanted = seen.wanted(&call.shared, &self.change, &self.expected)?;
            let changed = seen.changes(&wanted);
            let names = changed
                .iter()
                .map(|change| change.name.as_str())
                .collect::<Vec<_>>()
                .join(" ");
            let target = format!(
                "{names}{}",
                if self.change.dry_run {
                    " (dry run)"
                } else {
                    ""
                }
            );
            call.selects((!target.is_empty()).then_some(target), None);
            if self.change.dry_run {
                return Err(wanted.rehearsed(call, changed)?.into());
            }
            let next =
                next_key(&call.shared, &seen.in_force.policy, &wanted.in_force.policy).await?;
            let done = call
                .service()
                .propose(seen.command(&wanted, next), None)
                .await?;
            match &done.outcome {
                // The keyring changed after the next key was generated. Retry with a new key.
                Outcome::Refused(Refusal::KeyringChanged(_)) => {}
                // A concurrent update was applied first. The caller didn't require a version, so
                // retry.
                Outcome::Refused(Refusal::PolicyChanged(_)) if !self.expected.is_given() => {}
                _ => {
                    let written = AppliedWrite::from_done(done)?;
                    tracing::info!(
                        target: LOG_TARGET,
                        by = call.caller.name(),
                        index = written.index,
                        changed = names,
                        "the policy was changed"
                    );
                    self.changed = Some(changed);
                    return Ok(written);
                }
            }
        }
        let detail = "other requests changed the policy at the same time, so this change was not applied. Retry";
        Err(Problem::new(Kind::Overloaded, detail).mark_final().into())
    }

    async fn answer(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        let seen = CurrentPolicy::now(&call.shared)?;
        let shown = seen.answer(position::at(&call.shared, written.index)?.to_string());
        let shown = shown.with_changes(self.changed.clone(), false);
        Ok(answer(&shown, seen.in_force.version))
    }
}

/// The policy record together with the settings that are stored separately.
pub(crate) struct CurrentPolicy {
    in_force: Arc<PolicyInForce>,
    issuer: String,
    jwt_typ: JwtTyp,
    audit: AuditLimits,
    applied: LogIndex,
}

impl CurrentPolicy {
    fn now(shared: &ApiContext) -> Result<Self, Problem> {
        Self::from_state(&shared.cluster.view().read())
    }

    fn from_state(state: &State) -> Result<Self, Problem> {
        let issuer = state.issuer().ok_or_else(problems::not_formed)?.to_owned();
        let chain = state.audit_chain();
        Ok(Self {
            issuer,
            jwt_typ: state.jwt_typ(),
            audit: AuditLimits {
                entries_max: chain.entries_max,
                retention_seconds: chain.retention_seconds,
            },
            in_force: state.policy_in_force().clone(),
            applied: state.last_applied(),
        })
    }

    fn answer(&self, position: String) -> PolicyAnswer<PolicyShape<'_>> {
        PolicyAnswer::new(
            &self.in_force,
            &self.issuer,
            self.jwt_typ,
            self.audit,
            position,
        )
    }

    /// Checks the expected version and returns a validated copy with `change` applied.
    fn wanted(
        &self,
        shared: &ApiContext,
        change: &PolicyChange,
        expected: &Expected,
    ) -> Result<Self, Problem> {
        let PolicyInForce {
            version, policy, ..
        } = &*self.in_force;
        if !expected.allows(*version) {
            return Err(problems::refused(Refusal::PolicyChanged(*version)));
        }
        let policy = Arc::new(change.applied_to(policy, &shared.settings.timing)?);
        Ok(Self {
            in_force: Arc::new(PolicyInForce {
                policy,
                ..PolicyInForce::clone(&self.in_force)
            }),
            issuer: change.issuer.clone().unwrap_or_else(|| self.issuer.clone()),
            jwt_typ: change.jwt_typ.unwrap_or(self.jwt_typ),
            audit: AuditLimits {
                entries_max: change.audit_entries_max.unwrap_or(self.audit.entries_max),
                retention_seconds: (change.audit_retention_seconds)
                    .or(self.audit.retention_seconds)
                    .filter(|seconds| *seconds > 0),
            },
            applied: self.applied,
        })
    }

    fn changes(&self, wanted: &Self) -> Vec<SettingChanged> {
        let mut changes = changed(&self.in_force.policy, &wanted.in_force.policy);
        if self.issuer != wanted.issuer {
            changes.push(SettingChanged::new(
                "issuer",
                &*self.issuer,
                &*wanted.issuer,
            ));
        }
        if self.jwt_typ != wanted.jwt_typ {
            changes.push(SettingChanged::new(
                "jwt_typ",
                self.jwt_typ.name(),
                wanted.jwt_typ.name(),
            ));
        }
        if self.audit.entries_max != wanted.audit.entries_max {
            changes.push(SettingChanged::new(
                "audit_entries_max",
                self.audit.entries_max,
                wanted.audit.entries_max,
            ));
        }
        let (from, to) = (self.audit.retention_seconds, wanted.audit.retention_seconds);
        if from != to {
            changes.push(SettingChanged::new("audit_retention_seconds", from, to));
        }
        changes
    }

    /// Builds the command for an update. A change to a single record uses a dedicated command,
    /// because older releases cannot read `SetSettings`.
    fn command(&self, wanted: &Self, next: Option<SigningKeyRecord>) -> Command {
        let expected_version = self.in_force.version;
        let policy = SetPolicy {
            expected_version,
            policy: Policy::clone(&wanted.in_force.policy),
            next,
        };
        let issuer = (self.issuer != wanted.issuer).then(|| wanted.issuer.clone());
        let jwt_typ = (self.jwt_typ != wanted.jwt_typ).then_some(wanted.jwt_typ);
        let audit_entries_max = (self.audit.entries_max != wanted.audit.entries_max)
            .then_some(wanted.audit.entries_max);
        let retention = wanted.audit.retention_seconds;
        let audit_retention_seconds =
            (self.audit.retention_seconds != retention).then(|| retention.unwrap_or(0));
        let is_same_policy = self.in_force.policy == wanted.in_force.policy;
        match (issuer, jwt_typ, audit_entries_max, audit_retention_seconds) {
            (None, None, None, None) => Command::SetPolicy(policy),
            (Some(issuer), None, None, None) if is_same_policy => Command::SetIssuer(SetIssuer {
                expected_version,
                issuer,
            }),
            (None, Some(typ), None, None) if is_same_policy => Command::SetJwtTyp(SetJwtTyp {
                expected_version,
                typ,
            }),
            (None, None, Some(max), None) if is_same_policy => {
                Command::SetAuditEntriesMax(SetAuditEntriesMax {
                    expected_version,
                    max,
                })
            }
            (issuer, jwt_typ, ..) => Command::SetSettings(SetSettings {
                policy,
                issuer,
                jwt_typ,
                audit_entries_max,
                audit_retention_seconds,
            }),
        }
    }

    fn rehearsed(&self, call: &Call, changes: Vec<SettingChanged>) -> HandlerResult {
        let position = position::at(&call.shared, self.applied)?.to_string();
        Ok(answer(
            &self.answer(position).with_changes(Some(changes), true),
            self.in_force.version,
        ))
    }
}

async fn next_key(
    shared: &ApiContext,
    present: &Policy,
    wanted: &Policy,
) -> Result<Option<SigningKeyRecord>, Problem> {
    if present.jwt_alg == wanted.jwt_alg {
        return Ok(None);
    }
    let made = shared
        .actors
        .successor_for(wanted.jwt_alg)
        .await
        .map_err(Problem::from)?;
    Ok(Some(made.next))
}

fn answer(shown: &PolicyAnswer<PolicyShape<'_>>, version: u64) -> HttpResponse {
    HttpResponse::Ok()
        .insert_header((ETAG, format!("\"{version}\"")))
        .json(shown)
}
