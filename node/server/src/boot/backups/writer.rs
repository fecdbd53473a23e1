//! Writes this node's revocation log. Reading the state and storing the files run concurrently,
//! because the state discards a revocation after minutes and a bucket can be unavailable for
//! longer.

use super::blocking::{run_blocking, shorten};
use super::drafts::{Draft, Drafts};
use super::files::BackupFiles;
use super::parts;
use crate::bucket::S3Settings;
use curfew_backup::{self as backup, BackupHeader, BackupKey, Protection};
use curfew_consensus::raft::{Cluster, PartsStatus};
use curfew_crypto::secret::{SecretRing, hex};
use curfew_http::{NoStep, StepCursor, next_step};
use curfew_model::domain::Timestamp;
use curfew_platform::clock::wait;
use curfew_platform::random;
use curfew_state::STAMP_AGE_MAX_MS;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;

const LOG_TARGET: &str = "curfew_node::boot::backups";

/// The pause between two reads of the state.
const STEP_PAUSE: Duration = Duration::from_secs(2);
/// The pause while the node reaches no majority.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// How long the search for earlier parts may take.
const RESUME_MAX: Duration = Duration::from_secs(10);

pub(super) struct RevocationLogWriter {
    cluster: Cluster,
    ring: Arc<SecretRing>,
    s3: S3Settings,
    destination: PathBuf,
    drafts: Mutex<Drafts>,
    has_drafts: Notify,
    /// Whether the stored revocation log may have a gap once the drafts are stored.
    was_interrupted: AtomicBool,
    /// Tells the schedule to look at the place.
    pub(super) look: Notify,
    /// Set if a restore would end more sessions than have ended, until the next backup.
    pub(super) wants_backup: AtomicBool,
}

impl RevocationLogWriter {
    pub(super) fn new(
        cluster: Cluster,
        ring: Arc<SecretRing>,
        s3: S3Settings,
        destination: PathBuf,
    ) -> Self {
        Self {
            cluster,
            ring,
            s3,
            destination,
            drafts: Mutex::default(),
            has_drafts: Notify::new(),
            was_interrupted: AtomicBool::new(true),
            look: Notify::new(),
            wants_backup: AtomicBool::new(false),
        }
    }

    pub(super) async fn run(&self) {
        let until = self.cluster.now();
        let status = PartsStatus {
            until,
            ..PartsStatus::default()
        };
        self.cluster.with_readiness(|it| it.parts = Some(status));
        tokio::join!(self.read_steps(), self.store_drafts());
    }

    async fn read_steps(&self) {
        let resumed = wait::timeout(RESUME_MAX, self.end_of_stored_parts()).await;
        let mut cursor = resumed.ok().flatten();
        let mut made_with = self.made_with();
        loop {
            if std::mem::replace(&mut made_with, self.made_with()) != made_with {
                self.look.notify_one();
            }
            match next_step(&self.cluster, cursor).await {
                Ok((step, next)) => {
                    cursor = Some(next);
                    if step.is_coarse() {
                        self.wants_backup.store(true, Ordering::Relaxed);
                        self.was_interrupted.store(true, Ordering::Relaxed);
                    }
                    if self.drafts().add(step) {
                        self.has_drafts.notify_one();
                    }
                    wait::sleep(STEP_PAUSE).await;
                }
                Err(NoStep::Gap) if cursor.take().is_some() => {
                    self.was_interrupted.store(true, Ordering::Relaxed);
                    tracing::warn!(
                        target: LOG_TARGET,
                        "the node no longer has all logouts since its last part; it makes a new backup unless other nodes have stored them"
                    );
                }
                Err(_) => wait::sleep(RETRY_PAUSE).await,
            }
        }
    }

    /// Changes when the backups before are of little use: applications no longer trust their CA, the
    /// operator may no longer have their secret, or an earlier release has not noted all that ended
    /// after them. With one secret left, the rewrap is over.
    pub(super) fn made_with(&self) -> String {
        let state = self.cluster.view().read();
        let ca = state.cas().map(|it| it.signing.name.clone());
        let level = state.cluster().map_or(0, |it| it.format_level);
        let secret = match &self.ring.ids()[..] {
            [id] => hex(id),
            _ => "several secrets".to_owned(),
        };
        let ca = ca.as_deref().unwrap_or("no CA");
        format!("{ca}, {secret}, level {level}")
    }

    /// Where the parts of any node end.
    async fn end_of_stored_parts(&self) -> Option<StepCursor> {
        let (files, destination) = (BackupFiles::new(self.s3.clone()), self.destination.clone());
        let cluster = self.cluster.cluster_id()?;
        let furthest = run_blocking(move || {
            let mut last = parts::list(&files, &destination)?;
            last.retain(|it| it.cluster == cluster && it.next_after.is_none());
            let headers = last.iter().filter_map(|it| files.header(&it.path).ok());
            Ok(headers.max_by_key(|it| (it.index, it.at)))
        });
        let header = furthest.await.ok()??;
        Some(StepCursor {
            position: header.position(),
            until: header.at,
            last_at: Timestamp(header.at.0.saturating_sub(STAMP_AGE_MAX_MS)),
        })
    }

    async fn store_drafts(&self) {
        let mut files = BackupFiles::new(self.s3.clone());
        loop {
            self.has_drafts.notified().await;
            let was_interrupted = self.was_interrupted.swap(false, Ordering::Relaxed);
            let failure = self.store_all(&files).await.err().map(|why| shorten(&why));
            let before = self.note(|it| std::mem::replace(&mut it.failure, failure.clone()));
            if let Some(reason) = failure {
                if before.is_none() {
                    tracing::error!(target: LOG_TARGET, reason, "the logouts were not stored with the backups; the node tries again");
                }
                // The credentials may have changed.
                files = BackupFiles::new(self.s3.clone());
                self.was_interrupted.store(true, Ordering::Relaxed);
            } else if was_interrupted {
                self.look.notify_one();
            }
        }
    }

    async fn store_all(&self, files: &BackupFiles) -> Result<(), String> {
        loop {
            let Some(draft) = self.drafts().oldest() else {
                return Ok(());
            };
            let path = parts::path(&self.destination, self.cluster.node_id(), draft.after);
            let (files, ring) = (files.clone(), self.ring.clone());
            let stored =
                run_blocking(move || files.put(&path, encrypt(&draft, &ring)?).map(|()| draft))
                    .await;
            let stored = stored.map_err(|why| {
                format!("{} cannot be written: {why}", self.destination.display())
            })?;
            self.note(|it| it.until = stored.until);
            if !self.drafts().note_stored(&stored) {
                return Ok(());
            }
        }
    }

    pub(super) fn note<T: Default>(&self, change: impl FnOnce(&mut PartsStatus) -> T) -> T {
        self.cluster
            .with_readiness(|it| it.parts.as_mut().map(change))
            .unwrap_or_default()
    }

    fn drafts(&self) -> MutexGuard<'_, Drafts> {
        self.drafts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn encrypt(draft: &Draft, ring: &SecretRing) -> io::Result<Vec<u8>> {
    let header = BackupHeader {
        cluster: draft.after.cluster,
        after: Some(draft.after.index),
        index: draft.index,
        at: draft.until,
        made_with: None,
        release: env!("CARGO_PKG_VERSION").to_owned(),
        content_bytes: draft.lines.len() as u64,
        protection: Protection::by_secret(ring),
        // Each version of a file is encrypted with a unique key.
        salt: random::bytes(),
    };
    let key = BackupKey::derive(&header, Some(ring), None).map_err(io::Error::other)?;
    let mut bytes = Vec::new();
    backup::write(&draft.lines[..], &header, &key, &mut bytes)?;
    Ok(bytes)
}
