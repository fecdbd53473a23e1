//! The session service's interface to the actors: issuing JWTs, serializing updates, and recording
//! last-seen times.

use super::api_key_usage::{self, ApiKeyUsage};
use super::audit::{self, AuditKind, AuditQueue};
use super::context::{ActorContext, ActorSettings};
use super::error::ActorError;
use super::job::{JobMessage, SessionJob};
use super::jwt_counter::SignedJwtCounter;
use super::keys::{self, NextSigningKey};
use super::maintenance::{self, Maintenance, TouchSession};
use super::mint;
use super::proposer::Proposer;
use super::registry::{DispatchJob, Registry};
use super::slots::{ActorEntry, Slots};
use super::stats::{ActorStatsView, Counters, MailboxDepthGuard, increment};
use super::update::{self, PatchError};
use actix::dev::channel;
use actix::{Actor, Addr, Arbiter, Context};
use arc_swap::ArcSwapOption;
use curfew_consensus::propose::{CommittedWrite, NotApplied, ProposeError};
use curfew_crypto::secret::SecretRing;
use curfew_crypto::tokens::{MintedJwt, PresentedJwt, SigningKeys};
use curfew_model::command::{Command, DisabledTasks, Event, PeriodicTask};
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
const TOUCH_COMMIT_DELAY_MS: u64 = 2_000;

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
    pub fn start(
        proposer: impl Proposer,
        keys: Arc<ArcSwapOption<SigningKeys>>,
        ring: Arc<SecretRing>,
        settings: ActorSettings,
    ) -> Self {
        Self::start_inner(Arc::new(proposer), keys, ring, settings, true)
    }

    pub(super) fn start_inner(
        proposer: Arc<dyn Proposer>,
        keys: Arc<ArcSwapOption<SigningKeys>>,
        ring: Arc<SecretRing>,
        settings: ActorSettings,
        timers_enabled: bool,
    ) -> Self {
        let counters = Arc::new(Counters::default());
        let slots = Slots::new(counters.clone());
        let shared = Arc::new(ActorContext {
            proposer,
            keys,
            ring,
            settings,
            timers_enabled,
            slots,
            counters,
            signed_jwts: SignedJwtCounter::new(),
            api_key_usage: ApiKeyUsage::default(),
            audit: AuditQueue::default(),
            sweep_generation: AtomicU64::new(0),
            revocation_notify: tokio::sync::Notify::new(),
        });
        let registries = (0..settings.workers.max(1))
            .map(|_| shared.clone())
            .map(|shared| start_actor(settings.mailbox_max, move || Registry::new(shared)))
            .collect();
        let maintenance_context = shared.clone();
        let maintenance = start_actor(settings.mailbox_max, move || {
            Maintenance::new(maintenance_context)
        });
        Self {
            shared,
            registries,
            maintenance: Arc::new(maintenance),
        }
    }

    pub fn disabled_tasks(&self) -> DisabledTasks {
        self.shared.settings.disabled_tasks
    }

    pub fn is_task_enabled(&self, task: PeriodicTask) -> bool {
        !self.disabled_tasks().contains(task)
    }

    /// Updates a session. Updates to the same session run sequentially on this node. `build`
    /// computes the command from the current record. If another node's update is applied first, it
    /// runs again, up to 64 times within 10 s. After that, the outcome is a conflict.
    pub(crate) async fn update<E: Send + 'static>(
        &self,
        session: &Arc<Session>,
        idempotency: Option<Idempotency>,
        build: impl FnMut(&Session) -> Result<Command, E> + Send + 'static,
    ) -> Result<CommittedWrite, PatchError<E>> {
        let (queued, handle) = update::with_handle(update::propose_with_retry(
            self.shared.proposer.clone(),
            session.clone(),
            idempotency,
            build,
        ));
        self.dispatch(
            session,
            self.shared.proposer.now(),
            SessionJob::Update(queued),
        )
        .map_err(ProposeError::from)?;
        match handle.wait().await {
            Ok(result) => result,
            Err(true) => Err(ProposeError::Unknown.into()),
            Err(false) => Err(ProposeError::from(NotApplied::Overloaded("turns_max")).into()),
        }
    }

    /// Generates the next signing key for this node's view of the keyring.
    pub async fn generate_next_key(&self) -> Result<NextSigningKey, NotApplied> {
        keys::generate_next_key(&*self.shared.proposer, self.shared.ring.clone()).await
    }

    /// Generates the next signing key for an algorithm that the policy is about to switch to.
    pub async fn generate_next_key_with_alg(&self, alg: Alg) -> Result<NextSigningKey, NotApplied> {
        let keyring = self.shared.proposer.view().read().keyring().clone();
        keys::generate_next_key_with_alg(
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
    pub(crate) async fn get_or_mint_jwt(
        &self,
        session: &Arc<Session>,
        presented: Option<PresentedJwt<'_>>,
        now: Timestamp,
    ) -> Result<MintedJwt, ActorError> {
        let cached = self.shared.slots.get(session.rev).and_then(|entry| {
            entry.slot.mark_used(now);
            mint::reusable_jwt(&entry.slot, &self.shared, session, now)
        });
        let try_reuse = || mint::reuse_presented_jwt(&self.shared, session, presented?, now);
        if let Some(minted) = cached {
            let use_cached = presented.is_none_or(|presented| *presented.jwt == *minted.jwt);
            return Ok(if use_cached {
                minted
            } else {
                try_reuse().unwrap_or(minted)
            });
        }
        if let Some(minted) = try_reuse() {
            // The JWT is valid even if this message never reaches the actor.
            let _ = self.dispatch(
                session,
                now,
                SessionJob::CacheJwt {
                    session: session.clone(),
                    now,
                    minted: minted.clone(),
                },
            );
            return Ok(minted);
        }
        let (reply, receiver) = oneshot::channel();
        self.dispatch(
            session,
            now,
            SessionJob::Mint {
                session: session.clone(),
                now,
                reply,
            },
        )?;
        receiver
            .await
            .map_err(|_| NotApplied::Overloaded("mailbox"))?
    }

    /// Returns a JWT for a check that doesn't count as a use of the session. The JWT ends at the
    /// idle deadline, because verifiers are not notified when a session expires.
    pub async fn issue_jwt_without_touch(
        &self,
        session: &Arc<Session>,
        now: Timestamp,
    ) -> Result<MintedJwt, ActorError> {
        let minted = self.get_or_mint_jwt(session, None, now).await?;
        let deadline = session.deadline().at;
        if minted.expires_at <= deadline {
            return Ok(minted);
        }
        let capped = Session {
            expires_at: deadline,
            ..(**session).clone()
        };
        self.issue_uncached_jwt(&capped, None, now)
    }

    /// Returns a JWT for `session` exactly as passed in, bypassing the actor. The session may
    /// differ from the stored record, for example in its factors. Reuses the `presented` JWT if
    /// possible, and otherwise signs a new one for this caller only.
    pub(crate) fn issue_uncached_jwt(
        &self,
        session: &Session,
        presented: Option<PresentedJwt<'_>>,
        now: Timestamp,
    ) -> Result<MintedJwt, ActorError> {
        let reused = presented
            .and_then(|presented| mint::reuse_presented_jwt(&self.shared, session, presented, now));
        reused.map_or_else(|| mint::mint(&self.shared, session, now), Ok)
    }

    /// Returns the cached JWT of the session that started at `rev`, even if it has expired, so that
    /// callers can recognize it by comparing bytes.
    pub(crate) fn cached_jwt(&self, rev: LogIndex) -> Option<MintedJwt> {
        self.shared.slots.get(rev)?.slot.cached_jwt()
    }

    /// Records that a session was used at `now`. This returns immediately unless the session is
    /// close to its idle timeout, in which case it waits for the commit. The returned session has
    /// the new last-seen time, even if that time has not been committed yet.
    pub async fn touch(
        &self,
        session: &Arc<Session>,
        now: Timestamp,
    ) -> Result<Arc<Session>, ActorError> {
        let interval_ms = session.touch_interval_ms();
        if now.ms_since(session.last_seen_at) < interval_ms
            || !self.is_task_enabled(PeriodicTask::Touch)
        {
            return Ok(session.clone());
        }
        let margin_ms = interval_ms.saturating_mul(2).max(TOUCH_COMMIT_DELAY_MS);
        let near_expiry = session
            .idle_expires_at()
            .is_some_and(|at| at.ms_since(now) <= margin_ms);
        if near_expiry {
            return self.commit_touch(session.rev, now).await;
        }
        let queued_at = self
            .queue_touch(session.rev, now, interval_ms)
            .filter(|at| *at > session.last_seen_at);
        Ok(queued_at.map_or_else(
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
    pub(crate) fn record_api_key_use(&self, key: &ApiKey, now: Timestamp) {
        if api_key_usage::is_report_due(key.last_used_at, now)
            && self.is_task_enabled(PeriodicTask::RecordApiKeyUsage)
        {
            self.shared.api_key_usage.record(key.id, now);
        }
    }

    /// Queues a call for the audit log. Never blocks.
    pub fn audit(&self, kind: AuditKind, record: AuditRecord) {
        if !self.is_task_enabled(PeriodicTask::Audit) {
            audit::count_dropped_record();
        } else if self.shared.audit.add(kind, record) {
            let _ = self.maintenance.try_send(maintenance::FlushAudit);
        }
    }

    /// Flushes all queued calls to the audit log before the node stops. Returns whether the flush
    /// succeeded.
    pub async fn flush_audit(&self) -> bool {
        self.shared.audit.request_full_flush();
        self.shared.audit.flush(&*self.shared.proposer).await
    }

    /// Resolves at the first revocation after this call.
    pub(crate) fn next_revocation(&self) -> impl Future<Output = ()> {
        self.shared.revocation_notify.notified()
    }

    /// Notifies the actors of the events from newly applied entries. Never blocks. The caller
    /// notifies the feed first.
    pub fn on_events(&self, events: &[Event]) {
        let slots = &self.shared.slots;
        for event in events {
            match event {
                Event::Changed(rev) => slots.invalidate(*rev),
                Event::Ended(rev) => slots.stop(*rev),
                Event::SigningKeys | Event::Policy { .. } => slots.invalidate_all(),
                Event::SigningKeysRewrapped
                | Event::ApiKeyRevoked(_)
                | Event::DroppedAtLogout(_)
                | Event::Conflict(_)
                | Event::KeyClosed(..) => {}
                Event::ClockRecovered(_) => {
                    // Setting the clock back revokes every session and invalidates the timestamps
                    // that the actors hold. The sweep catches any actor that is just starting.
                    slots.stop_all();
                    self.shared.sweep_generation.fetch_add(1, Ordering::SeqCst);
                }
                Event::Revoked(entry) => {
                    self.shared.revocation_notify.notify_waiters();
                    if entry.revocations.iter().any(|revocation| {
                        !matches!(
                            revocation.scope,
                            RevocationScope::Session(_) | RevocationScope::Change(_)
                        )
                    }) {
                        self.shared.sweep_generation.fetch_add(1, Ordering::SeqCst);
                    }
                }
            }
        }
    }

    /// Stops all session actors after a snapshot has replaced the state. They restart from the new
    /// state on demand.
    pub fn on_snapshot_installed(&self) {
        self.shared.slots.stop_all();
    }

    pub fn stats(&self) -> ActorStatsView {
        self.shared.counters.snapshot(self.shared.settings.live_max)
    }

    /// Returns the number of JWTs this node signed in the activity interval containing `at`.
    pub fn signed_jwt_count(&self, at: Timestamp) -> u64 {
        self.shared.signed_jwts.count_at(at)
    }

    /// Triggers a maintenance round immediately, so that pending last-seen times are proposed
    /// before the node stops.
    pub fn trigger_maintenance(&self) {
        let _ = self.maintenance.try_send(maintenance::MaintenanceRound);
    }

    /// Runs one round of each registry, using `now` as the time.
    #[cfg(test)]
    pub(super) fn run_registry_round(&self, now: Timestamp) -> impl Future<Output = ()> + use<> {
        let send_round =
            |registry: &Addr<Registry>| registry.send(super::registry::RegistryRound(now));
        let requests = futures::future::try_join_all(self.registries.iter().map(send_round));
        async move { drop(requests.await.expect("the registries are running")) }
    }

    #[cfg(test)]
    pub(super) fn run_maintenance_round(&self) -> impl Future<Output = ()> + use<> {
        let request = self.maintenance.send(maintenance::MaintenanceRound);
        async move { request.await.expect("the actor is running") }
    }

    /// Sends a job to the session's actor. If the actor is not running, the registry on its thread
    /// starts it.
    fn dispatch(
        &self,
        session: &Session,
        now: Timestamp,
        job: SessionJob,
    ) -> Result<(), NotApplied> {
        let rev = session.rev;
        let depth_guard = MailboxDepthGuard::new(&self.shared.counters);
        let (job, depth_guard) = match self.shared.slots.get(rev) {
            None => (job, depth_guard),
            Some(entry) => match try_send_job(&entry, now, JobMessage { job, depth_guard })? {
                None => return Ok(()),
                Some(JobMessage { job, depth_guard }) => (job, depth_guard),
            },
        };
        // Session IDs are random, so sessions are spread evenly across the threads.
        let thread = u128::from_be_bytes(session.id.0) % self.registries.len() as u128;
        self.registries[thread as usize]
            .try_send(DispatchJob {
                rev,
                now,
                job,
                depth_guard,
            })
            .map_err(|error| match error {
                actix::dev::SendError::Full(_) => NotApplied::Overloaded("mailbox"),
                actix::dev::SendError::Closed(_) => NotApplied::Draining,
            })
    }

    /// Queues a last-seen time. Returns the latest time reported to the maintenance actor, or
    /// `None` if that actor's mailbox is full.
    fn queue_touch(&self, rev: LogIndex, at: Timestamp, interval_ms: u64) -> Option<Timestamp> {
        let entry = self.shared.slots.get(rev);
        if let Some(entry) = entry
            .as_ref()
            .filter(|entry| !entry.slot.try_claim_touch(at, interval_ms))
        {
            return Some(entry.slot.last_touch());
        }
        let depth_guard = MailboxDepthGuard::new(&self.shared.counters);
        if self
            .maintenance
            .try_send(TouchSession {
                rev,
                at,
                reply: None,
                depth_guard,
            })
            .is_ok()
        {
            return Some(at);
        }
        increment(&self.shared.counters.touches_dropped);
        if let Some(entry) = entry {
            entry.slot.reset_last_touch();
        }
        None
    }

    async fn commit_touch(&self, rev: LogIndex, at: Timestamp) -> Result<Arc<Session>, ActorError> {
        let (reply, committed) = oneshot::channel();
        let depth_guard = MailboxDepthGuard::new(&self.shared.counters);
        self.maintenance
            .try_send(TouchSession {
                rev,
                at,
                reply: Some(reply),
                depth_guard,
            })
            .map_err(|_| NotApplied::Overloaded("mailbox"))?;
        match committed.await.map_err(|_| NotApplied::Draining)? {
            // A full disk must not fail a read. The session keeps its previous idle deadline.
            Ok(()) | Err(ProposeError::NotApplied(NotApplied::DiskFull)) => {}
            Err(error) => return Err(error.into()),
        }
        let now = self.shared.proposer.now();
        let state = self.shared.proposer.view().read();
        let active = state
            .session_by_rev(rev)
            .filter(|session| state.session_status(session, now) == SessionStatus::Active);
        active.ok_or(ActorError::SessionEnded)
    }
}

/// Sends a job to an actor. Returns the job if the actor has just stopped.
fn try_send_job(
    entry: &ActorEntry,
    now: Timestamp,
    message: JobMessage,
) -> Result<Option<JobMessage>, NotApplied> {
    entry.slot.mark_used(now);
    match entry.actor.try_send(message) {
        Ok(()) => Ok(None),
        Err(actix::dev::SendError::Full(_)) => Err(NotApplied::Overloaded("mailbox")),
        Err(actix::dev::SendError::Closed(message)) => Ok(Some(message)),
    }
}

/// Starts an actor on a dedicated arbiter. The mailbox limit applies from the very first message.
fn start_actor<A: Actor<Context = Context<A>>>(
    mailbox_max: usize,
    create_actor: impl FnOnce() -> A + Send + 'static,
) -> Addr<A> {
    let (sender, receiver) = channel::channel(mailbox_max);
    Arbiter::new().spawn_fn(move || {
        Context::with_receiver(receiver).run(create_actor());
    });
    Addr::new(sender)
}
