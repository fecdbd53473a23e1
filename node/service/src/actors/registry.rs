//! A registry starts the session actors on its thread, limits their number, and stops idle ones.

use super::context::ActorContext;
use super::job::{JobMessage, SessionJob};
use super::mint::mint;
use super::session::SessionActor;
use super::slots::{ActorEntry, JwtSlot};
use super::stats::{MailboxDepthGuard, increment};
use super::timer::run_periodically;
use actix::{Actor, Context, Handler, Message};
use curfew_model::domain::{LogIndex, SessionStatus, Timestamp};
use std::collections::{HashMap, VecDeque};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// How often the registry checks for idle actors.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// An actor that has been idle this long can be evicted.
const EVICTABLE_AFTER_MS: u64 = 1_000;
/// Eviction candidates are collected once this many eighths of the actor limit are in use.
const NEARLY_FULL_EIGHTHS: usize = 7;

/// Sends a job to a session's actor, starting the actor if necessary. At the actor limit, the job
/// runs without one.
pub(super) struct DispatchJob {
    pub(super) rev: LogIndex,
    pub(super) now: Timestamp,
    pub(super) job: SessionJob,
    pub(super) depth_guard: MailboxDepthGuard,
}

impl Message for DispatchJob {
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
    actors: HashMap<LogIndex, Weak<ActorEntry>>,
    /// The value of [`ActorContext::sweep_generation`] in the last round.
    last_sweep_generation: u64,
    /// Evictable actors, least recently used first.
    eviction_candidates: VecDeque<(Timestamp, LogIndex)>,
}

impl Registry {
    pub(super) fn new(shared: Arc<ActorContext>) -> Self {
        Self {
            shared,
            actors: HashMap::new(),
            last_sweep_generation: 0,
            eviction_candidates: VecDeque::new(),
        }
    }

    fn get_or_start_actor(&mut self, rev: LogIndex, now: Timestamp) -> Option<Arc<ActorEntry>> {
        if let Some(entry) = self.shared.slots.get(rev) {
            return Some(entry);
        }
        while !self.shared.slots.try_reserve(self.shared.settings.live_max) {
            let (idle_since, rev) = self.eviction_candidates.pop_front()?;
            self.shared.slots.stop_if_idle(rev, idle_since);
        }
        let slot = Arc::new(JwtSlot::new(now));
        let actor = SessionActor::create(|ctx| {
            ctx.set_mailbox_capacity(self.shared.settings.mailbox_max);
            SessionActor::new(self.shared.clone(), slot.clone())
        });
        let entry = Arc::new(ActorEntry {
            slot,
            actor: actor.recipient(),
        });
        self.shared.slots.insert(rev, entry.clone());
        self.actors.insert(rev, Arc::downgrade(&entry));
        increment(&self.shared.counters.started);
        Some(entry)
    }

    fn run_round(&mut self, now: Timestamp) {
        self.actors.retain(|_, entry| entry.strong_count() > 0);
        let generation = self.shared.sweep_generation.load(Ordering::SeqCst);
        if std::mem::replace(&mut self.last_sweep_generation, generation) != generation {
            self.sweep_ended_sessions(now);
        }
        let live_max = self.shared.settings.live_max;
        let dormant_ms =
            u64::try_from(self.shared.settings.dormant_after.as_millis()).unwrap_or(u64::MAX);
        let (dormant, mut idle): (Vec<_>, Vec<_>) = self
            .actors
            .iter()
            .filter_map(|(rev, entry)| Some((entry.upgrade()?.slot.idle_since()?, *rev)))
            .partition(|(since, _)| now.ms_since(*since) >= dormant_ms);
        for (since, rev) in dormant {
            self.shared.slots.stop_if_idle(rev, since);
        }
        self.eviction_candidates.clear();
        if self.shared.slots.len().saturating_mul(8) >= live_max.saturating_mul(NEARLY_FULL_EIGHTHS)
        {
            idle.retain(|(since, _)| now.ms_since(*since) >= EVICTABLE_AFTER_MS);
            idle.sort_unstable();
            self.eviction_candidates = idle.into();
        }
    }

    /// Stops the actors whose sessions were ended by a bulk revocation.
    fn sweep_ended_sessions(&self, now: Timestamp) {
        for &rev in self.actors.keys() {
            let has_ended = {
                let state = self.shared.proposer.view().read();
                state.session_by_rev(rev).is_none_or(|session| {
                    matches!(state.session_status(&session, now), SessionStatus::Ended(_))
                })
            };
            if has_ended {
                self.shared.slots.stop(rev);
            }
        }
    }
}

impl Actor for Registry {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        if self.shared.timers_enabled {
            run_periodically(ctx, ROUND_INTERVAL, |registry, _| {
                registry.run_round(registry.shared.proposer.now())
            });
        }
    }
}

impl Handler<DispatchJob> for Registry {
    type Result = ();

    fn handle(
        &mut self,
        DispatchJob {
            rev,
            now,
            job,
            depth_guard,
        }: DispatchJob,
        _: &mut Self::Context,
    ) {
        let Some(entry) = self.get_or_start_actor(rev, now) else {
            return run_without_actor(job, &self.shared);
        };
        // If the mailbox is full, the job is dropped, which closes its reply channel.
        let _ = entry.actor.try_send(JobMessage { job, depth_guard });
    }
}

impl Handler<RegistryRound> for Registry {
    type Result = ();

    fn handle(&mut self, RegistryRound(now): RegistryRound, _: &mut Self::Context) {
        self.run_round(now);
    }
}

/// Runs a job without an actor. Updates are spawned on this thread's runtime.
fn run_without_actor(job: SessionJob, shared: &ActorContext) {
    increment(&shared.counters.jobs_without_actor);
    match job {
        SessionJob::Mint {
            session,
            now,
            reply,
        } => {
            let _ = reply.send(mint(shared, &session, now));
        }
        SessionJob::CacheJwt { .. } => {}
        SessionJob::Update(update) => {
            actix::spawn(update);
        }
    }
}
