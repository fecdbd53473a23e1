//! `curfew revocations follow` prints each revocation once, failing over to another node when
//! necessary. `curfew revocations export` records ended sessions in a file so that a restore can
//! keep the remaining sessions.

use super::Console;
use super::args::{ExportArgs, RevocationsArgs, RevocationsVerb, TargetArgs};
use super::client::http::{NodeClient, ResponseBody, cause, read_json, refusal};
use super::client::target::ListenerUrl;
use super::error::CliError;
use super::terminal::show::{clean, word};
use curfew_backup::{ExportError, ExportFile, ExportPart};
use curfew_http::types::{FreshnessFields, RevocationData, RevocationShape};
use curfew_model::domain::{Position, Timestamp};
use curfew_platform::clock::wait;
use curfew_server::boot::BackupFiles;
use curfew_service::error::Kind;
use curfew_verifier::feed::sse::{Event, Parser, SseError};
use serde::Deserialize as _;
use serde_json::{Value, json};
use std::io::Read as _;
use std::path::Path;
use std::time::Duration;

/// Heartbeats are at most 10 s apart, so a stream that is idle for this long has failed.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// Initial reconnect delay, which doubles after each failure up to [`BACKOFF_MAX`].
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(5);
const REFUSAL_MAX_BYTES: u64 = 64 * 1024;

pub(super) fn run(console: &mut Console<'_>, args: RevocationsArgs) -> Result<(), CliError> {
    let after = match args.verb {
        RevocationsVerb::Follow { after } => after,
        RevocationsVerb::Export(verb) => return export(console, &args.target, &verb),
    };
    if let Some(after) = &after {
        after
            .parse::<Position>()
            .map_err(|error| CliError::Usage(format!("--after {after:?}: {error}")))?;
    }
    let (servers, api_key) = (args.target.api()?, args.target.api_key()?);
    let nodes = servers.into_iter().map(|server| {
        let client = NodeClient::until_silent(SILENCE_MAX, server.clone(), api_key.clone());
        (server, client)
    });
    let mut printer = RevocationPrinter {
        json: args.target.json,
        after,
        last_id: None,
        fresh: true,
    };
    printer.follow(console, &nodes.collect::<Vec<_>>())
}

struct RevocationPrinter {
    json: bool,
    after: Option<String>,
    /// The stream resumes after this event when it reconnects.
    last_id: Option<String>,
    /// The `fresh` field of the last heartbeat.
    fresh: bool,
}

enum StreamEnd {
    /// The connection failed, but another node may work.
    Lost(String),
    /// An error that retrying can't fix.
    Over(CliError),
}

impl From<SseError> for StreamEnd {
    fn from(error: SseError) -> Self {
        Self::Lost(format!("the stream is damaged: {error}"))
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
        let mut pause = PAUSE_MIN;
        let mut failed_in_a_row = 0;
        let mut connected = false;
        for (server, client) in nodes.iter().cycle() {
            let (reached, ended) = self.stream(console, server, client, connected);
            let why = match ended {
                StreamEnd::Over(error) => return Err(error),
                StreamEnd::Lost(why) => why,
            };
            connected |= reached;
            failed_in_a_row = if reached { 0 } else { failed_in_a_row + 1 };
            if !connected && failed_in_a_row >= nodes.len() {
                return Err(CliError::Failed(why));
            }
            self.note(console, "stream_lost", &format!("lost the stream: {why}"));
            pause = if reached {
                PAUSE_MIN
            } else {
                (pause * 2).min(PAUSE_MAX)
            };
            wait::sleep_thread(pause);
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
        again: bool,
    ) -> (bool, StreamEnd) {
        let from = self.last_id.clone().or_else(|| self.after.clone());
        let mut headers = vec![("Accept", "text/event-stream")];
        headers.extend(from.as_deref().map(|from| ("Last-Event-ID", from)));
        let (status, body) = match client.stream("/v1/revocations/stream", &headers) {
            Ok(answer) => answer,
            Err(error) => return (false, StreamEnd::Lost(error.to_string())),
        };
        if status != 200 {
            let mut text = String::new();
            // If the body can't be read, the error reports only the status.
            let _ = body.take(REFUSAL_MAX_BYTES).read_to_string(&mut text);
            let error = refusal(server, status, &text);
            let passes = status == 429 || status >= 500;
            return (
                false,
                if passes {
                    StreamEnd::Lost(error.to_string())
                } else {
                    StreamEnd::Over(error)
                },
            );
        }
        let from = from.map_or_else(
            || "new revocations".to_owned(),
            |from| format!("revocations after {}", clean(&from)),
        );
        self.note(
            console,
            "following",
            &format!(
                "{} {}: {from}",
                if again { "reconnected to" } else { "following" },
                server.url
            ),
        );
        (true, self.read(console, server, body))
    }

    fn read(
        &mut self,
        console: &mut Console<'_>,
        server: &ListenerUrl,
        mut body: ResponseBody,
    ) -> StreamEnd {
        let lost = |why: &str| StreamEnd::Lost(format!("{} {why}", server.url));
        let mut parser = Parser::default();
        loop {
            let bytes = match body.next() {
                Ok(end) if end.is_empty() => return lost("closed the stream"),
                Ok(bytes) => bytes,
                Err(error) => return lost(&format!("stopped sending: {}", cause(&error))),
            };
            let read = parser.take(&bytes, |event| {
                self.event(console, &event).map_err(StreamEnd::Over)
            });
            if let Err(end) = read {
                return end;
            }
        }
    }

    fn event(&mut self, console: &mut Console<'_>, event: &Event<'_>) -> Result<(), CliError> {
        if let Some(id) = event.id {
            self.last_id = Some(id.to_owned());
        }
        match event.name {
            "revocation" if self.json => console.print(event.data),
            "revocation" => {
                let data: RevocationData<Vec<Value>> = read_json(event.data)?;
                let position = self.last_id.as_deref().unwrap_or("-");
                let mut lines = data.revocations.iter().map(|sent| line(position, sent));
                lines.try_for_each(|line| console.print(&line))
            }
            "resync" => {
                let text = "resync: the node cannot continue from the last position, so some revocations may be missing; GET /v1/revocations lists them";
                self.note(console, "resync", text);
                Ok(())
            }
            // `hello` is ignored: on a resumed stream, its `fresh` is true only when there are no
            // missed revocations to send.
            "heartbeat" => {
                self.freshness(console, read_json::<FreshnessFields>(event.data)?.fresh);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Prints a message about the stream, as text or JSON like the command's errors.
    fn note(&self, console: &mut Console<'_>, code: &str, text: &str) {
        if self.json {
            console.note(&json!({"code": code, "detail": text}).to_string());
        } else {
            console.note(text);
        }
    }

    fn freshness(&mut self, console: &mut Console<'_>, fresh: bool) {
        if fresh != self.fresh {
            let (code, text) = if fresh {
                ("fresh", "the node is fresh again")
            } else {
                (
                    "not_fresh",
                    "the node is not fresh: it may be missing recent revocations",
                )
            };
            self.note(console, code, text);
        }
        self.fresh = fresh;
    }
}

/// Formats a revocation's time, position, scope, and reason on one line. Unrecognized revocations
/// are shown as raw JSON.
fn line(position: &str, sent: &Value) -> String {
    let Ok(it) = RevocationShape::deserialize(sent) else {
        return clean(&format!("- {position} {sent}"));
    };
    let (user, before) = (word(&it.user_id), word(&it.rev_below));
    let what = match &*it.scope {
        "session" => format!("session {} of {user}", word(&it.session_id)),
        "user" => {
            let except = it.except_session_id.map(|id| format!(" but {}", id.0));
            let except = except.unwrap_or_default();
            format!("all sessions of {user} started before index {before}{except}")
        }
        "all" => format!("all sessions started before index {before}"),
        "key" => format!("key {}", word(&it.kid)),
        _ => sent.to_string(),
    };
    let reason = it.reason.map(|reason| format!(": {reason}"));
    let reason = reason.unwrap_or_default();
    clean(&format!("{} {position} {what}{reason}", it.at.0))
}

/// If the cluster is lost, the export misses any revocations since the last poll.
const PAUSE: Duration = Duration::from_millis(500);
/// A line is written this often even without changes, to record how current the export is.
const SILENCE_MAX_MS: u64 = 5_000;

fn export(
    console: &mut Console<'_>,
    target: &TargetArgs,
    args: &ExportArgs,
) -> Result<(), CliError> {
    let key = target.api_key()?;
    let mut nodes = ExportSources {
        clients: target
            .api()?
            .into_iter()
            .map(|server| NodeClient::new(server, key.clone()))
            .collect(),
        next: 0,
        has_answered: false,
    };
    let unusable = |error: ExportError| CliError::Failed(format!("{} {error}", args.out.display()));
    let failed = |error: std::io::Error| {
        CliError::Failed(format!("{} cannot be written: {error}", args.out.display()))
    };
    let found = ExportFile::open(&args.out).map_err(unusable)?;
    let is_new = found.is_none();
    let mut file = match found {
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
                    let now = nodes.ask(console, None, None)?;
                    (now.position.0, Some(now.until.0))
                }
            };
            let mut file = ExportFile::create(&args.out, start).map_err(failed)?;
            // The start time spares the nodes from listing every session that ever changed.
            file.until = until;
            file
        }
    };
    console.note(&format!(
        "writing what ends after {} to {}",
        file.position,
        args.out.display()
    ));
    let mut is_empty = is_new;
    loop {
        let part = match nodes.ask(console, Some(file.position), file.until) {
            Ok(part) => part,
            Err(error) if error.is(Kind::Conflict) => {
                if is_empty {
                    // Remove the empty file so that a retry can start from a different backup.
                    let _ = std::fs::remove_file(&args.out);
                }
                return Err(report_end_of_file(&args.out, error));
            }
            Err(error) => return Err(error),
        };
        is_empty = false;
        let is_late = file
            .until
            .is_none_or(|until| part.until.0.ms_since(until) >= SILENCE_MAX_MS);
        if args.once || is_late || file.is_news(&part) {
            file.append(part).map_err(failed)?;
        }
        if args.once {
            return Ok(());
        }
        wait::sleep_thread(PAUSE);
    }
}

fn report_end_of_file(out: &Path, error: CliError) -> CliError {
    match error {
        CliError::Problem { said, document } => CliError::Problem {
            said: format!(
                "{} cannot be continued without a gap: {said}",
                out.display()
            ),
            document,
        },
        other => other,
    }
}

/// Fetches export data, failing over between nodes.
struct ExportSources {
    clients: Vec<NodeClient>,
    next: usize,
    has_answered: bool,
}

impl ExportSources {
    /// Tries the nodes in turn until one responds. If no node has ever responded, gives up after
    /// one round.
    fn ask(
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
        let mut failed = 0;
        loop {
            let client = self
                .clients
                .get(self.next % self.clients.len().max(1))
                .ok_or_else(|| CliError::Usage("--url does not specify a node".to_owned()))?;
            let error = match client.get(&path) {
                Ok(answer) => {
                    if failed > 0 {
                        console.note("a node is responding again");
                    }
                    self.has_answered = true;
                    return answer.read();
                }
                Err(error) => error,
            };
            self.next += 1;
            failed += 1;
            if !may_pass(&error) || (!self.has_answered && failed >= self.clients.len()) {
                return Err(error);
            }
            if failed == 1 {
                console.note(&format!("{error}; trying again"));
            }
            wait::sleep_thread(PAUSE);
        }
    }
}

fn may_pass(error: &CliError) -> bool {
    match error.problem() {
        Some(problem) => problem.status == 429 || problem.status >= 500,
        None => matches!(error, CliError::Failed(_) | CliError::NotSent(_)),
    }
}
