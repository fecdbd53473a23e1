//! Routes that show and change the policy. Field names match the `[policy]` configuration section.

use super::configuration::{Done, Translation, query};
use crate::format::etag;
use crate::request::call::{Call, HandlerResult};
use crate::request::position;
use crate::routes::sessions::update::PATCH_CONTENT_TYPES;
use actix_web::HttpResponse;
use actix_web::http::header::ETAG;
use curfew_model::domain::{EXTRA_SETTINGS, LogIndex, SETTINGS, Setting, Timestamp};
use curfew_model::serde_string::AsText;
use curfew_service::configuration::{
    Change, DeclaredPolicy, SettingChange, Settings, diff_settings, setting_effect,
};
use curfew_service::error::Problem;
use curfew_service::sessions::versions::ExpectedVersions;
use curfew_state::State;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::borrow::Cow;

/// The policy, and the changes that a request made.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PolicyAnswer")]
pub struct PolicyResponse<Settings = Map<String, Value>> {
    pub policy: Settings,
    /// The policy's version, which starts at 1 and increases with each change.
    pub version: u64,
    /// When this version of the policy took effect.
    pub since: AsText<Timestamp>,
    /// Wider bounds from earlier policies that are still in effect.
    pub lingering: Vec<PreviousBoundView>,
    /// The log position. Send it as `Curfew-Position` to read data that is at least this recent.
    pub position: String,
    /// The settings that the request changed, or would change in a dry run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changed: Option<Vec<SettingChange>>,
    /// Describes the settings that override a changed one, and the effects that can't be undone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Describes when and where each changed setting takes effect.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub effects: Vec<String>,
    /// How many existing sessions the change irreversibly shortens. Omitted if none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sessions_shortened: Option<u64>,
    /// `true` for a dry run, which changes nothing. Omitted otherwise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "LingeringShape")]
pub struct PreviousBoundView {
    /// When these bounds stop applying, in cluster time.
    pub until: AsText<Timestamp>,
    /// The leeway on `exp` that a verifier may still allow, or 0 if it was not lowered.
    pub leeway_seconds: u64,
    /// The staleness that a node or verifier may still allow, or 0 if it was not lowered.
    pub max_staleness_ms: u64,
}

#[derive(Serialize)]
pub(crate) struct PolicyView(DeclaredPolicy);

impl JsonSchema for PolicyView {
    fn schema_name() -> Cow<'static, str> {
        "PolicyShape".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let properties = DeclaredPolicy::schemas(generator);
        let names: Vec<_> = properties.keys().cloned().collect();
        json_schema!({"type": "object", "properties": properties, "required": names})
    }
}

impl PolicyResponse<PolicyView> {
    fn new(call: &Call, state: &State, index: LogIndex) -> Result<Self, Problem> {
        let active = state.active_policy();
        let lingering = active
            .previous_bounds
            .iter()
            .map(|bound| PreviousBoundView {
                until: AsText(bound.until),
                leeway_seconds: bound.leeway_seconds,
                max_staleness_ms: bound.max_staleness_ms,
            });
        Ok(Self {
            policy: PolicyView((&Settings::from(state)).into()),
            version: active.version,
            since: AsText(active.since),
            lingering: lingering.collect(),
            position: position::from_index(&call.shared, index)?.to_string(),
            changed: None,
            warnings: Vec::new(),
            effects: Vec::new(),
            sessions_shortened: None,
            dry_run: false,
        })
    }

    fn respond(&self) -> HttpResponse {
        let etag = format!("\"{}\"", self.version);
        HttpResponse::Ok().insert_header((ETAG, etag)).json(self)
    }
}

/// `GET /admin/v1/policy`
pub(crate) async fn show(call: Call) -> HandlerResult {
    let read = |state: &State, _| PolicyResponse::new(&call, state, state.last_applied());
    Ok(query(&call, read).await?.respond())
}

/// The settings to change. Omitted settings are left unchanged. `null` is allowed only where it
/// means "none".
#[derive(JsonSchema)]
#[expect(dead_code, reason = "only its schema is used")]
#[serde(deny_unknown_fields)]
pub(crate) struct PolicyRequest {
    #[serde(flatten)]
    settings: DeclaredPolicy,
    /// If `true`, only reports what would change.
    dry_run: Option<bool>,
}

/// A request in the response format, which lets a caller edit a response and send it back.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PolicyDocument {
    policy: DeclaredPolicy,
    /// Must be current.
    version: Option<u64>,
}

/// `PATCH /admin/v1/policy`
pub(crate) struct ChangePolicy {
    is_dry_run: bool,
}

impl Translation for ChangePolicy {
    async fn parse(call: &mut Call) -> Result<(Self, Change), Problem> {
        let mut expected = etag::if_match(call.headers())?;
        let mut body = call.body_with_content_type(PATCH_CONTENT_TYPES).await?;
        let is_dry_run = body.take_field("dry_run")? == Some(true);
        if is_dry_run {
            call.mark_read_only();
        }
        let policy = if body.has_field("policy") {
            for read_only in
                "since position lingering changed warnings effects sessions_shortened".split(' ')
            {
                body.take_field::<IgnoredAny>(read_only)?;
            }
            let PolicyDocument { policy, version } = body.deserialize()?;
            if version.is_some_and(|version| !expected.allows(version)) {
                let detail = "If-Match and the version field differ; send only one of them";
                return Err(Problem::invalid_field(detail));
            }
            expected = version.map_or(expected, ExpectedVersions::only);
            policy
        } else {
            body.deserialize()?
        };
        Ok((Self { is_dry_run }, Change::Policy(policy.into(), expected)))
    }

    fn is_dry_run(&self) -> bool {
        self.is_dry_run
    }

    async fn respond(&self, call: &Call, done: Done<'_>) -> HandlerResult {
        let mut body = PolicyResponse::new(call, &call.service().state(), done.write.index)?;
        if let Some(configured) = done.configured {
            let [old, new] = configured.settings.each_ref().map(DeclaredPolicy::from);
            body.changed = Some(diff_settings(&old, &new));
            body.warnings = done.warnings();
            body.effects.clone_from(&configured.result.effects);
            body.sessions_shortened = configured.result.sessions_shortened;
            if self.is_dry_run {
                // The caller can make the change on the condition that this is still the version.
                body.version = configured.settings[0].version;
                (body.policy, body.dry_run) = (PolicyView(new), true);
            }
        }
        Ok(body.respond())
    }
}

/// The available policy settings, for clients that display or change them.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct SettingList {
    pub settings: Vec<SettingView>,
}

/// A setting, without its value.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SettingShape")]
pub struct SettingView {
    pub name: String,
    /// A description of the setting.
    pub help: String,
    /// When and where a change takes effect.
    #[serde(default)]
    #[schemars(!default)]
    pub effect: String,
    /// The unit, if the setting is a number.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// The lowest allowed value. Included only with `maximum`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub minimum: Option<u64>,
    /// The highest allowed value. Omitted unless the setting is a number with an upper limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub maximum: Option<u64>,
    /// Whether the setting can be `null`.
    pub nullable: bool,
}

/// `GET /admin/v1/policy/settings`
pub(crate) async fn settings(_: Call) -> HandlerResult {
    let describe = |setting: &Setting| {
        let number = setting.number.as_ref();
        let bounds = (number.map(|number| &number.range)).filter(|range| *range.end() < u64::MAX);
        SettingView {
            name: setting.name.to_owned(),
            help: setting.help.to_owned(),
            effect: setting_effect(setting.name).to_owned(),
            unit: number.map(|number| number.unit.name().to_owned()),
            minimum: bounds.map(|range| *range.start()),
            maximum: bounds.map(|range| *range.end()),
            nullable: number.is_some_and(|number| number.is_nullable),
        }
    };
    let settings = SETTINGS
        .iter()
        .chain(EXTRA_SETTINGS)
        .map(describe)
        .collect();
    Ok(HttpResponse::Ok().json(SettingList { settings }))
}
