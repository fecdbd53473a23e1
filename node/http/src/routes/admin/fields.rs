//! Reports the keys and fields in an application's stored sessions. Also configures which fields
//! identify the user and the device, and which keys are non-session keys.

use crate::request::call::{Call, HandlerResult};
use crate::request::handler::{EarlyReturn, WriteRequest};
use crate::request::position;
use crate::routes::sessions::store_report::StoreReport;
use actix_web::HttpResponse;
use curfew_findings::logouts::linking_command;
use curfew_model::command::{SetFields, SetKeyRules};
use curfew_model::domain::{NonSessionPatterns, check_name};
use curfew_platform::clock::wait::{self, Deadline};
use curfew_service::consistency::ReadConsistency;
use curfew_service::error::{Kind, Problem};
use curfew_service::stored::ConversionCounts;
use curfew_service::write::AppliedWrite;
use curfew_values::check_path;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Maximum number of paths per list.
const PATHS_MAX: usize = 16;
/// Patterns are limited in number and size, because every command matches its key against them.
const PATTERNS_MAX: usize = 32;
const PATTERN_MAX_BYTES: usize = 128;
/// Maximum quota for non-session keys, which every node holds in memory.
const QUOTA_MAX_BYTES: u64 = 16 << 30;
/// Must be much shorter than the lifetime of a tombstone.
const QUARANTINE_MAX_MS: u64 = 600_000;
/// How long an update waits for the leader to reindex before responding.
const REINDEX_TIMEOUT: Duration = Duration::from_secs(2);
const REINDEX_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Omitted settings are left unchanged. Each list can contain up to 16 paths or 32 patterns.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FieldsRequest {
    /// The paths to the user ID in a session value.
    pub user: Option<Vec<String>>,
    /// The paths to the browser's `User-Agent`.
    pub browser: Option<Vec<String>>,
    /// The paths to the browser's IP address.
    pub address: Option<Vec<String>>,
    /// Entries of the form `NAME=PATH`, each of which gives a login the tag `NAME:VALUE`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tag: Option<Vec<String>>,
    /// The non-session keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plain: Option<NonSessionKeysView>,
    /// If `true`, sessions that have a user and match `plain` are treated as logins: they are
    /// revoked, and their values are deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end_logins: Option<bool>,
    /// The maximum total size of the non-session keys, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plain_quota_bytes: Option<u64>,
    /// Whether each login gets a new session ID. Overrides the option on the API keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub new_key_at_login: Option<bool>,
    /// For this long after a login ends, reading its key does not allow the same user to log in under
    /// that key again. The default is 2000.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = QUARANTINE_MAX_MS))]
    pub quarantine_ms: Option<u64>,
    /// If `true`, the application's stored sessions contain no logins. Curfew then guesses no users,
    /// and a revocation succeeds although Curfew has found none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub no_logins: Option<bool>,
    /// If `true`, nothing is changed, and the response includes `moves`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dry_run: Option<bool>,
}

/// A key is a non-session key if it matches one of the patterns and none of the exceptions. A
/// pattern that falls within an exception overrides that exception. Both use the syntax of `KEYS`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "PlainKeysShape")]
pub struct NonSessionKeysView {
    /// The patterns that match non-session keys.
    pub patterns: Vec<String>,
    /// The patterns of keys that are sessions even if they match `patterns` or have no TTL.
    #[serde(default)]
    pub exceptions: Vec<String>,
}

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
    /// How long the key of an ended login is quarantined, or 0 if it isn't.
    pub quarantine_ms: u64,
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
    let application = application_from_path(&call)?;
    Ok(HttpResponse::Ok().json(build_view(&call, &application).await?))
}

/// `POST /admin/v1/applications/{application}/fields`
pub(crate) struct ChangeFields {
    pub(super) command: SetFields,
    is_dry_run: bool,
    moves: ConversionCounts,
}

impl ChangeFields {
    pub(super) fn new(application: String, request: FieldsRequest) -> Result<Self, Problem> {
        let FieldsRequest {
            user,
            browser,
            address,
            tag,
            plain,
            end_logins,
            plain_quota_bytes,
            new_key_at_login,
            quarantine_ms,
            no_logins,
            dry_run,
        } = request;
        for (field, paths) in [
            ("user", &user),
            ("browser", &browser),
            ("address", &address),
        ] {
            check_paths(field, paths.as_deref().unwrap_or_default())?;
        }
        check_paths("tag", &tag_paths(tag.as_deref().unwrap_or_default())?)?;
        if plain_quota_bytes.is_some_and(|quota| quota > QUOTA_MAX_BYTES) {
            return Err(Problem::invalid_field(format!(
                "plain_quota_bytes must be at most {QUOTA_MAX_BYTES}"
            )));
        }
        if quarantine_ms > Some(QUARANTINE_MAX_MS) {
            return Err(Problem::invalid_field(format!(
                "quarantine_ms must be at most {QUARANTINE_MAX_MS}, which is 10 minutes"
            )));
        }
        let keys = SetKeyRules {
            non_session: plain.map(validate_patterns).transpose()?,
            revoke_logins: end_logins == Some(true),
            plain_quota_bytes,
            new_key_at_login,
            quarantine_ms,
            resets_new_key_at_login: false,
            has_no_logins: no_logins,
            tag_fields: tag,
        };
        Ok(Self {
            command: SetFields {
                application,
                user,
                browser,
                address,
                keys,
            },
            is_dry_run: dry_run == Some(true),
            moves: ConversionCounts::default(),
        })
    }

    /// Checks the change against the format level and the stored keys.
    pub(super) async fn check(&mut self, call: &Call) -> Result<(), Problem> {
        let service = call.service();
        let application = &self.command.application;
        let keys = &self.command.keys;
        if let Some(patterns) = keys.non_session.clone() {
            self.moves = service.count_conversions(application, patterns).await?;
        }
        let quota = (keys.plain_quota_bytes)
            .unwrap_or_else(|| service.state().non_session_quota(application));
        if self.moves.to_non_session > 0 && self.moves.non_session_bytes > quota {
            return Err(Problem::new(
                Kind::Conflict,
                format!(
                    "the non-session keys would use {} bytes, which exceeds their quota of {quota}; raise the quota with --quota-mib, or narrow the patterns",
                    self.moves.non_session_bytes
                ),
            ));
        }
        Ok(())
    }
}

impl WriteRequest for ChangeFields {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        let request = call.body().await?.deserialize()?;
        let application = call.path_param("application")?;
        call.set_audit_target(Some(format!("application {application}")), None);
        Self::new(application, request)
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        let service = call.service();
        service.catch_up().await?;
        application_from_path(call)?;
        self.check(call).await?;
        if self.is_dry_run {
            return Ok(AppliedWrite::at_index(call.shared.cluster.last_applied()));
        }
        Ok(service.set_fields(self.command.clone()).await?)
    }

    async fn respond(&self, call: &Call, write: AppliedWrite) -> HandlerResult {
        let application = &self.command.application;
        let deadline = Deadline::after(REINDEX_TIMEOUT);
        let is_pending = || {
            let state = call.service().state();
            state.last_applied() < write.index
                || StoreReport::new(&state, application).reading_again
        };
        while !self.is_dry_run && is_pending() && !deadline.has_passed() {
            wait::sleep(REINDEX_CHECK_INTERVAL).await;
        }
        let mut view = build_view(call, application).await?;
        view.keys.moves = self.is_dry_run.then_some(KeyMovesView {
            to_plain: self.moves.to_non_session,
            logins_to_plain: self.moves.logins_to_non_session,
            to_sessions: self.moves.to_sessions,
        });
        let mut response = HttpResponse::Ok().json(view);
        position::set_header(
            &mut response,
            position::from_index(&call.shared, write.index)?,
        );
        Ok(response)
    }
}

fn validate_patterns(
    NonSessionKeysView {
        patterns,
        exceptions,
    }: NonSessionKeysView,
) -> Result<NonSessionPatterns, Problem> {
    let is_invalid = |pattern: &String| {
        pattern.is_empty()
            || pattern.len() > PATTERN_MAX_BYTES
            || pattern.trim() != pattern
            || pattern.contains(char::is_control)
    };
    if patterns.len().max(exceptions.len()) > PATTERNS_MAX {
        Err(Problem::invalid_field(format!(
            "plain can have at most {PATTERNS_MAX} patterns and the same number of exceptions"
        )))
    } else if patterns.iter().chain(&exceptions).any(is_invalid) {
        Err(Problem::invalid_field(format!(
            "a pattern must be 1 to {PATTERN_MAX_BYTES} bytes, without control characters or leading or trailing spaces"
        )))
    } else if exceptions.is_empty()
        && patterns
            .iter()
            .any(|pattern| pattern.bytes().all(|byte| byte == b'*'))
    {
        Err(Problem::invalid_field(
            "the pattern * leaves no keys for sessions; add the session keys as an exception",
        ))
    } else {
        Ok(NonSessionPatterns {
            patterns,
            exceptions,
        })
    }
}

fn tag_paths(fields: &[String]) -> Result<Vec<String>, Problem> {
    let path = |field: &String| match field.split_once('=') {
        Some((name, path)) if check_name("tag", name).is_ok() => Ok(path.to_owned()),
        _ => Err(Problem::invalid_field(
            "tag: each entry must have the form NAME=PATH, such as org=passport.user.orgId",
        )),
    };
    fields.iter().map(path).collect()
}

pub(super) fn check_paths(field: &str, paths: &[String]) -> Result<(), Problem> {
    if paths.len() > PATHS_MAX {
        return Err(Problem::invalid_field(format!(
            "{field} can have at most {PATHS_MAX} paths"
        )));
    }
    let check = |path: &String| {
        check_path(path).map_err(|error| Problem::invalid_field(format!("{field}: {error}")))
    };
    paths.iter().try_for_each(check)
}

/// Returns the application named in the path, which must exist.
fn application_from_path(call: &Call) -> Result<String, Problem> {
    let name = call.path_param("application")?;
    call.service().require_application(&name).map(|()| name)
}

async fn build_view(call: &Call, application: &str) -> Result<FieldsView, Problem> {
    let survey = call.service().survey(application).await?;
    let unmatched = call.service().unmatched_paths(application).await?;
    let tokens = call.service().unlinked_tokens(application).await?;
    let users = call.service().sample_users(application).await?;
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
        plain: NonSessionKeysView {
            patterns: store.non_session_patterns.patterns.clone(),
            exceptions: store.non_session_patterns.exceptions.clone(),
        },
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
