//! The row types that make up the replicated state. [`StateTables`] lists them in tag order, which
//! is also their key order.

mod access;
mod cluster;
#[allow(
    unreachable_pub,
    reason = "the macro declares what crosses the log, which is public"
)]
mod outcomes;
#[allow(
    unreachable_pub,
    reason = "the macro declares what crosses the log, which is public"
)]
mod sessions;
mod stores;

pub use access::{AuditChain, Stolen, StolenEnded};
pub(crate) use access::{AuditShares, RootKey};
pub use cluster::ClusterFacts;
pub(crate) use cluster::{BytesBound, ClusterTime, Issuers, RetiredNode};
pub(crate) use outcomes::{IdempotentWrite, Remembered, StoredOutcome};
pub use sessions::SessionData;
pub(crate) use sessions::{Cutoff, Floor, Reach, UserReach};
pub use stores::{ApplicationStore, Behavior, DroppedSaves, Reindex};
pub(crate) use stores::{Exclusion, Import, KeyMove};

use super::accepting::Accepting;
use super::early_ends::EarlyEnd;
use super::load::LoadError;
use super::outbox::OutboxEntry;
use super::plain::PlainValue;
use super::proposers::ProposerWindow;
use super::providers::{AddedProvider, KeptLogout, LinkedSession};
use super::table::{PackedTable, Record, Table};
use curfew_model::digest::Digest;
use curfew_model::domain::{
    ApiKey, Application, AuditEntry, CaRing, Invitation, JwtTyp, Keyring, PolicyInForce, Receipt,
    RevocationEntry, Session, Webhook,
};

#[derive(Clone, Default)]
pub(crate) struct StateTables {
    pub(crate) cluster: Table<ClusterFacts>,
    pub(crate) policy: Table<PolicyInForce>,
    pub(crate) keyring: Table<Keyring>,
    pub(crate) root_key: Table<RootKey>,
    pub(crate) sessions: PackedTable<Session>,
    pub(crate) revocations: Table<RevocationEntry>,
    pub(crate) cutoffs: Table<Cutoff>,
    pub(crate) outcomes: Table<Remembered>,
    pub(crate) retired: Table<RetiredNode>,
    pub(crate) time: Table<ClusterTime>,
    pub(crate) floor: Table<Floor>,
    pub(crate) api_keys: Table<ApiKey>,
    pub(crate) keyed: Table<IdempotentWrite>,
    pub(crate) accepting: Table<Accepting>,
    pub(crate) invitations: Table<Invitation>,
    pub(crate) issuers: Table<Issuers>,
    pub(crate) jwt_typ: Table<JwtTyp>,
    pub(crate) audit: Table<AuditEntry>,
    pub(crate) audit_chain: Table<AuditChain>,
    pub(crate) stolen_ended: Table<StolenEnded>,
    pub(crate) bytes_bound: Table<BytesBound>,
    pub(crate) audit_shares: Table<AuditShares>,
    pub(crate) data: PackedTable<SessionData>,
    pub(crate) receipts: Table<Receipt>,
    pub(crate) applications: Table<Application>,
    pub(crate) stores: Table<ApplicationStore>,
    pub(crate) exclusions: Table<Exclusion>,
    pub(crate) reindex: Table<Reindex>,
    pub(crate) cas: Table<CaRing>,
    pub(crate) providers: Table<AddedProvider>,
    pub(crate) links: PackedTable<LinkedSession>,
    pub(crate) logouts: Table<KeptLogout>,
    pub(crate) webhooks: Table<Webhook>,
    pub(crate) outbox: Table<OutboxEntry>,
    pub(crate) proposers: Table<ProposerWindow>,
    pub(crate) plain: Table<PlainValue>,
    pub(crate) early_ends: Table<EarlyEnd>,
}

impl StateTables {
    /// Returns all rows in key order.
    pub(crate) fn rows(&self) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
        (self.cluster.rows())
            .chain(self.policy.rows())
            .chain(self.keyring.rows())
            .chain(self.root_key.rows())
            .chain(self.sessions.rows())
            .chain(self.revocations.rows())
            .chain(self.cutoffs.rows())
            .chain(self.outcomes.rows())
            .chain(self.retired.rows())
            .chain(self.time.rows())
            .chain(self.floor.rows())
            .chain(self.api_keys.rows())
            .chain(self.keyed.rows())
            .chain(self.accepting.rows())
            .chain(self.invitations.rows())
            .chain(self.issuers.rows())
            .chain(self.jwt_typ.rows())
            .chain(self.audit.rows())
            .chain(self.audit_chain.rows())
            .chain(self.stolen_ended.rows())
            .chain(self.bytes_bound.rows())
            .chain(self.audit_shares.rows())
            .chain(self.data.rows())
            .chain(self.receipts.rows())
            .chain(self.applications.rows())
            .chain(self.stores.rows())
            .chain(self.exclusions.rows())
            .chain(self.reindex.rows())
            .chain(self.cas.rows())
            .chain(self.providers.rows())
            .chain(self.links.rows())
            .chain(self.logouts.rows())
            .chain(self.webhooks.rows())
            .chain(self.outbox.rows())
            .chain(self.proposers.rows())
            .chain(self.plain.rows())
            .chain(self.early_ends.rows())
    }

    /// Hashes every row. This is necessary when the cluster ID, which seeds the digest, changes.
    pub(crate) fn compute_digest(&self) -> Digest {
        let empty = self.cluster.only().map_or_else(Digest::default, |facts| {
            Digest::new(facts.cluster_id, facts.format_level)
        });
        empty.with_rows(self.rows())
    }

    /// Saves memory by sharing a row's allocation with `previous` if the rows are equal. Only the
    /// largest tables are shared.
    pub(crate) fn share(&mut self, key: &[u8], earlier: &Self) {
        match key.first() {
            Some(&Session::TAG) => self.sessions.share(key, &earlier.sessions),
            Some(&SessionData::TAG) => self.data.share(key, &earlier.data),
            _ => {}
        }
    }

    /// Loads one row from a snapshot or the store.
    pub(crate) fn load(&mut self, key: &[u8], value: &[u8]) -> Result<(), LoadError> {
        match *key.first().ok_or(LoadError::EmptyKey)? {
            ClusterFacts::TAG => self.cluster.load(key, value),
            PolicyInForce::TAG => self.policy.load(key, value),
            Keyring::TAG => self.keyring.load(key, value),
            RootKey::TAG => self.root_key.load(key, value),
            Session::TAG => self.sessions.load(key, value),
            RevocationEntry::TAG => self.revocations.load(key, value),
            Cutoff::TAG => self.cutoffs.load(key, value),
            Remembered::TAG => self.outcomes.load(key, value),
            RetiredNode::TAG => self.retired.load(key, value),
            ClusterTime::TAG => self.time.load(key, value),
            Floor::TAG => self.floor.load(key, value),
            ApiKey::TAG => self.api_keys.load(key, value),
            IdempotentWrite::TAG => self.keyed.load(key, value),
            Accepting::TAG => self.accepting.load(key, value),
            Invitation::TAG => self.invitations.load(key, value),
            Issuers::TAG => self.issuers.load(key, value),
            JwtTyp::TAG => self.jwt_typ.load(key, value),
            AuditEntry::TAG => self.audit.load(key, value),
            AuditChain::TAG => self.audit_chain.load(key, value),
            StolenEnded::TAG => self.stolen_ended.load(key, value),
            BytesBound::TAG => self.bytes_bound.load(key, value),
            AuditShares::TAG => self.audit_shares.load(key, value),
            SessionData::TAG => self.data.load(key, value),
            Receipt::TAG => self.receipts.load(key, value),
            Application::TAG => self.applications.load(key, value),
            ApplicationStore::TAG => self.stores.load(key, value),
            Exclusion::TAG => self.exclusions.load(key, value),
            Reindex::TAG => self.reindex.load(key, value),
            CaRing::TAG => self.cas.load(key, value),
            AddedProvider::TAG => self.providers.load(key, value),
            LinkedSession::TAG => self.links.load(key, value),
            KeptLogout::TAG => self.logouts.load(key, value),
            Webhook::TAG => self.webhooks.load(key, value),
            OutboxEntry::TAG => self.outbox.load(key, value),
            ProposerWindow::TAG => self.proposers.load(key, value),
            PlainValue::TAG => self.plain.load(key, value),
            EarlyEnd::TAG => self.early_ends.load(key, value),
            unknown => Err(LoadError::UnknownTag(unknown)),
        }
    }
}
