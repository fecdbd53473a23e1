//! Retains recent receipts, which show the nodes and verifiers that acknowledged a revocation. The
//! `admin` and `api` listeners have separate quotas, so application logouts never evict an
//! operator's receipt.

use super::State;
use super::limits::{RECEIPT_MAX_BYTES, RECEIPTS_PER_LISTENER_MAX};
use super::table::Record;
use curfew_model::codec;
use curfew_model::command::{Outcome, Rejection};
use curfew_model::domain::{LogIndex, Position, Receipt, Session, SessionEnd};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The maximum number of receipts to scan for a session's revocation. The first one matches unless
/// the revocation spanned several entries.
const SCAN_MAX: usize = 256;

// Key space 24: receipts, keyed by the revocation's log index. Rows are immutable, and evicted by
// newer receipts from the same listener.

impl Record for Receipt {
    const TAG: u8 = 24;
    type Key = LogIndex;

    fn key(&self) -> LogIndex {
        self.index
    }
}

/// Receipt keys, grouped by listener.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct ReceiptIndex {
    admin: BTreeSet<LogIndex>,
    api: BTreeSet<LogIndex>,
}

impl ReceiptIndex {
    /// Adds a receipt and returns the keys of all receipts from the same listener (admin or API).
    pub(crate) fn add(&mut self, receipt: &Receipt) -> &mut BTreeSet<LogIndex> {
        let keys = if receipt.is_admin {
            &mut self.admin
        } else {
            &mut self.api
        };
        keys.insert(receipt.index);
        keys
    }
}

impl State {
    pub(crate) fn store_receipt(&mut self, receipt: Receipt) -> Outcome {
        if receipt.index >= self.last_applied {
            return Outcome::Rejected(Rejection::AboveCap(self.last_applied - 1));
        }
        if codec::encode(&receipt).len() > RECEIPT_MAX_BYTES {
            return Outcome::Rejected(Rejection::AboveCap(RECEIPT_MAX_BYTES as u64));
        }
        if self.tables.receipts.get(receipt.index).is_some() {
            return Outcome::Done;
        }
        let keys = self.indexes.receipts.add(&receipt);
        self.tables.receipts.put(receipt, &mut self.ledger);
        if keys.len() > RECEIPTS_PER_LISTENER_MAX
            && let Some(oldest) = keys.pop_first()
        {
            self.tables.receipts.remove(oldest, &mut self.ledger);
        }
        Outcome::Done
    }

    /// Returns the receipt for the revocation at `position`.
    pub fn receipt(&self, position: Position) -> Option<&Arc<Receipt>> {
        self.receipt_by_index(position.index)
            .filter(|receipt| receipt.cluster == position.cluster)
    }

    pub fn receipt_by_index(&self, index: LogIndex) -> Option<&Arc<Receipt>> {
        self.tables.receipts.get(index)
    }

    /// Finds the receipt for the revocation that ended `session`.
    pub fn find_session_receipt(
        &self,
        session: &Session,
        end: &SessionEnd,
    ) -> Option<&Arc<Receipt>> {
        let mut candidates = self.tables.receipts.range(end.index..).take(SCAN_MAX);
        candidates.find(|receipt| receipt.covers(session, end))
    }
}
