//! Values encrypted with the cluster secret: how they are found and replaced, and which sessions
//! they expose.

use super::compromise::{request_with_secret, revoke_exposed};
use crate::EncryptedValue;
use crate::tests::sessions::impersonation::impersonate;
use crate::tests::stored::sessions::LastRead;
use crate::tests::*;
use curfew_model::command::{
    ExposedSessionCounts, ExposedSessions, Reseal, ResealedValue, RevokeExposed, StoreSession,
};
use curfew_model::domain::{EncryptedKind, EndCause, RevocationScope, SealedSecret, SessionWriter};

const APPLICATIONS_LEVEL: u32 = 21;

const SESSION_KEY: EncryptedKind = EncryptedKind::SessionKey;
const SHOWN_SECRET: EncryptedKind = EncryptedKind::ShownSecret;

fn sealed_secret(secret: u8, nonce: u8) -> SealedSecret {
    SealedSecret {
        secret_id: [secret; 8],
        nonce: [nonce; 12],
        ciphertext: vec![nonce; 40],
    }
}

fn upgraded_cluster() -> TestEnv {
    let mut env = TestEnv::new();
    env.run(Command::RaiseLevel(APPLICATIONS_LEVEL));
    env
}

impl TestEnv {
    /// Stores a session under key `n`. Like a real node, this sends the key only on the first
    /// write.
    fn store(&mut self, n: u8, user: &str) -> Arc<Session> {
        let is_new = self
            .state
            .active_session_by_token(&token(n), self.now)
            .is_none();
        let put = StoreSession {
            encrypted_key: is_new.then(|| sealed_secret(1, n)),
            ..self.build_put(SessionWriter::Unknown, LastRead::default(), n, user, "data")
        };
        self.run(Command::StoreSession(put));
        self.state.session_by_token(&token(n)).expect("a session")
    }

    fn is_stored(&self, n: u8) -> bool {
        self.state
            .active_session_by_token(&token(n), self.now)
            .is_some()
    }

    /// Returns all values starting at slot `from`, and the slot to resume from.
    fn scan_encrypted(&self, kind: EncryptedKind, mut from: u64) -> (Vec<EncryptedValue>, u64) {
        let mut values = Vec::new();
        loop {
            let page = self.state.encrypted_values(kind, from, self.now);
            values.extend(page.values);
            from = page.next;
            if page.is_last {
                return (values, from);
            }
        }
    }

    fn recover_keeping_sessions(
        &mut self,
        secret: u8,
        exposed: Option<ExposedSessions>,
    ) -> ApplyResult {
        let kids = [format!("a{secret}"), format!("b{secret}")];
        self.apply(Command::RevokeExposed(RevokeExposed {
            keep_sessions: true,
            exposed,
            ..revoke_exposed([&kids[0], &kids[1]], [secret; 8])
        }))
    }
}

/// Re-encrypts the values with secret 2.
fn reseal(kind: EncryptedKind, values: &[EncryptedValue]) -> Command {
    let values = values.iter().map(|value| ResealedValue {
        slot: value.slot,
        old_nonce: value.sealed.nonce,
        sealed: sealed_secret(2, value.sealed.nonce[0] + 100),
    });
    let values = values.collect();
    Command::Reseal(Reseal { kind, values })
}

fn exposed_sessions(rev_below: LogIndex, listed: &[LogIndex]) -> ExposedSessions {
    ExposedSessions {
        rev_below,
        listed: listed.to_vec(),
        counts: ExposedSessionCounts::default(),
    }
}

#[test]
fn reseal_is_idempotent_and_changes_only_ciphertext() {
    let mut env = upgraded_cluster();
    for n in 1..=7 {
        env.store(n, "ann");
        env.apply_request(request_with_secret(
            &env,
            Command::Start(start("bob", 10 + n)),
            n,
        ));
    }
    let before = env
        .state
        .session_data(env.state.session_by_token(&token(1)).expect("stored").rev);
    for kind in [SESSION_KEY, SHOWN_SECRET] {
        assert!(!env.state.encrypted_values(kind, 0, env.now).is_last);
        let (old, _) = env.scan_encrypted(kind, 0);
        assert_eq!(env.run(reseal(kind, &old)), Outcome::Count(7));
        assert_eq!(env.run(reseal(kind, &old)), Outcome::Count(0));
        let (new, _) = env.scan_encrypted(kind, 0);
        assert!(new.iter().all(|value| value.sealed.secret_id == [2; 8]));
        assert!(
            new.iter()
                .map(|value| &value.owner)
                .eq(old.iter().map(|value| &value.owner))
        );
    }
    let mut expected = before.expect("data");
    expected.name = Some(sealed_secret(2, 101));
    assert_eq!(env.state.session_data(expected.rev), Some(expected));
}

#[test]
fn reseal_preserves_concurrent_writes() {
    let mut env = upgraded_cluster();
    let changed = env.store(1, "ann");
    env.store(2, "");
    let ended = env.store(3, "eve");
    let (scanned, next) = env.scan_encrypted(SESSION_KEY, 0);
    env.store(1, "ann");
    let logged_in = env.store(2, "bob");
    env.run(revoke(Selector::SessionId(ended.id)));
    assert_eq!(env.run(reseal(SESSION_KEY, &scanned)), Outcome::Count(1));
    assert_eq!(
        env.state.session_data(changed.rev).map(|data| data.version),
        Some(2)
    );
    assert_eq!(env.state.session_data(ended.rev), None);
    let (moved, _) = env.scan_encrypted(SESSION_KEY, next);
    let moved: Vec<_> = moved
        .into_iter()
        .map(|value| (value.slot, value.sealed))
        .collect();
    assert_eq!(moved, [(logged_in.rev, sealed_secret(1, 2))]);
}

#[test]
fn compromise_recovery_revokes_stored_sessions_immediately() {
    let mut env = upgraded_cluster();
    env.start("ann", 1);
    let stored = env.store(2, "ann");
    env.store(3, "");
    let row = env.state.session_row(&stored).expect("its row");
    let Command::Start(mut impersonation) = impersonate(4, 0) else {
        unreachable!()
    };
    impersonation.actor.as_mut().expect("an actor").session_id = stored.id;
    env.run(Command::Start(impersonation));
    assert!(env.is_active(4));
    let recovery_index = env
        .recover_keeping_sessions(2, Some(exposed_sessions(0, &[])))
        .index;
    env.store(5, "eve");
    assert!(!env.state.is_unchanged(&row));
    while env.state.has_expired_records(env.now) {
        assert!(env.is_active(1) && !env.is_active(4));
        assert!(!env.is_stored(2) && !env.is_stored(3) && env.is_stored(5));
        let sessions = env.state.list_user_sessions("ann", true, env.now, None, 9);
        assert_eq!(sessions, [env.session(1)]);
        env.run(Command::DeleteExpired(DeleteExpired { max: 1 }));
        env.reload();
    }
    let end = env
        .state
        .session(&stored.id)
        .and_then(|session| session.ended.clone());
    assert!(
        matches!(&end, Some(SessionEnd { index, cause: EndCause::Revoked(_), .. }) if *index == recovery_index),
        "{end:?}"
    );
    assert_eq!(env.state.session_data(stored.rev), None);
    assert!(!env.is_stored(3) && env.is_stored(5));
    assert_eq!(env.state.active_session_count(), 2);
}

#[test]
fn second_compromise_recovery_does_not_revive_stored_sessions() {
    let mut env = upgraded_cluster();
    env.store(1, "ann");
    env.recover_keeping_sessions(2, Some(exposed_sessions(0, &[])));
    env.recover_keeping_sessions(3, None);
    assert!(!env.is_stored(1));
}

#[test]
fn compromise_recovery_revokes_sessions_with_exposed_tokens() {
    let mut env = upgraded_cluster();
    let revs = [1, 2, 3, 4].map(|n| env.start("ann", n).rev);
    let result = env.recover_keeping_sessions(2, Some(exposed_sessions(revs[1], &[revs[2]])));
    env.reload();
    assert_eq!(
        [1, 2, 3, 4].map(|n| env.is_active(n)),
        [false, true, false, true]
    );
    let scopes: Vec<_> = published_revocations(&result)
        .into_iter()
        .map(|revocation| revocation.scope)
        .collect();
    assert!(
        matches!(&scopes[..], [RevocationScope::All(all), RevocationScope::Session(session)]
            if all.rev_below == revs[1] && session.session_id == id(3)),
        "{scopes:?}"
    );
}

#[test]
fn pruning_idempotent_write_advances_token_watermark() {
    for (mut env, is_recorded) in [(upgraded_cluster(), true), (TestEnv::new(), false)] {
        env.apply_request(request_with_secret(
            &env,
            Command::Start(start("ann", 1)),
            1,
        ));
        let rev = env.session(1).rev;
        env.start("bob", 2);
        env.run(revoke(Selector::SessionId(id(2))));
        assert_eq!(env.scan_encrypted(SHOWN_SECRET, 0).0[0].session, Some(rev));
        assert_eq!(env.state.pruned_tokens_below(), 0);
        env.advance(DAY);
        env.delete_expired();
        env.reload();
        assert!(env.state.idempotent_write_count() == 0 && env.state.revocations_floor() > 0);
        let expected = if is_recorded { rev + 1 } else { 0 };
        assert_eq!(env.state.pruned_tokens_below(), expected);
    }
}

#[test]
fn save_during_compromise_recovery_does_not_revoke_preserved_session() {
    let mut env = upgraded_cluster();
    env.store(2, "bob");
    env.start("ann", 1);
    env.recover_keeping_sessions(2, Some(exposed_sessions(0, &[])));
    let save = |env: &mut TestEnv| {
        let put = env.build_put(SessionWriter::Unknown, LastRead::default(), 1, "ann", "x");
        env.run(Command::StoreSession(put))
    };
    let rejection = expect_rejection(save(&mut env));
    assert_eq!(
        rejection,
        Rejection::Overloaded(StateLimit::PendingCompromise)
    );
    while env.state.has_expired_records(env.now) {
        env.delete_expired();
    }
    assert_eq!(save(&mut env), Outcome::Count(1));
    assert!(env.is_active(1) && !env.is_stored(2));
}

#[test]
fn compromise_recovery_revokes_login_that_reused_anonymous_key() {
    let mut env = upgraded_cluster();
    env.store(1, "");
    let has_custom_token = true;
    env.run(Command::Start(Start {
        has_custom_token,
        ..start("ann", 1)
    }));
    assert!(env.is_active(1));
    env.recover_keeping_sessions(2, Some(exposed_sessions(0, &[])));
    assert!(!env.is_active(1));
}
