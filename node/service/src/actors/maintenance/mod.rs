//! The maintenance actor. Once per second, it reports which sessions and API keys were used on this
//! node and flushes the audit queue. On the leader, it also runs the [`leader_tasks`].

pub(crate) mod duties;
mod touches;

use super::rounds::every;
use super::seen::{Posted, count};
use super::shared::ActorContext;
use actix::{Actor, ActorFutureExt, AsyncContext, Context, Handler, Message, WrapFuture};
use curfew_consensus::propose::{Done, NotDone, ProposeError};
use curfew_model::command::Command;
use curfew_model::domain::{LogIndex, Timestamp};
use curfew_platform::random;
use duties::{DutyBacklog, DutyError};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use touches::{TouchBatch, TouchReply, Touches, TouchesFull};

const LOG_TARGET: &str = "curfew_api::actors::keeper";

const ROUND: Duration = Duration::from_secs(1);
/// The maximum number of rounds to skip after a failure. The backoff starts at one round and
/// doubles with each failure.
const PAUSE_ROUNDS_MAX: u32 = 16;

/// Queues a session's last-seen time.
pub(super) struct NoteSeen {
    pub(super) rev: LogIndex,
    pub(super) at: Timestamp,
    /// Receives the result of the commit.
    pub(super) reply: Option<TouchReply>,
    pub(super) posted: Posted,
}

impl Message for NoteSeen {
    type Result = ();
}

/// Triggers a maintenance round immediately.
pub(super) struct MaintenanceRound;

impl Message for MaintenanceRound {
    type Result = ();
}

pub(super) struct WriteAudit;

impl Message for WriteAudit {
    type Result = ();
}

pub(super) struct Maintenance {
    shared: Arc<ActorContext>,
    touches: Touches,
    touching: bool,
    /// Whether a full disk has been logged since last-seen times were last written.
    has_logged_full_disk: bool,
    noting: bool,
    auditing: bool,
    on_duty: bool,
    pause: Pause,
}

/// Exponential backoff for the leader tasks, measured in rounds.
#[derive(Default)]
struct Pause {
    left: u32,
    next: u32,
}

impl Pause {
    /// Counts down one round and returns whether to skip it.
    fn holds(&mut self) -> bool {
        let holds = self.left > 0;
        self.left = self.left.saturating_sub(1);
        holds
    }

    fn failed(&mut self) {
        self.next = (self.next * 2).clamp(1, PAUSE_ROUNDS_MAX);
        self.left = self.next;
    }
}

impl Maintenance {
    pub(super) fn new(shared: Arc<ActorContext>) -> Self {
        Self {
            shared,
            touches: Touches::default(),
            touching: false,
            has_logged_full_disk: false,
            noting: false,
            auditing: false,
            on_duty: false,
            pause: Pause::default(),
        }
    }

    fn round(&mut self, ctx: &mut Context<Self>) {
        self.touch(ctx);
        self.note_keys(ctx);
        self.write_audit(ctx);
        if self.shared.proposer.is_leader() && !self.on_duty && !self.pause.holds() {
            self.go_on_duty(DutyBacklog::CanWait, ctx);
        }
    }

    /// Proposes the next batch of last-seen times, unless a proposal is in progress.
    fn touch(&mut self, ctx: &mut Context<Self>) {
        if self.touching {
            return;
        }
        let Some(batch) = self.touches.batch() else {
            return;
        };
        self.touching = true;
        let sent = self
            .shared
            .proposer
            .propose(random::command_id(), Command::Touch(batch.command()));
        let then = |ending, maintenance: &mut Self, ctx: &mut Context<Self>| {
            maintenance.touched(batch, ending, ctx)
        };
        ctx.spawn(sent.into_actor(self).map(then));
    }

    fn touched(
        &mut self,
        batch: TouchBatch,
        ending: Result<Done, ProposeError>,
        ctx: &mut Context<Self>,
    ) {
        self.touching = false;
        match &ending {
            Err(ProposeError::NotDone(NotDone::DiskFull)) if !self.has_logged_full_disk => {
                self.has_logged_full_disk = true;
                tracing::warn!(
                    target: LOG_TARGET,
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
                    target: LOG_TARGET,
                    %error,
                    sessions = batch.len(),
                    "last-seen times were not written; the node will try again"
                )
            }
        }
        batch.ended(ending.map(|_| ()), &mut self.touches);
        self.tell_pending();
        if self.touches.urgent() {
            self.touch(ctx);
        }
    }

    /// Proposes the last-used times of API keys, unless a proposal is in progress.
    fn note_keys(&mut self, ctx: &mut Context<Self>) {
        if self.noting {
            return;
        }
        let Some(batch) = self.shared.uses.batch(&self.shared.proposer.view().read()) else {
            return;
        };
        self.noting = true;
        let sent = self
            .shared
            .proposer
            .propose(random::command_id(), Command::NoteApiKeys(batch.clone()));
        let then =
            |ending: Result<Done, ProposeError>, maintenance: &mut Self, _: &mut Context<Self>| {
                maintenance.noting = false;
                if let Err(error) = ending {
                    tracing::debug!(
                        target: LOG_TARGET,
                        %error,
                        api_keys = batch.used.len(),
                        "last-used times of API keys were not written; the node will try again"
                    );
                    maintenance.shared.uses.put_back(batch);
                }
            };
        ctx.spawn(sent.into_actor(self).map(then));
    }

    /// Flushes the audit queue, unless a flush is in progress.
    fn write_audit(&mut self, ctx: &mut Context<Self>) {
        if self.auditing {
            return;
        }
        self.auditing = true;
        let shared = self.shared.clone();
        let written = async move { shared.audit.write(&*shared.proposer).await };
        ctx.spawn(
            written
                .into_actor(self)
                .map(|_, maintenance, _| maintenance.auditing = false),
        );
    }

    fn go_on_duty(&mut self, before: DutyBacklog, ctx: &mut Context<Self>) {
        self.on_duty = true;
        let shared = self.shared.clone();
        let disabled = shared.settings.disabled_tasks;
        let duty =
            async move { duties::round(&*shared.proposer, &shared.ring, before, disabled).await };
        let then = |ending: Result<DutyBacklog, DutyError>,
                    maintenance: &mut Self,
                    ctx: &mut Context<Self>| {
            maintenance.on_duty = false;
            match ending {
                Ok(backlog) => {
                    maintenance.pause = Pause::default();
                    if backlog == DutyBacklog::Grows {
                        maintenance.go_on_duty(backlog, ctx);
                    }
                }
                Err(error) => {
                    maintenance.pause.failed();
                    tracing::debug!(
                        target: LOG_TARGET,
                        %error,
                        rounds = maintenance.pause.left,
                        "the leader's periodic maintenance failed and will be retried after a pause"
                    );
                }
            }
        };
        ctx.spawn(duty.into_actor(self).map(then));
    }

    fn tell_pending(&self) {
        self.shared
            .counters
            .touches_pending
            .store(self.touches.len() as u64, Ordering::Relaxed);
    }
}

impl Actor for Maintenance {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        if self.shared.rounds {
            every(ctx, ROUND, Self::round);
        }
    }
}

impl Handler<NoteSeen> for Maintenance {
    type Result = ();

    fn handle(
        &mut self,
        NoteSeen {
            rev,
            at,
            reply,
            posted,
        }: NoteSeen,
        ctx: &mut Self::Context,
    ) {
        drop(posted);
        if let Err(TouchesFull(reply)) = self.touches.note(rev, at, reply) {
            count(&self.shared.counters.touches_dropped);
            if let Some(reply) = reply {
                let _ = reply.send(Err(NotDone::Overloaded("touches_pending_max").into()));
            }
        }
        self.tell_pending();
        if self.touches.urgent() {
            self.touch(ctx);
        }
    }
}

impl Handler<MaintenanceRound> for Maintenance {
    type Result = ();

    fn handle(&mut self, MaintenanceRound: MaintenanceRound, ctx: &mut Self::Context) {
        self.round(ctx);
    }
}

impl Handler<WriteAudit> for Maintenance {
    type Result = ();

    fn handle(&mut self, WriteAudit: WriteAudit, ctx: &mut Self::Context) {
        self.write_audit(ctx);
    }
}
