//! Invitation use limits, expiry, and revocation.

use crate::tests::{Command, DAY, MINUTE, Outcome, Refusal, World};
use crate::{INVITATION_LIFE_MAX_MS, INVITATIONS_MAX};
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
        life_ms: 30 * MINUTE,
        by: "root".to_owned(),
    }
}

impl World {
    fn invite(&mut self, n: u16, uses: u64) -> Outcome {
        self.run(Command::CreateInvitation(create(n, uses)))
    }

    fn join(&mut self, n: u16, disk: u8) -> Outcome {
        self.run(Command::UseInvitation(UseInvitation {
            id: id(n),
            store_uuid: StoreUuid([disk; 16]),
        }))
    }
}

const CLOSED: Outcome = Outcome::Refused(Refusal::InvitationClosed(()));
const UNKNOWN: Outcome = Outcome::Refused(Refusal::UnknownInvitation(()));

#[test]
fn invitation_admits_its_number_of_nodes() {
    let mut world = World::new();
    assert_eq!(world.invite(1, 2), Outcome::Done(()));
    for disk in [1, 2, 1] {
        assert_eq!(
            world.join(1, disk),
            Outcome::Done(()),
            "a node that crashed asks again"
        );
    }
    assert_eq!((world.join(1, 3), world.join(2, 1)), (CLOSED, UNKNOWN));
}

#[test]
fn invitation_ends_with_its_time() {
    let mut world = World::new();
    world.invite(1, 2);
    world.wait(30 * MINUTE - 1);
    assert_eq!(world.join(1, 1), Outcome::Done(()));
    world.wait(1);
    assert_eq!(
        (world.join(1, 2), world.join(1, 1)),
        (CLOSED, Outcome::Done(()))
    );
    world.trim();
    assert_eq!(
        world.state.invitations().count(),
        1,
        "a new node can still be told that it has expired"
    );
    world.wait(DAY);
    assert!(world.state.has_expired_records(world.now));
    world.trim();
    assert_eq!(world.state.invitations().count(), 0);
}

#[test]
fn revoked_invitation_is_refused() {
    let mut world = World::new();
    world.invite(1, 1);
    assert_eq!(
        world.run(Command::RevokeInvitation(id(1))),
        Outcome::Done(())
    );
    assert_eq!(world.join(1, 1), UNKNOWN);
}

#[test]
fn invitations_have_bounds() {
    let mut world = World::new();
    let long = CreateInvitation {
        life_ms: INVITATION_LIFE_MAX_MS + 1,
        ..create(1, 1)
    };
    assert_eq!(
        world.run(Command::CreateInvitation(long)),
        Outcome::Refused(Refusal::AboveCap(INVITATION_LIFE_MAX_MS))
    );
    for n in 0..u16::try_from(INVITATIONS_MAX).expect("few") {
        assert_eq!(world.invite(n, 1), Outcome::Done(()));
    }
    assert_eq!(
        world.invite(9_999, 1),
        Outcome::Refused(Refusal::Overloaded(StateLimit::Invitations))
    );
}
