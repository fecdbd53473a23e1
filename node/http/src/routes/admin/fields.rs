//! Reports the keys and fields in an application's stored sessions. Also configures which fields
//! identify the user and the device, and which keys are non-session keys.

use super::configuration::{Done, Translation};
use crate::request::call::{Call, HandlerResult};
use crate::routes::sessions::store_report::StoreReport;
use actix_web::HttpResponse;
use curfew_findings::logouts::linking_command;
use curfew_platform::clock::wait::{self, Deadline};
use curfew_service::configuration::{Change, FieldsRequest, NonSessionKeysView};
use curfew_service::consistency::ReadConsistency;
use curfew_service::error::Problem;
use curfew_stored::survey;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How long an update waits for the leader to reindex before responding.
const REINDEX_TIMEOUT: Duration = Duration::from_secs(2);
const REINDEX_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// An application's keys and how Curfew treats them.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "KeysShape")]
pub struct KeysView {
    /// The non-session keys.
    pub plain: NonSessionKeysView,
    /// The number of bytes that the non-session keys count toward the quota.
    pub plain_bytes: u64,
    /// The maximum total size of the non-session keys, in bytes.
    pub plain_quota_bytes: u64,
    /// Whether each login gets a new session ID. If `null`, the API key's option applies.
    pub new_key_at_login: Option<bool>,
    /// The key patterns of the sampled sessions, most frequent first.
    pub shapes: Vec<KeyPatternView>,
    /// `true` if there are more patterns than the 50 listed in `shapes`.
    pub has_more_shapes: bool,
    /// Patterns for the sampled keys that don't appear to be sessions.
    pub proposed_plain: NonSessionKeysView,
    /// How long the key of a revoked login is quarantined, or 0 if it isn't.
    pub quarantine_ms: u64,
    /// Whether the quarantine has been set, and therefore applies to logouts too.
    #[serde(default)]
    pub quarantines_logouts: bool,
    /// In a dry run, how the new patterns would affect the stored keys.
    pub moves: Option<KeyMovesView>,
}

/// A group of similar keys. In the pattern, `*` replaces each segment that looks like data.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ShapeOfKeys")]
pub struct KeyPatternView {
    pub pattern: String,
    /// The number of sampled keys in this group.
    pub keys: u64,
    /// The number of these keys for which the application has not set a TTL.
    pub without_lifetime: u64,
    /// The number of these keys that contain a framework's login with a user.
    pub with_user: u64,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "MovesShape")]
pub struct KeyMovesView {
    /// The number of sessions that become non-session keys.
    pub to_plain: u64,
    /// The number of those sessions that have a user.
    pub logins_to_plain: u64,
    /// The number of non-session keys that become sessions.
    pub to_sessions: u64,
}

/// The fields of an application.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "FieldsShape")]
pub struct FieldsView {
    /// The paths to the user ID in a session value. If empty, `default_user` applies.
    pub user: Vec<String>,
    /// The paths to the browser's `User-Agent`.
    pub browser: Vec<String>,
    /// The paths to the browser's IP address.
    pub address: Vec<String>,
    /// The fields that become tags, as `NAME=PATH`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tag: Vec<String>,
    /// The `redis.user_fields` setting of the responding node.
    pub default_user: Vec<String>,
    /// A report on the application's stored sessions.
    pub stored: StoreReport,
    /// A few of the user IDs that Curfew has found. Omitted without `sessions:read`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub example_users: Vec<String>,
    /// The number of sessions sampled for `names`, up to 10,000.
    pub sampled: u64,
    /// The fields found in the sampled sessions, most frequent first.
    pub names: Vec<FieldName>,
    /// `true` if the sessions contain more paths than the 200 listed in `names`.
    pub has_more_names: bool,
    /// The fields that appear to identify the user and the device.
    pub proposed: ProposedFields,
    /// The paths in `user`, `browser`, `address`, and `tag` that match nothing in the sampled sessions.
    pub unmatched: Vec<String>,
    pub keys: KeysView,
    /// The ID tokens in the sampled sessions that are not linked to any provider.
    pub unlinked_id_tokens: Vec<UnlinkedIdToken>,
}

/// A kind of ID token. Curfew never links these automatically, because a visitor could have entered
/// the token in a form.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct UnlinkedIdToken {
    pub issuer: String,
    pub client_id: String,
    /// The path to use in `id_token_fields`, or `null` if Curfew already checks this location.
    pub path: Option<String>,
    /// The command that links these tokens.
    pub command: String,
}

/// A field. A name that looks like data is shown as `*`.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct FieldName {
    pub path: String,
    /// The number of sampled sessions that contain the field.
    pub sessions: u64,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ProposedFields {
    /// The suggested paths to the user ID.
    pub user: Vec<String>,
    /// The suggested path to the browser's `User-Agent`, or `null` if none was found.
    pub browser: Option<String>,
    /// The suggested path to the browser's IP address, or `null` if none was found.
    pub address: Option<String>,
}

/// `GET /admin/v1/applications/{application}/fields`
pub(crate) async fn show(call: Call) -> HandlerResult {
    ReadConsistency::PreferStrict
        .ensure_readable(call.service())
        .await?;
    let application = call.path_param("application")?;
    call.service().require_application(&application)?;
    Ok(HttpResponse::Ok().json(build_view(&call, &application).await?))
}

/// `POST /admin/v1/applications/{application}/fields`
pub(crate) struct ChangeFields {
    application: String,
    is_dry_run: bool,
}

impl Translation for ChangeFields {
    async fn parse(call: &mut Call) -> Result<(Self, Change), Problem> {
        let mut request: FieldsRequest = call.body().await?.deserialize()?;
        let application = call.path_param("application")?;
        let is_dry_run = request.dry_run.take() == Some(true);
        let change = Change::Fields(application.clone(), request.into());
        let route = Self {
            application,
            is_dry_run,
        };
        Ok((route, change))
    }

    fn is_dry_run(&self) -> bool {
        self.is_dry_run
    }

    async fn respond(&self, call: &Call, done: Done<'_>) -> HandlerResult {
        let deadline = Deadline::after(REINDEX_TIMEOUT);
        let is_pending = || {
            let state = call.service().state();
            state.last_applied() < done.write.index
                || StoreReport::new(&state, &self.application).reading_again
        };
        while !self.is_dry_run && is_pending() && !deadline.has_passed() {
            wait::sleep(REINDEX_CHECK_INTERVAL).await;
        }
        let mut view = build_view(call, &self.application).await?;
        let dry_run = done.configured.filter(|_| self.is_dry_run);
        view.keys.moves = dry_run.map(|planned| KeyMovesView {
            to_plain: planned.conversions.to_non_session,
            logins_to_plain: planned.conversions.logins_to_non_session,
            to_sessions: planned.conversions.to_sessions,
        });
        Ok(done.respond(HttpResponse::Ok(), view))
    }
}

async fn build_view(call: &Call, application: &str) -> Result<FieldsView, Problem> {
    let survey = survey::report(call.service(), application).await?;
    let unmatched = survey::unmatched_paths(call.service(), application).await?;
    let tokens = survey::unlinked_tokens(call.service(), application).await?;
    let users = survey::sample_users(call.service(), application).await?;
    let state = call.service().state();
    let mut stored = StoreReport::new(&state, application);
    stored.warnings.extend(users.is_encrypted.then(|| {
        "the user IDs look encrypted, and none of them repeats, so revocations may find no sessions".to_owned()
    }));
    let tokens = tokens.into_iter().map(|token| UnlinkedIdToken {
        command: linking_command(&state, application, &token),
        issuer: token.issuer,
        client_id: token.client_id,
        path: token.path,
    });
    let store = state
        .application_store(application)
        .cloned()
        .unwrap_or_default();
    let fields = store.fields.clone();
    let key_groups = survey.key_patterns.into_iter().map(|group| KeyPatternView {
        pattern: group.pattern,
        keys: group.keys,
        without_lifetime: group.without_lifetime,
        with_user: group.with_user,
    });
    let keys = KeysView {
        plain: (&store.non_session_patterns).into(),
        plain_bytes: state.non_session_counts(application).bytes,
        plain_quota_bytes: state.non_session_quota(application),
        new_key_at_login: store.new_key_at_login,
        shapes: key_groups.collect(),
        has_more_shapes: survey.has_more_key_patterns,
        proposed_plain: NonSessionKeysView {
            patterns: survey.plain_patterns,
            exceptions: survey.plain_exceptions,
        },
        quarantine_ms: state.quarantine_ms(application),
        quarantines_logouts: state.configured_quarantine_ms(application) > Some(0),
        moves: None,
    };
    let names = survey.fields.into_iter().map(|field| FieldName {
        path: field.path,
        sessions: field.sessions,
    });
    Ok(FieldsView {
        user: fields.user,
        browser: fields.browser,
        address: fields.address,
        tag: fields.tag,
        default_user: call.shared.user_fields.to_vec(),
        stored,
        example_users: users.examples,
        sampled: survey.sessions,
        names: names.collect(),
        unmatched,
        unlinked_id_tokens: tokens.collect(),
        keys,
        has_more_names: survey.has_more_fields,
        proposed: ProposedFields {
            user: survey.user_fields,
            browser: survey.browser_field,
            address: survey.address_field,
        },
    })
}
