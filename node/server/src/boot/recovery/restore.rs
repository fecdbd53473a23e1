//! `curfew restore`: creates the data directory of a new cluster from a backup. The directory is
//! written only when the whole backup has been decrypted and checked.

use super::restore_point::RestorePoint;
use crate::boot::settings::{check_cluster_settings, store_settings};
use crate::boot::{BootError, secrets};
use crate::config::{Config, NodeSecrets, Secret, keep_secret_again};
use curfew_backup::{Backup, BackupKey};
use curfew_consensus::raft::{self, Advertised};
use curfew_crypto::secret::SecretRing;
use curfew_crypto::tokens::{SigningKeys, first_keyring};
use curfew_model::domain::{AuditRecord, Ca, ClusterId, Owner, Timestamp};
use curfew_platform::clock::{Clock, WALL_FLOOR_MS};
use curfew_platform::random;
use curfew_service::rewrap::{self, EncryptedCount};
use curfew_state::{Census, LoadError, Loader, NewCluster, OldSessions, State};
use curfew_store::{
    LogPos, NewStore, SnapshotMeta, StoreError, check_owner, check_vacant, read_snapshot,
};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};

const LOG_TARGET: &str = "curfew_node::boot::restore";

/// The file in a restored data directory that tells the first start what to write to the log about
/// the restore.
const RESTORED_FILE: &str = "restored.json";

/// A new cluster, as `curfew restore` reports it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Restored {
    /// Its id.
    pub cluster: ClusterId,
    /// How many sessions of the backup were active. They have ended, unless they were to be kept.
    pub sessions: Census,
    /// Where the root API key is, if the settings have the right one.
    pub root_key: Option<String>,
    /// The encrypted values. The first cluster secret encrypts all that could be decrypted.
    pub encrypted: Vec<EncryptedCount>,
    /// What has become of the CA.
    pub ca: RestoredCa,
    /// The names of the webhooks. They are paused.
    pub webhooks: Vec<String>,
    /// How many plain values stay; `None` if the backup had none.
    pub plain_values: Option<u64>,
}

/// What has become of the CA of the old cluster. It stays if possible, because clients trust it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RestoredCa {
    /// The old cluster had none.
    Absent,
    /// The CA with this name stays.
    Kept(String),
    /// Its key cannot be decrypted, so it is deleted.
    Lost,
}

/// What stays of the old cluster, besides its policy and its API keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeptState {
    /// Nothing: every session ends.
    Nothing,
    /// The sessions that had not ended by this time.
    Sessions(Timestamp),
    /// All sessions and the signing keys, also those that were revoked or withdrawn since.
    Everything,
    /// All sessions and the signing keys. The state lacks only entries that no member has applied. The
    /// old cluster had reached this time.
    Applied(Timestamp),
}

/// Checks that a store can be created in the data directory of these settings. Changes nothing.
///
/// # Errors
/// The directory has a store, or other files.
pub fn can_restore(config: &Config) -> Result<(), BootError> {
    check_owner(&config.node.data_dir)?;
    Ok(check_vacant(&config.node.data_dir)?)
}

/// Creates the data directory of a new cluster with this node as its only member.
///
/// The backup does not say which sessions were revoked after it was made. So only the caller can
/// know what may be kept. `prepare` puts files into the directory, so that no store lacks them.
///
/// # Errors
/// The data directory cannot be written. Then there is no store.
pub fn restore(
    config: &Config,
    found: NodeSecrets,
    point: RestorePoint,
    kept: KeptState,
    is_drill: bool,
    prepare: &dyn Fn(&Path) -> io::Result<()>,
) -> Result<Restored, BootError> {
    let origin = Origin {
        replaces: Vec::new(),
        is_drill,
        command: "curfew restore",
        from: format!("the backup {}", point.position),
        made_at: point.at.to_string(),
    };
    begin_cluster(config, found, point.state, origin, kept, prepare)
}

/// Creates the data directory of a new cluster that begins with an earlier state, with this node as
/// its only member.
pub(crate) fn begin_cluster(
    config: &Config,
    found: NodeSecrets,
    mut state: State,
    origin: Origin,
    kept: KeptState,
    prepare: &dyn Fn(&Path) -> io::Result<()>,
) -> Result<Restored, BootError> {
    let now = Timestamp(Clock::system().wall_ms());
    if now < Timestamp(WALL_FLOOR_MS) {
        return Err(BootError::Restore(format!(
            "the clock of this machine shows {now}, before this release was built: set it right first"
        )));
    }
    let (sessions, plain_values) = (state.active_census(), state.permanent_plain_values());
    check_cluster_settings(config, &state)?;
    can_sign(&found, &state, kept)?;

    let (cluster, store_uuid) = (random::cluster_id(), random::store_uuid());
    let new = NewStore::begin(&store_settings(config), store_uuid)?;
    let unwritable = |error| {
        BootError::Restore(format!(
            "{} cannot be written: {error}",
            new.path().display()
        ))
    };
    prepare(new.path()).map_err(unwritable)?;
    new.replace(&origin.replaces)?;
    let (ring, root_key) = secrets::open(config, found, new.path(), false)?;
    let keyring = || {
        first_keyring(
            &ring,
            now,
            state.policy(),
            [random::bytes(), random::bytes()],
        )
    };
    let (now, old_sessions) = match kept {
        KeptState::Nothing => (now, OldSessions::End(keyring())),
        // If this clock is slow, sessions that have expired must not become active again.
        KeptState::Sessions(until) => (
            now.max(until),
            OldSessions::Keep(keyring(), root_key.for_init().map_err(BootError::Secret)?),
        ),
        KeptState::Everything => (now, OldSessions::Resurrect),
        KeptState::Applied(reached) => (now.max(reached), OldSessions::Resurrect),
    };
    let unusable =
        |error: LoadError| BootError::Restore(format!("{} cannot be used: {error}", origin.from));
    let record = record(&origin, kept, now);
    let index = state
        .restore(NewCluster {
            id: cluster,
            now,
            sessions: old_sessions,
            record,
            is_drill: origin.is_drill,
        })
        .map_err(unusable)?;
    let ca = keep_ca(&ring, &mut state);
    let encrypted = rewrap::rewrap_restored(&ring, &mut state);
    let exported_until = if let KeptState::Sessions(until) = kept {
        Some(until.to_string())
    } else {
        None
    };
    let note = RestoreNote {
        cluster: cluster.to_string(),
        origin,
        keeps_sessions: kept == KeptState::Everything,
        exported_until,
        drops_entries: matches!(kept, KeptState::Applied(_)),
    };
    note.keep(new.path()).map_err(unwritable)?;

    let advertised = Advertised {
        peer: config.peer_address().to_string(),
        api: config.api_address().to_string(),
    };
    // The log of every cluster begins in term 0. The node then elects itself in term 1.
    let last = Some(LogPos { term: 0, index });
    let membership = raft::only_member(config.node.id, advertised, store_uuid);
    new.finish(
        cluster,
        SnapshotMeta {
            last,
            membership,
            membership_at: last,
            rows: 0,
        },
        state.rows(),
    )?;
    let has_root_key = state.root_key().copied() == root_key.hash_if_known();
    Ok(Restored {
        plain_values,
        cluster,
        sessions,
        root_key: has_root_key.then(|| root_key.place()),
        encrypted,
        ca,
        webhooks: state.webhooks().map(|it| it.name.clone()).collect(),
    })
}

fn keep_ca(secrets: &SecretRing, state: &mut State) -> RestoredCa {
    let Some(cas) = state.cas() else {
        return RestoredCa::Absent;
    };
    let opens = |ca: &Ca| {
        secrets
            .decrypt(&Owner::CaKey(ca.fingerprint), &ca.key)
            .is_ok()
    };
    if cas.all().all(opens) {
        return RestoredCa::Kept(cas.trusted().name.clone());
    }
    state.drop_restored_cas();
    RestoredCa::Lost
}

/// The entry in the audit log of the new cluster.
fn record(origin: &Origin, kept: KeptState, now: Timestamp) -> AuditRecord {
    let sessions = match kept {
        KeptState::Nothing => "every session has ended".to_owned(),
        KeptState::Sessions(until) => {
            format!("sessions stay, except those that ended until {until}")
        }
        KeptState::Everything => {
            "every session stays, also those that were revoked since".to_owned()
        }
        KeptState::Applied(_) => {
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

/// Checks that the cluster secrets open the signing keys of the state, if they stay.
fn can_sign(found: &NodeSecrets, state: &State, kept: KeptState) -> Result<(), BootError> {
    let (flag, otherwise) = match kept {
        KeptState::Nothing | KeptState::Sessions(_) => return Ok(()),
        KeptState::Everything => (
            "--accept-resurrection",
            ", or leave out --accept-resurrection",
        ),
        KeptState::Applied(_) => ("--before", ""),
    };
    if secrets::given(found)?
        .is_some_and(|ring| SigningKeys::open_for(state.keyring(), &ring, state.jwt_typ()).is_ok())
    {
        return Ok(());
    }
    Err(BootError::Restore(format!(
        "{flag} keeps the signing keys, but the settings do not have the cluster secret that opens them: set \
         CURFEW_CLUSTER_SECRET or cluster.secret_file to the secret of the old cluster{otherwise}"
    )))
}

/// Decrypts a backup with these secrets or the passphrase, and reads all of it. `path` is its file.
///
/// # Errors
/// The backup cannot be decrypted, or this release cannot read its rows.
pub fn read_backup(
    found: &NodeSecrets,
    path: &Path,
    backup: Backup,
    passphrase: Option<&str>,
) -> Result<State, BootError> {
    let refuse =
        |error: &dyn std::fmt::Display| BootError::Restore(format!("{} {error}", path.display()));
    if backup.header().after.is_some() {
        return Err(refuse(
            &"is not a full backup: specify the directory or bucket that contains the backups",
        ));
    }
    let key = BackupKey::derive(backup.header(), secrets::given(found)?.as_ref(), passphrase)
        .map_err(|error| refuse(&error))?;
    let content = backup.content(key).map_err(|error| refuse(&error))?;
    // Errors of the snapshot name the file themselves.
    let damaged = |error: StoreError| BootError::Restore(error.to_string());
    let unusable = |error: LoadError| refuse(&format!("cannot be used: {error}"));
    let (meta, rows) = read_snapshot(content, path).map_err(damaged)?;
    let mut loader = Loader::parallel(curfew_platform::threads::join);
    for row in rows {
        let (key, value) = row.map_err(damaged)?;
        loader.row(&key, &value).map_err(unusable)?;
    }
    loader
        .finish(meta.last.map_or(0, |last| last.index))
        .map_err(unusable)
}

/// Counts the encrypted values of a backup, and those that these secrets do not open.
///
/// # Errors
/// The secrets cannot be used.
pub fn count_encrypted(
    found: &NodeSecrets,
    state: &State,
) -> Result<Vec<EncryptedCount>, BootError> {
    let read = |kind, from| state.encrypted(kind, from, state.last_at());
    Ok(rewrap::count(secrets::given(found)?.as_ref(), read))
}

/// Where the first state of a new cluster comes from.
#[derive(Serialize, Deserialize)]
pub(crate) struct Origin {
    /// The command that begins the new cluster.
    #[serde(skip)]
    pub(crate) command: &'static str,
    /// The backup or the node, in words.
    pub(crate) from: String,
    /// The cluster time of that state.
    pub(crate) made_at: String,
    /// Whether the new cluster is a restore drill.
    #[serde(skip)]
    pub(crate) is_drill: bool,
    /// The replaced clusters that version 0.2.0 recorded on this disk instead of in the state.
    #[serde(skip)]
    pub(crate) replaces: Vec<ClusterId>,
}

/// What the first start of a restored node says in its log.
#[derive(Serialize, Deserialize)]
struct RestoreNote {
    /// The id of the new cluster. A restore that failed may leave a note of a cluster that does not
    /// exist.
    cluster: String,
    origin: Origin,
    keeps_sessions: bool,
    /// The time until which an export lists the ended sessions.
    exported_until: Option<String>,
    /// Whether the state lacks only entries that no member has applied.
    #[serde(default)]
    drops_entries: bool,
}

impl RestoreNote {
    fn keep(&self, data_dir: &Path) -> io::Result<()> {
        keep_secret_again(
            &data_dir.join(RESTORED_FILE),
            &Secret::new(serde_json::to_string(self)?),
        )
    }
}

/// Writes the audit line of a restore to the log, once. `cluster` is the cluster of the store.
pub(crate) fn audit(data_dir: &Path, cluster: Option<ClusterId>) {
    let path: PathBuf = data_dir.join(RESTORED_FILE);
    let Ok(text) = std::fs::read(&path) else {
        return;
    };
    let note = serde_json::from_slice(&text)
        .ok()
        .filter(|note: &RestoreNote| cluster.is_some_and(|id| id.to_string() == note.cluster));
    if let Some(RestoreNote {
        origin: Origin { from, made_at, .. },
        keeps_sessions,
        exported_until,
        drops_entries,
        ..
    }) = note
    {
        let what = if keeps_sessions {
            "audit: the cluster was restored with its sessions; those that were revoked since that state are active again"
        } else if drops_entries {
            "audit: the cluster was restored with its sessions, without an entry that could not be applied and all later ones"
        } else if exported_until.is_some() {
            "audit: the cluster was restored with its sessions, except those that had ended before exported_until"
        } else {
            "audit: the cluster was restored; every session from before has ended"
        };
        tracing::warn!(target: LOG_TARGET, by = "operator", from, made_at, exported_until, "{what}");
    }
    if let Err(error) = std::fs::remove_file(&path) {
        tracing::warn!(target: LOG_TARGET, %error, path = %path.display(), "cannot remove the note of the restore");
    }
}
