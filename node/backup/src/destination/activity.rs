//! Detects whether a cluster is still writing to a destination.

use super::inventory::{Destination, Inventory};
use crate::RestoreError;
use crate::format::BackupHeader;
use curfew_model::domain::ClusterId;
use curfew_platform::clock::wait::{self, Deadline};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A running cluster writes to its destination within this time, even during a writer takeover.
const QUIET_PERIOD: Duration = Duration::from_secs(11);
/// Allows for a slow upload after the takeover.
const UPLOAD_MARGIN: Duration = Duration::from_secs(4);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// What a command does to a cluster that it considers stopped.
#[derive(Clone, Copy)]
pub enum Impact {
    /// The cluster is unaffected, and takes precedence if it turns out to be running.
    Harmless,
    /// The cluster is fenced or loses its backups.
    Destructive,
}

/// A summary of a cluster's files, compared to detect writes. Even rewriting the same content
/// changes the summary, because each header has a random salt.
#[derive(PartialEq)]
struct ClusterFiles {
    headers: Vec<BackupHeader>,
    archive_files: BTreeSet<(String, u64)>,
}

/// Remembers what each cluster had written when a command started.
pub struct ActivityMonitor {
    destination: Destination,
    initial: BTreeMap<ClusterId, ClusterFiles>,
    quiet_until: Deadline,
    margin_until: Deadline,
}

impl ActivityMonitor {
    pub fn start(destination: &Destination, inventory: &Inventory) -> Result<Self, RestoreError> {
        let mut initial = BTreeMap::new();
        for cluster in &inventory.clusters {
            initial.insert(cluster.id, read_files(destination, inventory, cluster.id)?);
        }
        Ok(Self {
            destination: destination.clone(),
            initial,
            quiet_until: Deadline::after(QUIET_PERIOD),
            margin_until: Deadline::after(QUIET_PERIOD + UPLOAD_MARGIN),
        })
    }

    /// Waits long enough to tell whether a cluster has written anything since [`Self::start`].
    pub fn is_running(&self, cluster: ClusterId, impact: Impact) -> Result<bool, RestoreError> {
        let deadline = match impact {
            Impact::Harmless => self.quiet_until,
            Impact::Destructive => self.margin_until,
        };
        loop {
            let is_last_check = deadline.has_passed();
            let current = read_files(&self.destination, &self.destination.inventory()?, cluster)?;
            let has_written = self.initial.get(&cluster) != Some(&current);
            if has_written || is_last_check {
                return Ok(has_written);
            }
            wait::sleep_thread(CHECK_INTERVAL);
        }
    }
}

fn read_files(
    destination: &Destination,
    inventory: &Inventory,
    id: ClusterId,
) -> Result<ClusterFiles, RestoreError> {
    let archive = destination.archive(id);
    let mut headers = Vec::from_iter(archive.latest_header()?);
    if let Some(cluster) = inventory.cluster(id) {
        headers.push(cluster.latest.clone());
        headers.extend(cluster.backups.iter().map(|(header, _)| header.clone()));
    }
    let archive_files = archive.list()?.into_iter().collect();
    Ok(ClusterFiles {
        headers,
        archive_files,
    })
}
