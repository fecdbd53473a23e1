//! Re-encrypts everything that the cluster secret protects with a new secret. Responses identify
//! secrets only by ID.

use crate::request::call::{Call, HandlerResult};
use crate::request::handler::{EarlyReturn, WriteRequest};
use crate::request::position;
use actix_web::HttpResponse;
use curfew_consensus::propose::{NotApplied, ProposeError};
use curfew_consensus::raft::{RewrapError, RewrapPlan};
use curfew_crypto::secret::{SecretRing, hex};
use curfew_model::command::{Command, Outcome, Rejection};
use curfew_model::domain::{EncryptedKind, LogIndex, NodeId};
use curfew_service::error::{Kind, Problem, problems};
use curfew_service::rewrap::{self, EncryptedCount};
use curfew_service::write::{AppliedWrite, propose_as_node, require_for_replay};
use curfew_state::EncryptedPage;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Maximum attempts at a rewrap that conflicts with concurrent keyring updates.
const ATTEMPTS_MAX: usize = 3;
/// How long to wait for each rewrap entry to be applied locally.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Rewrapped")]
pub struct RewrapResponse {
    /// The ID of the cluster secret that encrypts the current and next signing keys.
    pub secret_id: String,
    /// The IDs of these two keys.
    pub kids: Vec<String>,
    /// The IDs of the keys that this request re-encrypted.
    pub rewrapped: Vec<String>,
    /// `true` if the other cluster secrets can be removed from the nodes. A 200 status alone does
    /// not guarantee this.
    #[serde(default)]
    #[schemars(!default)]
    pub complete: bool,
    /// Why the other secrets cannot be removed yet, and what to do.
    #[serde(default)]
    #[schemars(!default)]
    pub obstacles: Vec<String>,
    /// For each kind of encrypted value, the number currently encrypted with each secret.
    #[serde(default)]
    #[schemars(!default)]
    pub encrypted: Vec<EncryptedCount>,
    /// The cluster secrets that each member has.
    pub members: Vec<SecretHolder>,
    /// The log index that `position` refers to.
    pub index: LogIndex,
    /// The log position. Send it as `Curfew-Position` to read data that is at least this recent.
    pub position: String,
}

/// The IDs of the cluster secrets that a member has announced.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Holder")]
pub struct SecretHolder {
    pub node_id: NodeId,
    /// The IDs of the member's cluster secrets, or `null` if unknown.
    pub secret_ids: Option<Vec<String>>,
}

impl From<(NodeId, Option<Vec<[u8; 8]>>)> for SecretHolder {
    fn from((node_id, ids): (NodeId, Option<Vec<[u8; 8]>>)) -> Self {
        Self {
            node_id,
            secret_ids: ids.map(|ids| ids.iter().map(|id| hex(id)).collect()),
        }
    }
}

/// `POST /admin/v1/secrets/rewrap`: re-encrypts all encrypted values with this node's active
/// cluster secret.
#[derive(Default)]
pub(crate) struct RewrapSecrets {
    /// IDs of the keys that this request rewrapped. Empty for a replayed response.
    rewrapped: Vec<String>,
    /// Whether the rewrap stopped because a member runs an older release.
    has_older_member: bool,
}

impl RewrapSecrets {
    /// Signing keys are rewrapped with a dedicated command that every release can read.
    async fn rewrap_signing_keys(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        for _ in 0..ATTEMPTS_MAX {
            let RewrapPlan {
                secret_id, command, ..
            } = call
                .shared
                .cluster
                .prepare_rewrap()
                .await
                .map_err(Problem::from)?;
            self.rewrapped = command.wrapped.iter().map(|(kid, _)| kid.clone()).collect();
            if self.rewrapped.is_empty() {
                let index = call.shared.cluster.last_applied();
                call.service().record_idempotent_result(index).await;
                return Ok(AppliedWrite::at_index(index));
            }
            let applied = call
                .service()
                .propose(Command::RewrapSigningKeys(command), None)
                .await?;
            if !matches!(
                applied.outcome,
                Outcome::Rejected(Rejection::KeyringChanged(_))
            ) {
                let written = AppliedWrite::from_applied(applied)?;
                tracing::info!(
                    secret = hex(&secret_id),
                    keys = self.rewrapped.len(),
                    index = written.index,
                    "the signing keys were rewrapped"
                );
                return Ok(written);
            }
        }
        Err(problems::from_rejection(Rejection::KeyringChanged(0))
            .mark_final()
            .into())
    }

    /// Rewraps all values of one kind, one log entry at a time.
    async fn rewrap_values(&mut self, call: &Call, kind: EncryptedKind) -> Result<(), Problem> {
        let cluster = &call.shared.cluster;
        let mut from = 0;
        while let Some((command, next)) = scan_encrypted(call, move |ring, read| {
            rewrap::next_command(ring, kind, from, |from| read(kind, from))
        })
        .await?
        {
            let proposal = propose_as_node(cluster, Command::Reseal(command));
            let applied = match proposal.await {
                Err(ProposeError::NotApplied(NotApplied::MixedReleases)) => {
                    self.has_older_member = true;
                    break;
                }
                result => result?,
            };
            if let Outcome::Rejected(rejection) = applied.outcome {
                return Err(problems::from_rejection(rejection));
            }
            // Wait for this entry, so that the next batch sees values that earlier writes have
            // moved.
            cluster
                .wait_for_applied(applied.index, APPLY_TIMEOUT)
                .await?;
            from = next;
        }
        Ok(())
    }

    /// Returns the reasons why the old secrets cannot be removed yet.
    fn obstacles(&self, mismatch: Option<String>, counts: &[EncryptedCount]) -> Vec<String> {
        let advice = if self.has_older_member {
            "a member runs an earlier release or has never contacted the leader; upgrade and start all nodes, then run this again"
        } else {
            "run this again"
        };
        let pending = counts.iter().filter(|count| count.left > 0).map(|count| {
            let name = count.display_name();
            let remaining = count.left;
            format!("{name}: {remaining} not rewrapped yet; {advice}")
        });
        let unreadable = counts
            .iter()
            .filter_map(EncryptedCount::describe_unreadable);
        let unreadable = unreadable.map(|description| {
            format!("{description}; add it after the first secret on this node, and run this again. If the secret is lost, revoke these sessions or wait for them to expire")
        });
        mismatch
            .into_iter()
            .chain(pending)
            .chain(unreadable)
            .collect()
    }
}

impl WriteRequest for RewrapSecrets {
    async fn parse(call: &mut Call) -> Result<Self, Problem> {
        call.require_empty_body().await.map(|()| Self::default())
    }

    async fn execute(&mut self, call: &Call) -> Result<AppliedWrite, EarlyReturn> {
        let written = self.rewrap_signing_keys(call).await?;
        let rewrap_all_values = async {
            // Continue only if all members use the same active secret. Otherwise, a member would
            // keep adding values under a different secret, which may even be the newer one.
            if find_secret_mismatch(call).await?.is_none() {
                for kind in EncryptedKind::ALL {
                    self.rewrap_values(call, *kind).await?;
                }
            }
            Ok(())
        };
        rewrap_all_values
            .await
            .map_err(|problem| interrupted_error(&problem).mark_final())?;
        Ok(written)
    }

    /// Recounts the values so that a replayed response is also up to date.
    async fn respond(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        let mismatch = find_secret_mismatch(call)
            .await
            .map_err(|problem| interrupted_error(&problem))?;
        let encrypted = scan_encrypted(call, |ring, read| rewrap::count(Some(ring), read)).await?;
        let obstacles = self.obstacles(mismatch, &encrypted);
        let keyring = call.shared.cluster.view().read().keyring().clone();
        let secret_id = require_for_replay("the signing key", keyring.signing())?
            .wrapped
            .secret_id;
        let kids = keyring
            .signing()
            .into_iter()
            .chain(keyring.next())
            .map(|key| key.kid.clone())
            .collect();
        let members = call.shared.cluster.status().await.members.into_iter();
        let members = members
            .map(|member| SecretHolder::from((member.node_id, member.secret_ids)))
            .collect();
        let index = written.recorded_result();
        let secret_id = hex(&secret_id);
        let rewrapped = self.rewrapped.clone();
        let position = position::from_index(&call.shared, index)?;
        let mut response = HttpResponse::Ok().json(RewrapResponse {
            secret_id,
            kids,
            rewrapped,
            complete: obstacles.is_empty(),
            obstacles,
            encrypted,
            members,
            index,
            position: position.to_string(),
        });
        position::set_header(&mut response, position);
        Ok(response)
    }
}

/// Catches up with a quorum, then describes any members whose active secret differs from this
/// node's.
async fn find_secret_mismatch(call: &Call) -> Result<Option<String>, Problem> {
    match call.shared.cluster.check_active_secret().await {
        Ok(_) => Ok(None),
        Err(error @ (RewrapError::SecretNotFirst { .. } | RewrapError::MissingSecret { .. })) => {
            Ok(Some(error.to_string()))
        }
        Err(error) => Err(error.into()),
    }
}

/// Scans the encrypted values on a blocking thread, holding the state lock for one batch at a time.
async fn scan_encrypted<T: Send + 'static>(
    call: &Call,
    work: impl FnOnce(&SecretRing, &dyn Fn(EncryptedKind, u64) -> EncryptedPage) -> T + Send + 'static,
) -> Result<T, Problem> {
    let ring = call.shared.secrets.clone();
    let cluster = &call.shared.cluster;
    let view = cluster.view().clone();
    let now = cluster.now();
    let scan = move || {
        work(&ring, &|kind, from| {
            view.read().encrypted_values(kind, from, now)
        })
    };
    let result = tokio::task::spawn_blocking(scan).await;
    result.map_err(|_| NotApplied::Draining.into())
}

fn interrupted_error(problem: &Problem) -> Problem {
    let cause = problems::extract_cause(problem).trim_start_matches("no changes were made: ");
    Problem::new(
        Kind::OutcomeUnknown,
        format!("the rewrap was interrupted: {cause}. Keep all cluster secrets, and run it again"),
    )
}
