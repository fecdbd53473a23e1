//! Sends sessions to a node, in batches.

use super::super::error::CliError;
use super::super::http::NodeClient;
use super::super::target::ListenerUrl;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use curfew_api::types::{ImportAnswer, ImportRequest, ImportResult, SessionToImport};
use curfew_base::clock::wait::{self, Deadline};
use curfew_base::clock::{BootTime, Clock};
use curfew_core::domain::TokenHash;
use std::time::Duration;

const PATH: &str = "/admin/v1/sessions/import";
/// How long a batch is repeated while the cluster has no leader or too much to do.
const PATIENCE: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(200);

/// How to reach the cluster.
#[derive(Clone)]
pub(super) struct NodeAccess {
    pub(super) server: ListenerUrl,
    pub(super) api_key: String,
    pub(super) application: Option<String>,
}

/// A session to send.
pub(super) struct Item {
    pub(super) token: TokenHash,
    pub(super) key: Vec<u8>,
    pub(super) value: Vec<u8>,
    pub(super) ttl_ms: Option<u64>,
    /// When it was read.
    pub(super) read_at: BootTime,
}

impl Item {
    /// The session as it is sent now: it may have waited for its turn.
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

/// A client of one thread.
pub(super) struct Sender {
    client: NodeClient,
    application: Option<String>,
    clock: Clock,
}

impl NodeAccess {
    pub(super) fn sender(&self) -> Sender {
        Sender {
            client: NodeClient::new(self.server.clone(), self.api_key.clone()),
            application: self.application.clone(),
            clock: Clock::system(),
        }
    }

    /// The present position in the log of the cluster.
    pub(super) fn position(&self) -> Result<String, CliError> {
        let nothing = self.sender().post(None, vec![], vec![])?;
        Ok(nothing.position)
    }
}

impl Sender {
    /// Sends sessions that were read after a position. Returns what has become of each, and why the
    /// first one was refused.
    pub(super) fn sessions(
        &self,
        read_after: &str,
        items: &[Item],
    ) -> Result<(Vec<ImportResult>, Option<String>), CliError> {
        let mut became = vec![ImportResult::Retry; items.len()];
        let deadline = Deadline::after(PATIENCE);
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
                    "the cluster does not take more sessions: see `curfew cluster status`, then run the command again to continue".to_owned(),
                ));
            }
            wait::sleep_thread(PAUSE);
        }
    }

    /// Says which keys are gone at the Redis. Returns how many sessions have ended.
    pub(super) fn removed(&self, keys: &[TokenHash]) -> Result<u64, CliError> {
        let keys = keys.iter().map(|key| STANDARD.encode(key.0)).collect();
        Ok(self.post(None, vec![], keys)?.removed)
    }

    /// A repeated request does no harm, so it is sent again while the cluster cannot answer.
    fn post(
        &self,
        read_after: Option<&str>,
        sessions: Vec<SessionToImport>,
        removed: Vec<String>,
    ) -> Result<ImportAnswer, CliError> {
        let request = ImportRequest {
            source: None,
            database: None,
            anew: None,
            application: self.application.clone(),
            read_after: read_after.map(str::to_owned),
            sessions,
            removed,
        };
        let deadline = Deadline::after(PATIENCE);
        loop {
            match self.client.post(PATH, &request) {
                Err(error) if is_temporary(&error) && !deadline.has_passed() => {
                    wait::sleep_thread(PAUSE);
                }
                answer => return answer?.read(),
            }
        }
    }
}

fn is_temporary(error: &CliError) -> bool {
    matches!(error, CliError::Failed(_)) || error.problem().is_some_and(|it| it.status == 503)
}
