//! Logouts, warnings, and application shares at the capacity limits.

use super::providers::{link, provider};
use super::stored::sessions::{LastRead, PHP, some_session};
use super::webhooks::add_application;
use super::*;
use crate::{Capacity, IDEMPOTENCY_RETENTION_MIN_MS, REVOCATIONS_MAX, Resource};
use curfew_model::codec::NEWEST_LEVEL;
use curfew_model::command::{
    DroppedItem, EndStoredSession, PutData, RemoveCondition, SaveOutcome, StoreSession,
    StoredWrite, Transaction,
};
use curfew_model::domain::{Blob, Idempotency};

/// Every limit except the one on revocations.
const RESOURCES: [Resource; 5] = [
    Resource::Sessions,
    Resource::SessionBytes,
    Resource::DataBytes,
    Resource::IdempotencyRecords,
    Resource::Memory,
];

impl TestEnv {
    fn with_small_limits(applications: &[&str]) -> Self {
        let mut env = Self::with_policy(|policy| {
            policy.sessions_max = 200;
            policy.data_total_max_bytes = 100_000;
        });
        env.run(Command::RaiseLevel(NEWEST_LEVEL));
        env.run(Command::BoundSessionBytes(1_024));
        for (name, key) in applications.iter().zip(1..) {
            env.run(add_application(name, key, None));
        }
        env
    }

    fn unique_bytes<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0xee; N];
        bytes[..8].copy_from_slice(&self.index.to_le_bytes());
        bytes
    }

    fn new_login(&self, application: &str) -> Start {
        Start {
            session_id: SessionId(self.unique_bytes()),
            token: TokenHash(self.unique_bytes()),
            client_id: application.to_owned(),
            ..start(application, 0)
        }
    }

    fn with_new_idempotency_key(&self, application: &str, command: Command) -> Request {
        let idempotency = Some(Idempotency {
            scope: self.unique_bytes(),
            body: [0; 32],
            sealed: None,
            application: application.to_owned(),
        });
        Request {
            idempotency,
            ..self.request(command)
        }
    }

    /// Uses up to 1% of the resource, and returns whether the write was accepted.
    fn consume(&mut self, application: &str, resource: Resource) -> bool {
        let mut login = self.new_login(application);
        match resource {
            Resource::SessionBytes => login.attributes = "x".repeat(1_900),
            Resource::Memory => login.attributes = "x".repeat(400),
            Resource::DataBytes => login.data = Some(Blob([0; 900][..].into())),
            _ => {}
        }
        let request = match resource {
            Resource::IdempotencyRecords => self
                .with_new_idempotency_key(application, Command::Touch(Touch { seen: Vec::new() })),
            _ => self.request(Command::Start(login)),
        };
        !matches!(self.apply_request(request).outcome, Outcome::Rejected(_))
    }

    /// Writes until the application is rejected, and returns the percentage of the limit in use.
    fn exhaust(&mut self, application: &str, resource: Resource) -> u64 {
        if resource == Resource::Memory && self.state.voter_memory().is_none() {
            self.limit_memory(150_000);
        }
        assert!((0..300).any(|_| !self.consume(application, resource)));
        let capacity = self.capacity(resource);
        capacity.used * 100 / capacity.max
    }

    /// Sets `memory_max_bytes`, which is a sixteenth of a tiny node's memory.
    fn limit_memory(&mut self, bytes: u64) {
        self.run(Command::SetMemory(16 * bytes));
    }

    fn start_visitor(&mut self, application: &str, data_bytes: usize) -> Arc<Session> {
        let visitor = Start {
            user_id: None,
            data: Some(Blob(vec![0; data_bytes].into())),
            ..self.new_login(application)
        };
        match self.run(Command::Start(visitor)) {
            Outcome::Session(session) => session,
            other => panic!("expected a session, got {other:?}"),
        }
    }

    fn put_data(&mut self, session: &Session, bytes: usize) -> Outcome {
        self.run(Command::PutData(PutData {
            session_id: session.id,
            expected_version: None,
            data: Blob(vec![1; bytes].into()),
        }))
    }

    fn capacity(&self, resource: Resource) -> Capacity {
        self.state.capacity(self.now)[resource as usize].clone()
    }

    fn save_of_size(&self, key: u8, user: &str, bytes: usize) -> StoreSession {
        let mut put = self.build_put(PHP, LastRead::default(), key, user, &"x".repeat(bytes));
        put.metadata.fields_version = self.state.fields_version("shop");
        put
    }
}

/// Returns each command that ends ada's login under key 1.
fn logouts(env: &TestEnv) -> Vec<(&'static str, Command)> {
    let session = env.state.session_by_token(&token(1)).unwrap();
    let save = |user, bytes| Command::StoreSession(env.save_of_size(1, user, bytes));
    let delete = EndStoredSession {
        token: token(1),
        condition: RemoveCondition::Always,
        client_id: "shop".to_owned(),
        revoked_by: "shop".to_owned(),
    };
    let after_growth = |logout| {
        Command::Transaction(Transaction {
            read_set: Vec::new(),
            writes: vec![
                StoredWrite::Store(env.save_of_size(2, "bob", 20_000)),
                logout,
            ],
            rebasable: None,
        })
    };
    vec![
        ("by ID", revoke(Selector::SessionId(session.id))),
        ("by token", revoke(Selector::Token(token(1)))),
        ("by list", revoke(Selector::Listed(vec![session.rev]))),
        ("by user", revoke_user("ada", None)),
        (
            "by application",
            revoke(Selector::Application("shop".to_owned())),
        ),
        ("by time", revoke(Selector::IssuedBefore(env.now))),
        (
            "at the provider",
            Command::LogOut(env.build_logout(None, 2)),
        ),
        ("deletion", Command::EndStoredSession(delete.clone())),
        ("smaller value", save("", 10)),
        ("larger value", save("", 20_000)),
        ("oversized value", save("", 70_000)),
        ("different user", save("eve", 20_000)),
        (
            "deletion in a transaction",
            after_growth(StoredWrite::End(delete)),
        ),
        (
            "save in a transaction",
            after_growth(StoredWrite::Store(env.save_of_size(1, "", 20_000))),
        ),
    ]
}

#[test]
fn every_logout_succeeds_at_every_limit() {
    for applications in [&["shop"][..], &["shop", "blog"]] {
        for resource in RESOURCES {
            let mut full = TestEnv::with_small_limits(applications);
            full.run(Command::AddProvider(Box::new(provider())));
            let mut login = full.save_of_size(1, "ada", 100);
            login.metadata.link = Some(Box::new(link(None, 1)));
            full.apply_put(login);
            full.apply_put(full.save_of_size(2, "bob", 100));
            full.exhaust("shop", resource);
            full.advance(SECOND);
            for (name, logout) in logouts(&full) {
                let case = format!("{name} at {resource:?} with {applications:?}");
                let mut env = TestEnv {
                    state: full.state.clone(),
                    ..full
                };
                assert!(env.state.may_use_reserve(&logout, env.now), "{case}");
                let result = env.apply_request(env.with_new_idempotency_key("shop", logout));
                assert!(
                    matches!(result.outcome, Outcome::Count(_)),
                    "{case}: {:?}",
                    result.outcome
                );
                assert!(!published_revocations(&result).is_empty(), "{case}");
                assert_eq!(
                    env.apply_put(env.save_of_size(1, "ada", 1)),
                    0,
                    "late save, {case}"
                );
                assert!(
                    env.lookup(1).is_none_or(|(user, _)| user != "ada"),
                    "{case}"
                );
                env.state.assert_consistent();
            }
        }
    }
}

#[test]
fn logout_keeps_its_remaining_data_only_if_it_fits() {
    let mut env = TestEnv::with_small_limits(&["shop"]);
    for key in [1, 2] {
        env.apply_put(env.save_of_size(key, "ada", 2_000));
    }
    env.exhaust("shop", Resource::DataBytes);
    assert_eq!(env.apply_put(env.save_of_size(1, "", 1_990)), 1);
    assert_eq!(env.lookup(1), some_session("", &"x".repeat(1_990)));
    let result = env.apply(Command::StoreSession(env.save_of_size(2, "", 9_000)));
    assert_eq!(result.outcome, SaveOutcome::EndedWithoutSaving.into());
    assert!(
        result
            .events
            .contains(&Event::DroppedAtLogout(DroppedItem::SessionData))
    );
}

#[test]
fn logouts_are_recorded_in_the_reserve_and_succeed_beyond_it() {
    let mut env = TestEnv::with_small_limits(&["shop"]);
    env.exhaust("shop", Resource::IdempotencyRecords);
    for number in 1..=12 {
        env.start("ada", number);
        let result =
            env.apply_request(env.with_new_idempotency_key("shop", revoke_user("ada", None)));
        assert_eq!(result.outcome, Outcome::Count(1));
        let dropped = Event::DroppedAtLogout(DroppedItem::IdempotencyRecord);
        assert_eq!(result.events.contains(&dropped), number > 10);
    }
    assert_eq!(env.state.idempotent_write_count(), 210);
}

#[test]
fn only_application_can_use_the_whole_limit() {
    for resource in RESOURCES {
        let percent = TestEnv::with_small_limits(&["shop"]).exhaust("shop", resource);
        assert!(percent >= 99, "{resource:?} stopped at {percent}%");
    }
}

#[test]
fn largest_consumer_is_rejected_first() {
    for resource in RESOURCES {
        let mut env = TestEnv::with_small_limits(&["shop", "blog"]);
        let percent = env.exhaust("shop", resource);
        assert!(
            (89..=91).contains(&percent),
            "{resource:?} stopped at {percent}%"
        );
        let largest = env.capacity(resource).largest_consumer.unwrap();
        assert_eq!(
            (&*largest.application, largest.has_reached_share),
            ("shop", true),
            "{resource:?}"
        );
        assert!(env.exhaust("blog", resource) >= 98, "{resource:?}");
    }
}

#[test]
fn two_growing_applications_leave_room_for_a_third() {
    for resource in RESOURCES {
        let mut env = TestEnv::with_small_limits(&["shop", "blog", "wiki"]);
        if resource == Resource::Memory {
            env.limit_memory(150_000);
        }
        while env.consume("shop", resource) | env.consume("blog", resource) {}
        assert!(
            (0..3).all(|_| env.consume("wiki", resource)),
            "{resource:?}"
        );
    }
}

#[test]
fn largest_consumer_cannot_take_over_what_others_release() {
    let mut env = TestEnv::with_small_limits(&["shop", "blog"]);
    for _ in 0..5 {
        assert_eq!(env.exhaust("shop", Resource::Sessions), 90);
        assert_eq!(env.exhaust("blog", Resource::Sessions), 99);
        env.revoke_user("blog", None);
        env.finalize_revocations(100);
        assert_eq!(env.capacity(Resource::Sessions).used, 198);
        env.advance(2 * MINUTE);
        assert_eq!(env.capacity(Resource::Sessions).used, 180);
    }
}

#[test]
fn crawler_evicts_only_the_anonymous_sessions_of_its_application() {
    let mut env = TestEnv::with_small_limits(&["shop", "blog"]);
    env.apply_put(env.save_of_size(1, "", 1));
    for _ in 0..400 {
        let visitor = Start {
            user_id: None,
            ..env.new_login("blog")
        };
        assert!(matches!(
            env.run(Command::Start(visitor)),
            Outcome::Session(_)
        ));
    }
    assert_eq!(env.capacity(Resource::Sessions).used, 0);
    assert_eq!(env.exhaust("shop", Resource::Sessions), 90);
    assert_eq!(env.lookup(1), some_session("", "x"));
}

#[test]
fn revocations_of_one_application_leave_room_for_other_logouts() {
    let mut env = TestEnv::with_small_limits(&["shop", "blog"]);
    let shop = env.state.user_group("shop");
    let [first, second] = [1, 2].map(|number| env.start("ada", number));
    let other = env.new_login("blog");
    env.run(Command::Start(other.clone()));
    let rejected = Outcome::Rejected(Rejection::ShareExceeded(StateLimit::Revocations));
    env.state
        .indexes
        .usage
        .simulate_revocations(shop, REVOCATIONS_MAX / 100 * 90);
    let change = Patch {
        revoke_old_jwts: true,
        ..patch(&first)
    };
    assert_eq!(env.run(Command::Patch(change)), rejected);
    assert_eq!(
        env.run(revoke(Selector::SessionId(first.id))),
        Outcome::Count(1)
    );
    let largest = env
        .capacity(Resource::Revocations)
        .largest_consumer
        .unwrap();
    assert_eq!((&*largest.application, largest.used), ("shop", 1_800_001));
    env.state
        .indexes
        .usage
        .simulate_revocations(shop, REVOCATIONS_MAX / 100 * 9);
    assert_eq!(env.run(revoke(Selector::SessionId(second.id))), rejected);
    assert_eq!(
        env.run(revoke(Selector::SessionId(other.session_id))),
        Outcome::Count(1)
    );
}

#[test]
fn steady_idempotent_writes_outlast_the_retry_window() {
    let mut env = TestEnv::with_small_limits(&["shop", "blog"]);
    for written in 1..=1_000 {
        env.advance(IDEMPOTENCY_RETENTION_MIN_MS / 150);
        assert!(env.consume("shop", Resource::IdempotencyRecords));
        assert_eq!(env.state.idempotent_write_count(), written.min(151));
    }
}

#[test]
fn unmodified_sessions_of_all_applications_are_evicted_first() {
    let mut env = TestEnv::with_small_limits(&["shop", "blog", "wiki"]);
    let carts: Vec<_> = (0..150).map(|_| env.start_visitor("shop", 10)).collect();
    for cart in &carts {
        env.put_data(cart, 20);
    }
    let fewer_unmodified = env.start_visitor("wiki", 10);
    for _ in 0..400 {
        env.start_visitor("blog", 10);
    }
    let is_kept = |session: &Arc<Session>| env.state.session(&session.id).is_some();
    assert!(carts.iter().all(is_kept) && is_kept(&fewer_unmodified));
    env.state.assert_consistent();
}

#[test]
fn each_class_starts_with_its_own_largest_consumer() {
    let mut env = TestEnv::with_small_limits(&["shop", "blog"]);
    let [shop, blog] =
        [("shop", 10), ("blog", 500)].map(|(name, bytes)| env.start_visitor(name, bytes));
    let [shop_cart, blog_cart] = [("shop", 9_000), ("blog", 10)].map(|(name, bytes)| {
        let cart = env.start_visitor(name, 1);
        env.put_data(&cart, bytes);
        cart
    });
    for resource in [Resource::DataBytes, Resource::Memory] {
        let order: Vec<_> = env.state.eviction_order(resource).collect();
        assert_eq!(order, [blog.rev, shop.rev, shop_cart.rev, blog_cart.rev]);
    }
}

#[test]
fn logins_evict_anonymous_sessions_to_stay_within_memory() {
    let mut env = TestEnv::with_small_limits(&["shop"]);
    env.limit_memory(60_000);
    for _ in 0..100 {
        env.start_visitor("shop", 1_000);
        assert!(env.state.memory_bytes() <= 60_000);
    }
    assert!(env.capacity(Resource::Memory).percent() < 10);
    assert!(env.exhaust("shop", Resource::Memory) >= 97);
    assert!(env.state.anonymous_session_count() <= 1);
    env.state.assert_consistent();
}

#[test]
fn full_memory_rejects_growth_until_there_is_room_again() {
    let mut env = TestEnv::with_small_limits(&["shop"]);
    let session = env.start("ada", 1);
    env.put_data(&session, 5_000);
    env.exhaust("shop", Resource::Memory);
    let full = Outcome::Rejected(Rejection::Overloaded(StateLimit::Memory));
    let grown = Patch {
        attributes: Some("x".repeat(3_000)),
        ..patch(&session)
    };
    assert_eq!(env.run(Command::Patch(grown)), full);
    assert_eq!(env.put_data(&session, 8_000), full);
    assert_eq!(env.put_data(&session, 5_000), Outcome::Count(2));

    // Idempotency records have a reserve, but don't grow without bound.
    env.exhaust("shop", Resource::IdempotencyRecords);
    assert!((104..=106).contains(&env.capacity(Resource::Memory).percent()));
    let remedy = env.with_new_idempotency_key("shop", Command::ShareAuditLog);
    assert_eq!(env.apply_request(remedy).outcome, Outcome::Done);

    env.revoke_user("shop", None);
    env.finalize_revocations(1_000);
    assert!(!env.consume("shop", Resource::Memory));
    env.advance(IDEMPOTENCY_RETENTION_MIN_MS + SECOND);
    env.delete_expired();
    assert_eq!(env.state.idempotent_write_count(), 0);
    assert!((0..100).all(|_| env.consume("shop", Resource::Memory)));
    env.state.assert_consistent();
}

#[test]
fn records_of_immediate_updates_stay_within_memory() {
    let mut env = TestEnv::with_small_limits(&["shop"]);
    let mut session = env.start("ada", 1);
    let limit = env.state.memory_bytes() + 10_000;
    env.limit_memory(limit);
    let rejection = (0..100).find_map(|_| {
        let change = Patch {
            revoke_old_jwts: true,
            ..patch(&session)
        };
        let outcome = env.run(Command::Patch(change));
        session = env.state.session(&session.id).unwrap();
        matches!(outcome, Outcome::Rejected(_)).then_some(outcome)
    });
    let full = Rejection::Overloaded(Resource::Memory.into());
    assert_eq!(rejection, Some(Outcome::Rejected(full)));
    assert!((limit..limit * 5 / 4).contains(&env.state.memory_bytes()));
    let logout = revoke(Selector::SessionId(session.id));
    assert_eq!(env.run(logout), Outcome::Count(1));
}

#[test]
fn one_gibibyte_holds_half_a_million_logins() {
    let mut env = TestEnv::at_newest_level();
    let before = env.state.memory_bytes();
    let login = Start {
        attributes: "x".repeat(200),
        ..env.new_login("shop")
    };
    env.apply_request(env.with_new_idempotency_key("shop", Command::Start(login)));
    let per_login = env.state.memory_bytes() - before;
    assert!(
        crate::state_memory_max(1 << 30) / per_login > 500_000,
        "{per_login}"
    );
}

#[test]
fn audit_log_shrinks_only_beyond_the_memory_limit() {
    let mut env = TestEnv::at_newest_level();
    let records = vec![curfew_model::domain::AuditRecord::default(); 100];
    env.run(Command::Audit(records));
    for (limit, is_prunable) in [(200_000, false), (20_000, true)] {
        env.limit_memory(limit);
        assert_eq!(env.state.is_audit_log_too_large_for_memory(), is_prunable);
    }
}
