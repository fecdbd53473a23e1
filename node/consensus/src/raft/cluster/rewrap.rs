//! Prepares the command that rewraps the private signing keys with a different cluster secret,
//! after checking that the other nodes have that secret.

use super::monitor::MemberMonitor;
use super::reads::BarrierError;
use super::reads::Reads;
use crate::raft::peers::local::Local;
use crate::raft::peers::wire::MemberFacts;
use curfew_crypto::secret::{UnwrapError, hex};
use curfew_model::command::RewrapSigningKeys;
use curfew_model::domain::NodeId;
use curfew_platform::random;

/// The cluster secret IDs that each member has announced, or `None` if it has not connected yet.
pub type Holders = Vec<(NodeId, Option<Vec<[u8; 8]>>)>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rewrap {
    /// The secret that will wrap the current and next signing keys.
    pub secret_id: [u8; 8],
    /// The IDs of the current and next signing keys.
    pub kids: Vec<String>,
    /// The command to propose. It omits keys that are already wrapped with the secret.
    pub command: RewrapSigningKeys,
    pub holders: Holders,
}

/// The reason the signing keys cannot be rewrapped.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RewrapError {
    /// Some nodes lack the secret, so they would be unable to sign, or even to connect to the
    /// others.
    #[error("{} not announced that {} cluster secret {secret}, which this node lists first: restart {} with that secret, then try again", .nodes.have(), .nodes.hold(), .nodes.them())]
    Lacking {
        /// The secret's ID.
        secret: String,
        nodes: Lacking,
    },
    /// Some nodes would keep encrypting with a different secret.
    #[error("cluster secret {secret} is not the first secret on {}: put it first in the settings there, restart {}, then try again", .nodes.names(), .nodes.them())]
    NotFirst {
        /// The secret's ID.
        secret: String,
        nodes: Lacking,
    },
    /// The leader is unknown or did not respond.
    #[error("the leader did not report which cluster secrets the members have; try again")]
    NoLeader,
    /// The read barrier failed, so this node's keyring may be out of date.
    #[error("no majority responded in time; try again")]
    Barrier(#[from] BarrierError),
    /// This node cannot decrypt one of the keys.
    #[error("signing key {kid}: {source}")]
    Unwrap { kid: String, source: UnwrapError },
}

/// Formats a list of nodes for error messages, in the singular or plural as needed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Lacking(pub(crate) Vec<NodeId>);

impl Lacking {
    fn names(&self) -> String {
        let names: Vec<_> = self.0.iter().map(|id| format!("node {id}")).collect();
        names.join(", ")
    }

    fn have(&self) -> String {
        format!(
            "{} {}",
            self.names(),
            if self.0.len() == 1 { "has" } else { "have" }
        )
    }

    fn hold(&self) -> &'static str {
        if self.0.len() == 1 {
            "it holds"
        } else {
            "they hold"
        }
    }

    fn them(&self) -> &'static str {
        if self.0.len() == 1 { "it" } else { "them" }
    }
}

/// Checks that every voter has this node's first secret, and returns each member's secret IDs.
async fn holders(
    local: &Local,
    reads: &Reads,
    monitor: &MemberMonitor,
) -> Result<Holders, RewrapError> {
    reads.barrier().await?;
    let facts = monitor
        .facts_of(reads.leader_heard())
        .await
        .ok_or(RewrapError::NoLeader)?;
    let secret_id = local.secret.first_id();
    let membership = local.effective_membership().ok_or(RewrapError::NoLeader)?;
    let voters: Vec<_> = membership.voter_ids().collect();
    let lacking = members_without_secret(&facts, &voters, &secret_id);
    if !lacking.is_empty() {
        return Err(RewrapError::Lacking {
            secret: hex(&secret_id),
            nodes: Lacking(lacking),
        });
    }
    Ok(facts
        .into_iter()
        .map(|one| (one.node_id, one.secret_ids))
        .collect())
}

/// Checks that all members encrypt with this node's first secret, and returns each member's secret
/// IDs.
pub(crate) async fn holders_that_encrypt(
    local: &Local,
    reads: &Reads,
    monitor: &MemberMonitor,
) -> Result<Holders, RewrapError> {
    let (holders, secret_id) = (
        holders(local, reads, monitor).await?,
        local.secret.first_id(),
    );
    let others = encrypting_otherwise(&holders, &secret_id);
    if others.is_empty() {
        Ok(holders)
    } else {
        Err(RewrapError::NotFirst {
            secret: hex(&secret_id),
            nodes: Lacking(others),
        })
    }
}

/// Returns the members that list a different secret first.
fn encrypting_otherwise(holders: &Holders, secret_id: &[u8; 8]) -> Vec<NodeId> {
    let others = holders.iter().filter(|(_, ids)| {
        ids.as_ref()
            .is_some_and(|ids| ids.first() != Some(secret_id))
    });
    others.map(|(id, _)| *id).collect()
}

/// Prepares a command that wraps the keys with this node's first secret. Fails unless every voter
/// has that secret.
pub(crate) async fn rewrap(
    local: &Local,
    reads: &Reads,
    monitor: &MemberMonitor,
) -> Result<Rewrap, RewrapError> {
    let holders = holders(local, reads, monitor).await?;
    let ring = &local.secret;
    let secret_id = ring.first_id();
    let keyring = local.view.read().keyring().clone();
    let mut wrapped = Vec::new();
    for key in keyring.keys.iter().filter(|key| key.signs_or_will()) {
        let again = ring
            .rewrap(&key.kid, &key.wrapped, random::bytes())
            .map_err(|source| RewrapError::Unwrap {
                kid: key.kid.clone(),
                source,
            })?;
        wrapped.extend(again.map(|again| (key.kid.clone(), again)));
    }
    let kids = keyring
        .keys
        .iter()
        .filter(|key| key.signs_or_will())
        .map(|key| key.kid.clone())
        .collect();
    Ok(Rewrap {
        secret_id,
        kids,
        command: RewrapSigningKeys {
            generation: keyring.generation,
            wrapped,
        },
        holders,
    })
}

/// Returns the members that lack a secret. A member whose secrets are unknown is included only if
/// it is a voter.
fn members_without_secret(
    facts: &[MemberFacts],
    voters: &[NodeId],
    secret_id: &[u8; 8],
) -> Vec<NodeId> {
    let announced = |id: NodeId| {
        facts
            .iter()
            .find(|one| one.node_id == id)
            .and_then(|one| one.secret_ids.as_ref())
    };
    let holds = |id: NodeId| announced(id).map(|ids| ids.contains(secret_id));
    let mut lacking: Vec<_> = voters
        .iter()
        .copied()
        .filter(|id| holds(*id) != Some(true))
        .collect();
    lacking.extend(
        facts
            .iter()
            .map(|one| one.node_id)
            .filter(|id| !voters.contains(id) && holds(*id) == Some(false)),
    );
    lacking.sort_unstable();
    lacking
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: [u8; 8] = [1; 8];
    const NEW: [u8; 8] = [2; 8];

    fn member(node_id: NodeId, secret_ids: Option<&[[u8; 8]]>) -> MemberFacts {
        let secret_ids = secret_ids.map(<[_]>::to_vec);
        MemberFacts {
            node_id,
            reachable: true,
            matched: None,
            lag_ms: None,
            clock_offset_ms: None,
            release: None,
            secret_ids,
        }
    }

    #[test]
    fn every_voter_must_have_announced_the_secret() {
        let voters = [1, 2, 3];
        let of = |two: Option<&[[u8; 8]]>, four: Option<&[[u8; 8]]>| {
            members_without_secret(
                &[
                    member(1, Some(&[NEW, OLD])),
                    member(2, two),
                    member(3, Some(&[OLD, NEW])),
                    member(4, four),
                ],
                &voters,
                &NEW,
            )
        };
        assert_eq!(of(Some(&[OLD, NEW]), Some(&[NEW])), Vec::<NodeId>::new());
        assert_eq!(
            of(Some(&[OLD]), None),
            [2],
            "a learner that was never heard takes nobody's time"
        );
        assert_eq!(
            of(None, None),
            [2],
            "a voter that was never heard may lack it"
        );
        assert_eq!(of(None, Some(&[OLD])), [2, 4]);
        assert_eq!(members_without_secret(&[], &voters, &NEW), [1, 2, 3]);
    }

    #[test]
    fn new_secret_must_be_the_first_everywhere() {
        let holders = vec![
            (1, Some(vec![NEW, OLD])),
            (2, Some(vec![OLD, NEW])),
            (3, Some(vec![NEW])),
            (4, None),
        ];
        assert_eq!(encrypting_otherwise(&holders, &NEW), [2]);
        let refused = RewrapError::NotFirst {
            secret: hex(&NEW),
            nodes: Lacking(vec![2]),
        }
        .to_string();
        assert_eq!(
            refused,
            "cluster secret 0202020202020202 is not the first secret on node 2: put it first in the settings there, restart it, then try again"
        );
    }

    #[test]
    fn nodes_without_the_secret_are_named() {
        let said = |nodes: &[NodeId]| {
            RewrapError::Lacking {
                secret: hex(&NEW),
                nodes: Lacking(nodes.to_vec()),
            }
            .to_string()
        };
        let tail = "cluster secret 0202020202020202, which this node lists first: restart";
        assert_eq!(
            said(&[2]),
            format!(
                "node 2 has not announced that it holds {tail} it with that secret, then try again"
            )
        );
        assert_eq!(
            said(&[2, 3]),
            format!(
                "node 2, node 3 have not announced that they hold {tail} them with that secret, then try again"
            )
        );
    }
}
