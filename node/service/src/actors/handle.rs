//! The session service's interface to the actors: issuing JWTs, serializing updates, and recording
//! last-seen times.

use super::audit::{self, AuditQueue, Audited};
use super::error::ActError;
use super::job::{PostedJob, SessionJob};
use super::keys::{self, Successor};
use super::maintenance::{self, Maintenance, NoteSeen};
use super::mint;
use super::proposer::Proposer;
use super::registry::{Registry, Wake};
use super::seen::{ActorsSeen, Counters, Posted, count};
use super::shared::{ActorContext, ActorSettings};
use super::signed::SignedJwts;
use super::slots::{Live, Slots};
use super::turn::{self, PatchError};
use super::uses::{self, Uses};
use actix::dev::channel;
use actix::{Actor, Addr, Arbiter, Context};
use arc_swap::ArcSwapOption;
use curfew_consensus::propose::{Done, NotDone, ProposeError};
use curfew_crypto::secret::SecretRing;
use curfew_crypto::tokens::{HeldJwt, Minted, SigningKeys};
use curfew_model::command::{DisabledTasks, Event, Patch, PeriodicTask};
use curfew_model::domain::{
    Alg, ApiKey, AuditRecord, Idempotency, LogIndex, RevocationScope, Session, SessionStatus,
    Timestamp,
};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::oneshot;

/// How long it normally takes to commit a queued last-seen time: one maintenance round, plus the
/// same again for the proposal. If the session would expire sooner than that, the request waits for
/// the commit.
const NOTED_WITHIN_MS: u64 = 2_000;

/// A handle to this node's actors. Clones share the same actors.
#[derive(Clone)]
pub struct Actors {
    pub(super) shared: Arc<ActorContext>,
    /// One registry per session actor thread.
    registries: Arc<[Addr<Registry>]>,
    maintenance: Arc<Addr<Maintenance>>,
}

impl Actors {
    /// Starts the actors: one arbiter with a registry for each of `settings.workers`, and one
    /// arbiter for the maintenance actor. The caller replaces `keys` whenever the keyring changes.
    /// `ring` encrypts the private keys that this node generates.
    ///
    /// # Panics
    /// If called outside an actix system, or if the threads cannot be started.
    #[must_use]
    pub fn start_up(
        proposer: impl Proposer,
        keys: Arc<ArcSwapOption<SigningKeys>>,
        ring: Arc<SecretRing>,
        settings: ActorSettings,
    ) -> Self {
        Self::with_rounds(Arc::new(proposer), keys, ring, settings, true)
    }

    pub(super) fn with_rounds(
        proposer: Arc<dyn Proposer>,
        keys: Arc<ArcSwapOption<SigningKeys>>,
        ring: Arc<SecretRing>,
        settings: ActorSettings,
        rounds: bool,
    ) -> Self {
        let counters = Arc::new(Counters::default());
        let slots = Slots::new(counters.clone());
        let shared = Arc::new(ActorContext {
            proposer,
            keys,
            ring,
            settings,
            rounds,
            slots,
            counters,
            signed: SignedJwts::new(),
            uses: Uses::default(),
            audit: AuditQueue::default(),
            sweeps: AtomicU64::new(0),
            revoked: tokio::sync::Notify::new(),
        });
        let registries = (0..settings.workers.max(1))
            .map(|_| shared.clone())
            .map(|shared| start_actor(settings.mailbox_max, move || Registry::new(shared)))
            .collect();
        let of_maintenance = shared.clone();
        let maintenance = start_actor(settings.mailbox_max, move || {
            Maintenance::new(of_maintenance)
        });
        Self {
            shared,
            registries,
            maintenance: Arc::new(maintenance),
        }
    }

    #[must_use]
    pub fn disabled_tasks(&self) -> DisabledTasks {
        self.shared.settings.disabled_tasks
    }

    pub(crate) fn runs(&self, task: PeriodicTask) -> bool {
        !self.disabled_tasks().contains(task)
    }

    /// Updates a session. Updates to the same session run sequentially on this node. `build_patch`
    /// computes the patch from the current record. If another node's update is applied first, it
    /// runs again, up to 64 times within 10 s. After that, the outcome is a conflict.
    ///
    /// # Errors
    /// Returns the error from `build_patch`, or a [`ProposeError`].
    pub(crate) async fn patch<E: Send + 'static>(
        &self,
        session: &Arc<Session>,
        idempotency: Option<Idempotency>,
        wish: impl FnMut(&Session) -> Result<Patch, E> + Send + 'static,
    ) -> Result<Done, PatchError<E>> {
        let (turn, waiting) = turn::turn(turn::change(
            self.shared.proposer.clone(),
            session.clone(),
            idempotency,
            wish,
        ));
        self.post(session, self.shared.proposer.now(), SessionJob::Turn(turn))
            .map_err(ProposeError::from)?;
        match waiting.ending().await {
            Ok(ending) => ending,
            Err(true) => Err(ProposeError::Unknown.into()),
            Err(false) => Err(ProposeError::from(NotDone::Overloaded("turns_max")).into()),
        }
    }

    /// Generates the next signing key for this node's view of the keyring.
    ///
    /// # Errors
    /// Fails if the node is shutting down.
    pub async fn successor(&self) -> Result<Successor, NotDone> {
        keys::successor(&*self.shared.proposer, self.shared.ring.clone()).await
    }

    /// Generates the next signing key for an algorithm that the policy is about to switch to.
    ///
    /// # Errors
    /// Fails if the node is shutting down.
    pub async fn successor_for(&self, alg: Alg) -> Result<Successor, NotDone> {
        let keyring = self.shared.proposer.view().read().keyring().clone();
        keys::successor_for(
            self.shared.proposer.now(),
            keyring,
            alg,
            self.shared.ring.clone(),
        )
        .await
    }

    /// Returns a JWT for a session that was active at `now`. Reuses the `presented` JWT, or else
    /// this node's cached one, if more than half of its lifetime remains. Otherwise, signs one new
    /// JWT for all waiting callers.
    ///
    /// A new JWT's lifetime is measured from `now`, even if this call runs much later. The node may
    /// have been paused in between, and the session revoked during the pause. If the lifetime were
    /// measured from the end of the pause, the JWT could outlive the revocation record.
    pub(crate) async fn jwt(
        &self,
        session: &Arc<Session>,
        held: Option<HeldJwt<'_>>,
        now: Timestamp,
    ) -> Result<Minted, ActError> {
        let present = self.shared.slots.get(session.rev).and_then(|live| {
            live.slot.used(now);
            mint::serving(&live.slot, &self.shared, session, now)
        });
        let kept = || mint::kept(&self.shared, session, held?, now);
        if let Some(minted) = present {
            let is_held = held.is_none_or(|held| *held.jwt == *minted.jwt);
            return Ok(if is_held {
                minted
            } else {
                kept().unwrap_or(minted)
            });
        }
        if let Some(minted) = kept() {
            // The JWT is valid even if this message never reaches the actor.
            let _ = self.post(
                session,
                now,
                SessionJob::Keep {
                    session: session.clone(),
                    now,
                    minted: minted.clone(),
                },
            );
            return Ok(minted);
        }
        let (reply, minted) = oneshot::channel();
        self.post(
            session,
            now,
            SessionJob::Mint {
                session: session.clone(),
                now,
                reply,
            },
        )?;
        minted.await.map_err(|_| NotDone::Overloaded("mailbox"))?
    }

    /// Returns a JWT for `session` exactly as passed in, bypassing the actor. The session may
    /// differ from the stored record, for example in its factors. Reuses the `presented` JWT if
    /// possible, and otherwise signs a new one for this caller only.
    pub(crate) fn jwt_apart(
        &self,
        session: &Session,
        held: Option<HeldJwt<'_>>,
        now: Timestamp,
    ) -> Result<Minted, ActError> {
        let kept = held.and_then(|held| mint::kept(&self.shared, session, held, now));
        kept.map_or_else(|| mint::mint(&self.shared, session, now), Ok)
    }

    /// Returns the cached JWT of the session that started at `rev`, even if it has expired, so that
    /// callers can recognize it by comparing bytes.
    #[must_use]
    pub(crate) fn minted(&self, rev: LogIndex) -> Option<Minted> {
        self.shared.slots.get(rev)?.slot.minted()
    }

    /// Records that a session was used at `now`. This returns immediately unless the session is
    /// close to its idle timeout, in which case it waits for the commit. The returned session has
    /// the new last-seen time, even if that time has not been committed yet.
    ///
    /// # Errors
    /// Fails if the session has ended, or a required commit fails for a reason other than a full
    /// disk.
    pub async fn seen(
        &self,
        session: &Arc<Session>,
        now: Timestamp,
    ) -> Result<Arc<Session>, ActError> {
        let interval_ms = session.touch_interval_ms();
        if now.ms_since(session.last_seen_at) < interval_ms || !self.runs(PeriodicTask::Touch) {
            return Ok(session.clone());
        }
        let near_ms = interval_ms.saturating_mul(2).max(NOTED_WITHIN_MS);
        let near_expiry = session
            .idle_expires_at()
            .is_some_and(|at| at.ms_since(now) <= near_ms);
        if near_expiry {
            return self.commit_seen(session.rev, now).await;
        }
        let noted = self
            .note_seen(session.rev, now, interval_ms)
            .filter(|at| *at > session.last_seen_at);
        Ok(noted.map_or_else(
            || session.clone(),
            |at| {
                Arc::new(Session {
                    last_seen_at: at,
                    ..(**session).clone()
                })
            },
        ))
    }

    /// Records that an API key was used at `now`, unless its last-used time is already recent.
    /// Never blocks.
    pub(crate) fn key_used(&self, key: &ApiKey, now: Timestamp) {
        if uses::is_news(key.last_used_at, now) && self.runs(PeriodicTask::NoteApiKeys) {
            self.shared.uses.note(key.id, now);
        }
    }

    /// Queues a call for the audit log. Never blocks.
    pub fn audit(&self, kind: Audited, record: AuditRecord) {
        if !self.runs(PeriodicTask::Audit) {
            audit::dropped();
        } else if self.shared.audit.add(kind, record) {
            let _ = self.maintenance.try_send(maintenance::WriteAudit);
        }
    }

    /// Flushes all queued calls to the audit log before the node stops. Returns whether the flush
    /// succeeded.
    pub async fn finish_audit(&self) -> bool {
        self.shared.audit.hurry();
        self.shared.audit.write(&*self.shared.proposer).await
    }

    /// Resolves at the first revocation after this call.
    pub(crate) fn revoked(&self) -> impl Future<Output = ()> {
        self.shared.revoked.notified()
    }

    /// Notifies the actors of the events from newly applied entries. Never blocks. The caller
    /// notifies the feed first.
    pub fn reported(&self, events: &[Event]) {
        let slots = &self.shared.slots;
        for event in events {
            match event {
                Event::Changed(rev) => slots.empty(*rev),
                Event::Ended(rev) => slots.end(*rev),
                Event::SigningKeys | Event::Policy { .. } => slots.empty_all(),
                Event::SigningKeysRewrapped | Event::ApiKeyRevoked(_) => {}
                Event::ClockRecovered(_) => {
                    // Setting the clock back revokes every session and invalidates the timestamps
                    // that the actors hold. The sweep catches any actor that is just starting.
                    slots.end_all();
                    self.shared.sweeps.fetch_add(1, Ordering::SeqCst);
                }
                Event::Revoked(entry) => {
                    self.shared.revoked.notify_waiters();
                    if entry.revocations.iter().any(|revocation| {
                        !matches!(
                            revocation.scope,
                            RevocationScope::Session(_) | RevocationScope::Change(_)
                        )
                    }) {
                        self.shared.sweeps.fetch_add(1, Ordering::SeqCst);
                    }
                }
            }
        }
    }

    /// Stops all session actors after a snapshot has replaced the state. They restart from the new
    /// state on demand.
    pub fn installed(&self) {
        self.shared.slots.end_all();
    }

    #[must_use]
    pub fn observe(&self) -> ActorsSeen {
        self.shared.counters.seen(self.shared.settings.live_max)
    }

    /// Returns the number of JWTs this node signed in the activity interval containing `at`.
    pub fn signed_in_step(&self, at: Timestamp) -> u64 {
        self.shared.signed.in_step(at)
    }

    /// Triggers a maintenance round immediately, so that pending last-seen times are proposed
    /// before the node stops.
    pub fn hurry(&self) {
        let _ = self.maintenance.try_send(maintenance::MaintenanceRound);
    }

    /// Runs one round of each registry, using `now` as the time.
    #[cfg(test)]
    pub(super) fn registry_round(&self, now: Timestamp) -> impl Future<Output = ()> + use<> {
        let round = |registry: &Addr<Registry>| registry.send(super::registry::RegistryRound(now));
        let asked = futures::future::try_join_all(self.registries.iter().map(round));
        async move { drop(asked.await.expect("the registries live")) }
    }

    #[cfg(test)]
    pub(super) fn maintenance_round(&self) -> impl Future<Output = ()> + use<> {
        let asked = self.maintenance.send(maintenance::MaintenanceRound);
        async move { asked.await.expect("the actor is running") }
    }

    /// Sends a job to the session's actor. If the actor is not running, the registry on its thread
    /// starts it.
    fn post(&self, session: &Session, now: Timestamp, job: SessionJob) -> Result<(), NotDone> {
        let (rev, posted) = (session.rev, Posted::new(&self.shared.counters));
        let (job, posted) = match self.shared.slots.get(rev) {
            None => (job, posted),
            Some(live) => match post_to(&live, now, PostedJob { job, posted })? {
                None => return Ok(()),
                Some(PostedJob { job, posted }) => (job, posted),
            },
        };
        // Session IDs are random, so sessions are spread evenly across the threads.
        let thread = u128::from_be_bytes(session.id.0) % self.registries.len() as u128;
        self.registries[thread as usize]
            .try_send(Wake {
                rev,
                now,
                job,
                posted,
            })
            .map_err(|error| match error {
                actix::dev::SendError::Full(_) => NotDone::Overloaded("mailbox"),
                actix::dev::SendError::Closed(_) => NotDone::Draining,
            })
    }

    /// Queues a last-seen time. Returns the latest time reported to the maintenance actor, or
    /// `None` if that actor's mailbox is full.
    fn note_seen(&self, rev: LogIndex, at: Timestamp, interval_ms: u64) -> Option<Timestamp> {
        let live = self.shared.slots.get(rev);
        if let Some(live) = live
            .as_ref()
            .filter(|live| !live.slot.to_note(at, interval_ms))
        {
            return Some(live.slot.noted());
        }
        let posted = Posted::new(&self.shared.counters);
        if self
            .maintenance
            .try_send(NoteSeen {
                rev,
                at,
                reply: None,
                posted,
            })
            .is_ok()
        {
            return Some(at);
        }
        count(&self.shared.counters.touches_dropped);
        if let Some(live) = live {
            live.slot.not_noted();
        }
        None
    }

    async fn commit_seen(&self, rev: LogIndex, at: Timestamp) -> Result<Arc<Session>, ActError> {
        let (reply, committed) = oneshot::channel();
        let posted = Posted::new(&self.shared.counters);
        self.maintenance
            .try_send(NoteSeen {
                rev,
                at,
                reply: Some(reply),
                posted,
            })
            .map_err(|_| NotDone::Overloaded("mailbox"))?;
        match committed.await.map_err(|_| NotDone::Draining)? {
            // A full disk must not fail a read. The session keeps its previous idle deadline.
            Ok(()) | Err(ProposeError::NotDone(NotDone::DiskFull)) => {}
            Err(error) => return Err(error.into()),
        }
        let now = self.shared.proposer.now();
        let state = self.shared.proposer.view().read();
        let active = state
            .session_by_rev(rev)
            .filter(|session| state.session_status(session, now) == SessionStatus::Active);
        active.ok_or(ActError::Ended)
    }
}

/// Sends a job to an actor. Returns the job if the actor has just stopped.
fn post_to(live: &Live, now: Timestamp, act: PostedJob) -> Result<Option<PostedJob>, NotDone> {
    live.slot.used(now);
    match live.actor.try_send(act) {
        Ok(()) => Ok(None),
        Err(actix::dev::SendError::Full(_)) => Err(NotDone::Overloaded("mailbox")),
        Err(actix::dev::SendError::Closed(act)) => Ok(Some(act)),
    }
}

/// Starts an actor on a dedicated arbiter. The mailbox limit applies from the very first message.
fn start_actor<A: Actor<Context = Context<A>>>(
    mailbox_max: usize,
    make: impl FnOnce() -> A + Send + 'static,
) -> Addr<A> {
    let (sender, receiver) = channel::channel(mailbox_max);
    Arbiter::new().spawn_fn(move || {
        Context::with_receiver(receiver).run(make());
    });
    Addr::new(sender)
}
