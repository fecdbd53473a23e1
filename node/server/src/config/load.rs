//! Loads the settings in four layers: defaults, file, environment, flags.

use super::error::{ConfigError, SettingProblem};
use super::persistence::cluster_metadata;
use super::settings_file::{file_error, read_config_file};
use super::{Config, MemberAddresses, NodeSettings, SavedFlags, unknown_settings, validation};
use figment::error::Kind;
use figment::providers::Format as _;
use figment::providers::{Serialized, Toml};
use figment::value::{Dict, Map, Value};
use figment::{Figment, Metadata, Profile, Provider};
use std::ffi::OsString;
use std::path::{Path, PathBuf};

/// Only environment variables with this prefix are settings.
const ENV_PREFIX: &str = "CURFEW__";
const SEPARATOR: &str = "__";
/// The environment variable equivalent of `--config`.
pub(super) const CONFIG_VARIABLE: &str = "CURFEW_CONFIG";

const ENV_SOURCE: &str = "environment variable";
const FLAG_SOURCE: &str = "flag --";
const DEFAULT_SOURCE: &str = "default";

/// The settings from command-line flags.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Flags {
    /// `--config`: the configuration file. Defaults to `CURFEW_CONFIG`.
    pub config: Option<PathBuf>,
    /// `--data-dir`: overrides `node.data_dir`.
    pub data_dir: Option<PathBuf>,
    /// `--advertise`: overrides `node.advertise`.
    pub advertise: Option<String>,
    /// `--members`: overrides `cluster.join`.
    pub members: Vec<String>,
    /// `--tls`: overrides `node.tls`.
    pub tls: Option<bool>,
    /// `--redis`: overrides `node.redis`.
    pub redis: Option<bool>,
    /// Ignores the members that the node saved when it joined. A command that contacts no peer may
    /// lack the node's environment, and would then find them incompatible with its address.
    pub ignores_saved_members: bool,
}

impl Flags {
    /// Returns the flags that persist across restarts.
    pub fn to_saved(&self) -> SavedFlags {
        SavedFlags {
            tls: self.tls,
            redis: self.redis,
            advertise: self.advertise.clone(),
        }
    }
}

impl Config {
    /// Loads and validates the settings from flags, environment variables, and files.
    pub fn load(flags: &Flags) -> Result<Self, ConfigError> {
        Self::load_with(flags, std::env::vars_os())
    }

    /// Like [`Config::load`], with the given environment.
    pub fn load_with(
        flags: &Flags,
        environment: impl Iterator<Item = (OsString, OsString)>,
    ) -> Result<Self, ConfigError> {
        let layers = build_layers(flags, &environment.collect::<Vec<_>>())?;
        let mut problems = unknown_settings::find_problems(&layers, &|key| {
            describe_source(layers.find_metadata(key))
        });
        let mut config: Self = match layers.extract() {
            Ok(config) if problems.is_empty() => config,
            Ok(_) => return Err(ConfigError { problems }),
            Err(error) => {
                let unknown_count = problems.len();
                // Extraction stops at the first unknown setting, which `problems` already contains.
                let other_errors = error.into_iter().filter(|error| {
                    unknown_count == 0 || !matches!(error.kind, Kind::UnknownField(..))
                });
                problems.extend(other_errors.map(to_problem));
                return Err(ConfigError { problems });
            }
        };
        config.expose_default_listeners(&layers);
        config.apply_redis_defaults();
        config.policy.mark_explicit(|name| {
            describe_source(layers.find_metadata(format!("policy.{name}"))) != DEFAULT_SOURCE
        });
        let problems =
            validation::validate(&config, &|key| describe_source(layers.find_metadata(key)));
        if problems.is_empty() {
            Ok(config)
        } else {
            Err(ConfigError { problems })
        }
    }

    /// Calls [`Self::expose_listeners`] for the listeners that `layers` leaves at their defaults.
    pub(super) fn expose_default_listeners(&mut self, layers: &Figment) {
        self.expose_listeners(|key| describe_source(layers.find_metadata(key)) == DEFAULT_SOURCE);
    }
}

/// Returns the path from `--config` or `CURFEW_CONFIG`.
pub(super) fn config_file(flags: &Flags, environment: &[(OsString, OsString)]) -> Option<PathBuf> {
    let from_env = || {
        environment
            .iter()
            .find(|(name, _)| name == CONFIG_VARIABLE)
            .map(|(_, path)| PathBuf::from(path))
    };
    flags.config.clone().or_else(from_env)
}

/// Combines all sources, from highest precedence to lowest: flags, environment, file, data
/// directory, and defaults.
pub(super) fn build_layers(
    flags: &Flags,
    environment: &[(OsString, OsString)],
) -> Result<Figment, ConfigError> {
    let mut layers = Figment::new();
    if let Some(path) = config_file(flags, environment) {
        if path.as_os_str().is_empty() {
            return Err(ConfigError::for_setting(
                "",
                "the configuration file",
                format!(
                    "has an empty path: set --config or {CONFIG_VARIABLE} to the file's path, or remove the option"
                ),
            ));
        }
        layers = layers.merge(read_file_layer(&path)?);
    }
    for setting in collect_overrides(flags, environment)? {
        layers = layers.merge(setting);
    }
    let data_dir = layers
        .extract_inner("node.data_dir")
        .unwrap_or_else(|_| NodeSettings::default().data_dir);
    if flags.ignores_saved_members {
        layers = layers.join(Serialized::default("cluster.join", Vec::<String>::new()));
    }
    layers = with_join_settings(layers, &data_dir)?;
    if let Some(path) = SavedFlags::find_file(&data_dir) {
        let toml = Toml::string(&read_config_file(&path)?);
        layers = layers.join(FileLayer { path, toml });
    }
    Ok(layers.join(Serialized::defaults(Config::default())))
}

/// Returns the environment overrides followed by the flag overrides.
pub(super) fn collect_overrides(
    flags: &Flags,
    environment: &[(OsString, OsString)],
) -> Result<Vec<SettingOverride>, ConfigError> {
    let mut overrides = env_overrides(environment.iter().cloned())?;
    overrides.extend(
        flags
            .data_dir
            .as_deref()
            .map(SettingOverride::data_dir)
            .transpose()?,
    );
    let advertise = flags.advertise.as_deref();
    overrides.extend(
        advertise.map(|address| SettingOverride::flag("advertise", "node.advertise", address)),
    );
    if !flags.members.is_empty() {
        overrides.push(SettingOverride::flag(
            "members",
            "cluster.join",
            flags.members.clone(),
        ));
    }
    for (name, value) in [("tls", flags.tls), ("redis", flags.redis)] {
        overrides
            .extend(value.map(|is_enabled| {
                SettingOverride::flag(name, &format!("node.{name}"), is_enabled)
            }));
    }
    Ok(overrides)
}

pub(super) fn to_config_error(error: figment::Error) -> ConfigError {
    ConfigError {
        problems: error.into_iter().map(to_problem).collect(),
    }
}

/// Adds the settings that the node wrote to the data directory when it joined a cluster.
fn with_join_settings(layers: Figment, data_dir: &Path) -> Result<Figment, ConfigError> {
    let Some((path, toml)) = cluster_metadata::read_join_layer(data_dir)? else {
        return Ok(layers);
    };
    let source = path.display().to_string();
    let join_layer = Figment::from(FileLayer { path, toml });
    let id = join_layer.find_value("node.id").map_err(|error| {
        ConfigError::for_setting("node.id", format!("file {source}"), error.to_string())
    })?;
    let make_override = |key: &str, value| SettingOverride {
        source: format!("file {source}"),
        key: key.to_owned(),
        value,
    };
    Ok(replace_peer_list(layers, &make_override)
        .merge(make_override("node.id", id))
        .join(join_layer))
}

/// Replaces `cluster.peers` for a node that has joined, because the cluster may have assigned it a
/// different ID from the listed one. The node's entry becomes `peer.advertise` and `api.advertise`,
/// and the other entries become `cluster.join`.
fn replace_peer_list(
    mut layers: Figment,
    make_override: &impl Fn(&str, Value) -> SettingOverride,
) -> Figment {
    let Ok(peers) = layers.extract_inner::<Vec<MemberAddresses>>("cluster.peers") else {
        return layers;
    };
    let id = layers
        .extract_inner("node.id")
        .unwrap_or_else(|_| NodeSettings::default().id);
    let (local, others): (Vec<_>, Vec<_>) = peers.into_iter().partition(|member| member.id == id);
    if !others.is_empty() {
        let others: Vec<_> = others
            .into_iter()
            .map(|member| member.peer.to_string())
            .collect();
        layers = layers.join(make_override("cluster.join", others.into()));
    }
    if let Some(MemberAddresses { peer, api, .. }) = local.into_iter().next() {
        for (key, address) in [("peer.advertise", peer), ("api.advertise", api)] {
            layers = layers.join(make_override(key, address.to_string().into()));
        }
    }
    layers.merge(make_override("cluster.peers", Vec::<String>::new().into()))
}

fn read_file_layer(path: &Path) -> Result<FileLayer, ConfigError> {
    let text = read_config_file(path)?;
    if text.trim().is_empty() {
        let remedy = "check the mount or the template that should populate it. To start with the defaults, omit --config, or add a comment to the file";
        return Err(file_error(
            path,
            format!("is empty, and a node would form a new cluster: {remedy}"),
        ));
    }
    Ok(FileLayer {
        path: path.to_owned(),
        toml: Toml::string(&text),
    })
}

struct FileLayer {
    path: PathBuf,
    toml: figment::providers::Data<Toml>,
}

impl Provider for FileLayer {
    fn metadata(&self) -> Metadata {
        Metadata::from("configuration file", self.path.as_path())
    }

    fn data(&self) -> figment::Result<Map<Profile, Dict>> {
        self.toml.data()
    }
}

/// Parses the `CURFEW__*` environment variables.
pub(super) fn env_overrides(
    environment: impl Iterator<Item = (OsString, OsString)>,
) -> Result<Vec<SettingOverride>, ConfigError> {
    let mut overrides = Vec::new();
    for (name, value) in environment {
        let Some(key) = name.to_str().and_then(|name| name.strip_prefix(ENV_PREFIX)) else {
            continue;
        };
        let source = format!("{ENV_SOURCE} {ENV_PREFIX}{key}");
        let key = key.to_ascii_lowercase().replace(SEPARATOR, ".");
        if key.split('.').any(str::is_empty) {
            return Err(ConfigError::for_setting(
                "",
                source,
                "is not a setting: the name must have the form CURFEW__SECTION__KEY",
            ));
        }
        let value = value
            .into_string()
            .map_err(|_| ConfigError::for_setting(&key, source.clone(), "is not UTF-8"))?;
        let value = value
            .parse::<Value>()
            .unwrap_or_else(|never| match never {});
        overrides.push(SettingOverride { source, key, value });
    }
    Ok(overrides)
}

/// A single setting and its source.
pub(super) struct SettingOverride {
    source: String,
    pub(super) key: String,
    pub(super) value: Value,
}

impl SettingOverride {
    fn data_dir(path: &Path) -> Result<Self, ConfigError> {
        let text = path.to_str().ok_or_else(|| {
            ConfigError::for_setting(
                "node.data_dir",
                format!("{FLAG_SOURCE}data-dir"),
                "is not UTF-8",
            )
        })?;
        Ok(Self::flag("data-dir", "node.data_dir", text))
    }

    fn flag(name: &str, key: &str, value: impl Into<Value>) -> Self {
        Self {
            source: format!("{FLAG_SOURCE}{name}"),
            key: key.to_owned(),
            value: value.into(),
        }
    }
}

impl Provider for SettingOverride {
    fn metadata(&self) -> Metadata {
        Metadata::named(self.source.clone())
    }

    fn data(&self) -> figment::Result<Map<Profile, Dict>> {
        let nested = figment::util::nest(&self.key, self.value.clone())
            .into_dict()
            .unwrap_or_default();
        Ok(Profile::Default.collect(nested))
    }
}

/// Describes where a value came from. Every layer except the defaults has a distinct name.
fn describe_source(metadata: Option<&Metadata>) -> String {
    let Some(metadata) = metadata else {
        return DEFAULT_SOURCE.to_owned();
    };
    match metadata
        .source
        .as_ref()
        .and_then(figment::Source::file_path)
    {
        Some(path) => format!("file {}", path.display()),
        None if metadata.name.starts_with(ENV_SOURCE)
            || metadata.name.starts_with(FLAG_SOURCE)
            || metadata.name.starts_with("file ") =>
        {
            metadata.name.to_string()
        }
        None => DEFAULT_SOURCE.to_owned(),
    }
}

fn to_problem(error: figment::Error) -> SettingProblem {
    let message = match &error.kind {
        Kind::UnknownField(name, allowed) => unknown_settings::describe(name, allowed),
        Kind::UnknownVariant(name, allowed) => {
            format!("{name:?} is not one of {}", allowed.join(", "))
        }
        Kind::InvalidType(actual, expected) => {
            format!("{actual} is not {}", describe_type(expected))
        }
        kind => kind.to_string().trim_end().to_owned(),
    };
    SettingProblem {
        key: error.path.join("."),
        source: error
            .origins()
            .first()
            .map(|origin| describe_source(Some(&origin.metadata)))
            .unwrap_or_default(),
        message,
    }
}

/// Converts a Rust type name to a user-friendly description.
fn describe_type(expected: &str) -> &str {
    match expected {
        "u64" => "a whole number",
        "bool" | "a boolean" => "true or false",
        "a sequence" => "a list",
        name if name.starts_with("struct ") => "a section",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{ListenAddress, LogFormat, NodeAddress};
    use curfew_service::configuration::{Exchange, LimitName};
    use proptest::prelude::*;

    fn load(
        file: &str,
        environment: &[(&str, &str)],
        data_dir: Option<&str>,
    ) -> Result<Config, String> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("curfew.toml");
        std::fs::write(&path, format!("# a configuration\n{file}")).unwrap();
        let flags = Flags {
            config: Some(path),
            data_dir: data_dir.map(PathBuf::from),
            ..Flags::default()
        };
        let environment = environment
            .iter()
            .map(|(name, value)| (OsString::from(name), OsString::from(value)));
        Config::load_with(&flags, environment)
            .map_err(|error| error.to_string().replace(dir.path().to_str().unwrap(), ""))
    }

    #[test]
    fn every_setting_has_a_default() {
        let config = Config::load_with(&Flags::default(), std::iter::empty()).unwrap();
        assert_eq!(config, Config::default());
        assert!(config.cluster.is_standalone());
        assert_eq!(
            (
                config.api_address().as_str(),
                config.peer_address().as_str()
            ),
            ("127.0.0.1:7400", "127.0.0.1:7402")
        );
        assert_eq!(
            config.policy.policy(),
            curfew_model::domain::Policy::default()
        );
    }

    #[test]
    fn precedence_is_flags_then_environment_then_file() {
        let file = "[node]\ndata_dir = 'from-file'\nid = 2\n[api]\nlisten = '127.0.0.1:9000'";
        let environment = [
            ("CURFEW__NODE__DATA_DIR", "from-env"),
            ("CURFEW__API__LISTEN", "[::1]:9001"),
            ("CURFEW_ROOT_KEY", "not a setting"),
        ];
        let config = load(file, &environment, Some("from-flag")).unwrap();
        assert_eq!(config.node.data_dir, PathBuf::from("from-flag"));
        assert_eq!(
            config.api.listen,
            ListenAddress("[::1]:9001".parse().unwrap())
        );
        assert_eq!(config.node.id, 2);
        assert_eq!(
            load(file, &environment, None).unwrap().node.data_dir,
            PathBuf::from("from-env")
        );
        assert_eq!(
            load(file, &[], None).unwrap().node.data_dir,
            PathBuf::from("from-file")
        );
    }

    #[test]
    fn environment_supports_all_value_types() {
        let config = load(
            "",
            &[
                (
                    "CURFEW__CLUSTER__PEERS",
                    r#"[{id=1,peer="127.0.0.1:7412",api="127.0.0.1:7410"},{id=2,peer="127.0.0.1:7422",api="127.0.0.1:7420"}]"#,
                ),
                ("CURFEW__CLUSTER__ISSUER", "https://id.example.org/curfew"),
                ("CURFEW__POLICY__REFRESH_BY_EXPIRED_JWT", "{within_seconds=60}"),
                ("CURFEW__POLICY__PRESET", "aal3"),
                ("CURFEW__POLICY__SESSIONS_PER_USER_MAX", "5"),
                ("CURFEW__POLICY__SESSIONS_PER_USER_MODE", "refuse"),
                ("CURFEW__ADMIN__METRICS_PUBLIC", "true"),
                ("CURFEW__LOG__FORMAT", "json"),
                ("CURFEW__LOG__LEVEL", "info,curfew_consensus::raft=debug"),
            ],
            None,
        )
        .unwrap();
        assert_eq!(
            config.peer_address(),
            "127.0.0.1:7412".parse::<NodeAddress>().unwrap()
        );
        assert_eq!(config.initial_issuer(), "https://id.example.org/curfew");
        assert_eq!(
            config.policy.0.refresh_by_expired_jwt,
            Some(Exchange::Within { within_seconds: 60 })
        );
        assert_eq!(
            config.policy.0.sessions_per_user_mode,
            Some(LimitName::Reject)
        );
        assert!(config.admin.metrics_public);
        assert_eq!(config.log.format, LogFormat::Json);
        let policy = config.policy.policy();
        assert_eq!(
            (policy.session_ttl_ms, policy.idle_timeout_ms),
            (12 * 3_600_000, Some(900_000))
        );
    }

    #[test]
    fn error_includes_key_source_and_allowed_values() {
        for (file, environment, needles) in [
            (
                "[api]\nlistn = 'x'",
                &[][..],
                &[
                    "api",
                    "/curfew.toml",
                    "unknown setting `listn`. Did you mean listen",
                    "advertise, behind_tls_proxy",
                ][..],
            ),
            (
                "[nod]\nid = 1",
                &[],
                &[
                    "unknown setting `nod`",
                    "Did you mean node",
                    "actors, admin, api",
                ],
            ),
            (
                "[node]\nid = 'one'",
                &[],
                &["node.id (file /curfew.toml)", "\"one\"", "a whole number"],
            ),
            (
                "[api]\nlisten = 'localhost'",
                &[],
                &["api.listen (file /curfew.toml)", "127.0.0.1:7400"],
            ),
            (
                "[admin]\nmetrics_public = 'yes'",
                &[],
                &["admin.metrics_public (file /curfew.toml)", "true or false"],
            ),
            (
                "[cluster]\npeers = 1",
                &[],
                &["cluster.peers (file /curfew.toml)", "is not a list"],
            ),
            (
                "[log]\nformat = 'xml'",
                &[],
                &["log.format", "xml", "human", "json"],
            ),
            ("not toml", &[], &["/curfew.toml"]),
            (
                "",
                &[("CURFEW__API__PORT", "1")],
                &[
                    "environment variable CURFEW__API__PORT",
                    "unknown setting `port`",
                ],
            ),
            (
                "",
                &[("CURFEW__API", "1")],
                &["api (environment variable CURFEW__API)", "is not a section"],
            ),
            (
                "",
                &[("CURFEW__API__", "1")],
                &["environment variable CURFEW__API__", "CURFEW__SECTION__KEY"],
            ),
            (
                "",
                &[("CURFEW__POLICY__JWT_TTL_SECONDS", "5")],
                &[
                    "policy.jwt_ttl_seconds (environment variable CURFEW__POLICY__JWT_TTL_SECONDS)",
                    "10 to 3600",
                ],
            ),
            (
                "[policy]\nrefresh_by_expired_jwt = 'maybe'",
                &[],
                &["policy.refresh_by_expired_jwt", "maybe", "within"],
            ),
            (
                "[policy]\nrefresh_by_expired_jwt = { hours = 1 }",
                &[],
                &["policy.refresh_by_expired_jwt", "hours", "within_seconds"],
            ),
            (
                "[[cluster.peers]]\nid = 1\npeer = '127.0.0.1:7412'",
                &[],
                &["cluster.peers", "api"],
            ),
        ] {
            let message = load(file, environment, None).unwrap_err();
            for needle in needles {
                assert!(
                    message.contains(needle),
                    "{file:?} {environment:?}: {message:?} lacks {needle:?}"
                );
            }
        }
    }

    #[test]
    fn missing_file_is_rejected() {
        let flags = Flags {
            config: Some(PathBuf::from("/nowhere/curfew.toml")),
            ..Flags::default()
        };
        let message = Config::load_with(&flags, std::iter::empty())
            .unwrap_err()
            .to_string();
        assert!(
            message.contains("/nowhere/curfew.toml") && message.contains("cannot be read"),
            "{message}"
        );
    }
    fn load_bytes(bytes: &[u8]) -> Result<Config, String> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("curfew.toml");
        std::fs::write(&path, bytes).unwrap();
        Config::load_with(
            &Flags {
                config: Some(path),
                ..Flags::default()
            },
            std::iter::empty(),
        )
        .map_err(|error| error.to_string())
    }

    #[test]
    fn empty_file_is_rejected() {
        for empty in [&b""[..], b"\n \r\n", b"\xef\xbb\xbf", b"\xff\xfe"] {
            let message = load_bytes(empty).unwrap_err();
            assert!(
                message.contains("/curfew.toml")
                    && message.contains("is empty")
                    && message.contains("--config"),
                "{message}"
            );
        }
        assert_eq!(load_bytes(b"# all defaults\n"), Ok(Config::default()));
    }

    #[test]
    fn reads_utf8_and_utf16_files() {
        let text = "# Gr\u{fc}\u{df}e\r\n[node]\r\nid = 7\r\n";
        let utf16: Vec<u8> = format!("\u{feff}{text}")
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        for bytes in [
            text.as_bytes(),
            format!("\u{feff}{text}").as_bytes(),
            &utf16,
        ] {
            assert_eq!(load_bytes(bytes).unwrap().node.id, 7);
        }
        let message = load_bytes(b"[node]\nid = 7 # f\xfcr\n").unwrap_err();
        assert!(
            message.contains("line 2") && message.contains("Windows-1252"),
            "{message}"
        );
    }

    #[test]
    fn all_unknown_settings_are_reported_together() {
        let message = load(
            "listen = '127.0.0.1:1'\n[node]\ndata-dir = 'x'\nid = 'one'\n[api]\nlistn = 'x'\ndata_dir = 'x'\n[polcy]\npreset = 'aal2'",
            &[("CURFEW__LOG__LEVLE", "info")],
            None,
        )
        .unwrap_err();
        for needle in [
            "unknown setting `listen`. Did you mean admin.listen or api.listen or peer.listen",
            "unknown setting `data-dir`. Did you mean data_dir",
            "unknown setting `listn`. Did you mean listen",
            "unknown setting `data_dir`. Did you mean node.data_dir",
            "unknown setting `polcy`. Did you mean policy",
            "(environment variable CURFEW__LOG__LEVLE): unknown setting `levle`. Did you mean level",
        ] {
            assert!(message.contains(needle), "{message} lacks {needle:?}");
        }
        assert!(
            message.contains("/curfew.toml") && message.lines().count() >= 7,
            "{message}"
        );
    }
    proptest! {
        #[test]
        fn arbitrary_file_does_not_panic(bytes: Vec<u8>, text in "[\\[\\]a-z_.='\"{}0-9#\\n -]{0,60}") {
            let _ = (load_bytes(&bytes), load_bytes(text.as_bytes()));
        }

        #[test]
        fn string_values_are_read_unchanged(name in "[A-Za-z0-9/_. \u{e4}\u{1f600}-]{1,40}") {
            prop_assert_eq!(load_bytes(format!("[node]\ndata_dir = \"{name}\"").as_bytes()).unwrap().node.data_dir, PathBuf::from(name));
        }
    }
}
