//! The receipts of confirmed revocations.

use super::*;
use crate::{OldSessions, RECEIPT_MAX_BYTES};
use curfew_model::domain::{Position, Receipt, ReceiptScope, Revoked};

const CLUSTER: ClusterId = ClusterId(0x7f3a_c210);

fn receipt(index: LogIndex) -> Receipt {
    Receipt {
        cluster: CLUSTER,
        index,
        first_index: index,
        at: Timestamp(DAY),
        node_id: 1,
        is_of_admin: true,
        revoked: Revoked {
            by: "root".to_owned(),
            reason: Some("logout".to_owned()),
        },
        sessions: 1,
        scope: ReceiptScope::User(()),
        user_id: Some("ann".to_owned()),
        application: None,
        device: None,
        elapsed_ms: 13,
        confirmed: "{}".to_owned(),
        nodes: "[]".to_owned(),
    }
}

impl World {
    fn keep(&mut self, receipt: Receipt) -> Outcome {
        self.run(Command::KeepReceipt(Box::new(receipt)))
    }

    /// Returns the index of the receipt for session `n`'s revocation.
    fn receipt_of(&self, n: u8) -> Option<LogIndex> {
        let SessionStatus::Ended(ending) = self.status(n) else {
            panic!("session {n} has not ended");
        };
        self.state
            .receipt_of(&self.session(n), &ending)
            .map(|it| it.index)
    }
}

#[test]
fn api_receipts_never_push_out_admin_receipts() {
    let mut world = World::new();
    world.keep(receipt(1));
    for index in 2..=9 {
        world.keep(Receipt {
            is_of_admin: false,
            ..receipt(index)
        });
        if index == 4 {
            world.reload();
        }
    }
    let kept: Vec<_> = (1..=9)
        .filter(|index| world.state.receipt_at(*index).is_some())
        .collect();
    assert_eq!(kept, [1, 6, 7, 8, 9]);
}

#[test]
fn first_receipt_stays() {
    let mut world = World::new();
    world.keep(receipt(1));
    assert_eq!(
        world.keep(Receipt {
            elapsed_ms: 2,
            ..receipt(1)
        }),
        Outcome::Done(())
    );
    assert_eq!(world.state.receipt_at(1).map(|it| it.elapsed_ms), Some(13));
}

#[test]
fn large_or_future_receipt_is_refused() {
    let mut world = World::new();
    let nodes = " ".repeat(RECEIPT_MAX_BYTES);
    refused(world.keep(Receipt {
        nodes,
        ..receipt(1)
    }));
    refused(world.keep(receipt(99)));
    assert!(world.state.receipt_at(1).is_none() && world.state.receipt_at(99).is_none());
}

#[test]
fn session_under_a_cutoff_finds_its_receipt() {
    let mut world = World::new();
    world.start("ann", 1);
    world.start("ann", 2);
    world.run(revoke(Selector::SessionId(id(1))));
    let index = world.revoke_user("ann", None).index;
    world.keep(receipt(index));
    assert_eq!(
        (world.receipt_of(1), world.receipt_of(2)),
        (None, Some(index))
    );
    world.reap(10);
    assert_eq!(world.receipt_of(2), Some(index));
}

#[test]
fn several_entries_share_one_receipt() {
    let mut world = World::new();
    let revs = [("ann", 1), ("bob", 2), ("ann", 3)].map(|(user, n)| world.start(user, n).rev);
    let [first_index, _, index] =
        revs.map(|rev| world.apply(revoke(Selector::Listed(vec![rev]))).index);
    world.keep(Receipt {
        first_index,
        ..receipt(index)
    });
    assert_eq!(
        [1, 2, 3].map(|n| world.receipt_of(n)),
        [Some(index), None, Some(index)]
    );
}

#[test]
fn restored_receipt_keeps_its_position() {
    let mut world = World::new();
    world.keep(receipt(1));
    world.restore(OldSessions::Resurrect);
    world.reload();
    let new = world.state.cluster().expect("a cluster").cluster_id;
    let is_kept = |cluster| {
        world
            .state
            .receipt(Position { cluster, index: 1 })
            .is_some()
    };
    assert_eq!((is_kept(CLUSTER), is_kept(new)), (true, false));
}
