//! Invitation use limits, expiry, and revocation.

use crate::tests::{Command, DAY, MINUTE, Outcome, Rejection, TestEnv};
use crate::{INVITATION_TTL_MAX_MS, INVITATIONS_MAX};
use curfew_model::command::{CreateInvitation, UseInvitation};
use curfew_model::domain::{InvitationId, SecretHash, StateLimit, StoreUuid};

fn id(n: u16) -> InvitationId {
    let mut id = [0; 12];
    id[..2].copy_from_slice(&n.to_be_bytes());
    InvitationId(id)
}

fn create(n: u16, uses: u64) -> CreateInvitation {
    CreateInvitation {
        id: id(n),
        hash: SecretHash([7; 32]),
        uses,
        ttl_ms: 30 * MINUTE,
        created_by: "root".to_owned(),
    }
}

impl TestEnv {
    fn invite(&mut self, n: u16, uses: u64) -> Outcome {
        self.run(Command::CreateInvitation(create(n, uses)))
    }

    fn join(&mut self, n: u16, store_id: u8) -> Outcome {
        self.run(Command::UseInvitation(UseInvitation {
            id: id(n),
            store_uuid: StoreUuid([store_id; 16]),
        }))
    }
}

const CLOSED: Outcome = Outcome::Rejected(Rejection::InvitationClosed);
const UNKNOWN: Outcome = Outcome::Rejected(Rejection::UnknownInvitation);

#[test]
fn invitation_enforces_use_limit() {
    let mut env = TestEnv::new();
    assert_eq!(env.invite(1, 2), Outcome::Done);
    for store_id in [1, 2, 1] {
        assert_eq!(
            env.join(1, store_id),
            Outcome::Done,
            "a node may retry after a crash"
        );
    }
    assert_eq!((env.join(1, 3), env.join(2, 1)), (CLOSED, UNKNOWN));
}

#[test]
fn invitation_expires_after_ttl() {
    let mut env = TestEnv::new();
    env.invite(1, 2);
    env.advance(30 * MINUTE - 1);
    assert_eq!(env.join(1, 1), Outcome::Done);
    env.advance(1);
    assert_eq!((env.join(1, 2), env.join(1, 1)), (CLOSED, Outcome::Done));
    env.delete_expired();
    assert_eq!(
        env.state.invitations().count(),
        1,
        "the invitation is retained so that its expiry can be reported"
    );
    env.advance(DAY);
    assert!(env.state.has_expired_records(env.now));
    env.delete_expired();
    assert_eq!(env.state.invitations().count(), 0);
}

#[test]
fn revoked_invitation_is_rejected() {
    let mut env = TestEnv::new();
    env.invite(1, 1);
    assert_eq!(env.run(Command::RevokeInvitation(id(1))), Outcome::Done);
    assert_eq!(env.join(1, 1), UNKNOWN);
}

#[test]
fn invitation_ttl_and_count_are_limited() {
    let mut env = TestEnv::new();
    let too_long = CreateInvitation {
        ttl_ms: INVITATION_TTL_MAX_MS + 1,
        ..create(1, 1)
    };
    assert_eq!(
        env.run(Command::CreateInvitation(too_long)),
        Outcome::Rejected(Rejection::AboveCap(INVITATION_TTL_MAX_MS))
    );
    for n in 0..u16::try_from(INVITATIONS_MAX).expect("limit fits in u16") {
        assert_eq!(env.invite(n, 1), Outcome::Done);
    }
    assert_eq!(
        env.invite(9_999, 1),
        Outcome::Rejected(Rejection::Overloaded(StateLimit::Invitations))
    );
}
