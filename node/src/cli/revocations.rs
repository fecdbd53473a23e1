//! `curfew revocations follow` prints each revocation once, failing over to another node when
//! necessary. `curfew revocations export` records ended sessions in a file so that a restore can
//! keep the remaining sessions.

use super::Console;
use super::args::{ExportArgs, RevocationsArgs, RevocationsCommand, TargetArgs};
use super::client::http::{NodeClient, ResponseBody, read_json, response_error, root_cause};
use super::client::target::ListenerUrl;
use super::error::CliError;
use super::terminal::render::{escape_text, format_value};
use curfew_backup::destination::BackupFiles;
use curfew_backup::format::{ExportError, ExportFile, ExportPart};
use curfew_http::types::{FreshnessFields, RevocationData, RevocationView};
use curfew_model::domain::{Position, Timestamp};
use curfew_platform::clock::wait;
use curfew_service::error::Kind;
use curfew_verifier::feed::sse::{Event, Parser, SseError};
use serde::Deserialize as _;
use serde_json::{Value, json};
use std::io::Read as _;
use std::path::Path;
use std::time::Duration;

/// Heartbeats are at most 10 s apart, so a stream that is idle for this long has failed.
const STREAM_IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// Initial reconnect delay, which doubles after each failure up to [`BACKOFF_MAX`].
const BACKOFF_MIN: Duration = Duration::from_millis(200);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
const ERROR_BODY_MAX_BYTES: u64 = 64 * 1024;

pub(super) fn run(console: &mut Console<'_>, args: RevocationsArgs) -> Result<(), CliError> {
    let after = match args.command {
        RevocationsCommand::Follow { after } => after,
        RevocationsCommand::Export(export_args) => {
            return export(console, &args.target, &export_args);
        }
    };
    if let Some(after) = &after {
        after
            .parse::<Position>()
            .map_err(|error| CliError::Usage(format!("--after {after:?}: {error}")))?;
    }
    let servers = args.target.api()?;
    let api_key = args.target.api_key()?;
    let nodes = servers.into_iter().map(|server| {
        let client =
            NodeClient::with_idle_timeout(STREAM_IDLE_TIMEOUT, server.clone(), api_key.clone());
        (server, client)
    });
    let mut printer = RevocationPrinter {
        json: args.target.json,
        after,
        last_event_id: None,
        fresh: true,
    };
    printer.follow(console, &nodes.collect::<Vec<_>>())
}

struct RevocationPrinter {
    json: bool,
    after: Option<String>,
    /// The stream resumes after this event when it reconnects.
    last_event_id: Option<String>,
    /// The `fresh` field of the last heartbeat.
    fresh: bool,
}

enum StreamEnd {
    /// The connection failed, but another node may work.
    Disconnected(String),
    /// An error that retrying can't fix.
    Fatal(CliError),
}

impl From<SseError> for StreamEnd {
    fn from(error: SseError) -> Self {
        Self::Disconnected(format!("the stream is damaged: {error}"))
    }
}

impl RevocationPrinter {
    /// Cycles through the nodes until the output is closed or a node rejects the request
    /// permanently. Also gives up if no node responds to the initial connection attempts.
    fn follow(
        &mut self,
        console: &mut Console<'_>,
        nodes: &[(ListenerUrl, NodeClient)],
    ) -> Result<(), CliError> {
        let mut backoff = BACKOFF_MIN;
        let mut consecutive_failures = 0;
        let mut has_connected = false;
        for (server, client) in nodes.iter().cycle() {
            let (was_accepted, stream_end) = self.stream(console, server, client, has_connected);
            let reason = match stream_end {
                StreamEnd::Fatal(error) => return Err(error),
                StreamEnd::Disconnected(reason) => reason,
            };
            has_connected |= was_accepted;
            consecutive_failures = if was_accepted {
                0
            } else {
                consecutive_failures + 1
            };
            if !has_connected && consecutive_failures >= nodes.len() {
                return Err(CliError::Failed(reason));
            }
            self.print_notice(
                console,
                "stream_lost",
                &format!("lost the stream: {reason}"),
            );
            backoff = if was_accepted {
                BACKOFF_MIN
            } else {
                (backoff * 2).min(BACKOFF_MAX)
            };
            wait::sleep_thread(backoff);
        }
        Err(CliError::Usage("--url does not specify a node".to_owned()))
    }

    /// Streams from one node until the connection ends. Returns whether the node accepted the
    /// request, and how the stream ended.
    fn stream(
        &mut self,
        console: &mut Console<'_>,
        server: &ListenerUrl,
        client: &NodeClient,
        is_reconnect: bool,
    ) -> (bool, StreamEnd) {
        let resume_position = self.last_event_id.clone().or_else(|| self.after.clone());
        let mut headers = vec![("Accept", "text/event-stream")];
        headers.extend(
            resume_position
                .as_deref()
                .map(|position| ("Last-Event-ID", position)),
        );
        let (status, body) = match client.stream("/v1/revocations/stream", &headers) {
            Ok(response) => response,
            Err(error) => return (false, StreamEnd::Disconnected(error.to_string())),
        };
        if status != 200 {
            let mut text = String::new();
            // If the body can't be read, the error reports only the status.
            let _ = body.take(ERROR_BODY_MAX_BYTES).read_to_string(&mut text);
            let error = response_error(server, status, &text);
            let is_transient = status == 429 || status >= 500;
            return (
                false,
                if is_transient {
                    StreamEnd::Disconnected(error.to_string())
                } else {
                    StreamEnd::Fatal(error)
                },
            );
        }
        let description = resume_position.map_or_else(
            || "new revocations".to_owned(),
            |position| format!("revocations after {}", escape_text(&position)),
        );
        self.print_notice(
            console,
            "following",
            &format!(
                "{} {}: {description}",
                if is_reconnect {
                    "reconnected to"
                } else {
                    "following"
                },
                server.url
            ),
        );
        (true, self.read_events(console, server, body))
    }

    fn read_events(
        &mut self,
        console: &mut Console<'_>,
        server: &ListenerUrl,
        mut body: ResponseBody,
    ) -> StreamEnd {
        let disconnected =
            |reason: &str| StreamEnd::Disconnected(format!("{} {reason}", server.url));
        let mut parser = Parser::default();
        loop {
            let bytes = match body.next_chunk() {
                Ok(bytes) if bytes.is_empty() => return disconnected("closed the stream"),
                Ok(bytes) => bytes,
                Err(error) => {
                    return disconnected(&format!("stopped sending: {}", root_cause(&error)));
                }
            };
            let result = parser.take(&bytes, |event| {
                self.handle_event(console, &event).map_err(StreamEnd::Fatal)
            });
            if let Err(end) = result {
                return end;
            }
        }
    }

    fn handle_event(
        &mut self,
        console: &mut Console<'_>,
        event: &Event<'_>,
    ) -> Result<(), CliError> {
        if let Some(id) = event.id {
            self.last_event_id = Some(id.to_owned());
        }
        match event.name {
            "revocation" if self.json => console.print(event.data),
            "revocation" => {
                let data: RevocationData<Vec<Value>> = read_json(event.data)?;
                let position = self.last_event_id.as_deref().unwrap_or("-");
                let mut lines = data
                    .revocations
                    .iter()
                    .map(|raw| format_revocation(position, raw));
                lines.try_for_each(|line| console.print(&line))
            }
            "resync" => {
                let text = "resync: the node cannot continue from the last position, so some revocations may be missing; GET /v1/revocations lists them";
                self.print_notice(console, "resync", text);
                Ok(())
            }
            // `hello` is ignored: on a resumed stream, its `fresh` is true only when there are no
            // missed revocations to send.
            "heartbeat" => {
                self.update_freshness(console, read_json::<FreshnessFields>(event.data)?.fresh);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Prints a message about the stream, as text or JSON like the command's errors.
    fn print_notice(&self, console: &mut Console<'_>, code: &str, text: &str) {
        if self.json {
            console.eprint(&json!({"code": code, "detail": text}).to_string());
        } else {
            console.eprint(text);
        }
    }

    fn update_freshness(&mut self, console: &mut Console<'_>, fresh: bool) {
        if fresh != self.fresh {
            let (code, text) = if fresh {
                ("fresh", "the node is fresh again")
            } else {
                (
                    "not_fresh",
                    "the node is not fresh: it may be missing recent revocations",
                )
            };
            self.print_notice(console, code, text);
        }
        self.fresh = fresh;
    }
}

/// Formats a revocation's time, position, scope, and reason on one line. Unrecognized revocations
/// are shown as raw JSON.
fn format_revocation(position: &str, raw: &Value) -> String {
    let Ok(revocation) = RevocationView::deserialize(raw) else {
        return escape_text(&format!("- {position} {raw}"));
    };
    let user = format_value(&revocation.user_id);
    let before = format_value(&revocation.rev_below);
    let scope = match &*revocation.scope {
        "session" => format!("session {} of {user}", format_value(&revocation.session_id)),
        "user" => {
            let except = revocation
                .except_session_id
                .map(|id| format!(" but {}", id.0));
            let except = except.unwrap_or_default();
            format!("all sessions of {user} started before index {before}{except}")
        }
        "all" => format!("all sessions started before index {before}"),
        "key" => format!("key {}", format_value(&revocation.kid)),
        _ => raw.to_string(),
    };
    let reason = revocation.reason.map(|reason| format!(": {reason}"));
    let reason = reason.unwrap_or_default();
    escape_text(&format!("{} {position} {scope}{reason}", revocation.at.0))
}

/// If the cluster is lost, the export misses any revocations since the last poll.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A line is written this often even without changes, to record how current the export is.
const EXPORT_HEARTBEAT_MS: u64 = 5_000;

fn export(
    console: &mut Console<'_>,
    target: &TargetArgs,
    args: &ExportArgs,
) -> Result<(), CliError> {
    let key = target.api_key()?;
    let mut client = ExportClient {
        clients: target
            .api()?
            .into_iter()
            .map(|server| NodeClient::new(server, key.clone()))
            .collect(),
        node_index: 0,
        has_connected: false,
    };
    let open_error =
        |error: ExportError| CliError::Failed(format!("{} {error}", args.out.display()));
    let write_error = |error: std::io::Error| {
        CliError::Failed(format!("{} cannot be written: {error}", args.out.display()))
    };
    let existing_file = ExportFile::open(&args.out).map_err(open_error)?;
    let is_new = existing_file.is_none();
    let mut file = match existing_file {
        Some(file) => file,
        None => {
            let (start, until) = match &args.backup {
                // Don't use the backup's timestamp, which can be much later than its log position.
                Some(backup) => (
                    super::backup_source::open(&BackupFiles::default(), backup)?
                        .header()
                        .position(),
                    None,
                ),
                None => {
                    let current = client.fetch(console, None, None)?;
                    (current.position.0, Some(current.until.0))
                }
            };
            let mut file = ExportFile::create(&args.out, start).map_err(write_error)?;
            // The start time spares the nodes from listing every session that ever changed.
            file.until = until;
            file
        }
    };
    console.eprint(&format!(
        "writing what ends after {} to {}",
        file.position,
        args.out.display()
    ));
    let mut is_empty = is_new;
    loop {
        let part = match client.fetch(console, Some(file.position), file.until) {
            Ok(part) => part,
            Err(error) if error.has_kind(Kind::Conflict) => {
                if is_empty {
                    // Remove the empty file so that a retry can start from a different backup.
                    let _ = std::fs::remove_file(&args.out);
                }
                return Err(export_gap_error(&args.out, error));
            }
            Err(error) => return Err(error),
        };
        is_empty = false;
        let is_heartbeat_due = file
            .until
            .is_none_or(|until| part.until.0.ms_since(until) >= EXPORT_HEARTBEAT_MS);
        if args.once || is_heartbeat_due || file.has_changes(&part) {
            file.append(part).map_err(write_error)?;
        }
        if args.once {
            return Ok(());
        }
        wait::sleep_thread(POLL_INTERVAL);
    }
}

fn export_gap_error(out: &Path, error: CliError) -> CliError {
    match error {
        CliError::Problem { message, document } => CliError::Problem {
            message: format!(
                "{} cannot be continued without a gap: {message}",
                out.display()
            ),
            document,
        },
        other => other,
    }
}

/// Fetches export data, failing over between nodes.
struct ExportClient {
    clients: Vec<NodeClient>,
    node_index: usize,
    has_connected: bool,
}

impl ExportClient {
    /// Tries the nodes in turn until one responds. If no node has ever responded, gives up after
    /// one round.
    fn fetch(
        &mut self,
        console: &mut Console<'_>,
        after: Option<Position>,
        until: Option<Timestamp>,
    ) -> Result<ExportPart, CliError> {
        let after = after
            .map(|after| format!("?after={after}"))
            .unwrap_or_default();
        let until = until
            .map(|until| format!("&until={until}"))
            .unwrap_or_default();
        let path = format!("/v1/revocations/export{after}{until}");
        let mut failures = 0;
        loop {
            let client = self
                .clients
                .get(self.node_index % self.clients.len().max(1))
                .ok_or_else(|| CliError::Usage("--url does not specify a node".to_owned()))?;
            let error = match client.get(&path) {
                Ok(response) => {
                    if failures > 0 {
                        console.eprint("a node is responding again");
                    }
                    self.has_connected = true;
                    return response.parse();
                }
                Err(error) => error,
            };
            self.node_index += 1;
            failures += 1;
            if !is_retryable(&error) || (!self.has_connected && failures >= self.clients.len()) {
                return Err(error);
            }
            if failures == 1 {
                console.eprint(&format!("{error}; trying again"));
            }
            wait::sleep_thread(POLL_INTERVAL);
        }
    }
}

fn is_retryable(error: &CliError) -> bool {
    match error.problem() {
        Some(problem) => problem.status == 429 || problem.status >= 500,
        None => matches!(error, CliError::Failed(_) | CliError::NotSent(_)),
    }
}
