//! `flags.toml` in the data directory: the flags that a node saves for its next start, so that
//! restarting without them does not disconnect applications. A joining node inherits them from its
//! cluster. All other sources of settings override this file.
//!
//! The flags are not stored in `joined.toml`, because earlier releases reject unknown settings.

use crate::config::settings_file::read_config_file;
use crate::config::{Secret, replace_secret_file};
use figment::Figment;
use figment::providers::{Format as _, Toml};
use serde::Deserialize;
use std::fmt::Write as _;
use std::io;
use std::path::{Path, PathBuf};

const FILE: &str = "flags.toml";

/// Flags that persist across restarts. `None` leaves the saved value unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct SavedFlags {
    pub tls: Option<bool>,
    pub redis: Option<bool>,
    /// The advertised address, which determines where the TLS and Redis listeners bind. Saved only
    /// together with `tls` or `redis`, or after a restore.
    pub advertise: Option<String>,
}

impl SavedFlags {
    /// Returns the path of the flags file, if it exists.
    pub(in crate::config) fn find_file(data_dir: &Path) -> Option<PathBuf> {
        Some(data_dir.join(FILE)).filter(|path| path.exists())
    }

    /// Merges these flags into the saved ones. Any change is written durably and atomically.
    pub fn save(self, data_dir: &Path) -> io::Result<()> {
        let previous = Self::read(data_dir)?;
        let has_only_address =
            previous.advertise.is_some() && previous.tls.or(previous.redis).is_none();
        self.write(&previous, has_only_address, data_dir)
    }

    /// Like [`Self::save`], but saves `--advertise` even if no other flag is set.
    pub fn save_all(self, data_dir: &Path) -> io::Result<()> {
        self.write(&Self::read(data_dir)?, true, data_dir)
    }

    fn write(self, previous: &Self, always_save_address: bool, data_dir: &Path) -> io::Result<()> {
        let merged = Self {
            tls: self.tls.or(previous.tls),
            redis: self.redis.or(previous.redis),
            advertise: self.advertise.or_else(|| previous.advertise.clone()),
        };
        let path = data_dir.join(FILE);
        match merged.to_toml(always_save_address) {
            text if text == previous.to_toml(true) => Ok(()),
            Some(text) => replace_secret_file(&path, &Secret::new(text)),
            None => std::fs::remove_file(path),
        }
    }

    pub(in crate::config) fn read(data_dir: &Path) -> io::Result<Self> {
        let Some(path) = Self::find_file(data_dir) else {
            return Ok(Self::default());
        };
        let text = read_config_file(&path).map_err(io::Error::other)?;
        let settings = Figment::from(Toml::string(&text));
        settings.focus("node").extract().map_err(io::Error::other)
    }

    /// Returns `None` if there is nothing to save.
    fn to_toml(&self, always_save_address: bool) -> Option<String> {
        let mut lines = String::new();
        for (key, value) in [("tls", self.tls), ("redis", self.redis)] {
            if value == Some(true) {
                let _ = write!(lines, "\n{key} = true");
            }
        }
        if lines.is_empty() && !(always_save_address && self.advertise.is_some()) {
            return None;
        }
        if let Some(address) = &self.advertise {
            let _ = write!(lines, "\nadvertise = \"{address}\"");
        }
        Some(format!(
            "# The flags that this node keeps. Other settings override these.\n[node]{lines}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use crate::config::{Config, Flags};
    use std::path::Path;

    /// Simulates startup by loading the settings and saving the flags. Returns the Redis and
    /// Sentinel listen addresses.
    fn start(data_dir: &Path, flags: Flags, settings: &[(&str, &str)]) -> String {
        let flags = Flags {
            data_dir: Some(data_dir.to_owned()),
            ..flags
        };
        let environment = settings
            .iter()
            .map(|(key, value)| (format!("CURFEW__{key}").into(), value.into()));
        let config = Config::load_with(&flags, environment).unwrap();
        flags.to_saved().save(data_dir).unwrap();
        let listeners = [config.redis.listen, config.sentinel.listen];
        let listeners: Vec<_> = listeners
            .iter()
            .flatten()
            .map(ToString::to_string)
            .collect();
        listeners.join(" ")
    }

    fn redis_flags(is_enabled: bool, advertise: Option<&str>) -> Flags {
        Flags {
            redis: Some(is_enabled),
            advertise: advertise.map(str::to_owned),
            ..Flags::default()
        }
    }

    #[test]
    fn flags_persist_until_disabled() {
        let dir = tempfile::tempdir().unwrap();
        let start = |flags, settings: &[(&str, &str)]| start(dir.path(), flags, settings);
        let enabled = "127.0.0.1:7416 127.0.0.1:7417";
        assert_eq!(
            start(redis_flags(true, Some("127.0.0.1:7412")), &[]),
            enabled
        );
        assert_eq!(start(Flags::default(), &[]), enabled);
        assert_eq!(start(Flags::default(), &[("NODE__REDIS", "false")]), "");
        assert_eq!(start(Flags::default(), &[]), enabled);
        assert_eq!(start(redis_flags(false, None), &[]), "");
        assert_eq!(start(Flags::default(), &[]), "");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn redis_is_exposed_only_with_advertised_address_and_tls() {
        let proxy = [("REDIS__BEHIND_TLS_PROXY", "true")];
        let loopback = "127.0.0.1:7406 127.0.0.1:7407";
        let exposed = "0.0.0.0:7406 0.0.0.0:7407";
        let explicit_listen = [proxy[0], ("REDIS__LISTEN", "127.0.0.2:6379")];
        for (advertise, settings, listeners) in [
            (None, &[][..], loopback),
            (None, &proxy, loopback),
            (Some("10.0.0.1"), &[], loopback),
            (Some("10.0.0.1"), &proxy, exposed),
            (None, &[("NODE__TLS", "true")], loopback),
            (Some("10.0.0.1"), &[("NODE__TLS", "true")], exposed),
            (
                Some("10.0.0.1"),
                &explicit_listen,
                "127.0.0.2:6379 127.0.0.2:7407",
            ),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let actual = start(dir.path(), redis_flags(true, advertise), settings);
            assert_eq!(actual, listeners, "{advertise:?} {settings:?}");
        }
    }
}
