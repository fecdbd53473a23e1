//! Routes that show and change the policy.

mod effects;
mod enums;
mod request;
mod response;
mod settings;

use crate::format::etag;
use crate::request::call::{Call, HandlerResult};
use crate::request::context::ApiContext;
use crate::request::handler::{EarlyReturn, ReadRequest, WriteRequest};
use crate::request::position;
use crate::routes::sessions::update::PATCH_CONTENT_TYPES;
use actix_web::HttpResponse;
use actix_web::http::header::ETAG;
use curfew_model::command::{Rejection, SetPolicy, SetSettings};
use curfew_model::command_rules::Permission;
use curfew_model::domain::{ActivePolicy, JwtTyp, LogIndex, Policy, SigningKeyRecord, Timestamp};
use curfew_service::error::{Kind, Problem, problems};
use curfew_service::json::JsonObject;
use curfew_service::sessions::versions::ExpectedVersions;
use curfew_service::write::AppliedWrite;
use curfew_state::State;
pub use enums::{AlgName, Exchange, LimitName};
pub(crate) use request::PolicyRequest;
pub(crate) use response::PolicyView;
pub use response::{PolicyResponse, diff_policies};
pub(super) use settings::PRESET_SETTINGS;
pub use settings::PolicyOverrides;
pub use settings::{SettingList, SettingView};

use effects::PolicyEffects;
use request::PolicyChange;
use response::{AuditLimits, SettingChangeView};
use serde_json::{Map, Value, json};
use std::sync::Arc;

/// Maximum attempts at a conflicting update. Up to this many concurrent updates all succeed.
const ATTEMPTS_MAX: usize = 64;

/// `GET /admin/v1/policy`
pub(crate) struct ShowPolicy;

impl ReadRequest for ShowPolicy {
    type Output = PolicySnapshot;

    async fn parse(_: &mut Call) -> Result<Self, Problem> {
        Ok(Self)
    }

    fn evaluate(&self, _: &Call, state: &State, _: Timestamp) -> Result<PolicySnapshot, Problem> {
        PolicySnapshot::from_state(state)
    }

    fn respond(&self, call: &Call, current: PolicySnapshot) -> HandlerResult {
        let position = position::from_index(&call.shared, current.last_applied)?.to_string();
        Ok(respond_with_etag(
            &current.to_response(position),
            current.active.version,
        ))
    }
}

/// `GET /admin/v1/policy/settings`
pub(crate) async fn settings(_: Call) -> HandlerResult {
    Ok(HttpResponse::Ok().json(SettingList::all()))
}

/// `PATCH /admin/v1/policy`. Omitted settings are left unchanged.
pub(crate) struct ChangePolicy {
    change: PolicyChange,
    expected: ExpectedVersions,
    /// The settings that this request changed. `None` for a replayed response.
    changes: Option<Vec<SettingChangeView>>,
    effects: PolicyEffects,
}

impl WriteRequest for ChangePolicy {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        let if_match = etag::if_match(call.headers())?;
        let change = PolicyChange::parse(call.body_with_content_type(PATCH_CONTENT_TYPES).await?)?;
        if change.dry_run {
            call.mark_read_only();
        }
        let expected = match change.version {
            Some(version) if !if_match.allows(version) => {
                return Err(Problem::invalid_field(
                    "If-Match and the version field differ; send only one of them",
                ));
            }
            Some(version) => ExpectedVersions::only(version),
            None => if_match,
        };
        Ok(Self {
            change,
            expected,
            changes: None,
            effects: PolicyEffects::default(),
        })
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        for _ in 0..ATTEMPTS_MAX {
            let current = PolicySnapshot::load(&call.shared)?;
            let updated = current.with_change(call, &self.change, &self.expected)?;
            let changes = current.diff(&updated);
            let names = changes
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
            call.set_audit_target((!target.is_empty()).then_some(target), None);
            let policies = (&*current.active.policy, &*updated.active.policy);
            let changed = changes.iter().map(|change| &*change.name).collect();
            self.effects = PolicyEffects::predict(call, policies, changed).await?;
            if self.change.dry_run {
                return Err(updated
                    .dry_run_response(call, changes, self.effects.clone())?
                    .into());
            }
            let next = generate_key_if_alg_changed(
                &call.shared,
                &current.active.policy,
                &updated.active.policy,
            )
            .await?;
            let settings = current.settings_change(&updated, next);
            let write = call
                .service()
                .set_settings(settings, self.expected.is_specified());
            if let Some(written) = write.await? {
                tracing::info!(
                    by = call.caller.name(),
                    index = written.index,
                    changed = names,
                    "the policy was changed"
                );
                self.changes = Some(changes);
                return Ok(written);
            }
        }
        let detail = "other requests changed the policy at the same time, so this change was not applied. Retry";
        Err(Problem::new(Kind::Overloaded, detail).mark_final().into())
    }

    async fn respond(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        let current = PolicySnapshot::load(&call.shared)?;
        let body =
            current.to_response(position::from_index(&call.shared, written.index)?.to_string());
        let body = body.with_changes(self.changes.clone(), self.effects.clone(), false);
        Ok(respond_with_etag(&body, current.active.version))
    }
}

/// Returns the current settings, and the default of each setting that has one.
pub(super) fn describe(state: &State) -> Result<[Map<String, Value>; 2], Problem> {
    let current = PolicySnapshot::from_state(state)?;
    let defaults = PolicySnapshot::with_issuer(&State::default(), String::new());
    let [current, mut defaults] = [current, defaults].map(|snapshot| snapshot.settings());
    defaults.remove("issuer");
    Ok([current, defaults])
}

/// A declared policy that differs from the current one.
pub(super) struct PlannedPolicy {
    pub(super) change: SetSettings,
    pub(super) settings: Map<String, Value>,
    pub(super) effects: PolicyEffects,
}

/// Validates a declared policy. Returns `None` if it changes nothing.
pub(super) async fn plan_change(
    call: &Call,
    body: JsonObject,
    is_dry_run: bool,
) -> Result<Option<PlannedPolicy>, Problem> {
    let shared = &call.shared;
    let change = PolicyChange::parse(body)?;
    if change.dry_run || change.version.is_some() {
        return Err(Problem::invalid_field(
            "dry_run and version are not settings",
        ));
    }
    let current = PolicySnapshot::load(shared)?;
    let updated = current.with_change(
        call,
        &change,
        &ExpectedVersions::only(current.active.version),
    )?;
    let changes = current.diff(&updated);
    if changes.is_empty() {
        return Ok(None);
    }
    let (old, new) = (&*current.active.policy, &*updated.active.policy);
    let changed = changes.iter().map(|change| &*change.name).collect();
    let effects = PolicyEffects::predict(call, (old, new), changed).await?;
    let next = match is_dry_run {
        true => None,
        false => generate_key_if_alg_changed(shared, old, new).await?,
    };
    Ok(Some(PlannedPolicy {
        change: current.settings_change(&updated, next),
        settings: updated.settings(),
        effects,
    }))
}

/// The policy record together with the settings that are stored separately.
pub(crate) struct PolicySnapshot {
    active: Arc<ActivePolicy>,
    issuer: String,
    jwt_typ: JwtTyp,
    audit: AuditLimits,
    last_applied: LogIndex,
}

impl PolicySnapshot {
    fn load(shared: &ApiContext) -> Result<Self, Problem> {
        Self::from_state(&shared.cluster.view().read())
    }

    fn from_state(state: &State) -> Result<Self, Problem> {
        let issuer = state.issuer().ok_or_else(problems::not_formed)?.to_owned();
        Ok(Self::with_issuer(state, issuer))
    }

    fn with_issuer(state: &State, issuer: String) -> Self {
        let chain = state.audit_chain();
        Self {
            issuer,
            jwt_typ: state.jwt_typ(),
            audit: AuditLimits {
                entries_max: chain.entries_max,
                retention_seconds: chain.retention_seconds,
            },
            active: state.active_policy().clone(),
            last_applied: state.last_applied(),
        }
    }

    fn settings(&self) -> Map<String, Value> {
        match json!(self.to_response(String::new()).policy) {
            Value::Object(settings) => settings,
            _ => Map::new(),
        }
    }

    fn to_response(&self, position: String) -> PolicyResponse<PolicyView<'_>> {
        PolicyResponse::new(
            &self.active,
            &self.issuer,
            self.jwt_typ,
            self.audit,
            position,
        )
    }

    /// Checks the expected version and returns a validated copy with `change` applied.
    fn with_change(
        &self,
        call: &Call,
        change: &PolicyChange,
        expected: &ExpectedVersions,
    ) -> Result<Self, Problem> {
        let ActivePolicy {
            version, policy, ..
        } = &*self.active;
        if !expected.allows(*version) {
            return Err(problems::from_rejection(Rejection::PolicyChanged(*version)));
        }
        let policy = Arc::new(change.apply_to(policy, &call.shared.settings.timing)?);
        call.service().authorize(Permission::SetPolicy(&policy))?;
        Ok(Self {
            active: Arc::new(ActivePolicy {
                policy,
                ..ActivePolicy::clone(&self.active)
            }),
            issuer: change.issuer.clone().unwrap_or_else(|| self.issuer.clone()),
            jwt_typ: change.jwt_typ.unwrap_or(self.jwt_typ),
            audit: AuditLimits {
                entries_max: change.audit_entries_max.unwrap_or(self.audit.entries_max),
                retention_seconds: (change.audit_retention_seconds)
                    .or(self.audit.retention_seconds)
                    .filter(|seconds| *seconds > 0),
            },
            last_applied: self.last_applied,
        })
    }

    fn diff(&self, updated: &Self) -> Vec<SettingChangeView> {
        let mut changes = diff_policies(&self.active.policy, &updated.active.policy);
        if self.issuer != updated.issuer {
            changes.push(SettingChangeView::new(
                "issuer",
                &*self.issuer,
                &*updated.issuer,
            ));
        }
        if self.jwt_typ != updated.jwt_typ {
            changes.push(SettingChangeView::new(
                "jwt_typ",
                self.jwt_typ.name(),
                updated.jwt_typ.name(),
            ));
        }
        if self.audit.entries_max != updated.audit.entries_max {
            changes.push(SettingChangeView::new(
                "audit_entries_max",
                self.audit.entries_max,
                updated.audit.entries_max,
            ));
        }
        let from = self.audit.retention_seconds;
        let to = updated.audit.retention_seconds;
        if from != to {
            changes.push(SettingChangeView::new("audit_retention_seconds", from, to));
        }
        changes
    }

    fn settings_change(&self, updated: &Self, next: Option<SigningKeyRecord>) -> SetSettings {
        let (old, new) = (self.audit, updated.audit);
        SetSettings {
            policy: SetPolicy {
                expected_version: self.active.version,
                policy: Policy::clone(&updated.active.policy),
                next,
            },
            issuer: (self.issuer != updated.issuer).then(|| updated.issuer.clone()),
            jwt_typ: (self.jwt_typ != updated.jwt_typ).then_some(updated.jwt_typ),
            audit_entries_max: (old.entries_max != new.entries_max).then_some(new.entries_max),
            audit_retention_seconds: (old.retention_seconds != new.retention_seconds)
                .then(|| new.retention_seconds.unwrap_or(0)),
        }
    }

    fn dry_run_response(
        &self,
        call: &Call,
        changes: Vec<SettingChangeView>,
        effects: PolicyEffects,
    ) -> HandlerResult {
        let position = position::from_index(&call.shared, self.last_applied)?.to_string();
        Ok(respond_with_etag(
            &self
                .to_response(position)
                .with_changes(Some(changes), effects, true),
            self.active.version,
        ))
    }
}

async fn generate_key_if_alg_changed(
    shared: &ApiContext,
    current: &Policy,
    updated: &Policy,
) -> Result<Option<SigningKeyRecord>, Problem> {
    if current.jwt_alg == updated.jwt_alg {
        return Ok(None);
    }
    let next_key = shared
        .actors
        .generate_next_key_with_alg(updated.jwt_alg)
        .await
        .map_err(Problem::from)?;
    Ok(Some(next_key.key))
}

fn respond_with_etag(body: &PolicyResponse<PolicyView<'_>>, version: u64) -> HttpResponse {
    HttpResponse::Ok()
        .insert_header((ETAG, format!("\"{version}\"")))
        .json(body)
}
