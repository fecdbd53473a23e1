//! Shows the keys and fields that the stored sessions of an application have. Sets which fields name the
//! user and the device, and which keys are no sessions.

use crate::findings::logouts::linking_command;
use crate::request::call::{Call, HandlerResult};
use crate::request::handler::{Unwritten, WriteRequest};
use crate::request::position;
use crate::routes::sessions::store_report::StoreReport;
use actix_web::HttpResponse;
use curfew_model::command::{Command, SetFields, SetKeyRules};
use curfew_model::domain::PlainKeys;
use curfew_platform::clock::wait::{self, Deadline};
use curfew_service::consistency::ReadConsistency;
use curfew_service::error::{Kind, Problem};
use curfew_service::stored::MoveCounts;
use curfew_service::write::AppliedWrite;
use curfew_values::check_path;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The most paths in one list.
const PATHS_MAX: usize = 16;
/// The most patterns in one list, and the longest one in bytes. Each command compares its key with them.
const PATTERNS_MAX: usize = 32;
const PATTERN_MAX_BYTES: usize = 128;
/// The highest quota of plain values. Every node keeps them in memory.
const QUOTA_MAX_BYTES: u64 = 16 << 30;
/// How long the response to a change waits for the leader to read the sessions again.
const WALK_WAIT_MAX: Duration = Duration::from_secs(2);
const WALK_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// A missing setting stays as it is. A list has at most 16 paths, or 32 patterns.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FieldsRequest {
    /// Where the values have the id of the user.
    pub user: Option<Vec<String>>,
    /// Where they have the `User-Agent` of the browser.
    pub browser: Option<Vec<String>>,
    /// Where they have its IP address.
    pub address: Option<Vec<String>>,
    /// The keys that are no sessions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plain: Option<PlainKeysShape>,
    /// `true`: the sessions with a user that `plain` matches are logins. They end, and leave no value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end_logins: Option<bool>,
    /// How many bytes the plain values may have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plain_quota_bytes: Option<u64>,
    /// Whether each login gets a new session id. It replaces the option of the API keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub new_key_at_login: Option<bool>,
    /// `true`: change nothing, and answer with `moves`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dry_run: Option<bool>,
}

/// A key is plain if it matches one of the patterns, and none of the exceptions. A pattern inside an
/// exception counts again. Both have the syntax of `KEYS`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PlainKeysShape {
    pub patterns: Vec<String>,
    #[serde(default)]
    pub exceptions: Vec<String>,
}

/// The keys of an application, and how Curfew treats them.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct KeysShape {
    /// The keys that are no sessions.
    pub plain: PlainKeysShape,
    /// What the plain values count for the quota.
    pub plain_bytes: u64,
    pub plain_quota_bytes: u64,
    /// Whether each login gets a new session id; `null`: the API key says that.
    pub new_key_at_login: Option<bool>,
    /// The shapes of the keys of the sampled sessions, the most frequent first.
    pub shapes: Vec<ShapeOfKeys>,
    /// `true`: there are more than the 50 shapes that `shapes` shows.
    pub has_more_shapes: bool,
    /// The sampled keys that look like no sessions.
    pub proposed_plain: PlainKeysShape,
    /// Whether the logins need `new_key_at_login`, and all have had new keys.
    pub proposes_new_key_at_login: bool,
    /// In a dry run: what the new patterns do to the stored keys.
    pub moves: Option<MovesShape>,
}

/// Keys that are alike. The pattern has `*` for each part that looks like data.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ShapeOfKeys {
    pub pattern: String,
    pub keys: u64,
    /// For how many the application has named no lifetime.
    pub without_lifetime: u64,
    /// In how many the login of a framework has a user.
    pub with_user: u64,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct MovesShape {
    /// The sessions that become plain values.
    pub to_plain: u64,
    /// Those of them with a user.
    pub logins_to_plain: u64,
    /// The plain values that become sessions.
    pub to_sessions: u64,
}

/// The fields of an application.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct FieldsShape {
    /// Where its values have the id of the user. If empty, `default_user` counts.
    pub user: Vec<String>,
    /// Where they have the `User-Agent` of the browser.
    pub browser: Vec<String>,
    /// Where they have its IP address.
    pub address: Vec<String>,
    /// `redis.user_fields` of the node that answers.
    pub default_user: Vec<String>,
    /// What Curfew sees in its sessions.
    pub stored: StoreReport,
    /// How many sessions were read for `names`, at most 10,000.
    pub sampled: u64,
    /// The fields in these sessions, the most frequent first.
    pub names: Vec<FieldName>,
    /// `true`: the sessions have more than the 200 paths that `names` shows.
    pub has_more_names: bool,
    /// The fields that look like the user and the device.
    pub proposed: ProposedFields,
    /// The paths in `user`, `browser` and `address` that find nothing in the sampled sessions.
    #[serde(default)]
    #[schemars(!default)]
    pub unmatched: Vec<String>,
    #[serde(default)]
    #[schemars(!default)]
    pub keys: KeysShape,
    /// The ID tokens in the sampled sessions that no provider links.
    #[serde(default)]
    #[schemars(!default)]
    pub unlinked_id_tokens: Vec<UnlinkedIdToken>,
}

/// A kind of ID token. A visitor may have typed it into a form, so Curfew links none by itself.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct UnlinkedIdToken {
    pub issuer: String,
    pub client_id: String,
    /// The path for `id_token_fields`; `null` if Curfew knows the place.
    pub path: Option<String>,
    /// The command that links it.
    pub command: String,
}

/// A field. A name that looks like data is shown as `*`.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct FieldName {
    pub path: String,
    /// How many of the sampled sessions have it.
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
        let keys = SetKeyRules {
            plain: plain.map(checked_patterns).transpose()?,
            ends_logins: end_logins == Some(true),
            plain_quota_bytes,
            new_key_at_login,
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
        let (application, deadline) = (&self.set.application, Deadline::after(WALK_WAIT_MAX));
        let is_at_work = || {
            let state = call.service().state();
            state.last_applied() < written.index
                || StoreReport::new(&state, application).reading_again
        };
        while !self.is_dry_run && is_at_work() && !deadline.has_passed() {
            wait::sleep(WALK_CHECK_INTERVAL).await;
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

/// The application in the address.
fn known_application(call: &Call) -> Result<String, Problem> {
    let name = call.part("application")?;
    must_know_application(call, &name).map(|()| name)
}

/// It need not be an added one: older API keys name theirs too.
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
    let (fields, counts) = (store.fields.clone(), state.stored_in(application));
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
        proposes_new_key_at_login: store.new_key_at_login.is_none()
            && counts.of_unknown_writers > 0
            && counts.with_new_key == counts.of_unknown_writers,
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
