//! Serves one connection: reads its commands, runs them in order, and writes the replies.

use super::availability::Availability;
use super::client::{AnsweredCommand, ClientState};
use super::error::CommandError;
use super::figures::count_traffic;
use super::metrics;
use super::reply::Reply;
use super::request::{ProtocolError, RequestReader};
use super::socket::{AcceptedClient, RespService};
use super::together::CommandBatch;
use bytes::BytesMut;
use curfew_connection::awake::earliest_arrival;
use curfew_connection::connections::InRequest;
use curfew_connection::refusal::refuse;
use curfew_platform::clock::{BootTime, Clock};
use curfew_service::audit::EndedCall;
use curfew_service::node::Service;
use curfew_service::refusals::DOCTOR_CLIENT_NAME;
use curfew_telemetry::WRITES;
use futures::FutureExt as _;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::task::coop::{consume_budget, unconstrained};
use tracing::Instrument as _;
use tracing::field::display;

const LOG_TARGET: &str = "curfew_api::redis::connection";

/// The reply buffer capacity that an idle connection may retain.
const KEPT_BYTES: usize = 16 * 1024;
/// Replies are flushed at this size, even if more commands are pending.
const SENT_TOGETHER_BYTES: usize = 64 * 1024;
/// Replies are also flushed after this many milliseconds, because a client that receives nothing
/// would resend all of its commands.
const SENT_TOGETHER_MS: u64 = 20;

/// Maximum backlog to read from the socket at once.
const DRAINED_MAX_BYTES: usize = 1024 * 1024;

enum ConnectionEnd {
    Protocol(ProtocolError),
    /// A write may have been applied, but any error reply would imply that it was not.
    OutcomeUnknown,
}

/// State shared by all of the listener's connections.
pub(crate) struct RedisService {
    /// Unset until the node has started.
    pub(crate) node: OnceLock<Arc<Service>>,
    pub(crate) clock: Clock,
    pub(crate) availability: Arc<Availability>,
}

impl RespService for RedisService {
    const NAME: &'static str = "redis";

    /// Replies to all received commands before closing the connection.
    async fn serve(
        &self,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
        accepted: AcceptedClient,
        stopped: impl Future<Output = ()>,
    ) -> io::Result<()> {
        let mut client = ClientState::new(accepted, self.availability.clone());
        let mut dismissal = self.availability.connect();
        let stopped = async {
            tokio::select! {
                () = stopped => {}
                _ = dismissal.changed() => {}
            }
        };
        let mut stopped = pin!(stopped.fuse());
        let mut requests = RequestReader::default();
        let mut answers = BytesMut::new();
        let (connection, address) = (accepted.id, client.address().map(display));
        let span = tracing::debug_span!(target: WRITES, "redis", connection, client = address);
        loop {
            let mut has_waited = false;
            let read = {
                let mut reading = pin!(stream.read_buf(requests.space()));
                let reading = poll_fn(|task| {
                    let read = reading.as_mut().poll(task);
                    has_waited |= read.is_pending();
                    read
                });
                tokio::select! {
                    biased;
                    // Without `unconstrained`, an exhausted task budget would look like an empty
                    // socket.
                    read = unconstrained(reading) => read?,
                    () = &mut stopped => 0,
                }
            };
            if read == 0 {
                break;
            }
            requests.note_read(read);
            if has_waited {
                client.arrival.not_before(earliest_arrival(&self.clock));
            }
            let drained = match client.arrival.is_late(self.clock.boot()) {
                true => self.drain(&mut stream, &mut requests)?,
                false => None,
            };
            if let Some(node) = self.node.get() {
                client.check_key(node);
            }
            let answered = self
                .answer(&mut stream, &mut client, &mut requests, &mut answers)
                .instrument(span.clone())
                .await?;
            match answered {
                Ok(()) => {}
                Err(ConnectionEnd::Protocol(error)) => {
                    return refuse(stream, &answers, &error.last_answer()).await;
                }
                Err(ConnectionEnd::OutcomeUnknown) => return refuse(stream, &answers, "").await,
            }
            if let Some(time) = drained {
                client.arrival.not_before(time);
            }
            count_traffic(read, answers.len());
            stream.write_all(&answers).await?;
            stream.flush().await?;
            if client.has_quit || (&mut stopped).now_or_never().is_some() {
                break;
            }
            answers.clear();
            if answers.capacity() > KEPT_BYTES {
                answers = BytesMut::new();
            }
            consume_budget().await;
        }
        stream.shutdown().await
    }
}

impl RedisService {
    /// Reads the backlog that built up during a stall. Returns the earliest arrival time of
    /// subsequent data, or `None` if a backlog remains. Without this, requests on a busy connection
    /// would be considered late forever.
    fn drain<IO: AsyncRead + Unpin>(
        &self,
        stream: &mut IO,
        requests: &mut RequestReader,
    ) -> io::Result<Option<BootTime>> {
        let mut bytes = 0;
        while bytes < DRAINED_MAX_BYTES {
            match unconstrained(stream.read_buf(requests.space()))
                .now_or_never()
                .transpose()?
            {
                None | Some(0) => return Ok(Some(earliest_arrival(&self.clock))),
                Some(read) => bytes += read,
            }
        }
        Ok(None)
    }

    /// Executes all complete requests in order. The inner error closes the connection.
    async fn answer<IO: AsyncWrite + Unpin>(
        &self,
        stream: &mut IO,
        client: &mut ClientState,
        requests: &mut RequestReader,
        answers: &mut BytesMut,
    ) -> io::Result<Result<(), ConnectionEnd>> {
        // The guard marks the connection as busy. Unauthenticated connections always count as idle.
        let (mut in_request, mut together) = (None, CommandBatch::default());
        let mut sent = self.clock.boot();
        loop {
            if client.is_known() && in_request.is_none() {
                in_request = InRequest::begin();
            }
            // Pipelined commands accumulate in `batch` until one arrives that cannot run
            // concurrently with them.
            let node = self.node.get();
            let next = requests.next(&client.limits());
            let words = next.as_ref().ok().copied().flatten();
            let command = words.and_then(|words| client.independent(words));
            let must_run = (command.zip(words))
                .is_none_or(|(command, words)| together.must_run_before(command, words));
            if !together.is_empty()
                && must_run
                && let Some(node) = node
            {
                let waiting = together.take();
                let answered = client.answer_together(node, &waiting).await;
                let known = answered.iter().take_while(|one| !one.is_unknown()).count();
                for one in &answered {
                    report(one, Some(node), client);
                }
                let all = answered.len();
                for one in answered.into_iter().take(known) {
                    write(one, client, answers);
                }
                if known < all {
                    return Ok(Err(ConnectionEnd::OutcomeUnknown));
                }
            }
            let is_due = answers.len() > SENT_TOGETHER_BYTES
                || !answers.is_empty() && self.clock.boot().ms_since(sent) >= SENT_TOGETHER_MS;
            if is_due && words.is_some() {
                count_traffic(0, answers.len());
                stream.write_all(answers).await?;
                stream.flush().await?;
                answers.clear();
                sent = self.clock.boot();
            }
            match (next, command) {
                (Ok(None), _) => return Ok(Ok(())),
                (Err(error), _) => return Ok(Err(ConnectionEnd::Protocol(error))),
                (Ok(Some(words)), Some(command)) if !together.is_empty() || !words.is_last() => {
                    together.add(command, words);
                }
                (Ok(Some(words)), _) => {
                    let answered = client.answer(node, &self.clock, words).await;
                    report(&answered, node, client);
                    if answered.is_unknown() {
                        return Ok(Err(ConnectionEnd::OutcomeUnknown));
                    }
                    write(answered, client, answers);
                }
            }
            if client.has_quit {
                return Ok(Ok(()));
            }
        }
    }
}

/// Records a command in the metrics and logs.
fn report(answered: &AnsweredCommand, node: Option<&Arc<Service>>, client: &ClientState) {
    let AnsweredCommand {
        command,
        reply,
        elapsed_us,
        audit,
    } = answered;
    let error = reply.as_ref().err();
    if let Some(node) = node {
        let problem = error.map(CommandError::problem);
        let call = EndedCall {
            method: "REDIS",
            path: command,
            full_path: None,
            client: client.address(),
            request_id: "-",
            caller: client.caller(),
            status: problem
                .as_ref()
                .map_or(200, |problem| problem.kind().status()),
            problem: problem.as_ref(),
        };
        node.audit(audit, &call);
        report_refusals(answered, node, client);
    }
    metrics::count(command, reply, *elapsed_us);
    if answered.is_unknown() {
        tracing::info!(
            target: LOG_TARGET,
            command,
            elapsed_us,
            "the outcome of a Redis command is unknown; its connection is closed"
        );
    } else {
        let error = error.map(CommandError::code);
        tracing::debug!(target: LOG_TARGET, command, error, elapsed_us, "Redis command");
    }
}

fn report_refusals(answered: &AnsweredCommand, node: &Service, client: &ClientState) {
    let note = |error: &CommandError| {
        if let Some((kind, caller)) = error.refusal.zip(client.caller())
            && client.name != DOCTOR_CLIENT_NAME
        {
            node.refusals.note(
                &node.cluster,
                caller.application(),
                kind,
                &error.to_string(),
            );
        }
    };
    match &answered.reply {
        Err(error) => note(error),
        Ok(Reply::Array(replies)) if answered.command == "EXEC" => {
            for reply in replies {
                if let Reply::Error(error) = reply {
                    note(error);
                }
            }
        }
        Ok(_) => {}
    }
}

fn write(answered: AnsweredCommand, client: &ClientState, answers: &mut BytesMut) {
    let reply = answered.reply.unwrap_or_else(Reply::Error);
    reply.write(client.version, answers);
}
