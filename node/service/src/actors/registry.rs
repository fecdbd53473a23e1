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

/// How often the registry checks for idle actors.
const ROUND: Duration = Duration::from_secs(1);
/// An actor that has been idle this long can be evicted.
const IDLE_MS: u64 = 1_000;
/// Eviction candidates are collected once this many eighths of the actor limit are in use.
const NEARLY_FULL_EIGHTHS: usize = 7;

/// Sends a job to a session's actor, starting the actor if necessary. At the actor limit, the job
/// runs without one.
pub(super) struct Wake {
    pub(super) rev: LogIndex,
    pub(super) now: Timestamp,
    pub(super) job: SessionJob,
    pub(super) posted: Posted,
}

impl Message for Wake {
    type Result = ();
}

/// Triggers a check for actors that can be stopped.
pub(super) struct RegistryRound(pub(super) Timestamp);

impl Message for RegistryRound {
    type Result = ();
}

pub(super) struct Registry {
    shared: Arc<ActorContext>,
    /// This thread's actors. Stopped ones are pruned each round.
    actors: HashMap<LogIndex, Weak<Live>>,
    /// The value of [`ActorContext::sweep_generation`] in the last round.
    sweeps_done: u64,
    /// Evictable actors, least recently used first.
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

    /// Stops the actors whose sessions were ended by a bulk revocation.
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
        // If the mailbox is full, the job is dropped, which closes its reply channel.
        let _ = live.actor.try_send(PostedJob { job, posted });
    }
}

impl Handler<RegistryRound> for Registry {
    type Result = ();

    fn handle(&mut self, RegistryRound(now): RegistryRound, _: &mut Self::Context) {
        self.round(now);
    }
}

/// Runs a job without an actor. Updates are spawned on this thread's runtime.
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
