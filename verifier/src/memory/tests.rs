//! Compares the memory with the simplest possible model, and tests its bounds.

use super::*;
use crate::fixtures::lease;
use crate::jwt::AllClaims;
use proptest::prelude::*;

const START_US: u64 = 1_000_000_000;

fn at(ms: u64) -> Reading {
    Reading {
        boot_us: START_US + ms * 1000,
        wall_ms: 0,
        jumps: 0,
    }
}

fn fresh() -> Fresh {
    lease(at(0), 1_000_000).check(at(0)).unwrap()
}

fn claims(session: u8, user: u8, rev: u64, kid: u8) -> Claims {
    let user_id = format!("user-{user}").into();
    let kid = format!("kid-{kid}").into();
    let jwt_id = "j".into();
    let audience = std::iter::once("curfew".into()).collect();
    let session_id = SessionId([session; 16]);
    Claims {
        session_id,
        user_id,
        rev,
        kid,
        issued_at: 1,
        not_before: None,
        expires_at: 2,
        jwt_id,
        audience,
        all: AllClaims::default().with_client_id(&format!("app-{}", session % 2)),
    }
}

fn revocation(scope: Scope, keep_ms: u64) -> Revocation {
    Revocation {
        scope,
        reason: None,
        keep_ms,
    }
}

/// A reference model that stores every revocation and searches linearly.
#[derive(Default)]
struct Model(Vec<(Scope, u64)>);

impl Model {
    fn is_revoked(&self, claims: &Claims, now_ms: u64) -> bool {
        self.0
            .iter()
            .filter(|(_, until_ms)| *until_ms > now_ms)
            .any(|(scope, _)| match scope {
                Scope::Session(id) => *id == claims.session_id,
                Scope::User {
                    user_id,
                    rev_below,
                    except,
                } => {
                    claims.user_id == *user_id
                        && claims.rev < *rev_below
                        && *except != Some(claims.session_id)
                }
                Scope::Application {
                    application,
                    rev_below,
                } => claims.all.client_id() == application.as_str() && claims.rev < *rev_below,
                Scope::All { rev_below } => claims.rev < *rev_below,
                Scope::Key { kid } => claims.kid == *kid,
            })
    }
}

fn any_scope() -> impl Strategy<Value = Scope> {
    let user =
        (0u8..3, 0u64..12, prop::option::of(0u8..5)).prop_map(|(user, rev_below, except)| {
            Scope::User {
                user_id: format!("user-{user}"),
                rev_below,
                except: except.map(|id| SessionId([id; 16])),
            }
        });
    prop_oneof![
        2 => (0u8..5).prop_map(|id| Scope::Session(SessionId([id; 16]))),
        5 => user,
        2 => (0u8..3, 0u64..12).prop_map(|(id, rev_below)| Scope::Application { application: format!("app-{id}"), rev_below }),
        1 => (0u64..6).prop_map(|rev_below| Scope::All { rev_below }),
        1 => (0u8..3).prop_map(|id| Scope::Key { kid: format!("kid-{id}") }),
    ]
}

proptest! {
    /// Before any revocation expires, the memory and the model agree on everything.
    #[test]
    fn memory_agrees_with_the_model(scopes in prop::collection::vec(any_scope(), 0..12)) {
        let memory = Memory::default();
        let mut model = Model::default();
        for scope in scopes {
            memory.remember(&revocation(scope.clone(), 1_000), at(0)).unwrap();
            model.0.push((scope, 1_000));
            for (session, user, rev, kid) in all_jwts() {
                let claims = claims(session, user, rev, kid);
                prop_assert_eq!(memory.ends(&fresh(), &claims).is_some(), model.is_revoked(&claims, 0), "{:?} after {:?}", claims, model.0);
            }
        }
    }

    /// Regardless of sweep timing, the memory rejects every JWT that the model rejects, and
    /// eventually empties.
    #[test]
    fn revocations_are_not_swept_early(
        steps in prop::collection::vec((any_scope(), 0u64..20_000, 0u64..5_000), 1..12),
        grace_ms in 0u64..3_000,
    ) {
        let memory = Memory::default();
        let mut model = Model::default();
        let mut now_ms = 0;
        for (scope, keep_ms, elapsed_ms) in steps {
            memory.remember(&revocation(scope.clone(), keep_ms), at(now_ms)).unwrap();
            model.0.push((scope, now_ms + keep_ms + grace_ms));
            now_ms += elapsed_ms;
            memory.sweep(at(now_ms), grace_ms * 1000);
            for (session, user, rev, kid) in all_jwts() {
                let claims = claims(session, user, rev, kid);
                prop_assert!(memory.ends(&fresh(), &claims).is_some() || !model.is_revoked(&claims, now_ms), "{:?} at {} of {:?}", claims, now_ms, model.0);
            }
        }
        // Allow for the drift margin and for rounding up to whole seconds.
        memory.sweep(at(now_ms + 20_000 + 20 + 1_000), grace_ms * 1000);
        prop_assert!(memory.is_empty() || grace_ms > 0);
        memory.sweep(at(now_ms + 20_000 + 20 + 1_000 + grace_ms), grace_ms * 1000);
        prop_assert_eq!(memory.len(), 0);
        for (session, user, rev, kid) in all_jwts() {
            prop_assert_eq!(memory.ends(&fresh(), &claims(session, user, rev, kid)), None);
        }
    }

    #[test]
    fn memory_respects_its_limit(scopes in prop::collection::vec(any_scope(), 0..20), max in 0usize..6) {
        let memory = Memory::new(max);
        for scope in scopes {
            let before = memory.len();
            match memory.remember(&revocation(scope, 1_000), at(0)) {
                Ok(()) => prop_assert!(memory.len() <= max && memory.len() <= before + 1),
                Err(Full) => prop_assert!(memory.len() == max && before == max),
            }
        }
        memory.clear();
        prop_assert!(memory.is_empty());
    }
}

fn all_jwts() -> impl Iterator<Item = (u8, u8, u64, u8)> {
    let pairs = (0..5).flat_map(|session| (0..3).map(move |user| (session, user)));
    pairs.flat_map(|(session, user)| (0..13).map(move |rev| (session, user, rev, session % 3)))
}

#[test]
fn lookup_reports_revocation_scope() {
    let memory = Memory::default();
    let jwt = claims(1, 1, 7, 1);
    let table = [
        (
            Scope::User {
                user_id: "user-1".into(),
                rev_below: 8,
                except: None,
            },
            Ending::User,
            Ending::User,
        ),
        (
            Scope::Session(SessionId([1; 16])),
            Ending::Session,
            Ending::Session,
        ),
        // Verification reports the withdrawn key first, whereas a watch reports the revoked
        // session.
        (
            Scope::Key {
                kid: "kid-1".into(),
            },
            Ending::Key,
            Ending::Session,
        ),
        (Scope::All { rev_below: 8 }, Ending::Key, Ending::All),
    ];
    assert_eq!(memory.knows(&jwt), None);
    for (scope, verdict, watch_result) in table {
        memory.remember(&revocation(scope, 1_000), at(0)).unwrap();
        assert_eq!(
            (memory.ends(&fresh(), &jwt), memory.knows(&jwt)),
            (Some(verdict), Some(watch_result))
        );
    }
    assert_eq!(memory.len(), 4);
}

#[test]
fn exempt_session_can_be_revoked_by_another_cutoff() {
    let memory = Memory::default();
    let revoke_all_except = |except: u8, rev_below| {
        let scope = Scope::User {
            user_id: "user-1".into(),
            rev_below,
            except: Some(SessionId([except; 16])),
        };
        memory.remember(&revocation(scope, 1_000), at(0)).unwrap();
    };
    let is_active = |session, rev| memory.ends(&fresh(), &claims(session, 1, rev, 1)).is_none();
    revoke_all_except(1, 10);
    assert!(is_active(1, 3) && !is_active(2, 5) && is_active(3, 12));
    revoke_all_except(3, 20);
    assert!(
        !is_active(1, 3) && !is_active(2, 5) && is_active(3, 12),
        "the second cutoff does not exempt session 1"
    );
    revoke_all_except(3, 30);
    assert!(is_active(3, 12), "session 3 is exempt again");
    revoke_all_except(2, 12);
    assert!(
        is_active(3, 12) && !is_active(3, 11),
        "a lower cutoff applies even if it arrives late"
    );
    assert_eq!(memory.len(), 1, "one user, one entry");
}

#[test]
fn huge_retention_does_not_overflow() {
    let memory = Memory::default();
    memory
        .remember(
            &revocation(Scope::Session(SessionId([1; 16])), u64::MAX),
            at(0),
        )
        .unwrap();
    memory.sweep(
        Reading {
            boot_us: u64::MAX,
            wall_ms: 0,
            jumps: 0,
        },
        0,
    );
    assert_eq!(memory.len(), 1);
    memory.sweep(at(0), u64::MAX);
    assert_eq!(memory.len(), 1);
}
