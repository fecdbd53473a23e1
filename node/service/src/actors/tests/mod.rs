//! Actor tests that apply commands directly to a real state machine, without Raft.

mod audit;
mod keys;

use super::proposer::Proposer;
use super::*;
use arc_swap::ArcSwapOption;
use curfew_consensus::propose::{Done, NotDone, ProposeError};
use curfew_crypto::secret::{ClusterSecret, SecretRing};
use curfew_crypto::tokens;
use curfew_crypto::tokens::{Expect, Minted, SigningKeys, first_keyring};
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
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};

const BEGINNING: Timestamp = Timestamp(1_767_261_600_000);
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
struct InMemory {
    state: StateWriter,
    now: Mutex<Timestamp>,
    leads: Mutex<bool>,
    fails: Mutex<Option<ProposeError>>,
    /// Commands to apply before the next patch or rotation, as if another node had sent them.
    first: Mutex<Vec<Command>>,
    gate: Arc<Semaphore>,
    commands: watch::Sender<Vec<Command>>,
    actors: Mutex<Option<Actors>>,
}

impl InMemory {
    fn apply(&self, command: Command) -> Done {
        let mut state = self.state.write();
        let index = state.last_applied() + 1;
        let at = *self.now.lock().unwrap();
        let applied = state.apply(
            index,
            at,
            Request {
                id: CommandId(u128::from(index).to_be_bytes()),
                drawn_at: at,
                command,
                idempotency: None,
                sequence_id: None,
            },
        );
        drop(state);
        self.tell(&applied.events);
        Done {
            index,
            outcome: applied.outcome,
            known: BootTime(0),
            lease_bound_ms: 0,
        }
    }

    fn apply_after_others(&self, command: Command) -> Done {
        if matches!(command, Command::Patch(_) | Command::RotateSigningKey(_)) {
            let first = std::mem::take(&mut *self.first.lock().unwrap());
            first
                .into_iter()
                .for_each(|command| drop(self.apply(command)));
        }
        self.apply(command)
    }

    fn tell(&self, events: &[Event]) {
        if let Some(actors) = &*self.actors.lock().unwrap() {
            actors.reported(events);
        }
    }
}

struct Shortcut(Arc<InMemory>);

impl Proposer for Shortcut {
    fn propose_keyed(
        &self,
        _: CommandId,
        command: Command,
        _: Option<Idempotency>,
    ) -> BoxFuture<'static, Result<Done, ProposeError>> {
        let proposer = self.0.clone();
        async move {
            proposer.gate.acquire().await.unwrap().forget();
            // Publish the command only after its effects are visible.
            let fails = *proposer.fails.lock().unwrap();
            let ending =
                fails.map_or_else(|| Ok(proposer.apply_after_others(command.clone())), Err);
            proposer
                .commands
                .send_modify(|commands| commands.push(command));
            ending
        }
        .boxed()
    }

    fn now(&self) -> Timestamp {
        *self.0.now.lock().unwrap()
    }

    fn view(&self) -> &View {
        self.0.state.view()
    }

    fn is_leader(&self) -> bool {
        *self.0.leads.lock().unwrap()
    }
}

struct House {
    proposer: Arc<InMemory>,
    keys: Arc<ArcSwapOption<SigningKeys>>,
    ring: Arc<SecretRing>,
    actors: Actors,
}

impl House {
    fn new() -> Self {
        Self::with(SETTINGS)
    }

    fn with(settings: ActorSettings) -> Self {
        let ring =
            Arc::new(SecretRing::new(vec![ClusterSecret::from_bytes(&[7; 32]).unwrap()]).unwrap());
        let policy = Policy {
            idle_timeout_max_ms: None,
            ..Policy::default()
        };
        let keyring = first_keyring(&ring, BEGINNING, &policy, [[1; 12], [2; 12]]);
        let keys = Arc::new(ArcSwapOption::from_pointee(
            SigningKeys::open(&keyring, &ring).unwrap(),
        ));
        let proposer = Arc::new(InMemory {
            state: StateWriter::new(State::default()),
            now: Mutex::new(BEGINNING),
            leads: Mutex::new(false),
            fails: Mutex::new(None),
            first: Mutex::default(),
            gate: Arc::new(Semaphore::new(100_000)),
            commands: watch::Sender::new(Vec::new()),
            actors: Mutex::new(None),
        });
        proposer.apply(Command::Init(Init {
            cluster_id: ClusterId(9),
            issuer: "http://127.0.0.1:7400".into(),
            default_audience: "curfew".into(),
            format_level: 1,
            policy,
            keyring,
            root_key: SecretHash([0; 32]),
        }));
        let actors = Actors::with_rounds(
            Arc::new(Shortcut(proposer.clone())),
            keys.clone(),
            ring.clone(),
            settings,
            false,
        );
        *proposer.actors.lock().unwrap() = Some(actors.clone());
        Self {
            proposer,
            keys,
            ring,
            actors,
        }
    }

    /// Requests a JWT for a session that is active at the current time.
    async fn jwt(&self, session: &Arc<Session>) -> Result<Minted, ActError> {
        let now = *self.proposer.now.lock().unwrap();
        self.actors.jwt(session, None, now).await
    }

    fn started(&self) -> Arc<Session> {
        self.started_with(None)
    }

    fn started_with(&self, idle_timeout_ms: Option<u64>) -> Arc<Session> {
        let number = self.proposer.state.view().read().last_applied() + 1;
        let done = self
            .proposer
            .apply(Command::Start(start(number, idle_timeout_ms)));
        let Outcome::Session(session) = done.outcome else {
            panic!("not started: {:?}", done.outcome)
        };
        session
    }

    fn pass(&self, ms: u64) -> Timestamp {
        let mut now = self.proposer.now.lock().unwrap();
        *now = now.plus_ms(ms);
        *now
    }

    fn now(&self) -> Timestamp {
        self.pass(0)
    }

    fn current_session(&self, rev: LogIndex) -> Arc<Session> {
        self.proposer
            .state
            .view()
            .read()
            .session_by_rev(rev)
            .unwrap()
    }

    /// Waits until the commands proposed so far satisfy `predicate`.
    async fn commands(&self, enough: impl Fn(&[Command]) -> bool) -> Vec<Command> {
        self.proposer
            .commands
            .subscribe()
            .wait_for(|commands| enough(commands))
            .await
            .unwrap()
            .clone()
    }

    fn touches(&self) -> Vec<Vec<LogIndex>> {
        let of = |command: &Command| match command {
            Command::Touch(touch) => Some(touch.seen.iter().map(|(rev, _)| *rev).collect()),
            _ => None,
        };
        self.proposer
            .commands
            .borrow()
            .iter()
            .filter_map(of)
            .collect()
    }
}

fn start(number: u64, idle_timeout_ms: Option<u64>) -> Start {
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
        own_token: false,
        visitor: None,
        earlier: None,
        link: None,
        data: None,
        actor: None,
        rotation: false,
    }
}

/// Builds a patch that appends one character to the session's only claim.
fn longer(present: &Session) -> Result<Patch, String> {
    let claims: serde_json::Value = serde_json::from_str(&present.claims).unwrap();
    let text = format!("{}x", claims["a"].as_str().unwrap_or_default());
    Ok(Patch {
        session_id: present.id,
        expected_version: present.version,
        attributes: None,
        claims: Some(serde_json::json!({ "a": text }).to_string()),
        add_factor: None,
        token: None,
        at_once: false,
    })
}

type HeldChange<'a> = futures::future::LocalBoxFuture<'a, Result<Done, PatchError<()>>>;

/// Starts an update that blocks its actor's thread until the test releases it.
fn hold<'a>(
    house: &'a House,
    session: &'a Arc<Session>,
) -> (HeldChange<'a>, std::sync::mpsc::Sender<()>) {
    let (holds, is_held) = std::sync::mpsc::channel();
    let (release, released) = std::sync::mpsc::channel::<()>();
    let wish = move |_: &Session| {
        holds.send(()).unwrap();
        released.recv().unwrap();
        Err(())
    };
    let mut held = house.actors.patch(session, None, wish).boxed_local();
    assert!(held.as_mut().now_or_never().is_none());
    is_held.recv().unwrap();
    (held, release)
}

#[actix_rt::test]
async fn waiting_callers_share_one_new_jwt() {
    let house = House::with(ONE_THREAD);
    let (session, other) = (house.started(), house.started());
    // Block the actor thread so that all callers queue up.
    let (held, release) = hold(&house, &other);
    let mut waiting: Vec<_> = (0..100).map(|_| Box::pin(house.jwt(&session))).collect();
    assert!(
        waiting
            .iter_mut()
            .all(|jwt| jwt.as_mut().now_or_never().is_none())
    );
    assert_eq!(house.actors.observe().mailbox_depth, 100);
    release.send(()).unwrap();
    let minted = join_all(waiting).await;
    let first = minted[0].as_ref().unwrap().jwt.clone();
    assert!(
        minted
            .iter()
            .all(|minted| minted.as_ref().unwrap().jwt == first)
    );
    let seen = house.actors.observe();
    assert_eq!(
        (seen.minted, seen.shared, seen.woken, seen.live),
        (1, 99, 2, 2)
    );
    assert_eq!((seen.mailbox_depth, seen.mailbox_depth_max), (0, 100));
    assert_eq!(held.await, Err(PatchError::Unwanted(())));
}

#[actix_rt::test]
async fn blocked_thread_delays_only_its_own_sessions() {
    let house = House::new();
    // Session IDs are sequential, so the first and fourth sessions share a thread.
    let [one, two, three, four] = [(); 4].map(|()| house.started());
    let (held, release) = hold(&house, &one);
    let mut waiting = Box::pin(house.jwt(&four));
    assert!(waiting.as_mut().now_or_never().is_none());
    let (also_held, also_release) = hold(&house, &two);
    house.jwt(&three).await.unwrap();
    also_release.send(()).unwrap();
    assert_eq!(also_held.await, Err(PatchError::Unwanted(())));
    assert!(waiting.as_mut().now_or_never().is_none());
    release.send(()).unwrap();
    waiting.await.unwrap();
    assert_eq!(held.await, Err(PatchError::Unwanted(())));
}

#[actix_rt::test]
async fn live_max_holds_for_all_threads_together() {
    let house = House::with(ActorSettings {
        live_max: 10,
        ..SETTINGS
    });
    let sessions: Vec<_> = (0..90).map(|_| house.started()).collect();
    let minted = join_all(sessions.iter().map(|session| house.jwt(session))).await;
    assert!(minted.iter().all(Result::is_ok));
    let seen = house.actors.observe();
    assert_eq!((seen.live, seen.woken, seen.alone), (10, 10, 80));
}

#[actix_rt::test]
async fn wide_revocation_ends_actors_on_every_thread() {
    let house = House::new();
    for session in [(); 6].map(|()| house.started()) {
        house.jwt(&session).await.unwrap();
    }
    house.proposer.apply(Command::Revoke(Revoke {
        selector: Selector::User(UserSelector {
            user_id: "user".into(),
            except_session_id: None,
        }),
        reason: None,
        by: "app".into(),
    }));
    house.actors.registry_round(house.now()).await;
    let seen = house.actors.observe();
    assert_eq!((seen.live, seen.ended), (0, 6));
}

#[actix_rt::test]
async fn jwt_is_reused_for_half_its_lifetime() {
    let house = House::new();
    let session = house.started();
    let first = house.jwt(&session).await.unwrap();
    // The policy's leeway backdates `iat`, so the lifetime began five seconds ago.
    house.pass(144_000);
    let again = house
        .jwt(&session)
        .now_or_never()
        .expect("a reader does not hop")
        .unwrap();
    assert_eq!(first.jwt, again.jwt);
    house.pass(1_000);
    assert_ne!(house.jwt(&session).await.unwrap().jwt, first.jwt);
}

#[actix_rt::test]
async fn jwt_of_another_node_is_kept_and_remembered() {
    let (house, here) = (House::new(), House::new());
    let session = house.started();
    let theirs = house.jwt(&session).await.unwrap();
    // `local` shares the signing keys but has not issued a JWT for this session.
    here.keys.store(house.keys.load_full());
    let session = here.started();
    let now = here.pass(1_000);
    let expect = Expect {
        issuer: "http://127.0.0.1:7400",
        audience: None,
        leeway_seconds: 5,
        now_ms: now.0,
        max_ttl_seconds: 300,
        allow_expired: true,
    };
    let says = here
        .keys
        .load_full()
        .unwrap()
        .verify(&theirs.jwt, expect)
        .unwrap();
    let held = Some(tokens::HeldJwt {
        jwt: &theirs.jwt,
        says: &says,
    });
    assert_eq!(
        here.actors.jwt(&session, held, now).await.unwrap().jwt,
        theirs.jwt
    );
    assert_eq!(
        here.jwt(&session).await.unwrap().jwt,
        theirs.jwt,
        "its actor has it now"
    );
    assert_eq!(
        here.actors.minted(session.rev).unwrap().jwt,
        theirs.jwt,
        "and it is recognised by its bytes"
    );
    assert_eq!(here.actors.observe().minted, 0);
    let late = here.pass(200_000);
    assert_ne!(
        here.actors.jwt(&session, held, late).await.unwrap().jwt,
        theirs.jwt,
        "until half of its life is over"
    );
}

/// A node that is paused after checking a session may miss its revocation. The JWT must still
/// expire before the cluster deletes the revocation record.
#[actix_rt::test]
async fn g5_jwt_lifetime_counts_from_the_session_check() {
    let house = House::new();
    let session = house.started();
    let looked = *house.proposer.now.lock().unwrap();
    house.pass(200_000);
    let minted = house.actors.jwt(&session, None, looked).await.unwrap();
    // The policy's leeway backdates `iat` by five seconds.
    assert_eq!(
        (minted.issued_at.plus_ms(5_000), minted.expires_at),
        (looked, looked.plus_ms(295_000))
    );
}

#[actix_rt::test]
async fn a_changed_record_gets_another_jwt() {
    let house = House::new();
    let session = house.started();
    let first = house.jwt(&session).await.unwrap();
    house.actors.patch(&session, None, longer).await.unwrap();
    let changed = house.current_session(session.rev);
    let second = house.jwt(&changed).await.unwrap();
    assert_eq!((first.version, second.version), (1, 2));
    house.pass(1_000);
    house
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
    let extended = house.current_session(session.rev);
    assert_ne!(
        house.jwt(&extended).await.unwrap().jwt,
        second.jwt,
        "the slot was emptied"
    );
}

#[actix_rt::test]
async fn another_signer_gets_another_jwt() {
    let house = House::new();
    let session = house.started();
    let first = house.jwt(&session).await.unwrap();
    let other = first_keyring(
        &house.ring,
        BEGINNING,
        &Policy::default(),
        [[3; 12], [4; 12]],
    );
    house.keys.store(Some(Arc::new(
        SigningKeys::open(&other, &house.ring).unwrap(),
    )));
    let second = house.jwt(&session).await.unwrap();
    assert_ne!(first.kid, second.kid);
    house.actors.reported(&[Event::SigningKeys]);
    assert_ne!(
        house.jwt(&session).await.unwrap().jwt,
        second.jwt,
        "the slot was emptied"
    );
    house.keys.store(None);
    assert_eq!(
        house.jwt(&session).await.err(),
        Some(ActError::NoSigningKeys)
    );
}

#[actix_rt::test]
async fn setting_time_back_ends_all_actors() {
    let house = House::new();
    let session = house.started();
    house.jwt(&session).await.unwrap();
    assert_eq!(house.actors.observe().live, 1);
    let right = Timestamp(house.now().0 - 86_400_000);
    house.actors.reported(&[Event::ClockRecovered(right)]);
    assert_eq!(house.actors.observe().live, 0);
}

#[actix_rt::test]
async fn an_actor_ends_with_its_session() {
    let house = House::new();
    let (one, two) = (house.started(), house.started());
    house.jwt(&one).await.unwrap();
    house.jwt(&two).await.unwrap();
    let revoke = |selector| Revoke {
        selector,
        reason: None,
        by: "app".into(),
    };
    house
        .actors
        .shared
        .proposer
        .propose(
            curfew_platform::random::command_id(),
            Command::Revoke(revoke(Selector::SessionId(one.id))),
        )
        .await
        .unwrap();
    assert_eq!(house.actors.observe().live, 1);
    let user = UserSelector {
        user_id: "user".into(),
        except_session_id: None,
    };
    house
        .actors
        .shared
        .proposer
        .propose(
            curfew_platform::random::command_id(),
            Command::Revoke(revoke(Selector::User(user))),
        )
        .await
        .unwrap();
    house.actors.registry_round(house.now()).await;
    let seen = house.actors.observe();
    assert_eq!((seen.live, seen.ended, seen.slept), (0, 2, 0));
}

#[actix_rt::test]
async fn actor_of_an_unused_session_sleeps() {
    let house = House::new();
    let (used, unused) = (house.started(), house.started());
    house.jwt(&used).await.unwrap();
    house.jwt(&unused).await.unwrap();
    house.pass(59_999);
    house.jwt(&used).await.unwrap();
    house.actors.registry_round(house.now()).await;
    assert_eq!(house.actors.observe().slept, 0);
    house.actors.registry_round(house.pass(1)).await;
    let seen = house.actors.observe();
    assert_eq!((seen.live, seen.slept), (1, 1));
    house.jwt(&unused).await.unwrap();
    assert_eq!(house.actors.observe().woken, 3);
}

#[actix_rt::test]
async fn snapshot_ends_all_actors_and_they_restart() {
    let house = House::new();
    let session = house.started();
    house.jwt(&session).await.unwrap();
    house.actors.installed();
    assert_eq!(house.actors.observe().live, 0);
    house.jwt(&session).await.unwrap();
    assert_eq!(house.actors.observe().woken, 2);
}

#[actix_rt::test]
async fn at_live_max_idle_actors_make_room() {
    let house = House::with(ActorSettings {
        live_max: 2,
        ..ONE_THREAD
    });
    let [one, two, three, four] = [(); 4].map(|()| house.started());
    house.jwt(&one).await.unwrap();
    house.pass(10);
    house.jwt(&two).await.unwrap();
    house.jwt(&three).await.unwrap();
    house.actors.patch(&three, None, longer).await.unwrap();
    let seen = house.actors.observe();
    assert_eq!((seen.live, seen.alone, seen.minted), (2, 2, 3));
    house.actors.registry_round(house.pass(5_000)).await;
    house.jwt(&one).await.unwrap();
    house.jwt(&four).await.unwrap();
    let seen = house.actors.observe();
    assert_eq!((seen.live, seen.slept, seen.alone), (2, 1, 2));
    house
        .jwt(&one)
        .now_or_never()
        .expect("it was used, so it was not put to sleep")
        .unwrap();
}

#[actix_rt::test]
async fn changes_of_one_session_take_turns() {
    let house = House::new();
    let session = house.started();
    let done = join_all((0..50).map(|_| house.actors.patch(&session, None, longer))).await;
    assert!(
        done.iter()
            .all(|done| matches!(done.as_ref().unwrap().outcome, Outcome::Session(_)))
    );
    assert_eq!(
        house.proposer.commands.borrow().len(),
        50,
        "none was computed in vain"
    );
    let present = house.current_session(session.rev);
    assert_eq!(
        (present.version, present.claims.clone()),
        (51, format!("{{\"a\":\"{}\"}}", "x".repeat(50)))
    );
}

#[actix_rt::test]
async fn overtaken_change_is_computed_again() {
    let house = House::new();
    let session = house.started();
    house
        .proposer
        .first
        .lock()
        .unwrap()
        .push(Command::Patch(longer(&session).unwrap()));
    let done = house.actors.patch(&session, None, longer).await.unwrap();
    assert!(matches!(done.outcome, Outcome::Session(_)));
    assert_eq!(
        (
            house.proposer.commands.borrow().len(),
            house.current_session(session.rev).version
        ),
        (2, 3)
    );
    let only_first = |present: &Session| {
        if present.version == 1 {
            longer(present)
        } else {
            Err("another version".to_owned())
        }
    };
    let refused = house.actors.patch(&session, None, only_first).await;
    assert_eq!(
        refused,
        Err(PatchError::Unwanted("another version".to_owned()))
    );
}

#[actix_rt::test]
async fn changes_beyond_turns_max_are_refused() {
    let house = House::new();
    house.proposer.gate.forget_permits(usize::MAX);
    let session = house.started();
    // Start the actor first, because an update that has to start it may arrive out of order.
    house.jwt(&session).await.unwrap();
    let mut all: Vec<_> = (0..66)
        .map(|_| Box::pin(house.actors.patch(&session, None, longer)))
        .collect();
    let last = join_all(all.drain(65..)).boxed_local();
    let others = join_all(all).boxed_local();
    let (refused, others) = match futures::future::select(others, last).await {
        futures::future::Either::Right((refused, others)) => (refused, others),
        futures::future::Either::Left(_) => panic!("the gate is closed"),
    };
    assert_eq!(
        refused,
        [Err(PatchError::Propose(
            NotDone::Overloaded("turns_max").into()
        ))]
    );
    house.proposer.gate.add_permits(100);
    assert!(others.await.iter().all(Result::is_ok));
    assert_eq!(house.current_session(session.rev).version, 66);
}

#[actix_rt::test]
async fn full_mailbox_is_reported_as_overload() {
    let house = House::with(ActorSettings {
        mailbox_max: 4,
        ..ONE_THREAD
    });
    let (session, other) = (house.started(), house.started());
    let (held, release) = hold(&house, &session);
    let mut asked: Vec<_> = (0..10).map(|_| Box::pin(house.jwt(&other))).collect();
    let full: Vec<_> = asked
        .iter_mut()
        .filter_map(|jwt| jwt.as_mut().now_or_never())
        .collect();
    assert!(
        !full.is_empty() && full.len() < 10,
        "{} of 10 were refused",
        full.len()
    );
    assert!(full.iter().all(|refused| matches!(
        refused,
        Err(ActError::Propose(ProposeError::NotDone(
            NotDone::Overloaded("mailbox")
        )))
    )));
    release.send(()).unwrap();
    assert_eq!(held.await, Err(PatchError::Unwanted(())));
}

#[actix_rt::test]
async fn seen_sessions_are_reported_in_one_entry() {
    let house = House::new();
    let sessions: Vec<_> = (0..5).map(|_| house.started()).collect();
    let fresh = house.pass(599_999);
    for session in &sessions {
        house.actors.seen(session, fresh).await.unwrap();
    }
    house.actors.maintenance_round().await;
    assert_eq!(house.actors.observe().touches_pending, 0, "nothing was due");
    let due = house.pass(1);
    for session in sessions.iter().chain(&sessions) {
        house.jwt(session).await.unwrap();
        house.actors.seen(session, due).await.unwrap();
        house.actors.seen(session, due.plus_ms(5)).await.unwrap();
    }
    house.actors.maintenance_round().await;
    house.commands(|commands| !commands.is_empty()).await;
    assert_eq!(
        house.touches(),
        [sessions
            .iter()
            .map(|session| session.rev)
            .collect::<Vec<_>>()]
    );
    let present = house.current_session(sessions[0].rev);
    assert_eq!(present.last_seen_at, due);
}

#[actix_rt::test]
async fn near_idle_expiry_a_touch_is_committed_first() {
    let house = House::new();
    let session = house.started_with(Some(600_000));
    let near = house.pass(480_000);
    house.proposer.gate.forget_permits(usize::MAX);
    let mut waiting: Vec<_> = (0..20)
        .map(|_| Box::pin(house.actors.seen(&session, near)))
        .collect();
    assert!(
        waiting
            .iter_mut()
            .all(|seen| seen.as_mut().now_or_never().is_none())
    );
    // The first entry stays in progress until the maintenance actor has received every request.
    while house.actors.observe().mailbox_depth > 0 {
        tokio::task::yield_now().await;
    }
    house.proposer.gate.add_permits(100);
    let seen = join_all(waiting).await;
    assert!(
        seen.iter()
            .all(|seen| seen.as_ref().unwrap().last_seen_at == near)
    );
    assert!(
        house.touches().len() <= 2,
        "those who wait share an entry: {:?}",
        house.touches()
    );

    *house.proposer.fails.lock().unwrap() = Some(NotDone::NoLeader.into());
    let session = house.current_session(session.rev);
    let near = house.pass(500_000);
    assert_eq!(
        house.actors.seen(&session, near).await,
        Err(NotDone::NoLeader.into())
    );
    *house.proposer.fails.lock().unwrap() = Some(NotDone::DiskFull.into());
    assert_eq!(
        house.actors.seen(&session, near).await,
        Ok(session.clone()),
        "a full disk leaves the session readable and unchanged"
    );
    *house.proposer.fails.lock().unwrap() = None;

    house.proposer.apply(Command::Revoke(Revoke {
        selector: Selector::SessionId(session.id),
        reason: None,
        by: "app".into(),
    }));
    assert_eq!(
        house.actors.seen(&session, near).await,
        Err(ActError::Ended)
    );
}

#[actix_rt::test]
async fn failed_touch_is_reported_later() {
    let house = House::new();
    let session = house.started();
    let due = house.pass(600_000);
    house.actors.seen(&session, due).await.unwrap();
    *house.proposer.fails.lock().unwrap() = Some(ProposeError::Unknown);
    house.actors.maintenance_round().await;
    house.commands(|commands| commands.len() == 1).await;
    *house.proposer.fails.lock().unwrap() = None;
    // The maintenance actor may not have received the first result yet. Until it does, a round
    // sends nothing.
    while house.touches().len() < 2 {
        house.actors.maintenance_round().await;
    }
    house.commands(|commands| commands.len() == 2).await;
    assert_eq!(house.current_session(session.rev).last_seen_at, due);
}

#[actix_rt::test]
async fn only_the_leader_expires_sessions_and_deletes_records() {
    let house = House::new();
    let session = house.started();
    house.proposer.apply(Command::Revoke(Revoke {
        selector: Selector::SessionId(house.started().id),
        reason: None,
        by: "app".into(),
    }));
    house.pass(86_400_000 * 3);
    house.actors.maintenance_round().await;
    assert!(house.proposer.commands.borrow().is_empty());
    *house.proposer.leads.lock().unwrap() = true;
    house.actors.maintenance_round().await;
    let is_trim = |command: &Command| matches!(command, Command::DeleteExpired(_));
    let commands = house
        .commands(|commands| commands.iter().any(is_trim))
        .await;
    assert!(
        matches!(&commands[0], Command::Expire(expire) if expire.due == [(session.rev, session.expires_at)]),
        "{:?}",
        commands[0]
    );
    assert!(house.proposer.state.view().read().revocations_floor() > 0);
}

#[actix_rt::test]
async fn backlog_of_expired_sessions_needs_no_further_round() {
    let house = House::new();
    // One round expires at most 18,750 sessions.
    for number in 1..=19_000 {
        // The session ID index expects the leading bytes to differ.
        let session_id = SessionId(u128::from(number).to_le_bytes());
        house.proposer.apply(Command::Start(Start {
            session_id,
            ..start(number, None)
        }));
    }
    house.pass(86_400_000 * 3);
    *house.proposer.leads.lock().unwrap() = true;
    house.actors.maintenance_round().await;
    let expired = |command: &Command| match command {
        Command::Expire(expire) => expire.due.len(),
        _ => 0,
    };
    let all = |commands: &[Command]| commands.iter().map(expired).sum::<usize>() == 19_000;
    assert!(all(&house.commands(all).await));
}

#[actix_rt::test]
async fn maintenance_pauses_after_failures() {
    let house = House::new();
    house.started();
    house.pass(86_400_000 * 3);
    *house.proposer.leads.lock().unwrap() = true;
    *house.proposer.fails.lock().unwrap() = Some(NotDone::NoLeader.into());
    for _ in 0..40 {
        house.actors.maintenance_round().await;
        // The fake cluster responds immediately, so the round finishes before the next message is
        // handled.
        house.actors.registry_round(house.now()).await;
    }
    let tried = house.proposer.commands.borrow().len();
    assert!((2..=10).contains(&tried), "{tried} tries in 40 rounds");
}
