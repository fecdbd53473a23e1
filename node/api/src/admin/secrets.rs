//! Moves the signing keys to another cluster secret. Secrets are shown by their ids only.

use crate::error::{Problem, problems};
use crate::request::call::{Call, HandlerResult};
use crate::request::handler::WriteRequest;
use crate::request::position;
use crate::request::written::{AppliedWrite, Unwritten, still_there};
use actix_web::HttpResponse;
use curfew_base::secret::hex;
use curfew_consensus::raft::Rewrap;
use curfew_core::command::{Command, Outcome, Refusal};
use curfew_core::domain::{LogIndex, NodeId};
use schemars::JsonSchema;
use serde::Serialize;

/// How often a rewrap is tried while other requests change the keyring.
const TRIES_MAX: usize = 3;

#[derive(Serialize, JsonSchema)]
pub(crate) struct Rewrapped {
    /// The id of the cluster secret that encrypts the current and the next signing key.
    secret_id: String,
    /// The ids of these two keys.
    kids: Vec<String>,
    /// The ids of the keys that this request moved from another secret.
    rewrapped: Vec<String>,
    /// The cluster secrets that each member has.
    members: Vec<SecretHolder>,
    index: LogIndex,
    position: String,
}

/// The ids of the cluster secrets that a member has announced.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Holder")]
pub(crate) struct SecretHolder {
    node_id: NodeId,
    secret_ids: Option<Vec<String>>,
}

impl From<(NodeId, Option<Vec<[u8; 8]>>)> for SecretHolder {
    fn from((node_id, ids): (NodeId, Option<Vec<[u8; 8]>>)) -> Self {
        Self {
            node_id,
            secret_ids: ids.map(|ids| ids.iter().map(|id| hex(id)).collect()),
        }
    }
}

/// `POST /admin/v1/secrets/rewrap`: encrypts the current and the next signing key with the first
/// cluster secret of this node.
#[derive(Default)]
pub(crate) struct KeyRewrap {
    /// The keys that this request moved; empty when its response is replayed.
    rewrapped: Vec<String>,
}

impl WriteRequest for KeyRewrap {
    async fn read(call: &mut Call) -> Result<Self, Problem> {
        call.no_members().await.map(|()| Self::default())
    }

    async fn act(&mut self, call: &Call) -> Result<AppliedWrite, Unwritten> {
        for _ in 0..TRIES_MAX {
            let Rewrap {
                secret_id, command, ..
            } = call.shared.cluster.rewrap().await.map_err(Problem::from)?;
            self.rewrapped = command.wrapped.iter().map(|(kid, _)| kid.clone()).collect();
            if self.rewrapped.is_empty() {
                let index = call.shared.cluster.applied();
                call.note(index).await;
                return Ok(AppliedWrite::at(index));
            }
            let done = call.propose(Command::RewrapSigningKeys(command)).await?;
            if !matches!(done.outcome, Outcome::Refused(Refusal::KeyringChanged(_))) {
                let written = AppliedWrite::of(done)?;
                tracing::info!(
                    secret = hex(&secret_id),
                    keys = self.rewrapped.len(),
                    index = written.index,
                    "the signing keys were rewrapped"
                );
                return Ok(written);
            }
        }
        Err(Unwritten::RefusedByAll(problems::refused(
            Refusal::KeyringChanged(0),
        )))
    }

    /// Shows which secret encrypts the keys now.
    async fn answer(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        let keyring = call.shared.cluster.view().read().keyring().clone();
        let secret_id = still_there("the signing key", keyring.signing())?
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
        let (index, secret_id, rewrapped) =
            (written.noted(), hex(&secret_id), self.rewrapped.clone());
        let at = position::of(&call.shared, index)?;
        let mut response = HttpResponse::Ok().json(Rewrapped {
            secret_id,
            kids,
            rewrapped,
            members,
            index,
            position: at.to_string(),
        });
        position::put(&mut response, at);
        Ok(response)
    }
}
