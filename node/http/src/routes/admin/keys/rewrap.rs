//! Re-encrypts everything that the cluster secret protects with a new secret. Responses identify
//! secrets only by ID.

use crate::request::call::{Call, HandlerResult};
use crate::request::handler::{EarlyReturn, WriteRequest};
use crate::request::position;
use actix_web::HttpResponse;
use curfew_consensus::raft::RewrapError;
use curfew_crypto::secret::hex;
use curfew_model::domain::{EncryptedKind, LogIndex, NodeId};
use curfew_service::error::{Kind, Problem, problems};
use curfew_service::rewrap::{self, EncryptedCount};
use curfew_service::write::{AppliedWrite, require_for_replay};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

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
    pub complete: bool,
    /// Why the other secrets cannot be removed yet, and what to do.
    pub obstacles: Vec<String>,
    /// For each kind of encrypted value, the number currently encrypted with each secret.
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
}

impl RewrapSecrets {
    /// Returns the reasons why the old secrets cannot be removed yet.
    fn obstacles(mismatch: Option<String>, counts: &[EncryptedCount]) -> Vec<String> {
        let pending = counts.iter().filter(|count| count.left > 0).map(|count| {
            let name = count.display_name();
            let remaining = count.left;
            format!("{name}: {remaining} not rewrapped yet; run this again")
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
        let written;
        (written, self.rewrapped) = call.service().rewrap_signing_keys().await?;
        let rewrap_all_values = async {
            // Continue only if all members use the same active secret. Otherwise, a member would
            // keep adding values under a different secret, which may even be the newer one.
            if find_secret_mismatch(call).await?.is_none() {
                for kind in EncryptedKind::ALL {
                    call.service().rewrap_values(*kind).await?;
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
        let encrypted = call
            .service()
            .scan_encrypted(|ring, read| rewrap::count(Some(ring), read))
            .await?;
        let obstacles = Self::obstacles(mismatch, &encrypted);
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

fn interrupted_error(problem: &Problem) -> Problem {
    let cause = problems::extract_cause(problem).trim_start_matches("no changes were made: ");
    Problem::new(
        Kind::OutcomeUnknown,
        format!("the rewrap was interrupted: {cause}. Keep all cluster secrets, and run it again"),
    )
}
