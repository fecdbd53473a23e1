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
    type Found;

    const LEVEL: ReadConsistency = ReadConsistency::PreferStrict;

    /// Parses the parameters and the body.
    async fn read(call: &mut Call) -> Result<Self, Problem>;

    /// Looks up the result in the state. A rejection that may be based on outdated state is
    /// reevaluated after a barrier.
    fn decide(&self, call: &Call, state: &State, now: Timestamp) -> Result<Self::Found, Problem>;

    /// Builds the response.
    fn answer(&self, call: &Call, found: Self::Found) -> HandlerResult;
}

/// A request that may change the state.
pub(crate) trait WriteRequest: Sized {
    /// Parses the parameters and the body. Checks that depend on the state or the time belong in
    /// [`Self::execute`], which is skipped for a replay.
    async fn read(call: &mut Call) -> Result<Self, Problem>;

    /// Performs the write. Runs again if a rejection may have been based on outdated state.
    async fn act(&mut self, call: &Call) -> Result<AppliedWrite, Unwritten>;

    /// Builds the response, both for the original request and for retries with the same
    /// `Idempotency-Key`.
    async fn answer(&self, call: &Call, written: AppliedWrite) -> HandlerResult;
}

/// The reason that [`WriteRequest::execute`] returned without an applied write.
pub(crate) enum Unwritten {
    /// The response to a request that needed no write.
    Answer(Box<HttpResponse>),
    /// The write was rejected, or its outcome is unknown.
    Refused(Problem),
}

impl From<HttpResponse> for Unwritten {
    fn from(response: HttpResponse) -> Self {
        Self::Answer(Box::new(response))
    }
}

impl From<Problem> for Unwritten {
    fn from(problem: Problem) -> Self {
        Self::Refused(problem)
    }
}

/// Handles a read request.
///
/// # Errors
/// Fails if the route rejects the request or the node can't guarantee the requested consistency.
pub(crate) async fn read<R: ReadRequest>(mut call: Call) -> HandlerResult {
    let request = R::read(&mut call).await?;
    let level = ReadConsistency::parse(call.query.get("consistency"), R::LEVEL)?;
    let found = level
        .decide(call.service(), |state, now| {
            request.decide(&call, state, now)
        })
        .await?;
    request.answer(&call, found)
}

/// Handles a write request. If a write with the same `Idempotency-Key` was already applied, replays
/// its response.
///
/// # Errors
/// Fails if the route rejects the request. If the rejection may be based on outdated state, the
/// node first catches up and retries.
pub(crate) async fn write<W: WriteRequest>(mut call: Call) -> HandlerResult {
    let before = idempotency::known_before(&call).await?;
    let mut request = W::read(&mut call).await?;
    if let Some(written) = before {
        return answer_again(&call, &request, written).await;
    }
    let mut is_certain = call.must_be_certain();
    if is_certain {
        call.service().catch_up().await?;
    }
    loop {
        let (problem, may_be_behind) = match request.act(&call).await {
            Ok(written) => match answer(&call, &request, written).await {
                // The write is applied, but its response could not be built. With an
                // `Idempotency-Key` it is replayed below.
                Err(problem) if problem.kind() == Kind::OutcomeUnknown => (problem, false),
                answer => return answer,
            },
            // The request may be a no-op only because an earlier attempt was just applied on this
            // node.
            Err(Unwritten::Answer(response)) => {
                return match call.service().done_before()? {
                    Some(written) => answer_again(&call, &request, written).await,
                    None => Ok(*response),
                };
            }
            Err(Unwritten::Refused(problem)) => {
                let may_be_behind = !is_certain && problem.may_be_outdated();
                (problem, may_be_behind)
            }
        };
        if !may_be_behind && !idempotency::may_be_repeated(&call, &problem) {
            return Err(problem);
        }
        match call.service().catch_up().await {
            Ok(()) => is_certain = true,
            // The outcome is still unknown, and the original error is more informative.
            Err(_) if problem.kind() == Kind::OutcomeUnknown => return Err(problem),
            Err(cannot_tell) => return Err(cannot_tell),
        }
        if let Some(written) = call.service().done_before()? {
            return answer_again(&call, &request, written).await;
        }
        if !may_be_behind {
            return Err(problem);
        }
    }
}

async fn answer<W: WriteRequest>(call: &Call, request: &W, written: AppliedWrite) -> HandlerResult {
    let index = written.index;
    let mut response = request.answer(call, written).await?;
    if !response.headers().contains_key(&position::POSITION) {
        position::put(&mut response, position::at(&call.shared, index)?);
    }
    Ok(response)
}

/// Replays the response to a recorded write, and marks it as a replay.
async fn answer_again<W: WriteRequest>(
    call: &Call,
    request: &W,
    written: AppliedWrite,
) -> HandlerResult {
    metrics::counter!(names::KEYED_WRITES_REPLAYED_TOTAL).increment(1);
    let mut response = answer(call, request, written).await?;
    idempotency::mark(&mut response);
    Ok(response)
}
