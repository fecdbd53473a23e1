//! Collects a node's explicit settings into one file, preserving the comments of the original file.

use super::SavedFlags;
use super::error::ConfigError;
use super::load::{Flags, collect_overrides, config_file};
use super::settings_file::{file_error, read_config_file};
use serde::Serialize;
use std::ffi::OsString;
use std::fmt;
use std::path::Path;
use toml_edit::ser::ValueSerializer;
use toml_edit::{DocumentMut, Item, TableLike};

/// An editable configuration file. Keys have the form `section.name`.
#[derive(Clone, Debug, Default)]
pub struct SettingsDocument(DocumentMut);

impl SettingsDocument {
    /// Merges a node's configuration file, environment, and flags. Relative paths in the file are
    /// resolved against `directory`.
    pub fn from_sources(
        flags: &Flags,
        environment: &[(OsString, OsString)],
        directory: &Path,
    ) -> Result<Self, ConfigError> {
        let mut document = Self::default();
        if let Some(file) = config_file(flags, environment) {
            let path = directory.join(file);
            let parsed = read_config_file(&path)?.parse::<DocumentMut>();
            document.0 = parsed.map_err(|error| file_error(&path, error.to_string()))?;
        }
        for setting in collect_overrides(flags, environment)? {
            document.set(&setting.key, &setting.value)?;
        }
        Ok(document)
    }

    /// Adds the flags saved in the data directory, so that they survive its loss.
    pub fn add_saved_flags(&mut self, data_dir: &Path) -> Result<(), ConfigError> {
        let saved_flags =
            SavedFlags::read(data_dir).map_err(|error| file_error(data_dir, error.to_string()))?;
        self.set_default("node.tls", saved_flags.tls)?;
        self.set_default("node.redis", saved_flags.redis)?;
        self.set_default("node.advertise", saved_flags.advertise)
    }

    fn set_default(&mut self, key: &str, value: Option<impl Serialize>) -> Result<(), ConfigError> {
        let value = value.filter(|_| self.item(key).is_none());
        value.map_or(Ok(()), |value| self.set(key, &value))
    }

    fn item(&self, key: &str) -> Option<&Item> {
        key.split('.')
            .try_fold(self.0.as_item(), |item, name| item.get(name))
    }

    /// Returns the value of `key` if it is a string.
    pub fn get_str(&self, key: &str) -> Option<&str> {
        self.item(key)?.as_str()
    }

    /// Sets the value of a key.
    pub fn set(&mut self, key: &str, value: &(impl Serialize + ?Sized)) -> Result<(), ConfigError> {
        let setting_error =
            |reason: String| ConfigError::for_setting(key, "the settings of the node", reason);
        let value = value.serialize(ValueSerializer::new());
        let value = value.map_err(|error| setting_error(error.to_string()))?;
        if value.as_str().is_some() && value.as_str() == self.get_str(key) {
            return Ok(());
        }
        let (sections, name) = key.rsplit_once('.').unwrap_or_default();
        let mut table: &mut dyn TableLike = self.0.as_table_mut();
        for section in sections.split('.') {
            let inner = table
                .entry(section)
                .or_insert(toml_edit::table())
                .as_table_like_mut();
            table = inner.ok_or_else(|| setting_error(format!("{section} is not a section")))?;
        }
        *table.entry(name).or_insert(Item::None) = Item::Value(value);
        Ok(())
    }
}

impl fmt::Display for SettingsDocument {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    #[test]
    fn merged_file_yields_same_settings() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("curfew.toml");
        let original =
            "\u{feff}api = { workers = 3 }\r\n[node]\r\n# Ours.\r\nid = 7\r\ntls = false\r\n";
        std::fs::write(&file, original).unwrap();
        let environment = [
            ("CURFEW__NODE__ID", "2"),
            ("CURFEW__API__BODY_MAX_BYTES", "70000"),
            (
                "CURFEW__CLUSTER__PEERS",
                r#"[{id=2,peer="10.0.0.2:7402",api="10.0.0.2:7400"}]"#,
            ),
            ("CURFEW__BACKUP__DIRECTORY", r"/mnt/a b\'c"),
        ]
        .map(|(name, value)| (name.into(), value.into()));
        let flags = Flags {
            config: Some(file.clone()),
            tls: Some(true),
            ..Flags::default()
        };
        let before = Config::load_with(&flags, environment.iter().cloned()).unwrap();

        let text = SettingsDocument::from_sources(&flags, &environment, dir.path())
            .unwrap()
            .to_string();
        std::fs::write(&file, &text).unwrap();
        let file_only = Flags {
            config: Some(file),
            ..Flags::default()
        };
        assert_eq!(
            Config::load_with(&file_only, std::iter::empty()).unwrap(),
            before,
            "{text}"
        );
        assert!(text.contains("# Ours."), "{text}");
    }
}
