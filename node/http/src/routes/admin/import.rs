//! `POST /admin/v1/sessions/import` imports sessions from another store, such as those that
//! `curfew import` reads from Redis.

use crate::request::call::{Call, HandlerResult};
use crate::request::handler::{EarlyReturn, WriteRequest};
use crate::request::position;
use actix_web::HttpResponse;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use curfew_model::domain::{LogIndex, Position, TokenHash};
use curfew_service::error::{Kind, Problem};
use curfew_service::write::AppliedWrite;
use curfew_stored::{ImportOutcome, ImportRun, ImportedValue, StoredSessions};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Maximum number of sessions per request.
const SESSIONS_MAX: usize = 1_000;

/// The session service imports this many sessions at a time.
const CONCURRENT_WRITES_MAX: usize = 256;

/// Maximum number of applications listed in an error message.
const LISTED_APPLICATIONS_MAX: usize = 10;

/// Sessions to import from another store.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ImportRequest {
    /// The application that the sessions will belong to, which must have an API key. Defaults to
    /// the application of the caller's API key. The root key has no application.
    pub application: Option<String>,
    /// The position from an earlier response. The node skips the sessions of users who were revoked
    /// after this position.
    pub read_after: Option<String>,
    /// A name for the source store. Send it so that logouts are tracked across runs. A later run
    /// uses `GET /admin/v1/applications/{application}/imported` to detect logouts in the source
    /// store.
    pub source: Option<String>,
    /// The Redis database to import into. The default is 0.
    pub database: Option<u16>,
    /// If `true`, logouts since an earlier import are ignored.
    pub anew: Option<bool>,
    /// Up to 1,000 sessions. The entire request is limited to 4 MiB.
    #[serde(default)]
    pub sessions: Vec<SessionToImport>,
    /// The Base64-encoded SHA-256 hashes of up to 1,000 keys that were deleted from the source
    /// store. Their sessions are revoked. A session that was imported without `source` is kept if
    /// it has since changed in Curfew.
    #[serde(default)]
    pub removed: Vec<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SessionToImport {
    /// The key, encoded in Base64.
    pub key: String,
    /// The value, encoded in Base64.
    pub value: String,
    /// If omitted, the policy determines the TTL.
    pub ttl_ms: Option<u64>,
}

/// The result of an import.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ImportAnswer")]
pub struct ImportResponse {
    /// The result for each session in the request.
    pub sessions: Vec<ImportResult>,
    pub removed: u64,
    /// Why a session was not imported.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The application whose logouts the cluster is tracking. Included only if the request has
    /// `source`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remembered_for: Option<String>,
    pub position: String,
}

/// The result of importing a session.
///
/// `stored`, `unchanged`: the session is in Curfew.
///
/// `ended_here`, `changed_here`: a session with this key has ended in Curfew, or the application
/// has changed it in Curfew. It is left unchanged.
///
/// `revoked`: the user's sessions were revoked after `read_after`. With `source`, this applies to
/// every revocation since the first request.
///
/// `retry`: the cluster had no leader or was overloaded.
///
/// `refused`: a policy limit was reached, or the key belongs to another application. `error`
/// contains the reason.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ImportResult {
    Stored,
    Unchanged,
    EndedHere,
    ChangedHere,
    Revoked,
    Retry,
    // Also covers results that a later release may add.
    #[serde(other)]
    Refused,
}

/// `POST /admin/v1/sessions/import`
pub(crate) struct ImportSessions {
    run: ImportRun,
    sessions: Vec<ImportedValue>,
    removed: Vec<TokenHash>,
    results: Vec<ImportResult>,
    revoked_count: u64,
    error: Option<Problem>,
}

impl WriteRequest for ImportSessions {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        let request: ImportRequest = call.json().await?;
        let count = request.sessions.len().max(request.removed.len());
        if count > SESSIONS_MAX {
            return Err(Problem::invalid_field(format!(
                "sessions and removed can each have at most {SESSIONS_MAX} items"
            )));
        }
        call.charge_writes(count.min(CONCURRENT_WRITES_MAX)).await?;
        let sessions = request.sessions.into_iter().map(|session| {
            Ok::<_, Problem>(ImportedValue {
                key: decode_base64_field("key", &session.key)?,
                value: decode_base64_field("value", &session.value)?,
                ttl_ms: session.ttl_ms,
            })
        });
        let removed = request.removed.iter().map(|hash| {
            let hash = decode_base64_field("removed", hash)?.try_into();
            hash.map(TokenHash).map_err(|_| {
                Problem::invalid_field("removed must contain Base64-encoded SHA-256 hashes of keys")
            })
        });
        Ok(Self {
            run: ImportRun {
                application: resolve_application(call, request.application)?,
                read_after: parse_read_after(call, request.read_after.as_deref())?,
                source: request.source,
                database: request.database.unwrap_or(0),
                start_over: request.anew.unwrap_or(false),
            },
            sessions: sessions.collect::<Result<_, _>>()?,
            removed: removed.collect::<Result<_, _>>()?,
            results: Vec::new(),
            revoked_count: 0,
            error: None,
        })
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        let import = StoredSessions::new(call.service(), &call.shared.store, None).import_batch(
            &self.run,
            &self.sessions,
            &self.removed,
        );
        let (results, revoked_count) = import.await.map_err(|problem| match problem.kind() {
            // The API key has the right scope, but the request refers to another application's
            // session.
            Kind::InsufficientScope => Problem::invalid_field(problem.detail()),
            _ => problem,
        })?;
        self.revoked_count = revoked_count;
        // A rejection takes precedence over a temporary failure.
        self.error = results
            .iter()
            .filter_map(|result| result.clone().err())
            .min_by_key(|error| ImportResult::from(Err(error.clone())) == ImportResult::Retry);
        self.results = results.into_iter().map(ImportResult::from).collect();
        Ok(AppliedWrite::at_index(call.shared.cluster.last_applied()))
    }

    async fn respond(&self, call: &Call, write: AppliedWrite) -> HandlerResult {
        let application = &self.run.application;
        let is_tracking_logouts =
            self.run.source.is_some() && call.service().state().has_open_import(application);
        Ok(HttpResponse::Ok().json(ImportResponse {
            remembered_for: is_tracking_logouts.then(|| application.clone()),
            sessions: self.results.clone(),
            removed: self.revoked_count,
            error: self.error.as_ref().map(|error| error.detail().to_owned()),
            position: position::from_index(&call.shared, write.index)?.to_string(),
        }))
    }
}

/// Imported sessions that no application has changed in Curfew.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ImportedPage {
    /// The Base64-encoded SHA-256 hashes of the keys that should still exist in the source.
    pub keys: Vec<String>,
    /// The number of sessions on this page that came from another source.
    pub of_other_sources: u64,
    /// Send this value as `cursor` until it is `null`. Pages before the last one may be empty.
    pub next_cursor: Option<String>,
}

/// `GET /admin/v1/applications/{application}/imported`
pub(crate) async fn list_imported(call: Call) -> HandlerResult {
    let application = call.path_param("application")?;
    let source = call.query.get("source");
    let source = source.ok_or_else(|| {
        Problem::invalid_field("source must be the name of the old store, as given in the import")
    })?;
    let cursor = call.query.get("cursor").map_or(Ok(0), str::parse);
    let cursor = cursor.map_err(|_| {
        Problem::invalid_field("cursor must be the next_cursor value from the previous page")
    })?;
    let page = StoredSessions::new(call.service(), &call.shared.store, None)
        .imported_keys(&application, source, cursor)
        .await?;
    Ok(HttpResponse::Ok().json(ImportedPage {
        keys: page
            .tokens
            .iter()
            .map(|hash| STANDARD.encode(hash.0))
            .collect(),
        of_other_sources: page.other_source_count,
        next_cursor: page.next.map(|next| next.to_string()),
    }))
}

impl From<Result<ImportOutcome, Problem>> for ImportResult {
    fn from(result: Result<ImportOutcome, Problem>) -> Self {
        match result {
            Ok(ImportOutcome::Stored) => Self::Stored,
            Ok(ImportOutcome::Unchanged) => Self::Unchanged,
            Ok(ImportOutcome::Ended) => Self::EndedHere,
            Ok(ImportOutcome::Changed) => Self::ChangedHere,
            Ok(ImportOutcome::Revoked) => Self::Revoked,
            Err(error) if error.kind().status() >= 503 && !error.is_storage_full() => Self::Retry,
            Err(_) => Self::Refused,
        }
    }
}

/// Returns the application that will own the sessions. It must have an API key, so that a typo
/// can't leave the imported sessions inaccessible.
fn resolve_application(call: &Call, requested: Option<String>) -> Result<String, Problem> {
    let state = call.shared.cluster.view().read();
    let keys = state.api_keys_after(None, usize::MAX);
    let applications: BTreeSet<&str> = keys.iter().map(|key| key.application.as_str()).collect();
    let name = requested.or_else(|| {
        let has_application = !call.caller.is_root();
        has_application.then(|| call.caller.application().to_owned())
    });
    let hint = if applications.is_empty() {
        "create an API key for it first".to_owned()
    } else {
        let applications: Vec<_> = applications
            .iter()
            .take(LISTED_APPLICATIONS_MAX)
            .copied()
            .collect();
        format!("applications with an API key: {}", applications.join(", "))
    };
    match name {
        Some(name) if applications.contains(name.as_str()) => Ok(name),
        Some(name) => Err(Problem::invalid_field(format!(
            "application {name:?} has no API key; {hint}"
        ))),
        None => Err(Problem::invalid_field(format!(
            "application is required and specifies which application the sessions belong to; {hint}"
        ))),
    }
}

fn parse_read_after(call: &Call, position: Option<&str>) -> Result<Option<LogIndex>, Problem> {
    let Some(text) = position else {
        return Ok(None);
    };
    let position: Position = text
        .parse()
        .map_err(|error| Problem::invalid_field(format!("read_after: {error}")))?;
    if Some(position.cluster) == call.shared.cluster.cluster_id() {
        Ok(Some(position.index))
    } else {
        Err(Problem::invalid_field(
            "read_after is a position from another cluster",
        ))
    }
}

fn decode_base64_field(field: &str, text: &str) -> Result<Vec<u8>, Problem> {
    STANDARD
        .decode(text)
        .map_err(|_| Problem::invalid_field(format!("{field} must be Base64 with padding")))
}
