//! Re-encrypts everything that the cluster secret protects with a new secret. Responses identify
//! secrets only by ID.

use crate::request::call::{Call, HandlerResult};
use crate::request::handler::{Unwritten, WriteRequest};
use crate::request::position;
use actix_web::HttpResponse;
use curfew_consensus::propose::{NotDone, ProposeError};
use curfew_consensus::raft::{Rewrap, RewrapError};
use curfew_crypto::secret::{SecretRing, hex};
use curfew_model::command::{Command, Outcome, Refusal};
use curfew_model::domain::{EncryptedKind, LogIndex, NodeId};
use curfew_service::error::{Kind, Problem, problems};
use curfew_service::rewrap::{self, EncryptedCount};
use curfew_service::write::{AppliedWrite, propose_as_node, still_there};
use curfew_state::EncryptedSlice;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const LOG_TARGET: &str = "curfew_api::admin::secrets";

/// Maximum attempts at a rewrap that conflicts with concurrent keyring updates.
const TRIES_MAX: usize = 3;
/// How long to wait for each rewrap entry to be applied locally.
const APPLIED_WAIT_MAX: Duration = Duration::from_secs(10);

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Rewrapped {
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
    pub index: LogIndex,
    pub position: String,
}

/// The IDs of the cluster secrets that a member has announced.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Holder")]
pub struct SecretHolder {
    pub node_id: NodeId,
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
pub(crate) struct KeyRewrap {
    /// IDs of the keys that this request rewrapped. Empty for a replayed response.
    rewrapped: Vec<String>,
    /// Whether the rewrap stopped because a member runs an older release.
    has_older_member: bool,
}

impl KeyRewrap {
    /// Signing keys are rewrapped with a dedicated command that every release can read.
    async fn move_signing_keys(&mut self, call: &Call) -> Result<AppliedWrite, Unwritten> {
        for _ in 0..TRIES_MAX {
            let Rewrap {
                secret_id, command, ..
            } = call.shared.cluster.rewrap().await.map_err(Problem::from)?;
            self.rewrapped = command.wrapped.iter().map(|(kid, _)| kid.clone()).collect();
            if self.rewrapped.is_empty() {
                let index = call.shared.cluster.applied();
                call.service().note(index).await;
                return Ok(AppliedWrite::at(index));
            }
            let done = call
                .service()
                .propose(Command::RewrapSigningKeys(command), None)
                .await?;
            if !matches!(done.outcome, Outcome::Refused(Refusal::KeyringChanged(_))) {
                let written = AppliedWrite::from_done(done)?;
                tracing::info!(
                    target: LOG_TARGET,
                    secret = hex(&secret_id),
                    keys = self.rewrapped.len(),
                    index = written.index,
                    "the signing keys were rewrapped"
                );
                return Ok(written);
            }
        }
        Err(problems::refused(Refusal::KeyringChanged(0))
            .mark_final()
            .into())
    }

    /// Rewraps all values of one kind, one log entry at a time.
    async fn move_values(&mut self, call: &Call, kind: EncryptedKind) -> Result<(), Problem> {
        let (cluster, mut from) = (&call.shared.cluster, 0);
        while let Some((command, next)) = scan_encrypted(call, move |ring, read| {
            rewrap::next_command(ring, kind, from, |from| read(kind, from))
        })
        .await?
        {
            let proposed = propose_as_node(cluster, Command::Reseal(command));
            let done = match proposed.await {
                Err(ProposeError::NotDone(NotDone::MixedReleases)) => {
                    self.has_older_member = true;
                    break;
                }
                done => done?,
            };
            if let Outcome::Refused(refusal) = done.outcome {
                return Err(problems::refused(refusal));
            }
            // Wait for this entry, so that the next batch sees values that earlier writes have
            // moved.
            cluster.caught_up(done.index, APPLIED_WAIT_MAX).await?;
            from = next;
        }
        Ok(())
    }

    /// Returns the reasons why the old secrets cannot be removed yet.
    fn obstacles(&self, not_first: Option<String>, counts: &[EncryptedCount]) -> Vec<String> {
        let advice = if self.has_older_member {
            "a member runs an earlier release or has never contacted the leader; upgrade and start all nodes, then run this again"
        } else {
            "run this again"
        };
        let left = counts.iter().filter(|count| count.left > 0).map(|count| {
            let (what, left) = (count.what(), count.left);
            format!("{what}: {left} not rewrapped yet; {advice}")
        });
        let unreadable = counts.iter().filter_map(EncryptedCount::unreadable_text);
        let unreadable = unreadable.map(|what| {
            format!("{what}; add it after the first secret on this node, and run this again. If the secret is lost, revoke these sessions or wait for them to expire")
        });
        not_first
            .into_iter()
            .chain(left)
            .chain(unreadable)
            .collect()
    }
}

impl WriteRequest for KeyRewrap {
    async fn read(call: &mut Call) -> Result<Self, Problem> {
        call.no_members().await.map(|()| Self::default())
    }

    async fn act(&mut self, call: &Call) -> Result<AppliedWrite, Unwritten> {
        let written = self.move_signing_keys(call).await?;
        let rest = async {
            // Continue only if all members use the same active secret. Otherwise, a member would
            // keep adding values under a different secret, which may even be the newer one.
            if not_first(call).await?.is_none() {
                for kind in EncryptedKind::ALL {
                    self.move_values(call, *kind).await?;
                }
            }
            Ok(())
        };
        rest.await
            .map_err(|problem| partly_done(&problem).mark_final())?;
        Ok(written)
    }

    /// Recounts the values so that a replayed response is also up to date.
    async fn answer(&self, call: &Call, written: AppliedWrite) -> HandlerResult {
        let not_first = not_first(call)
            .await
            .map_err(|problem| partly_done(&problem))?;
        let encrypted = scan_encrypted(call, |ring, read| rewrap::count(Some(ring), read)).await?;
        let obstacles = self.obstacles(not_first, &encrypted);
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
        let at = position::at(&call.shared, index)?;
        let mut response = HttpResponse::Ok().json(Rewrapped {
            secret_id,
            kids,
            rewrapped,
            complete: obstacles.is_empty(),
            obstacles,
            encrypted,
            members,
            index,
            position: at.to_string(),
        });
        position::put(&mut response, at);
        Ok(response)
    }
}

/// Catches up with a quorum, then describes any members whose active secret differs from this
/// node's.
async fn not_first(call: &Call) -> Result<Option<String>, Problem> {
    match call.shared.cluster.holders_that_encrypt().await {
        Ok(_) => Ok(None),
        Err(error @ (RewrapError::NotFirst { .. } | RewrapError::Lacking { .. })) => {
            Ok(Some(error.to_string()))
        }
        Err(error) => Err(error.into()),
    }
}

/// Scans the encrypted values on a blocking thread, holding the state lock for one batch at a time.
async fn scan_encrypted<T: Send + 'static>(
    call: &Call,
    work: impl FnOnce(&SecretRing, &dyn Fn(EncryptedKind, u64) -> EncryptedSlice) -> T + Send + 'static,
) -> Result<T, Problem> {
    let (ring, cluster) = (call.shared.secrets.clone(), &call.shared.cluster);
    let (view, now) = (cluster.view().clone(), cluster.now());
    let scan_encrypted = move || work(&ring, &|kind, from| view.read().encrypted(kind, from, now));
    let result = tokio::task::spawn_blocking(scan_encrypted).await;
    result.map_err(|_| NotDone::Draining.into())
}

fn partly_done(problem: &Problem) -> Problem {
    let cause = problems::cause_in(problem).trim_start_matches("nothing was done: ");
    Problem::new(
        Kind::OutcomeUnknown,
        format!("the rewrap was interrupted: {cause}. Keep all cluster secrets, and run it again"),
    )
}
