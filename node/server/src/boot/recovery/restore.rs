//! `curfew restore`: creates the data directory of a new cluster from a backup. The directory is
//! written only when the whole backup has been decrypted and checked.

use crate::boot::settings::{check_cluster_settings, store_settings};
use crate::boot::{BootError, secrets};
use crate::config::{Config, NodeSecrets, Secret, replace_secret_file};
use curfew_backup::destination::{BackupFiles, Destination};
use curfew_backup::format::{Backup, BackupKey};
use curfew_backup::restore::RestorePoint;
use curfew_consensus::raft::{self, AdvertisedAddresses};
use curfew_crypto::secret::SecretRing;
use curfew_crypto::tokens::{SigningKeys, initial_keyring};
use curfew_model::domain::{AuditRecord, Ca, ClusterId, Owner, Timestamp};
use curfew_platform::clock::{Clock, WALL_FLOOR_MS};
use curfew_platform::random;
use curfew_service::rewrap::{self, EncryptedCount};
use curfew_state::{LoadError, Loader, NewCluster, SessionRestoreMode, SessionTotals, State};
use curfew_store::{
    LogPos, SnapshotMeta, StoreBuilder, StoreError, check_owner, check_vacant, read_snapshot,
};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};

/// Stores the details of a restore until the node logs them on its first start.
const RESTORED_FILE: &str = "restored.json";

/// The outcome of `curfew restore`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RestoreSummary {
    /// The new cluster's ID.
    pub cluster: ClusterId,
    /// The backup's active sessions, whether or not the restore retained them.
    pub sessions: SessionTotals,
    /// The location of the root API key, if this node has the correct one.
    pub root_key: Option<String>,
    /// Counts of encrypted values. Those that could be decrypted are rewrapped with the first
    /// cluster secret.
    pub encrypted: Vec<EncryptedCount>,
    pub ca: RestoredCa,
    /// The names of the API keys that are suspended.
    pub suspended_keys: Vec<String>,
    /// The names of the restored webhooks, which start out paused.
    pub webhooks: Vec<String>,
    /// The number of non-session values retained, or `None` if the backup had none.
    pub non_session_values: Option<u64>,
}

/// What happened to the old cluster's CA. It is retained if possible, because clients trust it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RestoredCa {
    /// The old cluster had no CA.
    Absent,
    /// The named CA was retained.
    Retained(String),
    /// The CA was deleted because its key cannot be decrypted.
    Lost,
}

/// The state that a restore retains in addition to the policy and API keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RetainedState {
    /// Every session is revoked, and every API key is suspended.
    Nothing,
    /// The sessions that had not ended by this time.
    Sessions(Timestamp),
    /// All sessions and signing keys, including those revoked or withdrawn since.
    Everything,
    /// All sessions and signing keys, from a state that includes every applied entry. Contains the
    /// old cluster's latest time.
    Applied(Timestamp),
}

/// How a restored cluster relates to the one that made the backup.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RestorePurpose {
    /// It fences the old cluster's nodes.
    Replace,
    /// It fences them too, unless they are serving.
    Copy,
    /// It never fences them.
    Drill,
}

/// Returns the clusters that `state` has belonged to.
pub(super) fn ancestors(state: &State) -> impl Iterator<Item = ClusterId> + use<> {
    state.lineage().0.into_iter().map(|(id, _)| id)
}

/// Checks that a store can be created in the data directory, without modifying it.
pub fn check_restore_target(config: &Config) -> Result<(), BootError> {
    check_owner(&config.node.data_dir)?;
    Ok(check_vacant(&config.node.data_dir)?)
}

/// Creates the data directory of a new cluster with this node as its only member.
///
/// The caller decides what is safe to retain, because a backup doesn't include later revocations.
/// `prepare` adds files to the directory before the store is created.
///
/// # Errors
/// Fails if the data directory cannot be written, in which case no store is created.
pub fn restore(
    config: &Config,
    node_secrets: NodeSecrets,
    point: RestorePoint,
    retained: RetainedState,
    purpose: RestorePurpose,
    prepare: &dyn Fn(&Path) -> io::Result<()>,
) -> Result<RestoreSummary, BootError> {
    let origin = Origin {
        replaces: match purpose {
            RestorePurpose::Replace => ancestors(&point.state).collect(),
            RestorePurpose::Copy | RestorePurpose::Drill => Vec::new(),
        },
        is_drill: purpose == RestorePurpose::Drill,
        command: "curfew restore",
        from: format!("the backup {}", point.position),
        made_at: point.at.to_string(),
    };
    create_cluster_from_state(config, node_secrets, point.state, origin, retained, prepare)
}

/// Creates the data directory of a new single-node cluster from an existing state.
pub(crate) fn create_cluster_from_state(
    config: &Config,
    node_secrets: NodeSecrets,
    mut state: State,
    origin: Origin,
    retained: RetainedState,
    prepare: &dyn Fn(&Path) -> io::Result<()>,
) -> Result<RestoreSummary, BootError> {
    let now = Timestamp(Clock::system().wall_ms());
    if now < Timestamp(WALL_FLOOR_MS) {
        return Err(BootError::Restore(format!(
            "the clock of this machine shows {now}, before this release was built: set it right first"
        )));
    }
    let sessions = state.active_session_totals();
    let non_session_values = state.count_permanent_values();
    check_cluster_settings(config, &state)?;
    check_signing_keys(&node_secrets, &state, retained)?;

    let cluster = random::cluster_id();
    let store_uuid = random::store_uuid();
    let builder = StoreBuilder::new(&store_settings(config), store_uuid)?;
    let write_error = |error| {
        BootError::Restore(format!(
            "{} cannot be written: {error}",
            builder.path().display()
        ))
    };
    prepare(builder.path()).map_err(write_error)?;
    builder.set_replaced_clusters(&origin.replaces)?;
    let (ring, root_key) = secrets::load_or_generate(config, node_secrets, builder.path(), false)?;
    let keyring = || {
        initial_keyring(
            &ring,
            now,
            state.policy(),
            [random::bytes(), random::bytes()],
        )
    };
    let new_root_key = || root_key.hash_or_generate().map_err(BootError::Secret);
    let (now, restore_mode) = match retained {
        RetainedState::Nothing => (
            now,
            SessionRestoreMode::RevokeAll(keyring(), new_root_key()?),
        ),
        // If this clock is slow, sessions that have expired must not become active again.
        RetainedState::Sessions(until) => (
            now.max(until),
            SessionRestoreMode::Keep(keyring(), new_root_key()?),
        ),
        RetainedState::Everything => (now, SessionRestoreMode::Resurrect),
        RetainedState::Applied(latest_time) => {
            (now.max(latest_time), SessionRestoreMode::Resurrect)
        }
    };
    let load_error =
        |error: LoadError| BootError::Restore(format!("{} cannot be used: {error}", origin.from));
    if retained == RetainedState::Everything {
        state.discard_related_history(now);
    }
    let record = build_audit_record(&origin, retained, now);
    let index = state
        .restore(NewCluster {
            id: cluster,
            now,
            sessions: restore_mode,
            record,
            is_drill: origin.is_drill,
        })
        .map_err(load_error)?;
    let ca = restore_ca(&ring, &mut state);
    let encrypted = rewrap::rewrap_restored_state(&ring, &mut state);
    let exported_until = if let RetainedState::Sessions(until) = retained {
        Some(until.to_string())
    } else {
        None
    };
    let marker = RestoreMarker {
        cluster: cluster.to_string(),
        origin,
        keeps_sessions: retained == RetainedState::Everything,
        exported_until,
        drops_entries: matches!(retained, RetainedState::Applied(_)),
    };
    marker.save(builder.path()).map_err(write_error)?;

    let advertised = AdvertisedAddresses {
        peer: config.peer_address().to_string(),
        api: config.api_address().to_string(),
    };
    // The log of every cluster begins in term 0. The node then elects itself in term 1.
    let last = Some(LogPos { term: 0, index });
    let membership = raft::single_node_membership(config.node.id, advertised, store_uuid);
    builder.finish(
        cluster,
        SnapshotMeta {
            last,
            membership,
            membership_pos: last,
            row_count: 0,
        },
        state.rows(),
    )?;
    let has_root_key = state.root_key().copied() == root_key.hash_if_known();
    let keys = state.api_keys_after(None, usize::MAX);
    let suspended = keys.iter().filter(|key| key.is_suspended);
    Ok(RestoreSummary {
        suspended_keys: suspended.map(|key| key.name.clone()).collect(),
        non_session_values,
        cluster,
        sessions,
        root_key: has_root_key.then(|| root_key.location()),
        encrypted,
        ca,
        webhooks: state
            .webhooks()
            .map(|webhook| webhook.name.clone())
            .collect(),
    })
}

fn restore_ca(secrets: &SecretRing, state: &mut State) -> RestoredCa {
    let Some(ca_ring) = state.ca_ring() else {
        return RestoredCa::Absent;
    };
    let can_decrypt = |ca: &Ca| {
        secrets
            .decrypt(&Owner::CaKey(ca.fingerprint), &ca.key)
            .is_ok()
    };
    if ca_ring.all().all(can_decrypt) {
        return RestoredCa::Retained(ca_ring.trusted().name.clone());
    }
    state.drop_restored_cas();
    RestoredCa::Lost
}

fn build_audit_record(origin: &Origin, retained: RetainedState, now: Timestamp) -> AuditRecord {
    let sessions = match retained {
        RetainedState::Nothing => {
            "every session has ended, and every API key is suspended".to_owned()
        }
        RetainedState::Sessions(until) => {
            format!("sessions stay, except those that ended until {until}")
        }
        RetainedState::Everything => {
            "every session stays, also those that were revoked since".to_owned()
        }
        RetainedState::Applied(_) => {
            "every session stays; the operator has confirmed that no member applied that entry"
                .to_owned()
        }
    };
    AuditRecord {
        at: now,
        key_name: "operator".to_owned(),
        key_id: None,
        client: "-".to_owned(),
        method: "-".to_owned(),
        path: origin.command.to_owned(),
        target: Some(format!("{} of {}: {sessions}", origin.from, origin.made_at)),
        reason: None,
        request_id: "-".to_owned(),
        status: 200,
        code: None,
        count: 1,
    }
}

/// Checks that the cluster secrets can decrypt the signing keys, if those are retained.
fn check_signing_keys(
    node_secrets: &NodeSecrets,
    state: &State,
    retained: RetainedState,
) -> Result<(), BootError> {
    let (flag, alternative) = match retained {
        RetainedState::Nothing | RetainedState::Sessions(_) => return Ok(()),
        RetainedState::Everything => (
            "--accept-resurrection",
            ", or leave out --accept-resurrection",
        ),
        RetainedState::Applied(_) => ("--before", ""),
    };
    if secrets::configured_ring(node_secrets)?.is_some_and(|ring| {
        SigningKeys::load_with_typ(state.keyring(), &ring, state.jwt_typ()).is_ok()
    }) {
        return Ok(());
    }
    Err(BootError::Restore(format!(
        "{flag} keeps the signing keys, but the settings do not have the cluster secret that opens them: set \
         CURFEW_CLUSTER_SECRET or cluster.secret_file to the secret of the old cluster{alternative}"
    )))
}

/// Opens a backup destination with the node's cluster secrets, without sending a request.
pub fn open_destination(
    files: &BackupFiles,
    path: &Path,
    node_secrets: &NodeSecrets,
) -> Result<Destination, BootError> {
    Ok(Destination {
        files: files.clone(),
        path: path.to_owned(),
        secrets: secrets::configured_ring(node_secrets)?.map(Into::into),
    })
}

/// Decrypts the backup at `path` with the cluster secrets or the passphrase, and loads its state.
pub fn read_backup(
    node_secrets: &NodeSecrets,
    path: &Path,
    backup: Backup,
    passphrase: Option<&str>,
) -> Result<State, BootError> {
    let restore_error =
        |error: &dyn std::fmt::Display| BootError::Restore(format!("{} {error}", path.display()));
    if backup.header().after.is_some() {
        return Err(restore_error(
            &"is not a full backup: specify the directory or bucket that contains the backups",
        ));
    }
    let key = BackupKey::derive(
        backup.header(),
        secrets::configured_ring(node_secrets)?.as_ref(),
        passphrase,
    )
    .map_err(|error| restore_error(&error))?;
    let content = backup
        .into_reader(key)
        .map_err(|error| restore_error(&error))?;
    // Snapshot errors already include the path.
    let snapshot_error = |error: StoreError| BootError::Restore(error.to_string());
    let load_error = |error: LoadError| restore_error(&format!("cannot be used: {error}"));
    let (meta, rows) = read_snapshot(content, path).map_err(snapshot_error)?;
    let mut loader = Loader::parallel(curfew_platform::threads::join);
    for row in rows {
        let (key, value) = row.map_err(snapshot_error)?;
        loader.add_row(&key, &value).map_err(load_error)?;
    }
    loader
        .finish(meta.last.map_or(0, |last| last.index))
        .map_err(load_error)
}

/// Counts a backup's encrypted values, and how many of them the secrets cannot decrypt.
pub fn count_encrypted(
    node_secrets: &NodeSecrets,
    state: &State,
) -> Result<Vec<EncryptedCount>, BootError> {
    let read = |kind, from| state.encrypted_values(kind, from, state.last_applied_at());
    Ok(rewrap::count(
        secrets::configured_ring(node_secrets)?.as_ref(),
        read,
    ))
}

/// The source of a new cluster's initial state.
#[derive(Serialize, Deserialize)]
pub(crate) struct Origin {
    /// The CLI command that creates the cluster.
    #[serde(skip)]
    pub(crate) command: &'static str,
    /// A description of the source backup or node.
    pub(crate) from: String,
    /// The cluster time of the source state.
    pub(crate) made_at: String,
    /// Whether the new cluster is a restore drill.
    #[serde(skip)]
    pub(crate) is_drill: bool,
    /// The clusters whose nodes are fenced even if they are serving.
    #[serde(skip)]
    pub(crate) replaces: Vec<ClusterId>,
}

/// The details that a restored node logs on its first start.
#[derive(Serialize, Deserialize)]
struct RestoreMarker {
    /// The new cluster's ID. A failed restore may leave a marker for a cluster that doesn't exist.
    cluster: String,
    origin: Origin,
    keeps_sessions: bool,
    /// The time up to which revocations are known.
    exported_until: Option<String>,
    /// Whether entries were dropped because no member could apply them.
    #[serde(default)]
    drops_entries: bool,
}

impl RestoreMarker {
    fn save(&self, data_dir: &Path) -> io::Result<()> {
        replace_secret_file(
            &data_dir.join(RESTORED_FILE),
            &Secret::new(serde_json::to_string(self)?),
        )
    }
}

/// Logs the audit message for a restore, once. `cluster` is the store's cluster ID.
pub(crate) fn log_audit_message(data_dir: &Path, cluster: Option<ClusterId>) {
    let path: PathBuf = data_dir.join(RESTORED_FILE);
    let Ok(text) = std::fs::read(&path) else {
        return;
    };
    let marker = serde_json::from_slice(&text)
        .ok()
        .filter(|marker: &RestoreMarker| {
            cluster.is_some_and(|id| id.to_string() == marker.cluster)
        });
    if let Some(RestoreMarker {
        origin: Origin { from, made_at, .. },
        keeps_sessions,
        exported_until,
        drops_entries,
        ..
    }) = marker
    {
        let message = if keeps_sessions {
            "audit: the cluster was restored with its sessions; those that were revoked since that state are active again"
        } else if drops_entries {
            "audit: the cluster was restored with its sessions, without an entry that could not be applied and all later ones"
        } else if exported_until.is_some() {
            "audit: the cluster was restored with its sessions, except those that had ended before exported_until"
        } else {
            "audit: the cluster was restored; every session from before has ended"
        };
        tracing::warn!(by = "operator", from, made_at, exported_until, "{message}");
    }
    if let Err(error) = std::fs::remove_file(&path) {
        tracing::warn!(%error, path = %path.display(), "cannot remove the note of the restore");
    }
}
