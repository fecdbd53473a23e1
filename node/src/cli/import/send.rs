//! Sends sessions to a node, in batches.

use super::super::error::CliError;
use crate::cli::client::http::{NodeClient, segment};
use crate::cli::client::target::ListenerUrl;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use curfew_http::types::{
    ImportAnswer, ImportRequest, ImportResult, ImportedPage, SessionToImport,
};
use curfew_model::domain::TokenHash;
use curfew_platform::clock::wait::{self, Deadline};
use curfew_platform::clock::{BootTime, Clock};
use std::collections::HashSet;
use std::time::Duration;

const PATH: &str = "/admin/v1/sessions/import";
/// How long to retry while the cluster is leaderless or overloaded.
const TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(200);

/// The cluster and application to import into.
#[derive(Clone)]
pub(super) struct NodeAccess {
    pub(super) server: ListenerUrl,
    pub(super) api_key: String,
    pub(super) application: Option<String>,
    /// `None` if a node runs an earlier release, which rejects the origin fields.
    pub(super) origin: Option<SessionsOrigin>,
}

#[derive(Clone)]
pub(super) struct SessionsOrigin {
    /// Identifiers that an earlier run may have used for this source. This run uses the first.
    pub(super) sources: Vec<String>,
    pub(super) database: u16,
}

/// The keys imported by earlier runs.
#[derive(Default)]
pub(super) struct UnchangedKeys {
    /// Keys that should still exist in the source.
    pub tokens: HashSet<TokenHash>,
    pub of_other_sources: u64,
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
    fn sent(&self, now: BootTime) -> SessionToImport {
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
    access: NodeAccess,
    clock: Clock,
}

impl NodeAccess {
    pub(super) fn sender(&self) -> ImportSender {
        ImportSender {
            client: NodeClient::new(self.server.clone(), self.api_key.clone()),
            access: self.clone(),
            clock: Clock::system(),
        }
    }

    /// Opens the import and detects whether the node supports origins. Returns the current
    /// position.
    pub(super) fn open(&mut self, anew: bool) -> Result<String, CliError> {
        let request = ImportRequest {
            anew: anew.then_some(true),
            ..self.request()
        };
        match self.sender().send(&request) {
            // Retry without the origin. If that wasn't the problem, the retry fails too.
            Err(error) if error.problem().is_some_and(|it| it.status == 400) => {
                self.origin = None;
                self.position()
            }
            answer => {
                let answer = answer?;
                match answer.remembered_for {
                    Some(application) => self.application = Some(application),
                    None => self.origin = None,
                }
                Ok(answer.position)
            }
        }
    }

    pub(super) fn imported(&self) -> Result<UnchangedKeys, CliError> {
        let mut all = UnchangedKeys::default();
        let (Some(application), Some(origin)) = (&self.application, &self.origin) else {
            return Ok(all);
        };
        let sender = self.sender();
        for (at, source) in origin.sources.iter().enumerate() {
            let found = sender.imported(application, source)?;
            all.of_other_sources = match at {
                0 => found.of_other_sources,
                _ => all
                    .of_other_sources
                    .saturating_sub(found.tokens.len() as u64),
            };
            all.tokens.extend(found.tokens);
            if all.of_other_sources == 0 {
                break;
            }
        }
        Ok(all)
    }

    fn request(&self) -> ImportRequest {
        let origin = self.origin.as_ref();
        ImportRequest {
            application: self.application.clone(),
            source: origin.and_then(|origin| origin.sources.first().cloned()),
            database: origin.map(|origin| origin.database),
            ..ImportRequest::default()
        }
    }

    /// Returns the current position in the cluster's log.
    pub(super) fn position(&self) -> Result<String, CliError> {
        let nothing = self.sender().post(None, vec![], vec![])?;
        Ok(nothing.position)
    }
}

impl ImportSender {
    /// Sends sessions that were read after `read_after`. Returns each session's result and a
    /// rejection reason, if any.
    pub(super) fn sessions(
        &self,
        read_after: &str,
        items: &[ImportItem],
    ) -> Result<(Vec<ImportResult>, Option<String>), CliError> {
        let mut became = vec![ImportResult::Retry; items.len()];
        let deadline = Deadline::after(TIMEOUT);
        loop {
            let open = |became: &[ImportResult]| -> Vec<usize> {
                let open = became.iter().enumerate();
                open.filter(|(_, became)| **became == ImportResult::Retry)
                    .map(|(at, _)| at)
                    .collect()
            };
            let asked = open(&became);
            let now = self.clock.boot();
            let sent = asked.iter().map(|at| items[*at].sent(now)).collect();
            let answer = self.post(Some(read_after), sent, vec![])?;
            for (at, result) in asked.iter().zip(answer.sessions) {
                became[*at] = result;
            }
            if open(&became).is_empty() {
                return Ok((became, answer.error));
            }
            if deadline.has_passed() {
                return Err(CliError::Failed(
                    "the cluster is not accepting more sessions: check `curfew cluster status`, \
                     then run the command again to continue"
                        .to_owned(),
                ));
            }
            wait::sleep_thread(PAUSE);
        }
    }

    /// Reports keys deleted from Redis and returns the number of sessions revoked.
    pub(super) fn removed(&self, keys: &[TokenHash]) -> Result<u64, CliError> {
        let keys = keys.iter().map(|key| STANDARD.encode(key.0)).collect();
        Ok(self.post(None, vec![], keys)?.removed)
    }

    fn imported(&self, application: &str, source: &str) -> Result<UnchangedKeys, CliError> {
        let (application, source) = (segment(application), segment(source));
        let first = format!("/admin/v1/applications/{application}/imported?source={source}");
        let (mut path, mut found) = (first.clone(), UnchangedKeys::default());
        loop {
            let page: ImportedPage = with_retries(|| self.client.get(&path)?.read())?;
            for key in page.keys {
                let hash = STANDARD.decode(key).ok().and_then(|it| it.try_into().ok());
                let wrong = || CliError::Unreadable("a key is not a SHA-256 hash".to_owned());
                found.tokens.insert(TokenHash(hash.ok_or_else(wrong)?));
            }
            found.of_other_sources += page.of_other_sources;
            match page.next_cursor {
                Some(cursor) => path = format!("{first}&cursor={}", segment(&cursor)),
                None => return Ok(found),
            }
        }
    }

    fn post(
        &self,
        read_after: Option<&str>,
        sessions: Vec<SessionToImport>,
        removed: Vec<String>,
    ) -> Result<ImportAnswer, CliError> {
        self.send(&ImportRequest {
            read_after: read_after.map(str::to_owned),
            sessions,
            removed,
            ..self.access.request()
        })
    }

    fn send(&self, request: &ImportRequest) -> Result<ImportAnswer, CliError> {
        with_retries(|| self.client.post(PATH, request)?.read())
    }
}

/// Retries transient failures, which is safe because import requests are idempotent.
fn with_retries<T>(send: impl Fn() -> Result<T, CliError>) -> Result<T, CliError> {
    let deadline = Deadline::after(TIMEOUT);
    loop {
        match send() {
            Err(error) if is_temporary(&error) && !deadline.has_passed() => {
                wait::sleep_thread(PAUSE)
            }
            answer => return answer,
        }
    }
}

fn is_temporary(error: &CliError) -> bool {
    matches!(error, CliError::Failed(_)) || error.problem().is_some_and(|it| it.status == 503)
}
