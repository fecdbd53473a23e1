//! Cluster-wide commands.

use super::Entry;
use super::keys::begun;
use super::remember::CommandResult;
use crate::rows::{BytesBound, ClusterFacts, RetiredNode, RootKey, StoredOutcome};
use crate::{RETIRED_NODES_MAX, State};
use curfew_model::codec::APPLICATIONS_LEVEL;
use curfew_model::command::{Event, Init, Outcome, Refusal, ResetRoot, RetireNode};
use curfew_model::domain::{PolicyInForce, StateLimit};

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
        let keyring = begun(entry, &policy, keyring);
        self.tables.cluster.put(
            ClusterFacts {
                cluster_id,
                issuer,
                default_audience,
                format_level,
                ancestors: Vec::new(),
                is_drill: false,
            },
            &mut self.ledger,
        );
        self.tables
            .policy
            .put(PolicyInForce::first(policy, entry.at), &mut self.ledger);
        self.tables.keyring.put(keyring, &mut self.ledger);
        self.tables
            .root_key
            .put(RootKey { hash: root_key }, &mut self.ledger);
        self.ledger.digest = self.tables.compute_digest();
        self.ledger.tell(Event::SigningKeys);
        Outcome::Done(())
    }

    /// Retires a node ID. If it is already retired, the original store UUID is kept.
    pub(super) fn retire_node(&mut self, retire: &RetireNode) -> Result<CommandResult, Refusal> {
        let RetireNode {
            node_id,
            store_uuid,
        } = *retire;
        if self.retired(node_id).is_none() {
            if self.tables.retired.len() >= RETIRED_NODES_MAX {
                return Err(Refusal::Overloaded(StateLimit::RetiredNodes));
            }
            self.tables.retired.put(
                RetiredNode {
                    node_id,
                    store_uuid,
                },
                &mut self.ledger,
            );
        }
        Ok(CommandResult::once(StoredOutcome::Done(())))
    }

    pub(super) fn bound_session_bytes(&mut self, average: u64) -> Outcome {
        self.tables
            .bytes_bound
            .put(BytesBound { average }, &mut self.ledger);
        Outcome::Done(())
    }

    /// The format level never decreases, because rows may already use the newer format.
    pub(super) fn raise_level(&mut self, level: u32) -> Outcome {
        let present = self.tables.cluster.only().cloned();
        if let Some(facts) = present.filter(|facts| facts.format_level < level) {
            if (facts.format_level + 1..=level).contains(&APPLICATIONS_LEVEL) {
                // Releases at this level can identify users that older ones missed.
                self.begin_reindex();
            }
            let facts = ClusterFacts {
                format_level: level,
                ..ClusterFacts::clone(&facts)
            };
            self.tables.cluster.put(facts, &mut self.ledger);
            self.ledger.digest.raise_level(level);
        }
        Outcome::Done(())
    }

    pub(super) fn reset_root(&mut self, reset: &ResetRoot) -> CommandResult {
        self.tables.root_key.put(
            RootKey {
                hash: reset.root_key,
            },
            &mut self.ledger,
        );
        CommandResult::once(StoredOutcome::Done(()))
    }
}
