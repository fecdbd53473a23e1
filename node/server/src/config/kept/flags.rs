//! `flags.toml` in the data directory: the flags that a node saves for its next start, so that
//! restarting without them does not disconnect applications. A joining node inherits them from its
//! cluster. All other sources of settings override this file.
//!
//! The flags are not stored in `joined.toml`, because earlier releases reject unknown settings.

use crate::config::settings_file::text_of;
use crate::config::{Secret, keep_secret_again};
use figment::Figment;
use figment::providers::{Format as _, Toml};
use serde::Deserialize;
use std::fmt::Write as _;
use std::io;
use std::path::{Path, PathBuf};

const FILE: &str = "flags.toml";

/// Flags that persist across restarts. `None` leaves the saved value unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct KeptFlags {
    pub tls: Option<bool>,
    pub redis: Option<bool>,
    /// Determines where the `tls` and `redis` listeners bind. Saved only with one of those flags,
    /// or after a restore.
    pub advertise: Option<String>,
}

impl KeptFlags {
    /// Returns the path of the flags file, if it exists.
    pub(in crate::config) fn file_in(data_dir: &Path) -> Option<PathBuf> {
        Some(data_dir.join(FILE)).filter(|path| path.exists())
    }

    /// Merges these flags into the saved ones. Any change is written durably and atomically.
    ///
    /// # Errors
    /// The file cannot be read or written.
    pub fn keep(self, data_dir: &Path) -> io::Result<()> {
        let before = Self::read(data_dir)?;
        let has_address_alone = before.advertise.is_some() && before.tls.or(before.redis).is_none();
        self.write(&before, has_address_alone, data_dir)
    }

    /// Like [`Self::save`], but saves `--advertise` even if no other flag is set.
    ///
    /// # Errors
    /// The file cannot be read or written.
    pub fn keep_all(self, data_dir: &Path) -> io::Result<()> {
        self.write(&Self::read(data_dir)?, true, data_dir)
    }

    fn write(self, before: &Self, keeps_address: bool, data_dir: &Path) -> io::Result<()> {
        let now = Self {
            tls: self.tls.or(before.tls),
            redis: self.redis.or(before.redis),
            advertise: self.advertise.or_else(|| before.advertise.clone()),
        };
        let path = data_dir.join(FILE);
        match now.to_text(keeps_address) {
            text if text == before.to_text(true) => Ok(()),
            Some(text) => keep_secret_again(&path, &Secret::new(text)),
            None => std::fs::remove_file(path),
        }
    }

    pub(in crate::config) fn read(data_dir: &Path) -> io::Result<Self> {
        let Some(path) = Self::file_in(data_dir) else {
            return Ok(Self::default());
        };
        let text = text_of(&path).map_err(io::Error::other)?;
        let settings = Figment::from(Toml::string(&text));
        settings.focus("node").extract().map_err(io::Error::other)
    }

    /// Returns `None` if there is nothing to save.
    fn to_text(&self, keeps_address: bool) -> Option<String> {
        let mut lines = String::new();
        for (key, value) in [("tls", self.tls), ("redis", self.redis)] {
            if value == Some(true) {
                let _ = write!(lines, "\n{key} = true");
            }
        }
        if lines.is_empty() && !(keeps_address && self.advertise.is_some()) {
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
        flags.kept().keep(data_dir).unwrap();
        let listeners = [config.redis.listen, config.sentinel.listen];
        let listeners: Vec<_> = listeners
            .iter()
            .flatten()
            .map(ToString::to_string)
            .collect();
        listeners.join(" ")
    }

    fn redis(is_on: bool, advertise: Option<&str>) -> Flags {
        Flags {
            redis: Some(is_on),
            advertise: advertise.map(str::to_owned),
            ..Flags::default()
        }
    }

    #[test]
    fn flags_are_kept_until_switched_off() {
        let dir = tempfile::tempdir().unwrap();
        let start = |flags, settings: &[(&str, &str)]| start(dir.path(), flags, settings);
        let on = "127.0.0.1:7416 127.0.0.1:7417";
        assert_eq!(start(redis(true, Some("127.0.0.1:7412")), &[]), on);
        assert_eq!(start(Flags::default(), &[]), on);
        assert_eq!(start(Flags::default(), &[("NODE__REDIS", "false")]), "");
        assert_eq!(start(Flags::default(), &[]), on);
        assert_eq!(start(redis(false, None), &[]), "");
        assert_eq!(start(Flags::default(), &[]), "");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn redis_opens_only_with_address_and_encryption() {
        let proxy = [("REDIS__BEHIND_TLS_PROXY", "true")];
        let (closed, open) = ("127.0.0.1:7406 127.0.0.1:7407", "0.0.0.0:7406 0.0.0.0:7407");
        let own = [proxy[0], ("REDIS__LISTEN", "127.0.0.2:6379")];
        for (advertise, settings, listeners) in [
            (None, &[][..], closed),
            (None, &proxy, closed),
            (Some("10.0.0.1"), &[], closed),
            (Some("10.0.0.1"), &proxy, open),
            (None, &[("NODE__TLS", "true")], closed),
            (Some("10.0.0.1"), &[("NODE__TLS", "true")], open),
            (Some("10.0.0.1"), &own, "127.0.0.2:6379 127.0.0.2:7407"),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let found = start(dir.path(), redis(true, advertise), settings);
            assert_eq!(found, listeners, "{advertise:?} {settings:?}");
        }
    }
}
