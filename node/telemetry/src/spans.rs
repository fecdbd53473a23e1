//! The nested `tracing` spans that follow a write: `write`, `commit`, and `feed`.
//!
//! A write passes through shared queues and batches and through other nodes, so no span travels
//! with it. Instead, each step looks up the previous step's span in a table. On a node that did not
//! propose the write, `commit` has no parent, and its log index correlates it with the other nodes'
//! logs.
//!
//! The spans contain only command kinds and numbers. They omit the command ID, because for a login
//! it is also the session ID. When the spans are disabled, each step costs only a log level check.

use crate::WRITES_TARGET;
use curfew_model::command::Request;
use curfew_model::domain::{CommandId, LogIndex};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use tracing::{Span, debug, debug_span};

/// The spans of the steps in progress. This is global, like the `tracing` subscriber.
static OPEN_SPANS: Mutex<BTreeMap<WriteStep, Span>> = Mutex::new(BTreeMap::new());

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum WriteStep {
    Write(CommandId),
    Commit(LogIndex),
}

/// A guard that keeps a step's span registered so that the next step can look it up.
pub struct StepSpan {
    step: WriteStep,
    span: Span,
}

impl StepSpan {
    /// Registers the span, or returns `None` if it is disabled.
    fn open(step: WriteStep, span: Span) -> Option<Self> {
        if span.is_disabled() {
            return None;
        }
        open_spans().insert(step, span.clone());
        Some(Self { step, span })
    }
}

impl Drop for StepSpan {
    fn drop(&mut self) {
        open_spans().remove(&self.step);
    }
}

/// Opens the `write` span for a request that this node proposes. Its parent is the current span,
/// which the listener opened.
pub fn write(request: &Request) -> Option<StepSpan> {
    let span = debug_span!(target: WRITES_TARGET, "write", command = request.command.variant());
    let write = StepSpan::open(WriteStep::Write(request.id), span)?;
    write
        .span
        .in_scope(|| debug!(target: WRITES_TARGET, "proposed"));
    Some(write)
}

pub fn record_attempt(write: Option<&StepSpan>, result: &'static str, index: Option<LogIndex>) {
    if let Some(write) = write {
        write
            .span
            .in_scope(|| debug!(target: WRITES_TARGET, result, index, "attempt ended"));
    }
}

/// Opens the `commit` span for a request that this node is about to apply.
pub fn commit(index: LogIndex, request: &Request) -> Option<StepSpan> {
    let span = debug_span!(target: WRITES_TARGET, parent: &find(WriteStep::Write(request.id)), "commit", index);
    let commit = StepSpan::open(WriteStep::Commit(index), span)?;
    let command = request.command.variant();
    commit
        .span
        .in_scope(|| debug!(target: WRITES_TARGET, command, "committed"));
    Some(commit)
}

/// Records that an entry's revocations were published to the feed.
pub fn feed(index: LogIndex) {
    let span = debug_span!(target: WRITES_TARGET, parent: &find(WriteStep::Commit(index)), "feed");
    span.in_scope(|| debug!(target: WRITES_TARGET, index, "published"));
}

fn find(step: WriteStep) -> Span {
    open_spans().get(&step).cloned().unwrap_or_else(Span::none)
}

fn open_spans() -> MutexGuard<'static, BTreeMap<WriteStep, Span>> {
    OPEN_SPANS.lock()
}
