//! The maintenance actor. Once per second, it reports which sessions and API keys were used on this
//! node and flushes the audit queue. On the leader, it also runs the [`leader_tasks`].

pub(crate) mod leader_tasks;
mod touches;

use super::context::ActorContext;
use super::stats::{MailboxDepthGuard, increment};
use super::timer::run_periodically;
use actix::{Actor, ActorFutureExt, AsyncContext, Context, Handler, Message, WrapFuture};
use curfew_consensus::propose::{CommittedWrite, NotApplied, ProposeError};
use curfew_model::command::Command;
use curfew_model::domain::{LogIndex, Timestamp};
use curfew_platform::random;
use leader_tasks::{Backlog, LeaderTaskError};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use touches::{TouchBatch, TouchQueue, TouchQueueFull, TouchReply};

const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of rounds to skip after a failure. The backoff starts at one round and
/// doubles with each failure.
const BACKOFF_ROUNDS_MAX: u32 = 16;

/// Queues a session's last-seen time.
pub(super) struct TouchSession {
    pub(super) rev: LogIndex,
    pub(super) at: Timestamp,
    /// Receives the result of the commit.
    pub(super) reply: Option<TouchReply>,
    pub(super) depth_guard: MailboxDepthGuard,
}

impl Message for TouchSession {
    type Result = ();
}

/// Triggers a maintenance round immediately.
pub(super) struct MaintenanceRound;

impl Message for MaintenanceRound {
    type Result = ();
}

pub(super) struct FlushAudit;

impl Message for FlushAudit {
    type Result = ();
}

pub(super) struct Maintenance {
    shared: Arc<ActorContext>,
    touches: TouchQueue,
    touches_in_flight: bool,
    /// Suppresses repeated disk-full warnings. Reset after last-seen times are written
    /// successfully.
    has_logged_full_disk: bool,
    key_usage_in_flight: bool,
    audit_in_flight: bool,
    leader_tasks_in_flight: bool,
    backoff: Backoff,
}

/// Exponential backoff for the leader tasks, measured in rounds.
#[derive(Default)]
struct Backoff {
    remaining: u32,
    delay: u32,
}

impl Backoff {
    /// Counts down one round and returns whether to skip it.
    fn skip_round(&mut self) -> bool {
        let should_skip = self.remaining > 0;
        self.remaining = self.remaining.saturating_sub(1);
        should_skip
    }

    fn record_failure(&mut self) {
        self.delay = (self.delay * 2).clamp(1, BACKOFF_ROUNDS_MAX);
        self.remaining = self.delay;
    }
}

impl Maintenance {
    pub(super) fn new(shared: Arc<ActorContext>) -> Self {
        Self {
            shared,
            touches: TouchQueue::default(),
            touches_in_flight: false,
            has_logged_full_disk: false,
            key_usage_in_flight: false,
            audit_in_flight: false,
            leader_tasks_in_flight: false,
            backoff: Backoff::default(),
        }
    }

    fn run_round(&mut self, ctx: &mut Context<Self>) {
        self.flush_touches(ctx);
        self.flush_api_key_usage(ctx);
        self.flush_audit(ctx);
        if self.shared.proposer.is_leader()
            && !self.leader_tasks_in_flight
            && !self.backoff.skip_round()
        {
            self.run_leader_tasks(Backlog::CanWait, ctx);
        }
    }

    /// Proposes the next batch of last-seen times, unless a proposal is in progress.
    fn flush_touches(&mut self, ctx: &mut Context<Self>) {
        if self.touches_in_flight {
            return;
        }
        let Some(batch) = self.touches.take_batch() else {
            return;
        };
        self.touches_in_flight = true;
        let proposal = self
            .shared
            .proposer
            .propose(random::command_id(), Command::Touch(batch.to_command()));
        let on_complete = |result, maintenance: &mut Self, ctx: &mut Context<Self>| {
            maintenance.on_touches_flushed(batch, result, ctx)
        };
        ctx.spawn(proposal.into_actor(self).map(on_complete));
    }

    fn on_touches_flushed(
        &mut self,
        batch: TouchBatch,
        result: Result<CommittedWrite, ProposeError>,
        ctx: &mut Context<Self>,
    ) {
        self.touches_in_flight = false;
        match &result {
            Err(ProposeError::NotApplied(NotApplied::DiskFull)) if !self.has_logged_full_disk => {
                self.has_logged_full_disk = true;
                tracing::warn!(
                    "last-seen times are not being recorded because the disk is full; sessions in use can reach their idle timeout until you free up space"
                );
            }
            Ok(_) => {
                self.has_logged_full_disk = false;
                self.shared
                    .counters
                    .touches_sent
                    .fetch_add(batch.len() as u64, Ordering::Relaxed);
            }
            Err(error) => {
                tracing::debug!(
                    %error,
                    sessions = batch.len(),
                    "last-seen times were not written; the node will try again"
                )
            }
        }
        batch.complete(result.map(|_| ()), &mut self.touches);
        self.update_pending_gauge();
        if self.touches.has_waiters() {
            self.flush_touches(ctx);
        }
    }

    /// Proposes the last-used times of API keys, unless a proposal is in progress.
    fn flush_api_key_usage(&mut self, ctx: &mut Context<Self>) {
        if self.key_usage_in_flight {
            return;
        }
        let Some(batch) = self
            .shared
            .api_key_usage
            .take_batch(&self.shared.proposer.view().read())
        else {
            return;
        };
        self.key_usage_in_flight = true;
        let proposal = self
            .shared
            .proposer
            .propose(random::command_id(), Command::NoteApiKeys(batch.clone()));
        let on_complete = |result: Result<CommittedWrite, ProposeError>,
                           maintenance: &mut Self,
                           _: &mut Context<Self>| {
            maintenance.key_usage_in_flight = false;
            if let Err(error) = result {
                tracing::debug!(
                    %error,
                    api_keys = batch.last_used.len(),
                    "last-used times of API keys were not written; the node will try again"
                );
                maintenance.shared.api_key_usage.requeue(batch);
            }
        };
        ctx.spawn(proposal.into_actor(self).map(on_complete));
    }

    /// Flushes the audit queue, unless a flush is in progress.
    fn flush_audit(&mut self, ctx: &mut Context<Self>) {
        if self.audit_in_flight {
            return;
        }
        self.audit_in_flight = true;
        let shared = self.shared.clone();
        let flush = async move { shared.audit.flush(&*shared.proposer).await };
        ctx.spawn(
            flush
                .into_actor(self)
                .map(|_, maintenance, _| maintenance.audit_in_flight = false),
        );
    }

    fn run_leader_tasks(&mut self, previous_backlog: Backlog, ctx: &mut Context<Self>) {
        self.leader_tasks_in_flight = true;
        let shared = self.shared.clone();
        let disabled = shared.settings.disabled_tasks;
        let round = async move {
            leader_tasks::run_round(&*shared.proposer, &shared.ring, previous_backlog, disabled)
                .await
        };
        let on_complete = |result: Result<Backlog, LeaderTaskError>,
                           maintenance: &mut Self,
                           ctx: &mut Context<Self>| {
            maintenance.leader_tasks_in_flight = false;
            match result {
                Ok(backlog) => {
                    maintenance.backoff = Backoff::default();
                    if backlog == Backlog::Urgent {
                        maintenance.run_leader_tasks(backlog, ctx);
                    }
                }
                Err(error) => {
                    maintenance.backoff.record_failure();
                    tracing::debug!(
                        %error,
                        rounds = maintenance.backoff.remaining,
                        "the leader's periodic maintenance failed and will be retried after a pause"
                    );
                }
            }
        };
        ctx.spawn(round.into_actor(self).map(on_complete));
    }

    fn update_pending_gauge(&self) {
        self.shared
            .counters
            .touches_pending
            .store(self.touches.len() as u64, Ordering::Relaxed);
    }
}

impl Actor for Maintenance {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        if self.shared.timers_enabled {
            run_periodically(ctx, ROUND_INTERVAL, Self::run_round);
        }
    }
}

impl Handler<TouchSession> for Maintenance {
    type Result = ();

    fn handle(
        &mut self,
        TouchSession {
            rev,
            at,
            reply,
            depth_guard,
        }: TouchSession,
        ctx: &mut Self::Context,
    ) {
        drop(depth_guard);
        if let Err(TouchQueueFull(reply)) = self.touches.record(rev, at, reply) {
            increment(&self.shared.counters.touches_dropped);
            if let Some(reply) = reply {
                let _ = reply.send(Err(NotApplied::Overloaded("touches_pending_max").into()));
            }
        }
        self.update_pending_gauge();
        if self.touches.has_waiters() {
            self.flush_touches(ctx);
        }
    }
}

impl Handler<MaintenanceRound> for Maintenance {
    type Result = ();

    fn handle(&mut self, MaintenanceRound: MaintenanceRound, ctx: &mut Self::Context) {
        self.run_round(ctx);
    }
}

impl Handler<FlushAudit> for Maintenance {
    type Result = ();

    fn handle(&mut self, FlushAudit: FlushAudit, ctx: &mut Self::Context) {
        self.flush_audit(ctx);
    }
}
