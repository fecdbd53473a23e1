//! Retains the most recent receipts of confirmed revocations. The `admin` and `api` listeners have
//! separate quotas, so application logouts never evict an operator's receipt.

use super::State;
use super::bounds::{RECEIPT_MAX_BYTES, RECEIPTS_PER_LISTENER_MAX};
use super::table::Record;
use curfew_model::codec;
use curfew_model::command::{Outcome, Refusal};
use curfew_model::domain::{Ending, LogIndex, Position, Receipt, Session};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The maximum number of receipts to scan for a session's revocation. The first one matches unless
/// the revocation spanned several entries.
const COMPARED_MAX: usize = 256;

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
pub(crate) struct ReceiptShares {
    admin: BTreeSet<LogIndex>,
    api: BTreeSet<LogIndex>,
}

impl ReceiptShares {
    /// Adds a receipt and returns all keys for its listener.
    pub(crate) fn add(&mut self, receipt: &Receipt) -> &mut BTreeSet<LogIndex> {
        let share = if receipt.is_of_admin {
            &mut self.admin
        } else {
            &mut self.api
        };
        share.insert(receipt.index);
        share
    }
}

impl State {
    pub(crate) fn keep_receipt(&mut self, receipt: Receipt) -> Outcome {
        if receipt.index >= self.last_applied {
            return Outcome::Refused(Refusal::AboveCap(self.last_applied - 1));
        }
        if codec::encode(&receipt).len() > RECEIPT_MAX_BYTES {
            return Outcome::Refused(Refusal::AboveCap(RECEIPT_MAX_BYTES as u64));
        }
        if self.tables.receipts.get(receipt.index).is_some() {
            return Outcome::Done(());
        }
        let share = self.indexes.receipts.add(&receipt);
        self.tables.receipts.put(receipt, &mut self.ledger);
        if share.len() > RECEIPTS_PER_LISTENER_MAX
            && let Some(oldest) = share.pop_first()
        {
            self.tables.receipts.remove(oldest, &mut self.ledger);
        }
        Outcome::Done(())
    }

    /// Returns the receipt for the revocation at `position`.
    #[must_use]
    pub fn receipt(&self, position: Position) -> Option<&Arc<Receipt>> {
        self.receipt_at(position.index)
            .filter(|receipt| receipt.cluster == position.cluster)
    }

    #[must_use]
    pub fn receipt_at(&self, index: LogIndex) -> Option<&Arc<Receipt>> {
        self.tables.receipts.get(index)
    }

    /// Finds the receipt for the revocation that ended `session`.
    #[must_use]
    pub fn receipt_of(&self, session: &Session, ending: &Ending) -> Option<&Arc<Receipt>> {
        let mut later = self
            .tables
            .receipts
            .range(ending.index..)
            .take(COMPARED_MAX);
        later.find(|receipt| receipt.has_ended(session, ending))
    }
}
