//! Reports the keys and fields in an application's stored sessions. Also configures which fields
//! identify the user and the device, and which keys are non-session keys.

use crate::request::call::{Call, HandlerResult};
use crate::request::handler::{Unwritten, WriteRequest};
use crate::request::position;
use crate::routes::sessions::store_report::StoreReport;
use actix_web::HttpResponse;
use curfew_findings::application::LogoutEvidence;
use curfew_findings::logouts::linking_command;
use curfew_model::codec::QUARANTINE_LEVEL;
use curfew_model::command::{Command, SetFields, SetKeyRules};
use curfew_model::domain::{PlainKeys, SUGGESTED_QUARANTINE_MS, has_condition};
use curfew_platform::clock::wait::{self, Deadline};
use curfew_service::consistency::ReadConsistency;
use curfew_service::error::{Kind, Problem};
use curfew_service::stored::MoveCounts;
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
const REINDEX_WAIT_MAX: Duration = Duration::from_secs(2);
const REINDEX_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Omitted settings are left unchanged. Each list can contain up to 16 paths or 32 patterns.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FieldsRequest {
    /// The paths to the user ID in a session value.
    pub user: Option<Vec<String>>,
    /// The paths to the browser's `User-Agent`.
    pub browser: Option<Vec<String>>,
    /// The paths to the browser's IP address.
    pub address: Option<Vec<String>>,
    /// The non-session keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plain: Option<PlainKeysShape>,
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
    /// that key again. The default is 0, which turns the quarantine off.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = QUARANTINE_MAX_MS))]
    pub quarantine_ms: Option<u64>,
    /// If `true`, nothing is changed, and the response includes `moves`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dry_run: Option<bool>,
}

/// A key is a non-session key if it matches one of the patterns and none of the exceptions. A
/// pattern that falls within an exception overrides that exception. Both use the syntax of `KEYS`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PlainKeysShape {
    pub patterns: Vec<String>,
    #[serde(default)]
    pub exceptions: Vec<String>,
}

/// An application's keys and how Curfew treats them.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct KeysShape {
    /// The non-session keys.
    pub plain: PlainKeysShape,
    /// The number of bytes that the non-session keys count toward the quota.
    pub plain_bytes: u64,
    pub plain_quota_bytes: u64,
    /// Whether each login gets a new session ID. If `null`, the API key's option applies.
    pub new_key_at_login: Option<bool>,
    /// The key patterns of the sampled sessions, most frequent first.
    pub shapes: Vec<ShapeOfKeys>,
    /// `true` if there are more patterns than the 50 listed in `shapes`.
    pub has_more_shapes: bool,
    /// Patterns for the sampled keys that don't appear to be sessions.
    pub proposed_plain: PlainKeysShape,
    /// Whether the logins need `new_key_at_login` and have all used new keys so far.
    pub proposes_new_key_at_login: bool,
    /// How long the key of an ended login is quarantined, or 0 if it isn't.
    #[serde(default)]
    #[schemars(!default)]
    pub quarantine_ms: u64,
    /// The suggested quarantine, if the application needs one and has none.
    pub proposed_quarantine_ms: Option<u64>,
    /// In a dry run, how the new patterns would affect the stored keys.
    pub moves: Option<MovesShape>,
}

/// A group of similar keys. In the pattern, `*` replaces each segment that looks like data.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ShapeOfKeys {
    pub pattern: String,
    pub keys: u64,
    /// The number of these keys for which the application has not set a TTL.
    pub without_lifetime: u64,
    /// The number of these keys that contain a framework's login with a user.
    pub with_user: u64,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct MovesShape {
    /// The number of sessions that become non-session keys.
    pub to_plain: u64,
    /// The number of those sessions that have a user.
    pub logins_to_plain: u64,
    /// The number of non-session keys that become sessions.
    pub to_sessions: u64,
}

/// The fields of an application.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct FieldsShape {
    /// The paths to the user ID in a session value. If empty, `default_user` applies.
    pub user: Vec<String>,
    /// The paths to the browser's `User-Agent`.
    pub browser: Vec<String>,
    /// The paths to the browser's IP address.
    pub address: Vec<String>,
    /// The `redis.user_fields` setting of the responding node.
    pub default_user: Vec<String>,
    /// A report on the application's stored sessions.
    pub stored: StoreReport,
    /// The number of sessions sampled for `names`, up to 10,000.
    pub sampled: u64,
    /// The fields found in the sampled sessions, most frequent first.
    pub names: Vec<FieldName>,
    /// `true` if the sessions contain more paths than the 200 listed in `names`.
    pub has_more_names: bool,
    /// The fields that appear to identify the user and the device.
    pub proposed: ProposedFields,
    /// The paths in `user`, `browser`, and `address` that match nothing in the sampled sessions.
    #[serde(default)]
    #[schemars(!default)]
    pub unmatched: Vec<String>,
    #[serde(default)]
    #[schemars(!default)]
    pub keys: KeysShape,
    /// The ID tokens in the sampled sessions that are not linked to any provider.
    #[serde(default)]
    #[schemars(!default)]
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
    pub user: Vec<String>,
    pub browser: Option<String>,
    pub address: Option<String>,
}

/// `GET /admin/v1/applications/{application}/fields`
pub(crate) async fn show(call: Call) -> HandlerResult {
    ReadConsistency::PreferStrict.ready(call.service()).await?;
    let application = known_application(&call)?;
    Ok(HttpResponse::Ok().json(shape(&call, &application).await?))
}

/// `POST /admin/v1/applications/{application}/fields`
pub(crate) struct ChangeFields {
    set: SetFields,
    is_dry_run: bool,
    moves: MoveCounts,
}

impl WriteRequest for ChangeFields {
    async fn read(call: &mut Call) -> Result<Self, Problem> {
        let FieldsRequest {
            user,
            browser,
            address,
            plain,
            end_logins,
            plain_quota_bytes,
            new_key_at_login,
            quarantine_ms,
            dry_run,
        } = call.body().await?.read()?;
        for (member, paths) in [
            ("user", &user),
            ("browser", &browser),
            ("address", &address),
        ] {
            check_paths(member, paths.as_deref().unwrap_or_default())?;
        }
        let application = call.part("application")?;
        call.selects(Some(format!("application {application}")), None);
        if plain_quota_bytes.is_some_and(|it| it > QUOTA_MAX_BYTES) {
            return Err(Problem::field(format!(
                "plain_quota_bytes must be at most {QUOTA_MAX_BYTES}"
            )));
        }
        if quarantine_ms > Some(QUARANTINE_MAX_MS) {
            return Err(Problem::field(format!(
                "quarantine_ms must be at most {QUARANTINE_MAX_MS}, which is 10 minutes"
            )));
        }
        let keys = SetKeyRules {
            plain: plain.map(checked_patterns).transpose()?,
            ends_logins: end_logins == Some(true),
            plain_quota_bytes,
            new_key_at_login,
            quarantine_ms,
        };
        Ok(Self {
            set: SetFields {
                application,
                user,
                browser,
                address,
                keys,
            },
            is_dry_run: dry_run == Some(true),
            moves: MoveCounts::default(),
        })
    }

    async fn act(&mut self, call: &Call) -> Result<AppliedWrite, Unwritten> {
        let service = call.service();
        service.catch_up().await?;
        let (application, keys) = (known_application(call)?, &self.set.keys);
        if keys.quarantine_ms.is_some() {
            service
                .need_level(QUARANTINE_LEVEL, "quarantine_ms")
                .await?;
        }
        // Earlier releases don't support conditions and would fail to find the user.
        if self.set.user.as_deref().is_some_and(has_condition) {
            service
                .need_level(QUARANTINE_LEVEL, "a path with a condition")
                .await?;
        }
        if let Some(plain) = keys.plain.clone() {
            self.moves = service.count_moves(&application, plain).await?;
        }
        let quota =
            (keys.plain_quota_bytes).unwrap_or_else(|| service.state().plain_quota(&application));
        if self.moves.to_plain > 0 && self.moves.plain_bytes > quota {
            return Err(Problem::new(Kind::Conflict, format!(
                "the non-session keys would use {} bytes, which exceeds their quota of {quota}; raise the quota with --quota-mib, or narrow the patterns",
                self.moves.plain_bytes
            )).into());
        }
        if self.is_dry_run {
            return Ok(AppliedWrite::at(call.shared.cluster.applied()));
        }
        Ok(service
            .write(Command::SetFields(self.set.clone()), None)
            .await?)
    }

    async fn answer(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        let (application, deadline) = (&self.set.application, Deadline::after(REINDEX_WAIT_MAX));
        let is_at_work = || {
            let state = call.service().state();
            state.last_applied() < written.index
                || StoreReport::new(&state, application).reading_again
        };
        while !self.is_dry_run && is_at_work() && !deadline.has_passed() {
            wait::sleep(REINDEX_CHECK_INTERVAL).await;
        }
        let mut shape = shape(call, application).await?;
        shape.keys.moves = self.is_dry_run.then_some(MovesShape {
            to_plain: self.moves.to_plain,
            logins_to_plain: self.moves.logins_to_plain,
            to_sessions: self.moves.to_sessions,
        });
        let mut response = HttpResponse::Ok().json(shape);
        position::put(&mut response, position::at(&call.shared, written.index)?);
        Ok(response)
    }
}

fn checked_patterns(
    PlainKeysShape {
        patterns,
        exceptions,
    }: PlainKeysShape,
) -> Result<PlainKeys, Problem> {
    let is_wrong = |it: &String| {
        it.is_empty()
            || it.len() > PATTERN_MAX_BYTES
            || it.trim() != it
            || it.contains(char::is_control)
    };
    if patterns.len().max(exceptions.len()) > PATTERNS_MAX {
        Err(Problem::field(format!(
            "plain can have at most {PATTERNS_MAX} patterns and the same number of exceptions"
        )))
    } else if patterns.iter().chain(&exceptions).any(is_wrong) {
        Err(Problem::field(format!(
            "a pattern must be 1 to {PATTERN_MAX_BYTES} bytes, without control characters or leading or trailing spaces"
        )))
    } else if exceptions.is_empty() && patterns.iter().any(|it| it.bytes().all(|it| it == b'*')) {
        Err(Problem::field(
            "the pattern * leaves no keys for sessions; add the session keys as an exception",
        ))
    } else {
        Ok(PlainKeys {
            patterns,
            exceptions,
        })
    }
}

pub(super) fn check_paths(member: &str, paths: &[String]) -> Result<(), Problem> {
    if paths.len() > PATHS_MAX {
        return Err(Problem::field(format!(
            "{member} can have at most {PATHS_MAX} paths"
        )));
    }
    let check = |path: &String| {
        check_path(path).map_err(|error| Problem::field(format!("{member}: {error}")))
    };
    paths.iter().try_for_each(check)
}

/// Returns the application named in the path, which must exist.
fn known_application(call: &Call) -> Result<String, Problem> {
    let name = call.part("application")?;
    must_know_application(call, &name).map(|()| name)
}

/// Checks that the application is registered, has stored keys, or is named by an API key.
pub(super) fn must_know_application(call: &Call, name: &str) -> Result<(), Problem> {
    let state = call.service().state();
    let has_key = || {
        state
            .api_keys_after(None, usize::MAX)
            .iter()
            .any(|key| key.application == name)
    };
    let has_keys =
        state.stored_counts().contains_key(name) || state.plain_counts().contains_key(name);
    if has_keys || state.application(name).is_some() || has_key() {
        return Ok(());
    }
    let detail = "no application has this name; run `curfew api-keys list` to see the applications that have an API key";
    Err(Problem::new(Kind::UnknownApplication, detail))
}

async fn shape(call: &Call, application: &str) -> Result<FieldsShape, Problem> {
    let surveyed = call.service().survey(application).await?;
    let unmatched = call.service().unmatched_paths(application).await?;
    let tokens = call.service().unlinked_tokens(application).await?;
    let state = call.service().state();
    let tokens = tokens.into_iter().map(|it| UnlinkedIdToken {
        command: linking_command(&state, application, &it),
        issuer: it.issuer,
        client_id: it.client_id,
        path: it.path,
    });
    let store = state.store_of(application).cloned().unwrap_or_default();
    let (fields, evidence) = (
        store.fields.clone(),
        LogoutEvidence::new(&state, application),
    );
    let shapes = surveyed.shapes.into_iter().map(|it| ShapeOfKeys {
        pattern: it.pattern,
        keys: it.keys,
        without_lifetime: it.without_lifetime,
        with_user: it.with_user,
    });
    let keys = KeysShape {
        plain: PlainKeysShape {
            patterns: store.plain.patterns.clone(),
            exceptions: store.plain.exceptions.clone(),
        },
        plain_bytes: state.plain_in(application).bytes,
        plain_quota_bytes: state.plain_quota(application),
        new_key_at_login: store.new_key_at_login,
        shapes: shapes.collect(),
        has_more_shapes: surveyed.has_more_shapes,
        proposed_plain: PlainKeysShape {
            patterns: surveyed.plain_patterns,
            exceptions: surveyed.plain_exceptions,
        },
        proposes_new_key_at_login: evidence.suggests_new_key_at_login(),
        quarantine_ms: store.quarantine_ms,
        proposed_quarantine_ms: evidence
            .needs_quarantine()
            .then_some(SUGGESTED_QUARANTINE_MS),
        moves: None,
    };
    let names = surveyed.fields.into_iter().map(|field| FieldName {
        path: field.path,
        sessions: field.sessions,
    });
    Ok(FieldsShape {
        user: fields.user,
        browser: fields.browser,
        address: fields.address,
        default_user: call.shared.user_fields.to_vec(),
        stored: StoreReport::new(&state, application),
        sampled: surveyed.sessions,
        names: names.collect(),
        unmatched,
        unlinked_id_tokens: tokens.collect(),
        keys,
        has_more_names: surveyed.has_more_fields,
        proposed: ProposedFields {
            user: surveyed.user_fields,
            browser: surveyed.browser_field,
            address: surveyed.address_field,
        },
    })
}
