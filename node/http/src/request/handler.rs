//! The two kinds of handlers. A route is a type that implements [`ReadRequest`] or
//! [`WriteRequest`], which define how to parse the request, evaluate it against the state, and
//! build the response. This module does the rest: it enforces the consistency level, reevaluates
//! the request if this node may have been behind, and replays the responses to recorded writes.

use super::call::{Call, HandlerResult};
use super::{idempotency, position};
use actix_web::HttpResponse;
use curfew_model::domain::Timestamp;
use curfew_service::consistency::ReadConsistency;
use curfew_service::error::{Kind, Problem};
use curfew_service::write::AppliedWrite;
use curfew_state::State;
use curfew_telemetry::names;

/// A request that only reads the state.
pub(crate) trait ReadRequest: Sized {
    /// The result of [`Self::evaluate`].
    type Output;

    const DEFAULT_CONSISTENCY: ReadConsistency = ReadConsistency::PreferStrict;

    /// The size of a large response, which takes turns with others.
    const RESPONSE_BYTES: usize = 0;

    /// Parses the parameters and the body.
    async fn parse(call: &mut Call) -> Result<Self, Problem>;

    /// Looks up the result in the state. A rejection that may be based on outdated state is
    /// reevaluated after a barrier.
    fn evaluate(&self, call: &Call, state: &State, now: Timestamp)
    -> Result<Self::Output, Problem>;

    /// Builds the response.
    fn respond(&self, call: &Call, output: Self::Output) -> HandlerResult;
}

/// A request that may change the state.
pub(crate) trait WriteRequest: Sized {
    /// Parses the parameters and the body. Checks that depend on the state or the time belong in
    /// [`Self::execute`], which is skipped for a replay.
    async fn parse(call: &mut Call) -> Result<Self, Problem>;

    /// Performs the write. Runs again if a rejection may have been based on outdated state.
    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn>;

    /// Builds the response, both for the original request and for retries with the same
    /// `Idempotency-Key`.
    async fn respond(&self, call: &Call, write: AppliedWrite) -> HandlerResult;
}

/// The reason that [`WriteRequest::execute`] returned without an applied write.
pub(crate) enum EarlyReturn {
    /// The response to a request that needed no write.
    Response(Box<HttpResponse>),
    /// The write was rejected, or its outcome is unknown.
    Error(Problem),
}

impl From<HttpResponse> for EarlyReturn {
    fn from(response: HttpResponse) -> Self {
        Self::Response(Box::new(response))
    }
}

impl From<Problem> for EarlyReturn {
    fn from(problem: Problem) -> Self {
        Self::Error(problem)
    }
}

/// Handles a read request.
pub(crate) async fn read<R: ReadRequest>(mut call: Call) -> HandlerResult {
    let request = R::parse(&mut call).await?;
    let consistency =
        ReadConsistency::parse(call.query.get("consistency"), R::DEFAULT_CONSISTENCY)?;
    let output = consistency
        .run_sized_query(call.service(), R::RESPONSE_BYTES, |state, now| {
            request.evaluate(&call, state, now)
        })
        .await?;
    request.respond(&call, output)
}

/// Handles a write request. If a write with the same `Idempotency-Key` was already applied, replays
/// its response.
///
/// # Errors
/// Fails if the route rejects the request. If the rejection may be based on outdated state, the
/// node first catches up and retries.
pub(crate) async fn write<W: WriteRequest>(mut call: Call) -> HandlerResult {
    let previous_write = idempotency::find_recorded_write(&call).await?;
    let mut request = W::parse(&mut call).await?;
    if let Some(write) = previous_write {
        return replay_response(&call, &request, write).await;
    }
    let mut is_caught_up = call.requires_catch_up();
    if is_caught_up {
        call.service().catch_up().await?;
    }
    loop {
        let (problem, may_be_behind) = match request.execute(&call).await {
            Ok(write) => match build_response(&call, &request, write).await {
                // The write is applied, but its response could not be built. With an
                // `Idempotency-Key` it is replayed below.
                Err(problem) if problem.kind() == Kind::OutcomeUnknown => (problem, false),
                result => return result,
            },
            // The request may be a no-op only because an earlier attempt was just applied on this
            // node.
            Err(EarlyReturn::Response(response)) => {
                return match call.service().find_previous_write()? {
                    Some(write) => replay_response(&call, &request, write).await,
                    None => Ok(*response),
                };
            }
            Err(EarlyReturn::Error(problem)) => {
                let may_be_behind = !is_caught_up && problem.may_be_outdated();
                (problem, may_be_behind)
            }
        };
        if !may_be_behind && !idempotency::may_be_retry(&call, &problem) {
            return Err(problem);
        }
        match call.service().catch_up().await {
            Ok(()) => is_caught_up = true,
            // The outcome is still unknown, and the original error is more informative.
            Err(_) if problem.kind() == Kind::OutcomeUnknown => return Err(problem),
            Err(catch_up_error) => return Err(catch_up_error),
        }
        if let Some(write) = call.service().find_previous_write()? {
            return replay_response(&call, &request, write).await;
        }
        if !may_be_behind {
            return Err(problem);
        }
    }
}

async fn build_response<W: WriteRequest>(
    call: &Call,
    request: &W,
    write: AppliedWrite,
) -> HandlerResult {
    let index = write.index;
    let mut response = request.respond(call, write).await?;
    if !response.headers().contains_key(&position::POSITION) {
        position::set_header(&mut response, position::from_index(&call.shared, index)?);
    }
    Ok(response)
}

/// Replays the response to a recorded write, and marks it as a replay.
async fn replay_response<W: WriteRequest>(
    call: &Call,
    request: &W,
    write: AppliedWrite,
) -> HandlerResult {
    metrics::counter!(names::KEYED_WRITES_REPLAYED_TOTAL).increment(1);
    let mut response = build_response(call, request, write).await?;
    idempotency::mark_replayed(&mut response);
    Ok(response)
}
