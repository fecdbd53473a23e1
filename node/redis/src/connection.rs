//! Serves one connection: reads its commands, runs them in order, and writes the replies.

use super::availability::Availability;
use super::client::{ClientState, CompletedCommand};
use super::error::CommandError;
use super::metrics;
use super::pipeline::CommandBatch;
use super::reply::Reply;
use super::request::{ProtocolError, RequestReader};
use super::socket::{PeerInfo, RespService};
use super::stats::record_traffic;
use crate::client::Node;
use bytes::BytesMut;
use curfew_connection::arrival_time::earliest_arrival;
use curfew_connection::connections::{self, RequestGuard, wait_for_client};
use curfew_connection::rejection::reject_connection;
use curfew_model::domain::RejectionKind;
use curfew_platform::budget::{self, FREE_BYTES, REQUEST_COPIES};
use curfew_platform::clock::{BootTime, Clock, wait};
use curfew_service::audit::CompletedCall;
use curfew_service::caller::Caller;
use curfew_service::rejections::DOCTOR_CLIENT_NAME;
use curfew_service::service::Service;
use curfew_telemetry::WRITES_TARGET;
use futures::FutureExt as _;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::task::coop::{consume_budget, unconstrained};
use tracing::Instrument as _;
use tracing::field::display;

/// A connection that has been idle for this long gives its large buffers back.
const SHRINK_DELAY: Duration = Duration::from_millis(200);
/// Replies are flushed at this size, even if more commands are pending.
const FLUSH_THRESHOLD_BYTES: usize = 64 * 1024;
/// Replies are also flushed after this many milliseconds, because a client that receives nothing
/// would resend all of its commands.
const FLUSH_INTERVAL_MS: u64 = 20;

/// Maximum backlog to read from the socket at once.
const DRAIN_MAX_BYTES: usize = 1024 * 1024;

/// Commands that health checks, port scanners, and `redis-cli` send without a password.
const PROBE_COMMANDS: [&str; 3] = ["COMMAND", "PING", "other"];

enum CloseReason {
    Protocol(ProtocolError),
    /// A write may have been applied, but any error reply would imply that it was not.
    OutcomeUnknown,
}

/// State shared by all of the listener's connections.
pub(crate) struct RedisService {
    /// Unset until the node has started.
    pub(crate) node: OnceLock<Node>,
    pub(crate) clock: Clock,
    pub(crate) availability: Arc<Availability>,
}

impl RespService for RedisService {
    const NAME: &'static str = "redis";

    async fn serve(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        peer: PeerInfo,
        stopped: impl Future<Output = ()>,
    ) -> io::Result<()> {
        let mut client = ClientState::new(peer, self.availability.clone());
        let result = self.serve_client(stream, &mut client, stopped).await;
        if let Some((node, caller)) = self.node.get().zip(client.caller())
            && Box::pin(client.release_abandoned_lock(node)).await.is_err()
        {
            let error =
                "the session ended, and neither the client nor Curfew could release its lock";
            node.rejections.record(
                &node.cluster,
                caller.application(),
                RejectionKind::Lock,
                error,
            );
        }
        result
    }
}

impl RedisService {
    /// Replies to all received commands before closing the connection.
    async fn serve_client(
        &self,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
        client: &mut ClientState,
        stopped: impl Future<Output = ()>,
    ) -> io::Result<()> {
        let mut disconnect_rx = self.availability.register_connection();
        let mut disconnected = pin!(disconnect_rx.changed().fuse());
        let mut stopped = pin!(stopped.fuse());
        let mut requests = RequestReader::default();
        let mut output = BytesMut::new();
        let connection = client.peer.id;
        let address = client.address().map(display);
        let span =
            tracing::debug_span!(target: WRITES_TARGET, "redis", connection, client = address);
        let mut buffers = connections::charge();
        let mut granted = 0;
        let (mut has_waited, mut is_idle) = (false, false);
        loop {
            if std::mem::take(&mut is_idle) || buffers.bytes() > 0 && budget::is_low() {
                requests.shrink();
                output = BytesMut::new();
            }
            // The connection reads no further until the incomplete request has its memory.
            let allocated = requests.allocated_bytes() + output.capacity();
            let needed = requests.pending_bytes() * REQUEST_COPIES;
            granted = granted.min(needed);
            buffers.set(allocated.max(granted));
            if !client.is_authenticated() || buffers.raise(needed).await {
                granted = needed;
            } else {
                requests.refuse();
            }
            let can_shrink = allocated > FREE_BYTES && needed == 0;
            let bytes_read = {
                let mut read_future = pin!(stream.read_buf(requests.read_buffer()));
                let read_future = poll_fn(|cx| {
                    let poll = read_future.as_mut().poll(cx);
                    has_waited |= poll.is_pending();
                    poll
                });
                tokio::select! {
                    biased;
                    // Without `unconstrained`, an exhausted task budget would look like an empty
                    // socket.
                    read = unconstrained(read_future) => read?,
                    () = &mut stopped => 0,
                    _ = &mut disconnected => if self.must_stay_open(client) { continue } else { 0 },
                    () = async { Box::pin(wait::sleep(SHRINK_DELAY)).await }, if can_shrink => {
                        is_idle = true;
                        continue;
                    }
                }
            };
            if bytes_read == 0 || !client.lock.begin_commands(&self.availability) {
                break;
            }
            requests.record_read(bytes_read);
            if std::mem::take(&mut has_waited) {
                client.arrival.advance_to(earliest_arrival(&self.clock));
            }
            let drained_at = if client.arrival.is_aging(self.clock.boot()) {
                self.drain(&mut stream, &mut requests)?
            } else {
                None
            };
            buffers.set((requests.pending_bytes() * REQUEST_COPIES).max(buffers.bytes()));
            if let Some(node) = self.node.get() {
                client.revalidate_api_key(node);
            }
            // An idle connection shouldn't hold the memory of this future.
            let result =
                Box::pin(self.process_requests(&mut stream, client, &mut requests, &mut output))
                    .instrument(span.clone())
                    .await?;
            match result {
                Ok(()) => {}
                Err(CloseReason::Protocol(error)) => {
                    return reject_connection(stream, &output, &error.to_reply()).await;
                }
                Err(CloseReason::OutcomeUnknown) => {
                    return reject_connection(stream, &output, "").await;
                }
            }
            if let Some(time) = drained_at {
                client.arrival.advance_to(time);
            }
            record_traffic(bytes_read, output.len());
            send(&mut stream, &mut output, client).await?;
            if client.has_quit
                || !client.lock.end_commands(&self.availability)
                || (&mut stopped).now_or_never().is_some()
                || (&mut disconnected).now_or_never().is_some() && !self.must_stay_open(client)
            {
                break;
            }
            consume_budget().await;
        }
        stream.shutdown().await
    }

    fn must_stay_open(&self, client: &ClientState) -> bool {
        client.lock.delays_shutdown() && self.availability.is_closing()
    }

    /// Reads the backlog that built up during a stall. Returns the earliest arrival time of
    /// subsequent data, or `None` if a backlog remains. Without this, requests on a busy connection
    /// would be considered late forever.
    fn drain<IO: AsyncRead + Unpin>(
        &self,
        stream: &mut IO,
        requests: &mut RequestReader,
    ) -> io::Result<Option<BootTime>> {
        let mut bytes = 0;
        let max = if budget::is_low() {
            FREE_BYTES
        } else {
            DRAIN_MAX_BYTES
        };
        while bytes < max {
            match unconstrained(stream.read_buf(requests.read_buffer()))
                .now_or_never()
                .transpose()?
            {
                None | Some(0) => return Ok(Some(earliest_arrival(&self.clock))),
                Some(bytes_read) => bytes += bytes_read,
            }
        }
        Ok(None)
    }

    /// Executes all complete requests in order. The inner error closes the connection.
    async fn process_requests<IO: AsyncWrite + Unpin>(
        &self,
        stream: &mut IO,
        client: &mut ClientState,
        requests: &mut RequestReader,
        output: &mut BytesMut,
    ) -> io::Result<Result<(), CloseReason>> {
        // The guard marks the connection as busy. Unauthenticated connections always count as idle.
        let mut request_guard = None;
        let mut batch = CommandBatch::default();
        let mut last_flush = self.clock.boot();
        loop {
            if client.is_authenticated() && request_guard.is_none() {
                request_guard = RequestGuard::begin();
            }
            // Pipelined commands accumulate in `batch` until one arrives that cannot run
            // concurrently with them.
            let node = self.node.get();
            let next = requests.next(&client.limits());
            let args = next.as_ref().ok().copied().flatten();
            let command = args.and_then(|args| client.batchable_command(args));
            let must_run_batch = (command.zip(args))
                .is_none_or(|(command, args)| batch.must_run_before(command, args));
            if !batch.is_empty()
                && must_run_batch
                && let Some(node) = node
            {
                let (pending, _charge) = batch.take();
                let completed = client.execute_batch(node, &pending).await;
                let known_count = completed
                    .iter()
                    .take_while(|result| !result.is_outcome_unknown())
                    .count();
                for result in &completed[known_count..] {
                    record_command(result, Some(node), client);
                }
                for (mut result, read) in completed.into_iter().zip(&pending).take(known_count) {
                    // The replies of a batch may fit in memory only one after another.
                    if result.lacks_memory() && read.command.is_read_only() {
                        wait_for_client(send(stream, output, client)).await?;
                        result = client
                            .execute(Some(node), &self.clock, read.args.as_args())
                            .await;
                    }
                    record_command(&result, Some(node), client);
                    write_reply(result, client, output);
                }
                if known_count < pending.len() {
                    return Ok(Err(CloseReason::OutcomeUnknown));
                }
            }
            let should_flush = output.len() > FLUSH_THRESHOLD_BYTES
                || !output.is_empty()
                    && self.clock.boot().ms_since(last_flush) >= FLUSH_INTERVAL_MS;
            if should_flush && args.is_some() {
                record_traffic(0, output.len());
                wait_for_client(send(stream, output, client)).await?;
                last_flush = self.clock.boot();
            }
            match (next, command) {
                (Ok(None), _) => return Ok(Ok(())),
                (Err(error), _) => return Ok(Err(CloseReason::Protocol(error))),
                (Ok(Some(args)), Some(command)) if !batch.is_empty() || !args.is_last() => {
                    batch.add(command, args);
                }
                (Ok(Some(args)), _) => {
                    let completed = client.execute(node, &self.clock, args).await;
                    record_command(&completed, node, client);
                    if completed.is_outcome_unknown() {
                        return Ok(Err(CloseReason::OutcomeUnknown));
                    }
                    write_reply(completed, client, output);
                }
            }
            if client.has_quit {
                return Ok(Ok(()));
            }
        }
    }
}

/// Sends the replies, and returns their memory to the budget.
async fn send(
    stream: &mut (impl AsyncWrite + Unpin),
    output: &mut BytesMut,
    client: &ClientState,
) -> io::Result<()> {
    let replies = &client.context.replies;
    replies.borrow_mut().reduce_to(output.len());
    stream.write_all(output).await?;
    stream.flush().await?;
    output.clear();
    replies.borrow_mut().reduce_to(0);
    Ok(())
}

/// Records a command in the metrics and logs.
fn record_command(completed: &CompletedCommand, node: Option<&Node>, client: &ClientState) {
    let CompletedCommand {
        command,
        reply,
        elapsed_us,
        audit,
    } = completed;
    let error = reply.as_ref().err();
    if let Some(node) = node {
        let problem = error.map(CommandError::to_problem);
        let call = CompletedCall {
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
        record_rejections(completed, node, client);
    }
    metrics::record(command, reply, *elapsed_us);
    let caller = client.caller().inspect(|caller| caller.count_request());
    let application = caller.map(Caller::application);
    if completed.is_outcome_unknown() {
        tracing::info!(
            command,
            elapsed_us,
            application,
            "the outcome of a Redis command is unknown; its connection is closed"
        );
    } else {
        let error = error.map(CommandError::code);
        tracing::debug!(command, error, elapsed_us, application, "Redis command");
    }
}

fn record_rejections(completed: &CompletedCommand, node: &Service, client: &ClientState) {
    let record = |error: &CommandError| {
        if let Some((kind, caller)) = error.rejection.zip(client.caller())
            && client.name != DOCTOR_CLIENT_NAME
        {
            node.rejections.record(
                &node.cluster,
                caller.application(),
                kind,
                &error.to_string(),
            );
        }
    };
    match &completed.reply {
        Err(error)
            if error.code() == "NOAUTH"
                && !client.has_sent_password
                && !PROBE_COMMANDS.contains(&completed.command) =>
        {
            let address = client.address().map(|address| format!(" from {address}"));
            let error = format!("{}{}", completed.command, address.unwrap_or_default());
            node.rejections
                .record(&node.cluster, "", RejectionKind::Password, &error);
        }
        Err(error) => record(error),
        Ok(Reply::Array(replies)) if completed.command == "EXEC" => {
            for reply in replies {
                if let Reply::Error(error) = reply {
                    record(error);
                }
            }
        }
        Ok(_) => {}
    }
}

fn write_reply(completed: CompletedCommand, client: &ClientState, output: &mut BytesMut) {
    let reply = completed.reply.unwrap_or_else(Reply::Error);
    output.reserve(reply.memory_bytes());
    reply.write(client.version, output);
}
