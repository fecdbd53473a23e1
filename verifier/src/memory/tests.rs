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
    let (user_id, kid) = (format!("user-{user}").into(), format!("kid-{kid}").into());
    let (jwt_id, audience) = ("j".into(), std::iter::once("curfew".into()).collect());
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
        all: AllClaims::default(),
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
struct Plain(Vec<(Scope, u64)>);

impl Plain {
    fn ends(&self, claims: &Claims, now_ms: u64) -> bool {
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
                except: except.map(|it| SessionId([it; 16])),
            }
        });
    prop_oneof![
        2 => (0u8..5).prop_map(|it| Scope::Session(SessionId([it; 16]))),
        5 => user,
        1 => (0u64..6).prop_map(|rev_below| Scope::All { rev_below }),
        1 => (0u8..3).prop_map(|it| Scope::Key { kid: format!("kid-{it}") }),
    ]
}

proptest! {
    /// Before any revocation expires, the memory and the model agree on everything.
    #[test]
    fn memory_agrees_with_the_model(scopes in prop::collection::vec(any_scope(), 0..12)) {
        let (memory, mut plain) = (Memory::default(), Plain::default());
        for scope in scopes {
            memory.remember(&revocation(scope.clone(), 1_000), at(0)).unwrap();
            plain.0.push((scope, 1_000));
            for (session, user, rev, kid) in all_jwts() {
                let claims = claims(session, user, rev, kid);
                prop_assert_eq!(memory.ends(&fresh(), &claims).is_some(), plain.ends(&claims, 0), "{:?} after {:?}", claims, plain.0);
            }
        }
    }

    /// Regardless of sweep timing, the memory rejects every JWT that the model rejects, and
    /// eventually empties.
    #[test]
    fn no_revocation_is_forgotten_too_early(
        steps in prop::collection::vec((any_scope(), 0u64..20_000, 0u64..5_000), 1..12),
        beyond_ms in 0u64..3_000,
    ) {
        let (memory, mut plain, mut now_ms) = (Memory::default(), Plain::default(), 0);
        for (scope, keep_ms, pass_ms) in steps {
            memory.remember(&revocation(scope.clone(), keep_ms), at(now_ms)).unwrap();
            plain.0.push((scope, now_ms + keep_ms + beyond_ms));
            now_ms += pass_ms;
            memory.sweep(at(now_ms), beyond_ms * 1000);
            for (session, user, rev, kid) in all_jwts() {
                let claims = claims(session, user, rev, kid);
                prop_assert!(memory.ends(&fresh(), &claims).is_some() || !plain.ends(&claims, now_ms), "{:?} at {} of {:?}", claims, now_ms, plain.0);
            }
        }
        // Allow for the drift margin and for rounding up to whole seconds.
        memory.sweep(at(now_ms + 20_000 + 20 + 1_000), beyond_ms * 1000);
        prop_assert!(memory.is_empty() || beyond_ms > 0);
        memory.sweep(at(now_ms + 20_000 + 20 + 1_000 + beyond_ms), beyond_ms * 1000);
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
fn memory_tells_what_ended_a_jwt() {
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
    for (scope, verdict, received) in table {
        memory.remember(&revocation(scope, 1_000), at(0)).unwrap();
        assert_eq!(
            (memory.ends(&fresh(), &jwt), memory.knows(&jwt)),
            (Some(verdict), Some(received))
        );
    }
    assert_eq!(memory.len(), 4);
}

#[test]
fn excepted_session_may_end_by_another_cutoff() {
    let memory = Memory::default();
    let others = |except: u8, rev_below| {
        let scope = Scope::User {
            user_id: "user-1".into(),
            rev_below,
            except: Some(SessionId([except; 16])),
        };
        memory.remember(&revocation(scope, 1_000), at(0)).unwrap();
    };
    let lives = |session, rev| memory.ends(&fresh(), &claims(session, 1, rev, 1)).is_none();
    others(1, 10);
    assert!(lives(1, 3) && !lives(2, 5) && lives(3, 12));
    others(3, 20);
    assert!(
        !lives(1, 3) && !lives(2, 5) && lives(3, 12),
        "session 1 is an other to session 3"
    );
    others(3, 30);
    assert!(lives(3, 12), "session 3 a second time");
    others(2, 12);
    assert!(
        lives(3, 12) && !lives(3, 11),
        "an older cut-off that comes late"
    );
    assert_eq!(memory.len(), 1, "one user, one entry");
}

#[test]
fn huge_keep_time_does_not_overflow() {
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
