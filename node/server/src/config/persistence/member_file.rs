//! A file next to the data directory of a node in a multi-node cluster. If the file exists and the
//! data directory is empty, the volume is not mounted or the data is lost. Without this file, such
//! a node would form a new cluster, report that it is ready, and receive requests for sessions that
//! it does not know.

use crate::config::error::ConfigError;
use crate::config::{Config, text_file};
use curfew_model::domain::{ClusterId, NodeId};
use curfew_store::belongs_to_cluster;
use std::fs::{File, remove_file};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

/// The `.member` file next to a data directory.
#[derive(Clone, Debug)]
pub struct MemberFile(PathBuf);

impl MemberFile {
    /// Returns `None` if the data directory is the file system root.
    pub fn for_data_dir(data_dir: &Path) -> Option<Self> {
        let data_dir = std::path::absolute(data_dir).ok()?;
        let mut name = data_dir.file_name()?.to_owned();
        name.push(".member");
        Some(Self(data_dir.with_file_name(name)))
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Records this machine's membership in a multi-node cluster, or clears it if `member` is
    /// `None`. Writes only on change.
    pub fn update(&self, member: Option<(NodeId, ClusterId)>) -> io::Result<()> {
        let text = member.map(|(node_id, cluster)| {
            format!("this machine runs node {node_id} of cluster {cluster}\n\nWhile this file exists, the node forms no new cluster if its data is missing.\n")
        });
        match text {
            Some(text) if self.read().as_ref() != Some(&text) => {
                let mut file = File::create(&self.0)?;
                file.write_all(text.as_bytes())?;
                file.sync_all()
            }
            // The Debian service cannot delete the file, so fall back to emptying it.
            None if self.read().is_some_and(|text| !text.is_empty()) => {
                remove_file(&self.0).or_else(|_| File::create(&self.0).map(|_| ()))
            }
            _ => Ok(()),
        }
    }

    fn read(&self) -> Option<String> {
        text_file::decode(&std::fs::read(&self.0).ok()?).ok()
    }
}

impl Config {
    /// Prevents a member whose data is missing from forming a new cluster.
    pub fn check_for_data_loss(&self) -> Result<(), ConfigError> {
        let data_dir = &self.node.data_dir;
        if !self.cluster.is_standalone() || belongs_to_cluster(data_dir) {
            return Ok(());
        }
        let Some(file) = MemberFile::for_data_dir(data_dir) else {
            return Ok(());
        };
        let text = file.read().unwrap_or_default();
        let Some(member) = text.lines().next() else {
            return Ok(());
        };
        let source = format!("data directory {}", data_dir.display());
        let file = file.0.display();
        let remedy = format!(
            "if its volume is not mounted, mount it. If the data is lost, run `curfew join` with a new invitation. To form a new cluster, delete {file}"
        );
        Err(ConfigError::for_setting(
            "node.data_dir",
            source,
            format!("has no data, but {member}: {remedy}"),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_with_empty_data_dir_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config::default();
        config.node.data_dir = dir.path().join("data");
        let file = MemberFile::for_data_dir(&config.node.data_dir).unwrap();
        config.check_for_data_loss().unwrap();
        file.update(Some((3, ClusterId(7)))).unwrap();
        let message = config.check_for_data_loss().unwrap_err().to_string();
        assert!(
            message.contains("runs node 3 of cluster 00000007")
                && message.contains("delete ")
                && message.ends_with("data.member"),
            "{message}"
        );
        std::fs::create_dir(&config.node.data_dir).unwrap();
        assert!(
            config.check_for_data_loss().is_err(),
            "the mount point of a missing volume is an empty directory"
        );
        config.cluster.join = vec!["10.0.0.1:7402".parse().unwrap()];
        config.check_for_data_loss().unwrap();
        config.cluster.join.clear();
        file.update(None).unwrap();
        config.check_for_data_loss().unwrap();
        assert_eq!(
            std::fs::read_dir(dir.path()).unwrap().count(),
            1,
            "the file is gone"
        );
        std::fs::write(&file.0, "").unwrap();
        config.check_for_data_loss().unwrap();
    }
}
