//! Sends sessions to a node, in batches.

use super::super::error::CliError;
use crate::cli::client::http::{NodeClient, encode_segment};
use crate::cli::client::target::ListenerUrl;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use curfew_http::types::{
    ImportRequest, ImportResponse, ImportResult, ImportedPage, SessionToImport,
};
use curfew_model::domain::TokenHash;
use curfew_platform::clock::wait::{self, Deadline};
use curfew_platform::clock::{BootTime, Clock};
use std::collections::HashSet;
use std::time::Duration;

const IMPORT_PATH: &str = "/admin/v1/sessions/import";
/// How long to retry while the cluster is leaderless or overloaded.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The cluster and application to import into.
#[derive(Clone)]
pub(super) struct ImportTarget {
    pub(super) server: ListenerUrl,
    pub(super) api_key: String,
    pub(super) application: Option<String>,
    pub(super) origin: ImportSource,
}

#[derive(Clone)]
pub(super) struct ImportSource {
    /// Identifiers that an earlier run may have used for this source. This run uses the first.
    pub(super) sources: Vec<String>,
    pub(super) database: u16,
}

/// The keys imported by earlier runs.
#[derive(Default)]
pub(super) struct PreviousImports {
    /// Keys that should still exist in the source.
    pub tokens: HashSet<TokenHash>,
    pub other_source_count: u64,
}

pub(super) struct ImportItem {
    pub(super) token: TokenHash,
    pub(super) key: Vec<u8>,
    pub(super) value: Vec<u8>,
    pub(super) ttl_ms: Option<u64>,
    pub(super) read_at: BootTime,
}

impl ImportItem {
    /// Encodes the session, deducting the time spent in the queue from its TTL.
    fn to_request(&self, now: BootTime) -> SessionToImport {
        let waited_ms = now.ms_since(self.read_at);
        SessionToImport {
            key: STANDARD.encode(&self.key),
            value: STANDARD.encode(&self.value),
            ttl_ms: self
                .ttl_ms
                .map(|ttl_ms| ttl_ms.saturating_sub(waited_ms).max(1)),
        }
    }
}

/// A per-thread client for import requests.
pub(super) struct ImportSender {
    client: NodeClient,
    target: ImportTarget,
    clock: Clock,
}

impl ImportTarget {
    pub(super) fn sender(&self) -> ImportSender {
        ImportSender {
            client: NodeClient::new(self.server.clone(), self.api_key.clone()),
            target: self.clone(),
            clock: Clock::system(),
        }
    }

    /// Opens the import and learns its application. Returns the current position.
    pub(super) fn open(&mut self, start_over: bool) -> Result<String, CliError> {
        let request = ImportRequest {
            anew: start_over.then_some(true),
            ..self.request()
        };
        let response = self.sender().send(&request)?;
        self.application = response.remembered_for;
        Ok(response.position)
    }

    pub(super) fn list_imported(&self) -> Result<PreviousImports, CliError> {
        let mut merged = PreviousImports::default();
        let application = self.application.as_ref().ok_or_else(|| {
            CliError::InvalidResponse("the node did not report the application".to_owned())
        })?;
        let sender = self.sender();
        for (index, source) in self.origin.sources.iter().enumerate() {
            let imports = sender.list_imported(application, source)?;
            merged.other_source_count = match index {
                0 => imports.other_source_count,
                _ => merged
                    .other_source_count
                    .saturating_sub(imports.tokens.len() as u64),
            };
            merged.tokens.extend(imports.tokens);
            if merged.other_source_count == 0 {
                break;
            }
        }
        Ok(merged)
    }

    fn request(&self) -> ImportRequest {
        ImportRequest {
            application: self.application.clone(),
            source: self.origin.sources.first().cloned(),
            database: Some(self.origin.database),
            ..ImportRequest::default()
        }
    }

    /// Returns the current position in the cluster's log.
    pub(super) fn position(&self) -> Result<String, CliError> {
        let response = self.sender().post(None, vec![], vec![])?;
        Ok(response.position)
    }
}

impl ImportSender {
    /// Sends sessions that were read after `read_after`. Returns each session's result and a
    /// rejection reason, if any.
    pub(super) fn send_sessions(
        &self,
        read_after: &str,
        items: &[ImportItem],
    ) -> Result<(Vec<ImportResult>, Option<String>), CliError> {
        let mut results = vec![ImportResult::Retry; items.len()];
        let mut rejection_reason = None;
        let deadline = Deadline::after(RETRY_TIMEOUT);
        loop {
            let pending_indexes = |results: &[ImportResult]| -> Vec<usize> {
                let entries = results.iter().enumerate();
                entries
                    .filter(|(_, result)| **result == ImportResult::Retry)
                    .map(|(index, _)| index)
                    .collect()
            };
            let pending = pending_indexes(&results);
            let now = self.clock.boot();
            let sessions = pending
                .iter()
                .map(|index| items[*index].to_request(now))
                .collect();
            let response = self.post(Some(read_after), sessions, vec![])?;
            // Rejected sessions are not resent, so later responses omit their reason.
            if response.sessions.contains(&ImportResult::Refused) {
                rejection_reason = rejection_reason.or(response.error);
            }
            for (index, result) in pending.iter().zip(response.sessions) {
                results[*index] = result;
            }
            if pending_indexes(&results).is_empty() {
                return Ok((results, rejection_reason));
            }
            if deadline.has_passed() {
                return Err(CliError::Failed(
                    "the cluster is not accepting more sessions: check `curfew cluster status`, \
                     then run the command again to continue"
                        .to_owned(),
                ));
            }
            wait::sleep_thread(RETRY_DELAY);
        }
    }

    /// Reports keys deleted from Redis and returns the number of sessions revoked.
    pub(super) fn send_deletions(&self, keys: &[TokenHash]) -> Result<u64, CliError> {
        let keys = keys.iter().map(|key| STANDARD.encode(key.0)).collect();
        Ok(self.post(None, vec![], keys)?.removed)
    }

    fn list_imported(&self, application: &str, source: &str) -> Result<PreviousImports, CliError> {
        let application = encode_segment(application);
        let source = encode_segment(source);
        let base_path = format!("/admin/v1/applications/{application}/imported?source={source}");
        let mut path = base_path.clone();
        let mut imports = PreviousImports::default();
        loop {
            let page: ImportedPage = with_retries(|| self.client.get(&path)?.parse())?;
            for key in page.keys {
                let hash = STANDARD
                    .decode(key)
                    .ok()
                    .and_then(|bytes| bytes.try_into().ok());
                let invalid =
                    || CliError::InvalidResponse("a key is not a SHA-256 hash".to_owned());
                imports.tokens.insert(TokenHash(hash.ok_or_else(invalid)?));
            }
            imports.other_source_count += page.of_other_sources;
            match page.next_cursor {
                Some(cursor) => path = format!("{base_path}&cursor={}", encode_segment(&cursor)),
                None => return Ok(imports),
            }
        }
    }

    fn post(
        &self,
        read_after: Option<&str>,
        sessions: Vec<SessionToImport>,
        removed: Vec<String>,
    ) -> Result<ImportResponse, CliError> {
        self.send(&ImportRequest {
            read_after: read_after.map(str::to_owned),
            sessions,
            removed,
            ..self.target.request()
        })
    }

    fn send(&self, request: &ImportRequest) -> Result<ImportResponse, CliError> {
        with_retries(|| self.client.post(IMPORT_PATH, request)?.parse())
    }
}

/// Retries transient failures, which is safe because import requests are idempotent.
fn with_retries<T>(send: impl Fn() -> Result<T, CliError>) -> Result<T, CliError> {
    let deadline = Deadline::after(RETRY_TIMEOUT);
    loop {
        match send() {
            Err(error) if is_temporary(&error) && !deadline.has_passed() => {
                wait::sleep_thread(RETRY_DELAY)
            }
            result => return result,
        }
    }
}

fn is_temporary(error: &CliError) -> bool {
    matches!(error, CliError::Failed(_))
        || error.problem().is_some_and(|problem| problem.status == 503)
}
