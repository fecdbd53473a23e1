//! Cluster-wide commands.

use super::Entry;
use super::deduplication::CommandResult;
use super::signing_keys::init_keyring;
use crate::rows::{ClusterMetadata, RetiredNode, RootKey, SessionByteLimit, StoredOutcome};
use crate::{RETIRED_NODES_MAX, State, old_rules};
use curfew_model::command::{Event, Init, Outcome, Rejection, ResetRoot, RetireNode};
use curfew_model::domain::{ActivePolicy, StateLimit};

impl State {
    pub(super) fn init(&mut self, entry: Entry, init: Init) -> Outcome {
        let Init {
            cluster_id,
            issuer,
            default_audience,
            format_level,
            policy,
            keyring,
            root_key,
        } = init;
        let keyring = init_keyring(entry, &policy, keyring);
        self.tables.cluster.put(
            ClusterMetadata {
                cluster_id,
                issuer,
                default_audience,
                format_level,
                ancestors: Vec::new(),
                is_drill: false,
                timelines: Vec::new(),
                discarded_until: None,
            },
            &mut self.ledger,
        );
        self.tables
            .policy
            .put(ActivePolicy::initial(policy, entry.at), &mut self.ledger);
        self.tables.keyring.put(keyring, &mut self.ledger);
        self.tables
            .root_key
            .put(RootKey { hash: root_key }, &mut self.ledger);
        self.ledger.digest = self.tables.compute_digest();
        self.ledger.emit(Event::SigningKeys);
        Outcome::Done
    }

    /// Retires a node ID. If it is already retired, the original store UUID is kept.
    pub(super) fn retire_node(&mut self, retire: &RetireNode) -> Result<CommandResult, Rejection> {
        let RetireNode {
            node_id,
            store_uuid,
        } = *retire;
        if self.retired_store_uuid(node_id).is_none() {
            if self.tables.retired_nodes.len() >= RETIRED_NODES_MAX {
                return Err(Rejection::Overloaded(StateLimit::RetiredNodes));
            }
            self.tables.retired_nodes.put(
                RetiredNode {
                    node_id,
                    store_uuid,
                },
                &mut self.ledger,
            );
        }
        Ok(CommandResult::applied(StoredOutcome::Done))
    }

    pub(super) fn limit_session_bytes(&mut self, average: u64) -> Outcome {
        self.tables
            .session_byte_limit
            .put(SessionByteLimit { average }, &mut self.ledger);
        Outcome::Done
    }

    /// Raises the cluster's format level. A lower `level` is ignored, because rows may already use
    /// the current format.
    pub(super) fn raise_format_level(&mut self, level: u32) -> Outcome {
        let current = self.tables.cluster.singleton().cloned();
        if let Some(cluster) = current.filter(|cluster| cluster.format_level < level) {
            let added = cluster.format_level + 1..=level;
            if old_rules::finds_other_users(&added) {
                self.begin_reindex();
            }
            let cluster = ClusterMetadata {
                format_level: level,
                ..ClusterMetadata::clone(&cluster)
            };
            self.tables.cluster.put(cluster, &mut self.ledger);
            self.ledger.digest.raise_level(level);
            if old_rules::separates_databases(&added) {
                self.upgrade_stores(old_rules::numbers_databases(&added));
            }
            if old_rules::narrows_guesses(&added) {
                self.forget_guessed_logins();
            }
            if old_rules::adds_max_age(&added) {
                self.adopt_preset_max_age();
            }
        }
        Outcome::Done
    }

    pub(super) fn reset_root(&mut self, reset: &ResetRoot) -> CommandResult {
        self.tables.root_key.put(
            RootKey {
                hash: reset.root_key,
            },
            &mut self.ledger,
        );
        CommandResult::applied(StoredOutcome::Done)
    }
}
