//! Optimistic transactions on stored sessions, and delayed or retried writes.

use super::own_keys::Read;
use crate::PUT_AGE_MAX_MS;
use crate::tests::*;
use curfew_model::codec::APPLICATIONS_LEVEL;
use curfew_model::command::{
    EndStoredSession, PutData, RemoveCondition, RenewStoredSession, StoredVersion, StoredWrite,
    Transaction,
};
use curfew_model::domain::{Blob, LimitMode, SessionLimit, SessionWriter};

impl World {
    pub(crate) fn write_of(&self, key: u8, user: &str) -> StoredWrite {
        let writer = SessionWriter::Unknown(());
        StoredWrite::Store(self.put_of(writer, Read::default(), key, user, "value"))
    }

    fn version_of(&self, key: u8) -> (TokenHash, Option<StoredVersion>) {
        let session = self.state.active_by_token(&token(key), self.now);
        let data = |session: &Session| self.state.data(session.rev).expect("data").version;
        (
            token(key),
            session.map(|it| StoredVersion::new(&it, data(&it))),
        )
    }

    fn transact(
        &mut self,
        read: &[(TokenHash, Option<StoredVersion>)],
        writes: Vec<StoredWrite>,
    ) -> Outcome {
        let read = read.to_vec();
        self.run(Command::Transaction(Transaction { read, writes }))
    }
}

pub(crate) fn end(key: u8) -> StoredWrite {
    StoredWrite::End(EndStoredSession {
        token: token(key),
        condition: RemoveCondition::Always(()),
        client_id: "shop".to_owned(),
        by: "shop".to_owned(),
    })
}

const CHANGED: Outcome = Outcome::Refused(Refusal::VersionConflict(0));

#[test]
fn new_session_under_the_key_is_a_change() {
    let mut world = World::new();
    let empty = world.version_of(1);
    assert_eq!(
        world.transact(&[empty], vec![world.write_of(1, "")]),
        Outcome::Count(1)
    );
    assert_eq!(
        world.transact(&[empty], vec![world.write_of(1, "")]),
        CHANGED
    );
    let first = world.version_of(1);
    let again = vec![end(1), world.write_of(1, "")];
    assert_eq!(world.transact(&[first], again), Outcome::Count(2));
    assert_eq!(world.transact(&[first], vec![end(1)]), CHANGED);
}

#[test]
fn one_entry_starts_one_session_at_most() {
    let mut world = World::new();
    world.transact(
        &[],
        vec![world.write_of(1, "ada"), world.write_of(2, "bob")],
    );
    assert!(world.version_of(1).1.is_none() && world.version_of(2).1.is_some());
    world.reload();
}

#[test]
fn limit_tells_how_many_writes_were_done() {
    let mode = LimitMode::Refuse(());
    let mut world =
        World::with(|policy| policy.sessions_per_user = Some(SessionLimit { max: 1, mode }));
    world.run(world.write_of(1, "ada").into());
    world.run(world.write_of(2, "").into());
    let refused = world.transact(&[], vec![world.write_of(3, "ada")]);
    assert_eq!(refused, Outcome::Refused(Refusal::SessionLimit(1)));
    assert_eq!(
        world.transact(&[], vec![end(2), world.write_of(3, "ada")]),
        Outcome::Count(1)
    );
}

#[test]
fn g9_old_writes_are_refused_from_level_21() {
    for level in [APPLICATIONS_LEVEL - 1, APPLICATIONS_LEVEL] {
        let mut world = World::new();
        world.run(Command::RaiseLevel(level));
        world.run(world.write_of(1, "ada").into());
        let renew = RenewStoredSession {
            rev: world.index,
            ttl_ms: Some(HOUR),
        };
        let put = Command::PutData(PutData {
            session_id: world.start("bob", 2).id,
            expected_version: None,
            data: Blob([1].into()),
        });
        for command in [Command::RenewStoredSession(renew), put, end(1).into()] {
            let request = world.request(command);
            world.wait(PUT_AGE_MAX_MS + 1);
            let expected = match level {
                APPLICATIONS_LEVEL => Outcome::Refused(Refusal::CommandTooOld(())),
                _ => Outcome::Count(1),
            };
            assert_eq!(world.apply_request(request).outcome, expected);
        }
    }
}

#[test]
fn g7_late_repetition_gets_the_first_outcome() {
    let mut world = World::new();
    world.run(Command::RaiseLevel(APPLICATIONS_LEVEL));
    for write in [world.write_of(1, "ada"), end(1)] {
        let request = world.request(write.into());
        assert_eq!(
            world.apply_request(request.clone()).outcome,
            Outcome::Count(1)
        );
        world.wait(PUT_AGE_MAX_MS + 1);
        assert_eq!(world.apply_request(request).outcome, Outcome::Count(1));
    }
}

#[test]
fn g7_repetition_revives_no_deleted_visitor() {
    let mut world = World::new();
    world.run(Command::RaiseLevel(APPLICATIONS_LEVEL));
    let request = world.request(world.write_of(1, "").into());
    world.apply_request(request.clone());
    assert_eq!(world.run(end(1).into()), Outcome::Count(1));
    world.reload();
    assert_eq!(world.apply_request(request).outcome, Outcome::Count(1));
    assert_eq!(world.version_of(1).1, None);
}

#[test]
fn g8_deleted_logins_are_not_written_again_and_again() {
    const LOGINS: u8 = 250;
    let mut world = World::newest();
    world.run(crate::tests::webhooks::add("crm", None));
    for key in 0..LOGINS {
        world.run(world.write_of(key, &format!("user-{key}")).into());
    }
    let (read, writes) = (Vec::new(), (0..LOGINS).map(end).collect());
    let applied = world.apply(Command::Transaction(Transaction { read, writes }));

    let revocations = reported(&applied);
    let webhook = world.state.webhook("crm").expect("it was added");
    let message = world.state.next_message(webhook, 0).expect("a message");
    let retained = world.state.last_revocation_upto(world.index);
    assert_eq!(revocations.len(), usize::from(LOGINS));
    assert_eq!(message.revocations, revocations);
    assert_eq!(retained.expect("a row").revocations, revocations);
    world.state.assert_consistent();

    let values = applied.rows.iter().filter_map(|row| row.value.as_ref());
    let bytes: usize = values.map(|value| value.len()).sum();
    assert!(bytes < 1_000 * usize::from(LOGINS), "{bytes} bytes");
}
