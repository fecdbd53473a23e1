//! The receipts of confirmed revocations.

use super::*;
use crate::{RECEIPT_MAX_BYTES, SessionRestoreMode};
use curfew_model::domain::{Position, Receipt, ReceiptScope, RevocationDetails};

const CLUSTER: ClusterId = ClusterId(0x7f3a_c210);

fn receipt(index: LogIndex) -> Receipt {
    Receipt {
        cluster: CLUSTER,
        index,
        first_index: index,
        at: Timestamp(DAY),
        node_id: 1,
        is_admin: true,
        details: RevocationDetails {
            by: "root".to_owned(),
            reason: Some(curfew_model::domain::EndReason::Logout),
        },
        sessions: 1,
        scope: ReceiptScope::User,
        user_id: Some("ann".to_owned()),
        application: None,
        device: None,
        elapsed_ms: 13,
        confirmed: "{}".to_owned(),
        nodes: "[]".to_owned(),
        tag: None,
        provider: None,
    }
}

impl TestEnv {
    fn store_receipt(&mut self, receipt: Receipt) -> Outcome {
        self.run(Command::KeepReceipt(Box::new(receipt)))
    }

    fn receipt_index(&self, n: u8) -> Option<LogIndex> {
        let SessionStatus::Ended(end) = self.status(n) else {
            panic!("session {n} has not ended");
        };
        self.state
            .find_session_receipt(&self.session(n), &end)
            .map(|receipt| receipt.index)
    }
}

#[test]
fn api_receipts_never_evict_admin_receipts() {
    let mut env = TestEnv::new();
    env.store_receipt(receipt(1));
    for index in 2..=9 {
        env.store_receipt(Receipt {
            is_admin: false,
            ..receipt(index)
        });
        if index == 4 {
            env.reload();
        }
    }
    let retained: Vec<_> = (1..=9)
        .filter(|index| env.state.receipt_by_index(*index).is_some())
        .collect();
    assert_eq!(retained, [1, 6, 7, 8, 9]);
}

#[test]
fn duplicate_receipt_does_not_overwrite_original() {
    let mut env = TestEnv::new();
    env.store_receipt(receipt(1));
    assert_eq!(
        env.store_receipt(Receipt {
            elapsed_ms: 2,
            ..receipt(1)
        }),
        Outcome::Done
    );
    assert_eq!(
        env.state
            .receipt_by_index(1)
            .map(|receipt| receipt.elapsed_ms),
        Some(13)
    );
}

#[test]
fn oversized_or_future_receipt_is_rejected() {
    let mut env = TestEnv::new();
    let nodes = " ".repeat(RECEIPT_MAX_BYTES);
    expect_rejection(env.store_receipt(Receipt {
        nodes,
        ..receipt(1)
    }));
    expect_rejection(env.store_receipt(receipt(99)));
    assert!(env.state.receipt_by_index(1).is_none() && env.state.receipt_by_index(99).is_none());
}

#[test]
fn finds_receipt_for_session_revoked_in_bulk() {
    let mut env = TestEnv::new();
    env.start("ann", 1);
    env.start("ann", 2);
    env.run(revoke(Selector::SessionId(id(1))));
    let index = env.revoke_user("ann", None).index;
    env.store_receipt(receipt(index));
    assert_eq!(
        (env.receipt_index(1), env.receipt_index(2)),
        (None, Some(index))
    );
    env.finalize_revocations(10);
    assert_eq!(env.receipt_index(2), Some(index));
}

#[test]
fn receipt_can_span_multiple_log_entries() {
    let mut env = TestEnv::new();
    let revs = [("ann", 1), ("bob", 2), ("ann", 3)].map(|(user, n)| env.start(user, n).rev);
    let [first_index, _, index] =
        revs.map(|rev| env.apply(revoke(Selector::Listed(vec![rev]))).index);
    env.store_receipt(Receipt {
        first_index,
        ..receipt(index)
    });
    assert_eq!(
        [1, 2, 3].map(|n| env.receipt_index(n)),
        [Some(index), None, Some(index)]
    );
}

#[test]
fn restored_receipt_keeps_its_position() {
    let mut env = TestEnv::new();
    env.store_receipt(receipt(1));
    env.restore(SessionRestoreMode::Resurrect);
    env.reload();
    let new_cluster = env.state.cluster().expect("a cluster").cluster_id;
    let has_receipt = |cluster| env.state.receipt(Position { cluster, index: 1 }).is_some();
    assert_eq!(
        (has_receipt(CLUSTER), has_receipt(new_cluster)),
        (true, false)
    );
}
