//! Prepares the command that rewraps the private signing keys with a different cluster secret,
//! after checking that the other nodes have that secret.

use super::monitor::MemberMonitor;
use super::reads::BarrierError;
use super::reads::Reads;
use crate::raft::peers::local_node::LocalNode;
use crate::raft::peers::wire::MemberInfo;
use curfew_crypto::secret::{DecryptError, hex};
use curfew_model::command::RewrapSigningKeys;
use curfew_model::domain::NodeId;
use curfew_platform::random;

/// The cluster secret IDs that each member has announced, or `None` if it has not connected yet.
pub type MemberSecretIds = Vec<(NodeId, Option<Vec<[u8; 8]>>)>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RewrapPlan {
    /// The secret that will wrap the current and next signing keys.
    pub secret_id: [u8; 8],
    /// The IDs of the current and next signing keys.
    pub kids: Vec<String>,
    /// The command to propose. It omits keys that are already wrapped with the secret.
    pub command: RewrapSigningKeys,
    pub member_secrets: MemberSecretIds,
}

/// The reason the signing keys cannot be rewrapped.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RewrapError {
    /// Some nodes lack the secret, so they would be unable to sign, or even to connect to the
    /// others.
    #[error("{} not announced that {} cluster secret {secret}, which this node lists first: restart {} with that secret, then try again", .nodes.names_with_verb(), .nodes.pronoun_with_verb(), .nodes.object_pronoun())]
    MissingSecret {
        /// The secret's ID.
        secret: String,
        nodes: NodeList,
    },
    /// Some nodes would keep encrypting with a different secret.
    #[error("cluster secret {secret} is not the first secret on {}: put it first in the settings there, restart {}, then try again", .nodes.names(), .nodes.object_pronoun())]
    SecretNotFirst {
        /// The secret's ID.
        secret: String,
        nodes: NodeList,
    },
    /// The leader is unknown or did not respond.
    #[error("the leader did not report which cluster secrets the members have; try again")]
    NoLeader,
    /// The read barrier failed, so this node's keyring may be out of date.
    #[error("no majority responded in time; try again")]
    Barrier(#[from] BarrierError),
    /// This node cannot decrypt one of the keys.
    #[error("signing key {kid}: {source}")]
    Unwrap { kid: String, source: DecryptError },
}

/// Formats a list of nodes for error messages, in the singular or plural as needed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeList(pub(crate) Vec<NodeId>);

impl NodeList {
    fn names(&self) -> String {
        let names: Vec<_> = self.0.iter().map(|id| format!("node {id}")).collect();
        names.join(", ")
    }

    fn names_with_verb(&self) -> String {
        format!(
            "{} {}",
            self.names(),
            if self.0.len() == 1 { "has" } else { "have" }
        )
    }

    fn pronoun_with_verb(&self) -> &'static str {
        if self.0.len() == 1 {
            "it holds"
        } else {
            "they hold"
        }
    }

    fn object_pronoun(&self) -> &'static str {
        if self.0.len() == 1 { "it" } else { "them" }
    }
}

/// Checks that every voter has this node's first secret, and returns each member's secret IDs.
async fn check_members_have_secret(
    local: &LocalNode,
    reads: &Reads,
    monitor: &MemberMonitor,
) -> Result<MemberSecretIds, RewrapError> {
    reads.barrier().await?;
    let members = monitor
        .fetch_member_states(reads.live_leader())
        .await
        .ok_or(RewrapError::NoLeader)?;
    let secret_id = local.secret.first_id();
    let membership = local.effective_membership().ok_or(RewrapError::NoLeader)?;
    let voters: Vec<_> = membership.voter_ids().collect();
    let missing = members_without_secret(&members, &voters, &secret_id);
    if !missing.is_empty() {
        return Err(RewrapError::MissingSecret {
            secret: hex(&secret_id),
            nodes: NodeList(missing),
        });
    }
    Ok(members
        .into_iter()
        .map(|member| (member.node_id, member.secret_ids))
        .collect())
}

/// Checks that all members encrypt with this node's first secret, and returns each member's secret
/// IDs.
pub(crate) async fn check_active_secret(
    local: &LocalNode,
    reads: &Reads,
    monitor: &MemberMonitor,
) -> Result<MemberSecretIds, RewrapError> {
    let member_secrets = check_members_have_secret(local, reads, monitor).await?;
    let secret_id = local.secret.first_id();
    let mismatched = members_using_other_secret(&member_secrets, &secret_id);
    if mismatched.is_empty() {
        Ok(member_secrets)
    } else {
        Err(RewrapError::SecretNotFirst {
            secret: hex(&secret_id),
            nodes: NodeList(mismatched),
        })
    }
}

/// Returns the members that list a different secret first.
fn members_using_other_secret(
    member_secrets: &MemberSecretIds,
    secret_id: &[u8; 8],
) -> Vec<NodeId> {
    let mismatched = member_secrets.iter().filter(|(_, ids)| {
        ids.as_ref()
            .is_some_and(|ids| ids.first() != Some(secret_id))
    });
    mismatched.map(|(id, _)| *id).collect()
}

/// Prepares a command that wraps the keys with this node's first secret. Fails unless every voter
/// has that secret.
pub(crate) async fn prepare_rewrap(
    local: &LocalNode,
    reads: &Reads,
    monitor: &MemberMonitor,
) -> Result<RewrapPlan, RewrapError> {
    let member_secrets = check_members_have_secret(local, reads, monitor).await?;
    let ring = &local.secret;
    let secret_id = ring.first_id();
    let keyring = local.view.read().keyring().clone();
    let mut wrapped = Vec::new();
    for key in keyring.keys.iter().filter(|key| key.is_signing_or_next()) {
        let rewrapped = ring
            .rewrap(&key.kid, &key.wrapped, random::bytes())
            .map_err(|source| RewrapError::Unwrap {
                kid: key.kid.clone(),
                source,
            })?;
        wrapped.extend(rewrapped.map(|rewrapped| (key.kid.clone(), rewrapped)));
    }
    let kids = keyring
        .keys
        .iter()
        .filter(|key| key.is_signing_or_next())
        .map(|key| key.kid.clone())
        .collect();
    Ok(RewrapPlan {
        secret_id,
        kids,
        command: RewrapSigningKeys {
            generation: keyring.generation,
            wrapped,
        },
        member_secrets,
    })
}

/// Returns the members that lack a secret. A member whose secrets are unknown is included only if
/// it is a voter.
fn members_without_secret(
    members: &[MemberInfo],
    voters: &[NodeId],
    secret_id: &[u8; 8],
) -> Vec<NodeId> {
    let announced_ids = |id: NodeId| {
        members
            .iter()
            .find(|member| member.node_id == id)
            .and_then(|member| member.secret_ids.as_ref())
    };
    let has_secret = |id: NodeId| announced_ids(id).map(|ids| ids.contains(secret_id));
    let mut missing: Vec<_> = voters
        .iter()
        .copied()
        .filter(|id| has_secret(*id) != Some(true))
        .collect();
    missing.extend(
        members
            .iter()
            .map(|member| member.node_id)
            .filter(|id| !voters.contains(id) && has_secret(*id) == Some(false)),
    );
    missing.sort_unstable();
    missing
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: [u8; 8] = [1; 8];
    const NEW: [u8; 8] = [2; 8];

    fn member(node_id: NodeId, secret_ids: Option<&[[u8; 8]]>) -> MemberInfo {
        let secret_ids = secret_ids.map(<[_]>::to_vec);
        MemberInfo {
            node_id,
            reachable: true,
            secret_ids,
            ..MemberInfo::default()
        }
    }

    #[test]
    fn every_voter_must_have_announced_the_secret() {
        let voters = [1, 2, 3];
        let find_missing = |voter_secrets: Option<&[[u8; 8]]>,
                            learner_secrets: Option<&[[u8; 8]]>| {
            members_without_secret(
                &[
                    member(1, Some(&[NEW, OLD])),
                    member(2, voter_secrets),
                    member(3, Some(&[OLD, NEW])),
                    member(4, learner_secrets),
                ],
                &voters,
                &NEW,
            )
        };
        assert_eq!(
            find_missing(Some(&[OLD, NEW]), Some(&[NEW])),
            Vec::<NodeId>::new()
        );
        assert_eq!(
            find_missing(Some(&[OLD]), None),
            [2],
            "a learner with unknown secrets does not block the rewrap"
        );
        assert_eq!(
            find_missing(None, None),
            [2],
            "a voter with unknown secrets blocks the rewrap"
        );
        assert_eq!(find_missing(None, Some(&[OLD])), [2, 4]);
        assert_eq!(members_without_secret(&[], &voters, &NEW), [1, 2, 3]);
    }

    #[test]
    fn every_member_must_list_new_secret_first() {
        let member_secrets = vec![
            (1, Some(vec![NEW, OLD])),
            (2, Some(vec![OLD, NEW])),
            (3, Some(vec![NEW])),
            (4, None),
        ];
        assert_eq!(members_using_other_secret(&member_secrets, &NEW), [2]);
        let message = RewrapError::SecretNotFirst {
            secret: hex(&NEW),
            nodes: NodeList(vec![2]),
        }
        .to_string();
        assert_eq!(
            message,
            "cluster secret 0202020202020202 is not the first secret on node 2: put it first in the settings there, restart it, then try again"
        );
    }

    #[test]
    fn missing_secret_error_lists_affected_nodes() {
        let message = |nodes: &[NodeId]| {
            RewrapError::MissingSecret {
                secret: hex(&NEW),
                nodes: NodeList(nodes.to_vec()),
            }
            .to_string()
        };
        let common_text = "cluster secret 0202020202020202, which this node lists first: restart";
        assert_eq!(
            message(&[2]),
            format!(
                "node 2 has not announced that it holds {common_text} it with that secret, then try again"
            )
        );
        assert_eq!(
            message(&[2, 3]),
            format!(
                "node 2, node 3 have not announced that they hold {common_text} them with that secret, then try again"
            )
        );
    }
}
