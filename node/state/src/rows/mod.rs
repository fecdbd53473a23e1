//! The row types that make up the replicated state. [`StateTables`] lists them in tag order, which
//! is also their key order.

mod access;
mod application_stores;
mod cluster;
pub(crate) mod logins;
#[allow(unreachable_pub, reason = "the tagged! macro generates public items")]
mod outcomes;
#[allow(unreachable_pub, reason = "the tagged! macro generates public items")]
mod sessions;

pub use access::{AuditChain, CompromiseRecovery, ExposedCredentials};
pub(crate) use access::{AuditCounts, ConfigurationVersion, DeclarationOwner, RootKey, UsedSecret};
pub use application_stores::{ApplicationStore, DroppedSaves, ObservedBehavior, Reindex};
pub(crate) use application_stores::{BulkRevocation, Exclusion, Import, KeyMigration};
pub use cluster::ClusterMetadata;
pub(crate) use cluster::{ClusterTime, Issuers, RetiredNode, SessionByteLimit, VoterMemory};
use logins::Login;
pub(crate) use outcomes::{IdempotentWrite, OutcomeRecord, StoredOutcome};
pub(crate) use sessions::{Cutoff, CutoffScope, RetiredBrowsers, UserCutoff, Watermarks};
pub use sessions::{OperationRecord, OperationTotals, SessionData};

use super::early_expiry::EarlyExpiry;
use super::load::LoadError;
use super::non_session::NonSessionValue;
use super::outbox::OutboxEntry;
use super::proposers::ProposerWindow;
use super::providers::{LinkedSession, LogoutRecord, ProviderRecord};
use super::stale_acceptance::StaleAcceptance;
use super::table::{PackedTable, Record, Table};
use curfew_model::digest::Digest;
use curfew_model::domain::{
    ActivePolicy, ApiKey, Application, AuditEntry, CaRing, Invitation, JwtTyp, Keyring, Receipt,
    RevocationEntry, Session, Webhook,
};

#[derive(Clone, Default)]
pub(crate) struct StateTables {
    pub(crate) cluster: Table<ClusterMetadata>,
    pub(crate) policy: Table<ActivePolicy>,
    pub(crate) keyring: Table<Keyring>,
    pub(crate) root_key: Table<RootKey>,
    pub(crate) sessions: PackedTable<Session>,
    pub(crate) revocations: Table<RevocationEntry>,
    pub(crate) cutoffs: Table<Cutoff>,
    pub(crate) outcomes: Table<OutcomeRecord>,
    pub(crate) retired_nodes: Table<RetiredNode>,
    pub(crate) time: Table<ClusterTime>,
    pub(crate) watermarks: Table<Watermarks>,
    pub(crate) api_keys: Table<ApiKey>,
    pub(crate) idempotent_writes: PackedTable<IdempotentWrite>,
    pub(crate) stale_acceptances: Table<StaleAcceptance>,
    pub(crate) invitations: Table<Invitation>,
    pub(crate) issuers: Table<Issuers>,
    pub(crate) jwt_typ: Table<JwtTyp>,
    pub(crate) audit: Table<AuditEntry>,
    pub(crate) audit_chain: Table<AuditChain>,
    pub(crate) compromise_recovery: Table<CompromiseRecovery>,
    pub(crate) session_byte_limit: Table<SessionByteLimit>,
    pub(crate) audit_counts: Table<AuditCounts>,
    pub(crate) data: PackedTable<SessionData>,
    pub(crate) receipts: Table<Receipt>,
    pub(crate) applications: Table<Application>,
    pub(crate) stores: Table<ApplicationStore>,
    pub(crate) exclusions: Table<Exclusion>,
    pub(crate) reindex: Table<Reindex>,
    pub(crate) ca_ring: Table<CaRing>,
    pub(crate) providers: Table<ProviderRecord>,
    pub(crate) links: PackedTable<LinkedSession>,
    pub(crate) logouts: Table<LogoutRecord>,
    pub(crate) webhooks: Table<Webhook>,
    pub(crate) outbox: Table<OutboxEntry>,
    pub(crate) proposers: Table<ProposerWindow>,
    pub(crate) non_session: Table<NonSessionValue>,
    pub(crate) early_expiries: Table<EarlyExpiry>,
    pub(crate) used_secrets: Table<UsedSecret>,
    pub(crate) voter_memory: Table<VoterMemory>,
    pub(crate) retired_browsers: Table<RetiredBrowsers>,
    pub(crate) owners: Table<DeclarationOwner>,
    pub(crate) operations: Table<OperationRecord>,
    pub(crate) configuration_version: Table<ConfigurationVersion>,
    pub(crate) logins: Table<Login>,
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
            .chain(self.retired_nodes.rows())
            .chain(self.time.rows())
            .chain(self.watermarks.rows())
            .chain(self.api_keys.rows())
            .chain(self.idempotent_writes.rows())
            .chain(self.stale_acceptances.rows())
            .chain(self.invitations.rows())
            .chain(self.issuers.rows())
            .chain(self.jwt_typ.rows())
            .chain(self.audit.rows())
            .chain(self.audit_chain.rows())
            .chain(self.compromise_recovery.rows())
            .chain(self.session_byte_limit.rows())
            .chain(self.audit_counts.rows())
            .chain(self.data.rows())
            .chain(self.receipts.rows())
            .chain(self.applications.rows())
            .chain(self.stores.rows())
            .chain(self.exclusions.rows())
            .chain(self.reindex.rows())
            .chain(self.ca_ring.rows())
            .chain(self.providers.rows())
            .chain(self.links.rows())
            .chain(self.logouts.rows())
            .chain(self.webhooks.rows())
            .chain(self.outbox.rows())
            .chain(self.proposers.rows())
            .chain(self.non_session.rows())
            .chain(self.early_expiries.rows())
            .chain(self.used_secrets.rows())
            .chain(self.voter_memory.rows())
            .chain(self.retired_browsers.rows())
            .chain(self.owners.rows())
            .chain(self.configuration_version.rows())
            .chain(self.operations.rows())
            .chain(self.logins.rows())
    }

    /// Hashes every row. This is necessary when the cluster ID, which seeds the digest, changes.
    pub(crate) fn compute_digest(&self) -> Digest {
        let empty = self
            .cluster
            .singleton()
            .map_or_else(Digest::default, |cluster| {
                Digest::new(cluster.cluster_id, cluster.format_level)
            });
        empty.with_rows(self.rows())
    }

    /// Saves memory by sharing a row's allocation with `previous` if the rows are equal. Only the
    /// largest tables are shared.
    pub(crate) fn share_row(&mut self, key: &[u8], previous: &Self) {
        match key.first() {
            Some(&Session::TAG) => self.sessions.share_row(key, &previous.sessions),
            Some(&SessionData::TAG) => self.data.share_row(key, &previous.data),
            Some(&IdempotentWrite::TAG) => self
                .idempotent_writes
                .share_row(key, &previous.idempotent_writes),
            _ => {}
        }
    }

    /// Loads one row from a snapshot or the store.
    pub(crate) fn load(&mut self, key: &[u8], value: &[u8]) -> Result<(), LoadError> {
        match *key.first().ok_or(LoadError::EmptyKey)? {
            ClusterMetadata::TAG => self.cluster.load(key, value),
            ActivePolicy::TAG => self.policy.load(key, value),
            Keyring::TAG => self.keyring.load(key, value),
            RootKey::TAG => self.root_key.load(key, value),
            Session::TAG => self.sessions.load(key, value),
            RevocationEntry::TAG => self.revocations.load(key, value),
            Cutoff::TAG => self.cutoffs.load(key, value),
            OutcomeRecord::TAG => self.outcomes.load(key, value),
            RetiredNode::TAG => self.retired_nodes.load(key, value),
            ClusterTime::TAG => self.time.load(key, value),
            Watermarks::TAG => self.watermarks.load(key, value),
            ApiKey::TAG => self.api_keys.load(key, value),
            IdempotentWrite::TAG => self.idempotent_writes.load(key, value),
            StaleAcceptance::TAG => self.stale_acceptances.load(key, value),
            Invitation::TAG => self.invitations.load(key, value),
            Issuers::TAG => self.issuers.load(key, value),
            JwtTyp::TAG => self.jwt_typ.load(key, value),
            AuditEntry::TAG => self.audit.load(key, value),
            AuditChain::TAG => self.audit_chain.load(key, value),
            CompromiseRecovery::TAG => self.compromise_recovery.load(key, value),
            SessionByteLimit::TAG => self.session_byte_limit.load(key, value),
            AuditCounts::TAG => self.audit_counts.load(key, value),
            SessionData::TAG => self.data.load(key, value),
            Receipt::TAG => self.receipts.load(key, value),
            Application::TAG => self.applications.load(key, value),
            ApplicationStore::TAG => self.stores.load(key, value),
            Exclusion::TAG => self.exclusions.load(key, value),
            Reindex::TAG => self.reindex.load(key, value),
            CaRing::TAG => self.ca_ring.load(key, value),
            ProviderRecord::TAG => self.providers.load(key, value),
            LinkedSession::TAG => self.links.load(key, value),
            LogoutRecord::TAG => self.logouts.load(key, value),
            Webhook::TAG => self.webhooks.load(key, value),
            OutboxEntry::TAG => self.outbox.load(key, value),
            ProposerWindow::TAG => self.proposers.load(key, value),
            NonSessionValue::TAG => self.non_session.load(key, value),
            EarlyExpiry::TAG => self.early_expiries.load(key, value),
            UsedSecret::TAG => self.used_secrets.load(key, value),
            VoterMemory::TAG => self.voter_memory.load(key, value),
            RetiredBrowsers::TAG => self.retired_browsers.load(key, value),
            DeclarationOwner::TAG => self.owners.load(key, value),
            OperationRecord::TAG => self.operations.load(key, value),
            ConfigurationVersion::TAG => self.configuration_version.load(key, value),
            Login::TAG => self.logins.load(key, value),
            unknown => Err(LoadError::UnknownTag(unknown)),
        }
    }
}
