//! Actor tests that apply commands directly to a real state machine, without Raft.

mod audit;
mod keys;

use super::proposer::Proposer;
use super::*;
use arc_swap::ArcSwapOption;
use curfew_consensus::propose::{CommittedWrite, NotApplied, ProposeError};
use curfew_crypto::secret::{ClusterSecret, SecretRing};
use curfew_crypto::tokens;
use curfew_crypto::tokens::{Expect, MintedJwt, SigningKeys, initial_keyring};
use curfew_model::command::{
    Command, Event, Extend, Init, Outcome, Patch, Request, Revoke, Selector, Start, UserSelector,
};
use curfew_model::domain::{
    ClusterId, CommandId, Idempotency, LogIndex, Policy, SecretHash, Session, SessionId, Timestamp,
    TokenHash,
};
use curfew_platform::clock::BootTime;
use curfew_state::{State, StateWriter, View};
use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};

const START_TIME: Timestamp = Timestamp(1_767_261_600_000);
const SETTINGS: ActorSettings = ActorSettings {
    workers: 3,
    live_max: 1_000,
    dormant_after: Duration::from_secs(60),
    mailbox_max: 512,
    disabled_tasks: curfew_model::command::DisabledTasks::NONE,
};
/// For tests in which sessions must share a thread.
const ONE_THREAD: ActorSettings = ActorSettings {
    workers: 1,
    ..SETTINGS
};

/// An in-memory, single-node cluster. Each proposal waits for a permit from `gate`.
struct FakeCluster {
    state: StateWriter,
    now: Mutex<Timestamp>,
    is_leader: Mutex<bool>,
    injected_error: Mutex<Option<ProposeError>>,
    /// Commands to apply before the next patch or rotation, as if another node had sent them.
    competing_commands: Mutex<Vec<Command>>,
    gate: Arc<Semaphore>,
    commands: watch::Sender<Vec<Command>>,
    actors: Mutex<Option<Actors>>,
}

impl FakeCluster {
    fn apply(&self, command: Command) -> CommittedWrite {
        let mut state = self.state.write();
        let index = state.last_applied() + 1;
        let at = *self.now.lock();
        let applied = state.apply(
            index,
            at,
            Request {
                id: CommandId(u128::from(index).to_be_bytes()),
                created_at: at,
                command,
                idempotency: None,
                sequence_id: None,
            },
        );
        drop(state);
        self.notify_actors(&applied.events);
        CommittedWrite {
            index,
            outcome: applied.outcome,
            observed_at: BootTime(0),
            lease_bound_ms: 0,
        }
    }

    fn apply_after_competing_commands(&self, command: Command) -> CommittedWrite {
        if matches!(command, Command::Patch(_) | Command::RotateSigningKey(_)) {
            let competing = std::mem::take(&mut *self.competing_commands.lock());
            competing
                .into_iter()
                .for_each(|command| drop(self.apply(command)));
        }
        self.apply(command)
    }

    fn notify_actors(&self, events: &[Event]) {
        if let Some(actors) = &*self.actors.lock() {
            actors.on_events(events);
        }
    }
}

struct FakeProposer(Arc<FakeCluster>);

impl Proposer for FakeProposer {
    fn propose_idempotent(
        &self,
        _: CommandId,
        command: Command,
        _: Option<Idempotency>,
    ) -> BoxFuture<'static, Result<CommittedWrite, ProposeError>> {
        let cluster = self.0.clone();
        async move {
            cluster.gate.acquire().await.unwrap().forget();
            // Publish the command only after its effects are visible.
            let error = *cluster.injected_error.lock();
            let result = error.map_or_else(
                || Ok(cluster.apply_after_competing_commands(command.clone())),
                Err,
            );
            cluster
                .commands
                .send_modify(|commands| commands.push(command));
            result
        }
        .boxed()
    }

    fn now(&self) -> Timestamp {
        *self.0.now.lock()
    }

    fn view(&self) -> &View {
        self.0.state.view()
    }

    fn is_leader(&self) -> bool {
        *self.0.is_leader.lock()
    }
}

struct Fixture {
    cluster: Arc<FakeCluster>,
    keys: Arc<ArcSwapOption<SigningKeys>>,
    ring: Arc<SecretRing>,
    actors: Actors,
}

impl Fixture {
    fn new() -> Self {
        Self::with_settings(SETTINGS)
    }

    fn with_settings(settings: ActorSettings) -> Self {
        let ring =
            Arc::new(SecretRing::new(vec![ClusterSecret::from_bytes(&[7; 32]).unwrap()]).unwrap());
        let policy = Policy {
            idle_timeout_max_ms: None,
            ..Policy::default()
        };
        let keyring = initial_keyring(&ring, START_TIME, &policy, [[1; 12], [2; 12]]);
        let keys = Arc::new(ArcSwapOption::from_pointee(
            SigningKeys::load(&keyring, &ring).unwrap(),
        ));
        let cluster = Arc::new(FakeCluster {
            state: StateWriter::new(State::default()),
            now: Mutex::new(START_TIME),
            is_leader: Mutex::new(false),
            injected_error: Mutex::new(None),
            competing_commands: Mutex::default(),
            gate: Arc::new(Semaphore::new(100_000)),
            commands: watch::Sender::new(Vec::new()),
            actors: Mutex::new(None),
        });
        cluster.apply(Command::Init(Init {
            cluster_id: ClusterId(9),
            issuer: "http://127.0.0.1:7400".into(),
            default_audience: "curfew".into(),
            format_level: 1,
            policy,
            keyring,
            root_key: SecretHash([0; 32]),
        }));
        let actors = Actors::start_inner(
            Arc::new(FakeProposer(cluster.clone())),
            keys.clone(),
            ring.clone(),
            settings,
            false,
        );
        *cluster.actors.lock() = Some(actors.clone());
        Self {
            cluster,
            keys,
            ring,
            actors,
        }
    }

    /// Requests a JWT for a session that is active at the current time.
    async fn jwt(&self, session: &Arc<Session>) -> Result<MintedJwt, ActorError> {
        let now = *self.cluster.now.lock();
        self.actors.get_or_mint_jwt(session, None, now).await
    }

    fn start_session(&self) -> Arc<Session> {
        self.start_session_with_idle_timeout(None)
    }

    fn start_session_with_idle_timeout(&self, idle_timeout_ms: Option<u64>) -> Arc<Session> {
        let number = self.cluster.state.view().read().last_applied() + 1;
        let applied = self
            .cluster
            .apply(Command::Start(start_command(number, idle_timeout_ms)));
        let Outcome::Session(session) = applied.outcome else {
            panic!("not started: {:?}", applied.outcome)
        };
        session
    }

    fn advance_clock(&self, ms: u64) -> Timestamp {
        let mut now = self.cluster.now.lock();
        *now = now.plus_ms(ms);
        *now
    }

    fn now(&self) -> Timestamp {
        self.advance_clock(0)
    }

    fn current_session(&self, rev: LogIndex) -> Arc<Session> {
        self.cluster
            .state
            .view()
            .read()
            .session_by_rev(rev)
            .unwrap()
    }

    /// Waits until the commands proposed so far satisfy `predicate`.
    async fn wait_for_commands(&self, predicate: impl Fn(&[Command]) -> bool) -> Vec<Command> {
        self.cluster
            .commands
            .subscribe()
            .wait_for(|commands| predicate(commands))
            .await
            .unwrap()
            .clone()
    }

    fn touch_batches(&self) -> Vec<Vec<LogIndex>> {
        let touched_revs = |command: &Command| match command {
            Command::Touch(touch) => Some(touch.seen.iter().map(|(rev, _)| *rev).collect()),
            _ => None,
        };
        self.cluster
            .commands
            .borrow()
            .iter()
            .filter_map(touched_revs)
            .collect()
    }
}

fn start_command(number: u64, idle_timeout_ms: Option<u64>) -> Start {
    let mut token = [0; 32];
    token[..8].copy_from_slice(&number.to_be_bytes());
    Start {
        session_id: SessionId(u128::from(number).to_be_bytes()),
        token: TokenHash(token),
        user_id: Some("user".into()),
        client_id: "app".into(),
        ttl_ms: Some(86_400_000),
        idle_timeout_ms,
        attributes: "{}".into(),
        claims: "{}".into(),
        factors: vec![],
        audience: vec!["curfew".into()],
        has_custom_token: false,
        anonymous_token: None,
        previous_login: None,
        link: None,
        data: None,
        actor: None,
        rotation: false,
        sessions_per_user_max: None,
        restrictions: Default::default(),
        browser: None,
        is_provisional: false,
        tags: Vec::new(),
        max_age_ms: None,
        request: None,
        sessions_per_user_tag: None,
        data_changes: None,
    }
}

/// Builds a patch that appends one character to the session's only claim.
fn append_to_claim(current: &Session) -> Result<Patch, String> {
    let claims: serde_json::Value = serde_json::from_str(&current.claims).unwrap();
    let text = format!("{}x", claims["a"].as_str().unwrap_or_default());
    Ok(Patch {
        session_id: current.id,
        expected_version: current.version,
        attributes: None,
        claims: Some(serde_json::json!({ "a": text }).to_string()),
        add_factor: None,
        token: None,
        revoke_old_jwts: false,
        tags: None,
        limits: Default::default(),
        request: None,
    })
}

type BlockedUpdate<'a> =
    futures::future::LocalBoxFuture<'a, Result<CommittedWrite, PatchError<()>>>;

/// Starts an update that blocks its actor's thread until the test releases it.
fn block_actor_thread<'a>(
    fixture: &'a Fixture,
    session: &'a Arc<Session>,
) -> (BlockedUpdate<'a>, std::sync::mpsc::Sender<()>) {
    let (blocked_tx, blocked_rx) = std::sync::mpsc::channel();
    let (release_tx, release_rx) = std::sync::mpsc::channel::<()>();
    let build_patch = move |_: &Session| {
        blocked_tx.send(()).unwrap();
        release_rx.recv().unwrap();
        Err(())
    };
    let mut blocked = fixture
        .actors
        .update(session, None, move |session: &Session| {
            build_patch(session).map(Command::Patch)
        })
        .boxed_local();
    assert!(blocked.as_mut().now_or_never().is_none());
    blocked_rx.recv().unwrap();
    (blocked, release_tx)
}

#[actix_rt::test]
async fn waiting_callers_share_one_new_jwt() {
    let fixture = Fixture::with_settings(ONE_THREAD);
    let session = fixture.start_session();
    let other_session = fixture.start_session();
    // Block the actor thread so that all callers queue up.
    let (blocked, release) = block_actor_thread(&fixture, &other_session);
    let mut waiting: Vec<_> = (0..100).map(|_| Box::pin(fixture.jwt(&session))).collect();
    assert!(
        waiting
            .iter_mut()
            .all(|jwt| jwt.as_mut().now_or_never().is_none())
    );
    assert_eq!(fixture.actors.stats().mailbox_depth, 100);
    release.send(()).unwrap();
    let minted = join_all(waiting).await;
    let first = minted[0].as_ref().unwrap().jwt.clone();
    assert!(
        minted
            .iter()
            .all(|minted| minted.as_ref().unwrap().jwt == first)
    );
    let stats = fixture.actors.stats();
    assert_eq!(
        (stats.minted, stats.shared, stats.woken, stats.live),
        (1, 99, 2, 2)
    );
    assert_eq!((stats.mailbox_depth, stats.mailbox_depth_max), (0, 100));
    assert_eq!(blocked.await, Err(PatchError::Aborted(())));
}

#[actix_rt::test]
async fn blocked_thread_delays_only_its_own_sessions() {
    let fixture = Fixture::new();
    // Session IDs are sequential, so the first and fourth sessions share a thread.
    let [first, second, third, fourth] = [(); 4].map(|()| fixture.start_session());
    let (blocked, release) = block_actor_thread(&fixture, &first);
    let mut waiting = Box::pin(fixture.jwt(&fourth));
    assert!(waiting.as_mut().now_or_never().is_none());
    let (second_blocked, release_second) = block_actor_thread(&fixture, &second);
    fixture.jwt(&third).await.unwrap();
    release_second.send(()).unwrap();
    assert_eq!(second_blocked.await, Err(PatchError::Aborted(())));
    assert!(waiting.as_mut().now_or_never().is_none());
    release.send(()).unwrap();
    waiting.await.unwrap();
    assert_eq!(blocked.await, Err(PatchError::Aborted(())));
}

#[actix_rt::test]
async fn actor_limit_is_shared_across_threads() {
    let fixture = Fixture::with_settings(ActorSettings {
        live_max: 10,
        ..SETTINGS
    });
    let sessions: Vec<_> = (0..90).map(|_| fixture.start_session()).collect();
    let minted = join_all(sessions.iter().map(|session| fixture.jwt(session))).await;
    assert!(minted.iter().all(Result::is_ok));
    let stats = fixture.actors.stats();
    assert_eq!((stats.live, stats.woken, stats.alone), (10, 10, 80));
}

#[actix_rt::test]
async fn bulk_revocation_stops_actors_on_every_thread() {
    let fixture = Fixture::new();
    for session in [(); 6].map(|()| fixture.start_session()) {
        fixture.jwt(&session).await.unwrap();
    }
    fixture.cluster.apply(Command::Revoke(Revoke {
        selector: Selector::User(UserSelector {
            user_id: "user".into(),
            except_session_id: None,
        }),
        reason: None,
        revoked_by: "app".into(),
        request_id: None,
    }));
    fixture.actors.run_registry_round(fixture.now()).await;
    let stats = fixture.actors.stats();
    assert_eq!((stats.live, stats.ended), (0, 6));
}

#[actix_rt::test]
async fn jwt_is_reused_for_half_its_lifetime() {
    let fixture = Fixture::new();
    let session = fixture.start_session();
    let first = fixture.jwt(&session).await.unwrap();
    // A JWT is cached for half of its 300 s lifetime. `iat` is backdated by 5 s, so the cache entry
    // expires after 145 s.
    fixture.advance_clock(144_000);
    let second = fixture
        .jwt(&session)
        .now_or_never()
        .expect("a cached JWT is returned without waiting")
        .unwrap();
    assert_eq!(first.jwt, second.jwt);
    fixture.advance_clock(1_000);
    assert_ne!(fixture.jwt(&session).await.unwrap().jwt, first.jwt);
}

#[actix_rt::test]
async fn jwt_from_another_node_is_reused_and_cached() {
    let remote = Fixture::new();
    let local = Fixture::new();
    let session = remote.start_session();
    let remote_jwt = remote.jwt(&session).await.unwrap();
    // `local` shares the signing keys but has not issued a JWT for this session.
    local.keys.store(remote.keys.load_full());
    let session = local.start_session();
    let now = local.advance_clock(1_000);
    let expected = Expect {
        issuer: "http://127.0.0.1:7400",
        audience: None,
        leeway_seconds: 5,
        now_ms: now.0,
        max_ttl_seconds: 300,
        allow_expired: true,
    };
    let claims = local
        .keys
        .load_full()
        .unwrap()
        .verify(&remote_jwt.jwt, expected)
        .unwrap();
    let presented = Some(tokens::PresentedJwt {
        jwt: &remote_jwt.jwt,
        claims: &claims,
    });
    assert_eq!(
        local
            .actors
            .get_or_mint_jwt(&session, presented, now)
            .await
            .unwrap()
            .jwt,
        remote_jwt.jwt
    );
    assert_eq!(
        local.jwt(&session).await.unwrap().jwt,
        remote_jwt.jwt,
        "the actor cached the JWT"
    );
    assert_eq!(
        local.actors.cached_jwt(session.rev).unwrap().jwt,
        remote_jwt.jwt,
        "the JWT is available for byte comparison"
    );
    assert_eq!(local.actors.stats().minted, 0);
    let later = local.advance_clock(200_000);
    assert_ne!(
        local
            .actors
            .get_or_mint_jwt(&session, presented, later)
            .await
            .unwrap()
            .jwt,
        remote_jwt.jwt,
        "the JWT is replaced after half its lifetime"
    );
}

/// A node that is paused after checking a session may miss its revocation. The JWT must still
/// expire before the cluster deletes the revocation record.
#[actix_rt::test]
async fn jwt_lifetime_starts_at_session_check() {
    let fixture = Fixture::new();
    let session = fixture.start_session();
    let checked_at = *fixture.cluster.now.lock();
    fixture.advance_clock(200_000);
    let minted = fixture
        .actors
        .get_or_mint_jwt(&session, None, checked_at)
        .await
        .unwrap();
    // The policy's leeway backdates `iat` by five seconds.
    assert_eq!(
        (minted.issued_at.plus_ms(5_000), minted.expires_at),
        (checked_at, checked_at.plus_ms(295_000))
    );
}

#[actix_rt::test]
async fn session_update_invalidates_cached_jwt() {
    let fixture = Fixture::new();
    let session = fixture.start_session();
    let first = fixture.jwt(&session).await.unwrap();
    fixture
        .actors
        .update(&session, None, move |session: &Session| {
            append_to_claim(session).map(Command::Patch)
        })
        .await
        .unwrap();
    let updated = fixture.current_session(session.rev);
    let second = fixture.jwt(&updated).await.unwrap();
    assert_eq!((first.version, second.version), (1, 2));
    fixture.advance_clock(1_000);
    fixture
        .actors
        .shared
        .proposer
        .propose(
            curfew_platform::random::command_id(),
            Command::Extend(Extend {
                session_id: session.id,
                ttl_ms: 100_000_000,
            }),
        )
        .await
        .unwrap();
    let extended = fixture.current_session(session.rev);
    assert_ne!(
        fixture.jwt(&extended).await.unwrap().jwt,
        second.jwt,
        "the slot was cleared"
    );
}

#[actix_rt::test]
async fn signing_key_change_invalidates_cached_jwt() {
    let fixture = Fixture::new();
    let session = fixture.start_session();
    let first = fixture.jwt(&session).await.unwrap();
    let new_keyring = initial_keyring(
        &fixture.ring,
        START_TIME,
        &Policy::default(),
        [[3; 12], [4; 12]],
    );
    fixture.keys.store(Some(Arc::new(
        SigningKeys::load(&new_keyring, &fixture.ring).unwrap(),
    )));
    let second = fixture.jwt(&session).await.unwrap();
    assert_ne!(first.kid, second.kid);
    fixture.actors.on_events(&[Event::SigningKeys]);
    assert_ne!(
        fixture.jwt(&session).await.unwrap().jwt,
        second.jwt,
        "the slot was cleared"
    );
    fixture.keys.store(None);
    assert_eq!(
        fixture.jwt(&session).await.err(),
        Some(ActorError::NoSigningKeys)
    );
}

#[actix_rt::test]
async fn clock_recovery_stops_all_actors() {
    let fixture = Fixture::new();
    let session = fixture.start_session();
    fixture.jwt(&session).await.unwrap();
    assert_eq!(fixture.actors.stats().live, 1);
    let corrected_time = Timestamp(fixture.now().0 - 86_400_000);
    fixture
        .actors
        .on_events(&[Event::ClockRecovered(corrected_time)]);
    assert_eq!(fixture.actors.stats().live, 0);
}

#[actix_rt::test]
async fn actor_stops_when_its_session_is_revoked() {
    let fixture = Fixture::new();
    let first = fixture.start_session();
    let second = fixture.start_session();
    fixture.jwt(&first).await.unwrap();
    fixture.jwt(&second).await.unwrap();
    let revoke = |selector| Revoke {
        selector,
        reason: None,
        revoked_by: "app".into(),
        request_id: None,
    };
    fixture
        .actors
        .shared
        .proposer
        .propose(
            curfew_platform::random::command_id(),
            Command::Revoke(revoke(Selector::SessionId(first.id))),
        )
        .await
        .unwrap();
    assert_eq!(fixture.actors.stats().live, 1);
    let user = UserSelector {
        user_id: "user".into(),
        except_session_id: None,
    };
    fixture
        .actors
        .shared
        .proposer
        .propose(
            curfew_platform::random::command_id(),
            Command::Revoke(revoke(Selector::User(user))),
        )
        .await
        .unwrap();
    fixture.actors.run_registry_round(fixture.now()).await;
    let stats = fixture.actors.stats();
    assert_eq!((stats.live, stats.ended, stats.slept), (0, 2, 0));
}

#[actix_rt::test]
async fn idle_actor_is_stopped() {
    let fixture = Fixture::new();
    let used = fixture.start_session();
    let unused = fixture.start_session();
    fixture.jwt(&used).await.unwrap();
    fixture.jwt(&unused).await.unwrap();
    fixture.advance_clock(59_999);
    fixture.jwt(&used).await.unwrap();
    fixture.actors.run_registry_round(fixture.now()).await;
    assert_eq!(fixture.actors.stats().slept, 0);
    fixture
        .actors
        .run_registry_round(fixture.advance_clock(1))
        .await;
    let stats = fixture.actors.stats();
    assert_eq!((stats.live, stats.slept), (1, 1));
    fixture.jwt(&unused).await.unwrap();
    assert_eq!(fixture.actors.stats().woken, 3);
}

#[actix_rt::test]
async fn actors_restart_after_snapshot_install() {
    let fixture = Fixture::new();
    let session = fixture.start_session();
    fixture.jwt(&session).await.unwrap();
    fixture.actors.on_snapshot_installed();
    assert_eq!(fixture.actors.stats().live, 0);
    fixture.jwt(&session).await.unwrap();
    assert_eq!(fixture.actors.stats().woken, 2);
}

#[actix_rt::test]
async fn idle_actors_are_evicted_at_the_limit() {
    let fixture = Fixture::with_settings(ActorSettings {
        live_max: 2,
        ..ONE_THREAD
    });
    let [first, second, third, fourth] = [(); 4].map(|()| fixture.start_session());
    fixture.jwt(&first).await.unwrap();
    fixture.advance_clock(10);
    fixture.jwt(&second).await.unwrap();
    fixture.jwt(&third).await.unwrap();
    fixture
        .actors
        .update(&third, None, move |session: &Session| {
            append_to_claim(session).map(Command::Patch)
        })
        .await
        .unwrap();
    let stats = fixture.actors.stats();
    assert_eq!((stats.live, stats.alone, stats.minted), (2, 2, 3));
    fixture
        .actors
        .run_registry_round(fixture.advance_clock(5_000))
        .await;
    fixture.jwt(&first).await.unwrap();
    fixture.jwt(&fourth).await.unwrap();
    let stats = fixture.actors.stats();
    assert_eq!((stats.live, stats.slept, stats.alone), (2, 1, 2));
    fixture
        .jwt(&first)
        .now_or_never()
        .expect("a recently used actor is not evicted")
        .unwrap();
}

#[actix_rt::test]
async fn updates_to_one_session_are_serialized() {
    let fixture = Fixture::new();
    let session = fixture.start_session();
    let results = join_all((0..50).map(|_| {
        fixture
            .actors
            .update(&session, None, move |session: &Session| {
                append_to_claim(session).map(Command::Patch)
            })
    }))
    .await;
    assert!(
        results
            .iter()
            .all(|result| matches!(result.as_ref().unwrap().outcome, Outcome::Session(_)))
    );
    assert_eq!(
        fixture.cluster.commands.borrow().len(),
        50,
        "no update was retried"
    );
    let current = fixture.current_session(session.rev);
    assert_eq!(
        (current.version, current.claims.clone()),
        (51, format!("{{\"a\":\"{}\"}}", "x".repeat(50)))
    );
}

#[actix_rt::test]
async fn conflicting_update_is_recomputed() {
    let fixture = Fixture::new();
    let session = fixture.start_session();
    fixture
        .cluster
        .competing_commands
        .lock()
        .push(Command::Patch(append_to_claim(&session).unwrap()));
    let applied = fixture
        .actors
        .update(&session, None, move |session: &Session| {
            append_to_claim(session).map(Command::Patch)
        })
        .await
        .unwrap();
    assert!(matches!(applied.outcome, Outcome::Session(_)));
    assert_eq!(
        (
            fixture.cluster.commands.borrow().len(),
            fixture.current_session(session.rev).version
        ),
        (2, 3)
    );
    let patch_if_unchanged = |current: &Session| {
        if current.version == 1 {
            append_to_claim(current)
        } else {
            Err("another version".to_owned())
        }
    };
    let result = fixture
        .actors
        .update(&session, None, move |session: &Session| {
            patch_if_unchanged(session).map(Command::Patch)
        })
        .await;
    assert_eq!(
        result,
        Err(PatchError::Aborted("another version".to_owned()))
    );
}

#[actix_rt::test]
async fn updates_beyond_queue_limit_are_rejected() {
    let fixture = Fixture::new();
    fixture.cluster.gate.forget_permits(usize::MAX);
    let session = fixture.start_session();
    // Start the actor first, because an update that has to start it may arrive out of order.
    fixture.jwt(&session).await.unwrap();
    let mut updates: Vec<_> = (0..66)
        .map(|_| {
            Box::pin(
                fixture
                    .actors
                    .update(&session, None, move |session: &Session| {
                        append_to_claim(session).map(Command::Patch)
                    }),
            )
        })
        .collect();
    let last = join_all(updates.drain(65..)).boxed_local();
    let queued = join_all(updates).boxed_local();
    let (rejected, queued) = match futures::future::select(queued, last).await {
        futures::future::Either::Right((rejected, queued)) => (rejected, queued),
        futures::future::Either::Left(_) => panic!("the gate is closed"),
    };
    assert_eq!(
        rejected,
        [Err(PatchError::Propose(
            NotApplied::Overloaded("turns_max").into()
        ))]
    );
    fixture.cluster.gate.add_permits(100);
    assert!(queued.await.iter().all(Result::is_ok));
    assert_eq!(fixture.current_session(session.rev).version, 66);
}

#[actix_rt::test]
async fn full_mailbox_is_reported_as_overload() {
    let fixture = Fixture::with_settings(ActorSettings {
        mailbox_max: 4,
        ..ONE_THREAD
    });
    let session = fixture.start_session();
    let other_session = fixture.start_session();
    let (blocked, release) = block_actor_thread(&fixture, &session);
    let mut requests: Vec<_> = (0..10)
        .map(|_| Box::pin(fixture.jwt(&other_session)))
        .collect();
    let rejected: Vec<_> = requests
        .iter_mut()
        .filter_map(|jwt| jwt.as_mut().now_or_never())
        .collect();
    assert!(
        !rejected.is_empty() && rejected.len() < 10,
        "{} of 10 were rejected",
        rejected.len()
    );
    assert!(rejected.iter().all(|result| matches!(
        result,
        Err(ActorError::Propose(ProposeError::NotApplied(
            NotApplied::Overloaded("mailbox")
        )))
    )));
    release.send(()).unwrap();
    assert_eq!(blocked.await, Err(PatchError::Aborted(())));
}

#[actix_rt::test]
async fn touches_are_batched_into_one_log_entry() {
    let fixture = Fixture::new();
    let sessions: Vec<_> = (0..5).map(|_| fixture.start_session()).collect();
    let before_due = fixture.advance_clock(599_999);
    for session in &sessions {
        fixture.actors.touch(session, before_due).await.unwrap();
    }
    fixture.actors.run_maintenance_round().await;
    assert_eq!(fixture.actors.stats().touches_pending, 0, "nothing was due");
    let due_at = fixture.advance_clock(1);
    for session in sessions.iter().chain(&sessions) {
        fixture.jwt(session).await.unwrap();
        fixture.actors.touch(session, due_at).await.unwrap();
        fixture
            .actors
            .touch(session, due_at.plus_ms(5))
            .await
            .unwrap();
    }
    fixture.actors.run_maintenance_round().await;
    fixture
        .wait_for_commands(|commands| !commands.is_empty())
        .await;
    assert_eq!(
        fixture.touch_batches(),
        [sessions
            .iter()
            .map(|session| session.rev)
            .collect::<Vec<_>>()]
    );
    let current = fixture.current_session(sessions[0].rev);
    assert_eq!(current.last_seen_at, due_at);
}

#[actix_rt::test]
async fn touch_near_idle_expiry_waits_for_commit() {
    let fixture = Fixture::new();
    let session = fixture.start_session_with_idle_timeout(Some(600_000));
    let near_expiry = fixture.advance_clock(480_000);
    fixture.cluster.gate.forget_permits(usize::MAX);
    let mut waiting: Vec<_> = (0..20)
        .map(|_| Box::pin(fixture.actors.touch(&session, near_expiry)))
        .collect();
    assert!(
        waiting
            .iter_mut()
            .all(|touch| touch.as_mut().now_or_never().is_none())
    );
    // The first entry stays in progress until the maintenance actor has received every request.
    while fixture.actors.stats().mailbox_depth > 0 {
        tokio::task::yield_now().await;
    }
    fixture.cluster.gate.add_permits(100);
    let results = join_all(waiting).await;
    assert!(
        results
            .iter()
            .all(|result| result.as_ref().unwrap().last_seen_at == near_expiry)
    );
    assert!(
        fixture.touch_batches().len() <= 2,
        "waiting requests share an entry: {:?}",
        fixture.touch_batches()
    );

    *fixture.cluster.injected_error.lock() = Some(NotApplied::NoLeader.into());
    let session = fixture.current_session(session.rev);
    let near_expiry = fixture.advance_clock(500_000);
    assert_eq!(
        fixture.actors.touch(&session, near_expiry).await,
        Err(NotApplied::NoLeader.into())
    );
    *fixture.cluster.injected_error.lock() = Some(NotApplied::DiskFull.into());
    assert_eq!(
        fixture.actors.touch(&session, near_expiry).await,
        Ok(session.clone()),
        "a full disk leaves the session readable and unchanged"
    );
    *fixture.cluster.injected_error.lock() = None;

    fixture.cluster.apply(Command::Revoke(Revoke {
        selector: Selector::SessionId(session.id),
        reason: None,
        revoked_by: "app".into(),
        request_id: None,
    }));
    assert_eq!(
        fixture.actors.touch(&session, near_expiry).await,
        Err(ActorError::SessionEnded)
    );
}

#[actix_rt::test]
async fn failed_touch_is_retried() {
    let fixture = Fixture::new();
    let session = fixture.start_session();
    let due_at = fixture.advance_clock(600_000);
    fixture.actors.touch(&session, due_at).await.unwrap();
    *fixture.cluster.injected_error.lock() = Some(ProposeError::Unknown);
    fixture.actors.run_maintenance_round().await;
    fixture
        .wait_for_commands(|commands| commands.len() == 1)
        .await;
    *fixture.cluster.injected_error.lock() = None;
    // The maintenance actor may not have received the first result yet. Until it does, a round
    // sends nothing.
    while fixture.touch_batches().len() < 2 {
        fixture.actors.run_maintenance_round().await;
    }
    fixture
        .wait_for_commands(|commands| commands.len() == 2)
        .await;
    assert_eq!(fixture.current_session(session.rev).last_seen_at, due_at);
}

#[actix_rt::test]
async fn only_the_leader_expires_sessions_and_deletes_records() {
    let fixture = Fixture::new();
    let session = fixture.start_session();
    fixture.cluster.apply(Command::Revoke(Revoke {
        selector: Selector::SessionId(fixture.start_session().id),
        reason: None,
        revoked_by: "app".into(),
        request_id: None,
    }));
    fixture.advance_clock(86_400_000 * 3);
    fixture.actors.run_maintenance_round().await;
    assert!(fixture.cluster.commands.borrow().is_empty());
    *fixture.cluster.is_leader.lock() = true;
    fixture.actors.run_maintenance_round().await;
    let is_delete = |command: &Command| matches!(command, Command::DeleteExpired(_));
    let commands = fixture
        .wait_for_commands(|commands| commands.iter().any(is_delete))
        .await;
    assert!(
        matches!(&commands[0], Command::Expire(expire) if expire.due == [(session.rev, session.expires_at)]),
        "{:?}",
        commands[0]
    );
    assert!(fixture.cluster.state.view().read().revocations_floor() > 0);
}

#[actix_rt::test]
async fn expiry_backlog_is_cleared_without_waiting_for_timer() {
    let fixture = Fixture::new();
    // One round expires at most 18,750 sessions.
    for number in 1..=19_000 {
        // The session ID index expects the leading bytes to differ.
        let session_id = SessionId(u128::from(number).to_le_bytes());
        fixture.cluster.apply(Command::Start(Start {
            session_id,
            ..start_command(number, None)
        }));
    }
    fixture.advance_clock(86_400_000 * 3);
    *fixture.cluster.is_leader.lock() = true;
    fixture.actors.run_maintenance_round().await;
    let expired_count = |command: &Command| match command {
        Command::Expire(expire) => expire.due.len(),
        _ => 0,
    };
    let all_expired =
        |commands: &[Command]| commands.iter().map(expired_count).sum::<usize>() == 19_000;
    assert!(all_expired(&fixture.wait_for_commands(all_expired).await));
}

#[actix_rt::test]
async fn maintenance_backs_off_after_failures() {
    let fixture = Fixture::new();
    fixture.start_session();
    fixture.advance_clock(86_400_000 * 3);
    *fixture.cluster.is_leader.lock() = true;
    *fixture.cluster.injected_error.lock() = Some(NotApplied::NoLeader.into());
    for _ in 0..40 {
        fixture.actors.run_maintenance_round().await;
        // The fake cluster responds immediately, so the round finishes before the next message is
        // handled.
        fixture.actors.run_registry_round(fixture.now()).await;
    }
    let attempts = fixture.cluster.commands.borrow().len();
    assert!(
        (2..=10).contains(&attempts),
        "{attempts} attempts in 40 rounds"
    );
}
