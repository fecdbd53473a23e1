//! A registry starts the session actors on its thread, limits their number, and stops idle ones.

use super::job::{PostedJob, SessionJob};
use super::mint::mint;
use super::rounds::every;
use super::seen::{Posted, count};
use super::session::SessionActor;
use super::shared::ActorContext;
use super::slots::{JwtSlot, Live};
use actix::{Actor, Context, Handler, Message};
use curfew_model::domain::{LogIndex, SessionStatus, Timestamp};
use std::collections::{HashMap, VecDeque};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// How often the registry looks for actors that can stop.
const ROUND: Duration = Duration::from_secs(1);
/// An actor that was not used for this long may be stopped to make room for another one,
/// milliseconds.
const IDLE_MS: u64 = 1_000;
/// When this many eighths of the limit are used, the registry looks for idle actors in advance.
const NEARLY_FULL_EIGHTHS: usize = 7;

/// Starts the actor of a session if necessary, and gives it a job. If there is no room for another
/// actor, the job runs without one.
pub(super) struct Wake {
    pub(super) rev: LogIndex,
    pub(super) now: Timestamp,
    pub(super) job: SessionJob,
    pub(super) posted: Posted,
}

impl Message for Wake {
    type Result = ();
}

/// Looks for actors that can stop.
pub(super) struct RegistryRound(pub(super) Timestamp);

impl Message for RegistryRound {
    type Result = ();
}

/// The registry of one thread.
pub(super) struct Registry {
    shared: Arc<ActorContext>,
    /// The actors of this thread. Each round forgets those that have stopped.
    actors: HashMap<LogIndex, Weak<Live>>,
    /// The value of [`ActorContext::sweeps`] in the last round.
    sweeps_done: u64,
    /// The actors that may be stopped to make room, the longest idle first.
    may_go: VecDeque<(Timestamp, LogIndex)>,
}

impl Registry {
    pub(super) fn new(shared: Arc<ActorContext>) -> Self {
        Self {
            shared,
            actors: HashMap::new(),
            sweeps_done: 0,
            may_go: VecDeque::new(),
        }
    }

    fn wake(&mut self, rev: LogIndex, now: Timestamp) -> Option<Arc<Live>> {
        if let Some(live) = self.shared.slots.get(rev) {
            return Some(live);
        }
        while !self.shared.slots.reserve(self.shared.settings.live_max) {
            let (idle_since, rev) = self.may_go.pop_front()?;
            self.shared.slots.sleep(rev, idle_since);
        }
        let slot = Arc::new(JwtSlot::new(now));
        let actor = SessionActor::create(|ctx| {
            ctx.set_mailbox_capacity(self.shared.settings.mailbox_max);
            SessionActor::new(self.shared.clone(), slot.clone())
        });
        let live = Arc::new(Live {
            slot,
            actor: actor.recipient(),
        });
        self.shared.slots.insert(rev, live.clone());
        self.actors.insert(rev, Arc::downgrade(&live));
        count(&self.shared.counters.woken);
        Some(live)
    }

    fn round(&mut self, now: Timestamp) {
        self.actors.retain(|_, live| live.strong_count() > 0);
        let sweeps = self.shared.sweeps.load(Ordering::SeqCst);
        if std::mem::replace(&mut self.sweeps_done, sweeps) != sweeps {
            self.end_the_ended(now);
        }
        let live_max = self.shared.settings.live_max;
        let dormant_ms =
            u64::try_from(self.shared.settings.dormant_after.as_millis()).unwrap_or(u64::MAX);
        let (dormant, mut idle): (Vec<_>, Vec<_>) = self
            .actors
            .iter()
            .filter_map(|(rev, live)| Some((live.upgrade()?.slot.idle_since()?, *rev)))
            .partition(|(since, _)| now.ms_since(*since) >= dormant_ms);
        for (since, rev) in dormant {
            self.shared.slots.sleep(rev, since);
        }
        self.may_go.clear();
        if self.shared.slots.len().saturating_mul(8) >= live_max.saturating_mul(NEARLY_FULL_EIGHTHS)
        {
            idle.retain(|(since, _)| now.ms_since(*since) >= IDLE_MS);
            idle.sort_unstable();
            self.may_go = idle.into();
        }
    }

    /// Stops the actors whose sessions have ended, after a revocation of many sessions.
    fn end_the_ended(&self, now: Timestamp) {
        for &rev in self.actors.keys() {
            let ended = {
                let state = self.shared.proposer.view().read();
                state.session_by_rev(rev).is_none_or(|session| {
                    matches!(state.session_status(&session, now), SessionStatus::Ended(_))
                })
            };
            if ended {
                self.shared.slots.end(rev);
            }
        }
    }
}

impl Actor for Registry {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        if self.shared.rounds {
            every(ctx, ROUND, |registry, _| {
                registry.round(registry.shared.proposer.now())
            });
        }
    }
}

impl Handler<Wake> for Registry {
    type Result = ();

    fn handle(
        &mut self,
        Wake {
            rev,
            now,
            job,
            posted,
        }: Wake,
        _: &mut Self::Context,
    ) {
        let Some(live) = self.wake(rev, now) else {
            return run_without_actor(job, &self.shared);
        };
        // If the mailbox is full, the job is dropped, and its sender learns that from the closed
        // reply channel.
        let _ = live.actor.try_send(PostedJob { job, posted });
    }
}

impl Handler<RegistryRound> for Registry {
    type Result = ();

    fn handle(&mut self, RegistryRound(now): RegistryRound, _: &mut Self::Context) {
        self.round(now);
    }
}

/// Does a job without an actor. A change runs as its own task on this thread's runtime.
fn run_without_actor(job: SessionJob, shared: &ActorContext) {
    count(&shared.counters.alone);
    match job {
        SessionJob::Mint {
            session,
            now,
            reply,
        } => {
            let _ = reply.send(mint(shared, &session, now));
        }
        SessionJob::Keep { .. } => {}
        SessionJob::Turn(turn) => {
            actix::spawn(turn);
        }
    }
}
