//! Finds the cluster secret and the root API key.

mod cluster_secret;
pub(crate) mod secret_file;
pub(crate) mod secret_value;
pub(crate) mod secret_writer;

use super::error::{ConfigError, SettingProblem};
use super::limits::ROOT_KEY_MAX_CHARS;
use super::text_file::{clean_value, decode};
use super::{Config, ROOT_KEY_MIN_CHARS};
use cluster_secret::ClusterSecrets;
use curfew_crypto::tokens::API_KEY_PREFIX;
use secret_file::{SecretFileError, SecretLocation, read_secret_file};
use secret_value::Secret;
use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt as _;
use std::path::Path;

/// Stores a generated cluster secret in the data directory.
pub const CLUSTER_SECRET_FILE: &str = "cluster.secret";
/// Stores a generated root API key in the data directory.
pub const ROOT_KEY_FILE: &str = "root.key";

/// Contains the cluster secrets, separated by spaces or commas.
pub const CLUSTER_SECRET_VARIABLE: &str = "CURFEW_CLUSTER_SECRET";
const ROOT_KEY_VARIABLE: &str = "CURFEW_ROOT_KEY";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeSecrets {
    /// The first secret encrypts, and any of them can decrypt. Empty on a new standalone node,
    /// which generates [`CLUSTER_SECRET_FILE`].
    pub cluster: Vec<Secret>,
    /// If `None`, the node that forms the cluster generates [`ROOT_KEY_FILE`].
    pub root_key: Option<Secret>,
    /// Warnings for the operator about the cluster secrets.
    pub warnings: Vec<SettingProblem>,
    /// Set if the root API key includes quotes or a `NAME=` prefix. Such a key is ambiguous and
    /// must not be used for a new cluster.
    pub root_key_problem: Option<SettingProblem>,
}

impl Config {
    /// Reads each secret from the first source that has it: the environment, the configured file,
    /// or the data directory. Writes nothing.
    ///
    /// # Errors
    /// A file is readable by other users; a secret is missing, too short, or too long; or a
    /// multi-node cluster has no secret.
    pub fn secrets(&self) -> Result<NodeSecrets, ConfigError> {
        self.secrets_with(&|name| std::env::var_os(name))
    }

    fn secrets_with(
        &self,
        environment: &dyn Fn(&str) -> Option<OsString>,
    ) -> Result<NodeSecrets, ConfigError> {
        let cluster = self.cluster_secrets(environment);
        let root_key = self.root_key(environment);
        match (cluster, root_key) {
            (Ok((cluster, warning)), Ok((root_key, root_key_problem))) => Ok(NodeSecrets {
                cluster,
                root_key,
                warnings: warning.into_iter().collect(),
                root_key_problem,
            }),
            (Err(first), Err(second)) => Err(ConfigError {
                problems: vec![first, second],
            }),
            (Err(problem), _) | (_, Err(problem)) => Err(ConfigError {
                problems: vec![problem],
            }),
        }
    }

    fn cluster_secrets(
        &self,
        environment: &dyn Fn(&str) -> Option<OsString>,
    ) -> Result<(Vec<Secret>, Option<SettingProblem>), SettingProblem> {
        let key = "cluster.secret_file";
        let Some(raw) = self.find_secret(
            key,
            environment,
            CLUSTER_SECRET_VARIABLE,
            self.cluster.secret_file.as_deref(),
            CLUSTER_SECRET_FILE,
        )?
        else {
            if self.cluster.is_standalone() {
                return Ok((Vec::new(), None));
            }
            let message = format!(
                "a multi-node cluster needs a cluster secret that is the same on all nodes: set \
                 this to the path of the secret file, or set {CLUSTER_SECRET_VARIABLE}. For an \
                 existing cluster, copy the secret from a member. For a new cluster, run `curfew \
                 secret new --out FILE`"
            );
            return Err(SettingProblem {
                key: key.to_owned(),
                source: "default".to_owned(),
                message,
            });
        };
        match cluster_secret::parse(&raw.bytes) {
            Ok(ClusterSecrets { secrets, warning }) => {
                Ok((secrets, warning.map(|message| raw.problem(key, message))))
            }
            Err(message) => Err(raw.problem(key, message)),
        }
    }

    fn root_key(
        &self,
        environment: &dyn Fn(&str) -> Option<OsString>,
    ) -> Result<(Option<Secret>, Option<SettingProblem>), SettingProblem> {
        let key = "cluster.root_key_file";
        let Some(raw) = self.find_secret(
            key,
            environment,
            ROOT_KEY_VARIABLE,
            self.cluster.root_key_file.as_deref(),
            ROOT_KEY_FILE,
        )?
        else {
            return Ok((None, None));
        };
        let text = decode(&raw.bytes).map_err(|error| raw.problem(key, error.to_string()))?;
        let parsed = parse_api_key(&text);
        if !(ROOT_KEY_MIN_CHARS..=ROOT_KEY_MAX_CHARS).contains(&parsed.key.len())
            || !is_visible_ascii(&parsed.key)
        {
            return Err(raw.problem(key, format!("must contain one API key of {ROOT_KEY_MIN_CHARS} to {ROOT_KEY_MAX_CHARS} visible ASCII characters")));
        }
        let problem = parsed.extra_text.map(|extra_text| {
            raw.problem(
                key,
                format!(
                    "has {extra_text} around the root API key. The node treats that as part of the key and will not form a new cluster with it: save only the key"
                ),
            )
        });
        Ok((Some(Secret::new(parsed.key)), problem))
    }

    fn find_secret(
        &self,
        key: &str,
        environment: &dyn Fn(&str) -> Option<OsString>,
        variable: &str,
        file: Option<&Path>,
        default_file_name: &str,
    ) -> Result<Option<RawSecret>, SettingProblem> {
        if let Some(value) = environment(variable) {
            return Ok(Some(RawSecret {
                bytes: value.into_vec(),
                source: format!("environment variable {variable}"),
                from_environment: true,
            }));
        }
        let (path, location) = file.map_or_else(
            || {
                (
                    self.node.data_dir.join(default_file_name),
                    SecretLocation::DataDir,
                )
            },
            |file| (file.to_owned(), SecretLocation::Configured),
        );
        let source = format!("file {}", path.display());
        match read_secret_file(&path, location) {
            Ok(bytes) => Ok(Some(RawSecret {
                bytes,
                source,
                from_environment: false,
            })),
            Err(SecretFileError::Io(error))
                if location == SecretLocation::DataDir
                    && error.kind() == io::ErrorKind::NotFound =>
            {
                Ok(None)
            }
            Err(error) => Err(SettingProblem {
                key: key.to_owned(),
                source,
                message: error.to_string(),
            }),
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub struct ParsedApiKey {
    pub key: String,
    /// Describes any surrounding text that was treated as part of the key.
    pub extra_text: Option<String>,
}

/// Extracts the API key from a string. Quotes and `NAME=` are stripped from a key that Curfew
/// generated, which is recognized by its prefix. They are kept for a key that the operator chose,
/// because earlier releases read them as part of the key and a cluster may know the key in that
/// form.
pub fn parse_api_key(text: &str) -> ParsedApiKey {
    let trimmed = text.trim();
    let cleaned = clean_value(text);
    if cleaned.removed.is_empty()
        || cleaned.value.starts_with(API_KEY_PREFIX)
        || !is_visible_ascii(trimmed)
    {
        return ParsedApiKey {
            key: cleaned.value,
            extra_text: None,
        };
    }
    ParsedApiKey {
        key: trimmed.to_owned(),
        extra_text: Some(cleaned.removed.join(" and ")),
    }
}

fn is_visible_ascii(text: &str) -> bool {
    text.bytes().all(|b| b.is_ascii_graphic())
}

struct RawSecret {
    bytes: Vec<u8>,
    source: String,
    from_environment: bool,
}

impl RawSecret {
    fn problem(&self, key: &str, message: String) -> SettingProblem {
        SettingProblem {
            key: if self.from_environment {
                String::new()
            } else {
                key.to_owned()
            },
            source: self.source.clone(),
            message,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;
    use std::path::PathBuf;

    const SECRET_A: &str = "0123456789abcdef0123456789abcdef";
    const SECRET_B: &str = "fedcba9876543210fedcba9876543210";

    struct TestConfig {
        dir: tempfile::TempDir,
        config: Config,
    }

    impl TestConfig {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            let mut config = Config::default();
            config.node.data_dir = dir.path().to_owned();
            Self { dir, config }
        }

        fn write_file(&self, name: &str, text: &str, mode: u32) -> PathBuf {
            let path = self.dir.path().join(name);
            std::fs::write(&path, text).unwrap();
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
            path
        }

        fn secrets(&self, environment: &[(&str, &str)]) -> Result<NodeSecrets, String> {
            let lookup = |name: &str| {
                environment
                    .iter()
                    .find(|(key, _)| *key == name)
                    .map(|(_, value)| OsString::from(value))
            };
            self.config
                .secrets_with(&lookup)
                .map_err(|error| error.to_string())
        }
    }

    fn as_secrets(texts: &[&str]) -> Vec<Secret> {
        texts
            .iter()
            .map(|text| Secret::new((*text).to_owned()))
            .collect()
    }

    fn node_secrets(cluster: &[&str], root_key: Option<&str>) -> NodeSecrets {
        NodeSecrets {
            cluster: as_secrets(cluster),
            root_key: root_key.map(|key| as_secrets(&[key])[0].clone()),
            warnings: vec![],
            root_key_problem: None,
        }
    }

    #[test]
    fn new_node_has_no_secrets_yet() {
        assert_eq!(TestConfig::new().secrets(&[]), Ok(node_secrets(&[], None)));
    }

    #[test]
    fn environment_overrides_secret_files() {
        let mut fixture = TestConfig::new();
        fixture.write_file(CLUSTER_SECRET_FILE, SECRET_A, 0o600);
        fixture.write_file(ROOT_KEY_FILE, &format!("{SECRET_A}\n"), 0o600);
        assert_eq!(
            fixture.secrets(&[]),
            Ok(node_secrets(&[SECRET_A], Some(SECRET_A)))
        );
        fixture.config.cluster.secret_file =
            Some(fixture.write_file("named", &format!("{SECRET_B}\n{SECRET_A}\n"), 0o400));
        assert_eq!(
            fixture.secrets(&[]).unwrap().cluster,
            as_secrets(&[SECRET_B, SECRET_A]),
            "order matters because the first secret encrypts"
        );
        let from_env = fixture.secrets(&[
            (CLUSTER_SECRET_VARIABLE, &format!("{SECRET_A},{SECRET_B}")),
            (ROOT_KEY_VARIABLE, SECRET_B),
        ]);
        assert_eq!(
            from_env,
            Ok(node_secrets(&[SECRET_A, SECRET_B], Some(SECRET_B)))
        );
    }

    #[test]
    fn multi_node_cluster_requires_secret() {
        let mut fixture = TestConfig::new();
        fixture.config.cluster.join = vec!["127.0.0.1:7412".parse().unwrap()];
        let message = fixture.secrets(&[]).unwrap_err();
        assert!(
            message.contains("cluster.secret_file") && message.contains("CURFEW_CLUSTER_SECRET"),
            "{message}"
        );
        fixture.write_file(CLUSTER_SECRET_FILE, SECRET_A, 0o600);
        assert_eq!(
            fixture.secrets(&[]).unwrap().cluster,
            as_secrets(&[SECRET_A]),
            "a formerly standalone node keeps its generated secret"
        );
    }

    #[test]
    fn invalid_secret_is_rejected_without_leaking_it() {
        let mut fixture = TestConfig::new();
        for (text, mode, needle) in [
            (SECRET_A, 0o644, "mode 0644"),
            ("short", 0o600, "at least 32"),
            ("", 0o600, "contains no secret"),
        ] {
            fixture.config.cluster.secret_file = Some(fixture.write_file("named", text, mode));
            let message = fixture.secrets(&[]).unwrap_err();
            assert!(
                message.contains(needle) && message.contains("named"),
                "{message}"
            );
            assert!(text.is_empty() || !message.contains(text), "{message}");
        }
        fixture.config.cluster.secret_file = Some(PathBuf::from("/nowhere/secret"));
        assert!(
            fixture
                .secrets(&[])
                .unwrap_err()
                .contains("/nowhere/secret")
        );
        let message = fixture
            .secrets(&[
                (CLUSTER_SECRET_VARIABLE, SECRET_A),
                (ROOT_KEY_VARIABLE, "tiny-but-secret"),
            ])
            .unwrap_err();
        assert!(
            message.contains("CURFEW_ROOT_KEY") && !message.contains("tiny"),
            "{message}"
        );
        let message = fixture
            .secrets(&[(
                "CURFEW_CLUSTER_SECRET",
                &format!("{SECRET_A} {SECRET_B} {SECRET_A}"),
            )])
            .unwrap_err();
        assert!(
            message.contains("twice") && !message.contains(SECRET_A),
            "{message}"
        );
        assert_eq!(format!("{:?}", as_secrets(&[SECRET_A])), "[Secret(..)]");
    }
    #[test]
    fn quoted_secret_warning_includes_source() {
        let mut fixture = TestConfig::new();
        fixture.config.cluster.secret_file =
            Some(fixture.write_file("named", &format!("\"{SECRET_A}\""), 0o600));
        let secrets = fixture
            .secrets(&[(ROOT_KEY_VARIABLE, &format!("'{SECRET_B}'"))])
            .unwrap();
        assert_eq!(
            secrets.cluster,
            as_secrets(&[SECRET_A, &format!("\"{SECRET_A}\"")])
        );
        let warning = secrets.warnings[0].to_string();
        assert!(
            warning.contains("cluster.secret_file (file ") && warning.contains("quotes"),
            "{warning}"
        );
        let problem = secrets.root_key_problem.unwrap().to_string();
        assert!(
            problem.contains("CURFEW_ROOT_KEY")
                && problem.contains("quotes")
                && !problem.contains(SECRET_B),
            "{problem}"
        );
        assert_eq!(
            secrets.root_key,
            Some(as_secrets(&[&format!("'{SECRET_B}'")])[0].clone()),
            "an existing cluster may use the quoted key"
        );
    }

    #[test]
    fn quotes_are_removed_from_generated_keys() {
        let generated_key = format!("{API_KEY_PREFIX}{SECRET_A}");
        for text in [
            generated_key.clone(),
            format!("\"{generated_key}\"\n"),
            format!("CURFEW_API_KEY={generated_key}"),
            format!("export CURFEW_ROOT_KEY='{generated_key}'"),
            format!("\u{feff}{generated_key}"),
        ] {
            assert_eq!(
                parse_api_key(&text),
                ParsedApiKey {
                    key: generated_key.clone(),
                    extra_text: None
                },
                "{text:?}"
            );
        }
        assert_eq!(
            parse_api_key(&format!("\u{feff}{SECRET_A}\r\n")).key,
            SECRET_A,
            "no earlier release could read this"
        );
        assert_eq!(
            parse_api_key(&format!("'{SECRET_A}'")),
            ParsedApiKey {
                key: format!("'{SECRET_A}'"),
                extra_text: Some("quotes".to_owned())
            }
        );
    }
}
