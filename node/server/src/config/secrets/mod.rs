//! Finds the cluster secret and the root API key.

mod cluster_secret;
pub(crate) mod secret_file;
pub(crate) mod secret_value;
pub(crate) mod secret_writer;

use super::error::{ConfigError, SettingProblem};
use super::limits::ROOT_KEY_MAX_CHARS;
use super::text_file::{bare, decode};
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
    pub root_key_doubt: Option<SettingProblem>,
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
            (Ok((cluster, warning)), Ok((root_key, root_key_doubt))) => Ok(NodeSecrets {
                cluster,
                root_key,
                warnings: warning.into_iter().collect(),
                root_key_doubt,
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
        let Some(found) = self.find(
            key,
            environment,
            CLUSTER_SECRET_VARIABLE,
            self.cluster.secret_file.as_deref(),
            CLUSTER_SECRET_FILE,
        )?
        else {
            if self.cluster.alone() {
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
        match cluster_secret::read(&found.bytes) {
            Ok(ClusterSecrets { secrets, warning }) => {
                Ok((secrets, warning.map(|message| found.problem(key, message))))
            }
            Err(message) => Err(found.problem(key, message)),
        }
    }

    fn root_key(
        &self,
        environment: &dyn Fn(&str) -> Option<OsString>,
    ) -> Result<(Option<Secret>, Option<SettingProblem>), SettingProblem> {
        let key = "cluster.root_key_file";
        let Some(found) = self.find(
            key,
            environment,
            ROOT_KEY_VARIABLE,
            self.cluster.root_key_file.as_deref(),
            ROOT_KEY_FILE,
        )?
        else {
            return Ok((None, None));
        };
        let text = decode(&found.bytes).map_err(|why| found.problem(key, why.to_string()))?;
        let read = api_key_in(&text);
        if !(ROOT_KEY_MIN_CHARS..=ROOT_KEY_MAX_CHARS).contains(&read.key.len())
            || !is_visible(&read.key)
        {
            return Err(found.problem(key, format!("must contain one API key of {ROOT_KEY_MIN_CHARS} to {ROOT_KEY_MAX_CHARS} visible ASCII characters")));
        }
        let doubt = read.surrounded_by.map(|what| {
            found.problem(
                key,
                format!(
                    "has {what} around the root API key. The node treats that as part of the key and will not form a new cluster with it: save only the key"
                ),
            )
        });
        Ok((Some(Secret::new(read.key)), doubt))
    }

    fn find(
        &self,
        key: &str,
        environment: &dyn Fn(&str) -> Option<OsString>,
        variable: &str,
        file: Option<&Path>,
        in_data_dir: &str,
    ) -> Result<Option<SecretText>, SettingProblem> {
        if let Some(value) = environment(variable) {
            return Ok(Some(SecretText {
                bytes: value.into_vec(),
                source: format!("environment variable {variable}"),
                in_environment: true,
            }));
        }
        let (path, place) = file.map_or_else(
            || {
                (
                    self.node.data_dir.join(in_data_dir),
                    SecretLocation::DataDir,
                )
            },
            |file| (file.to_owned(), SecretLocation::Named),
        );
        let source = format!("file {}", path.display());
        match read_secret_file(&path, place) {
            Ok(bytes) => Ok(Some(SecretText {
                bytes,
                source,
                in_environment: false,
            })),
            Err(SecretFileError::Io(error))
                if place == SecretLocation::DataDir && error.kind() == io::ErrorKind::NotFound =>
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
pub struct ApiKeyText {
    pub key: String,
    /// Describes any surrounding text that was treated as part of the key.
    pub(crate) surrounded_by: Option<String>,
}

/// Extracts the API key from a string. Quotes and `NAME=` are stripped from a key that Curfew
/// generated, which is recognized by its prefix. They are kept for a key that the operator chose,
/// because earlier releases read them as part of the key and a cluster may know the key in that
/// form.
pub fn api_key_in(text: &str) -> ApiKeyText {
    let (whole, bare) = (text.trim(), bare(text));
    if bare.removed.is_empty() || bare.value.starts_with(API_KEY_PREFIX) || !is_visible(whole) {
        return ApiKeyText {
            key: bare.value,
            surrounded_by: None,
        };
    }
    ApiKeyText {
        key: whole.to_owned(),
        surrounded_by: Some(bare.removed.join(" and ")),
    }
}

fn is_visible(text: &str) -> bool {
    text.bytes().all(|b| b.is_ascii_graphic())
}

struct SecretText {
    bytes: Vec<u8>,
    source: String,
    in_environment: bool,
}

impl SecretText {
    fn problem(&self, key: &str, message: String) -> SettingProblem {
        SettingProblem {
            key: if self.in_environment {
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

    const ONE: &str = "0123456789abcdef0123456789abcdef";
    const TWO: &str = "fedcba9876543210fedcba9876543210";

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

        fn file(&self, name: &str, text: &str, mode: u32) -> PathBuf {
            let path = self.dir.path().join(name);
            std::fs::write(&path, text).unwrap();
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
            path
        }

        fn secrets(&self, environment: &[(&str, &str)]) -> Result<NodeSecrets, String> {
            let look = |name: &str| {
                environment
                    .iter()
                    .find(|(key, _)| *key == name)
                    .map(|(_, value)| OsString::from(value))
            };
            self.config
                .secrets_with(&look)
                .map_err(|error| error.to_string())
        }
    }

    fn as_secrets(texts: &[&str]) -> Vec<Secret> {
        texts
            .iter()
            .map(|text| Secret::new((*text).to_owned()))
            .collect()
    }

    fn found(cluster: &[&str], root_key: Option<&str>) -> NodeSecrets {
        NodeSecrets {
            cluster: as_secrets(cluster),
            root_key: root_key.map(|key| as_secrets(&[key])[0].clone()),
            warnings: vec![],
            root_key_doubt: None,
        }
    }

    #[test]
    fn new_node_has_no_secrets_yet() {
        assert_eq!(TestConfig::new().secrets(&[]), Ok(found(&[], None)));
    }

    #[test]
    fn environment_overrides_named_file_and_data_directory() {
        let mut bench = TestConfig::new();
        bench.file(CLUSTER_SECRET_FILE, ONE, 0o600);
        bench.file(ROOT_KEY_FILE, &format!("{ONE}\n"), 0o600);
        assert_eq!(bench.secrets(&[]), Ok(found(&[ONE], Some(ONE))));
        bench.config.cluster.secret_file =
            Some(bench.file("named", &format!("{TWO}\n{ONE}\n"), 0o400));
        assert_eq!(
            bench.secrets(&[]).unwrap().cluster,
            as_secrets(&[TWO, ONE]),
            "the first wraps"
        );
        let given = bench.secrets(&[
            (CLUSTER_SECRET_VARIABLE, &format!("{ONE},{TWO}")),
            (ROOT_KEY_VARIABLE, TWO),
        ]);
        assert_eq!(given, Ok(found(&[ONE, TWO], Some(TWO))));
    }

    #[test]
    fn a_cluster_of_several_needs_a_secret() {
        let mut bench = TestConfig::new();
        bench.config.cluster.join = vec!["127.0.0.1:7412".parse().unwrap()];
        let refusal = bench.secrets(&[]).unwrap_err();
        assert!(
            refusal.contains("cluster.secret_file") && refusal.contains("CURFEW_CLUSTER_SECRET"),
            "{refusal}"
        );
        bench.file(CLUSTER_SECRET_FILE, ONE, 0o600);
        assert_eq!(
            bench.secrets(&[]).unwrap().cluster,
            as_secrets(&[ONE]),
            "a single node that grows keeps its own"
        );
    }

    #[test]
    fn bad_secret_is_refused_and_not_shown() {
        let mut bench = TestConfig::new();
        for (text, mode, needle) in [
            (ONE, 0o644, "mode 0644"),
            ("short", 0o600, "at least 32"),
            ("", 0o600, "contains no secret"),
        ] {
            bench.config.cluster.secret_file = Some(bench.file("named", text, mode));
            let refusal = bench.secrets(&[]).unwrap_err();
            assert!(
                refusal.contains(needle) && refusal.contains("named"),
                "{refusal}"
            );
            assert!(text.is_empty() || !refusal.contains(text), "{refusal}");
        }
        bench.config.cluster.secret_file = Some(PathBuf::from("/nowhere/secret"));
        assert!(bench.secrets(&[]).unwrap_err().contains("/nowhere/secret"));
        let refusal = bench
            .secrets(&[
                (CLUSTER_SECRET_VARIABLE, ONE),
                (ROOT_KEY_VARIABLE, "tiny-but-secret"),
            ])
            .unwrap_err();
        assert!(
            refusal.contains("CURFEW_ROOT_KEY") && !refusal.contains("tiny"),
            "{refusal}"
        );
        let refusal = bench
            .secrets(&[("CURFEW_CLUSTER_SECRET", &format!("{ONE} {TWO} {ONE}"))])
            .unwrap_err();
        assert!(
            refusal.contains("twice") && !refusal.contains(ONE),
            "{refusal}"
        );
        assert_eq!(format!("{:?}", as_secrets(&[ONE])), "[Secret(..)]");
    }
    #[test]
    fn surrounded_secrets_cause_warnings_with_their_source() {
        let mut bench = TestConfig::new();
        bench.config.cluster.secret_file = Some(bench.file("named", &format!("\"{ONE}\""), 0o600));
        let secrets = bench
            .secrets(&[(ROOT_KEY_VARIABLE, &format!("'{TWO}'"))])
            .unwrap();
        assert_eq!(secrets.cluster, as_secrets(&[ONE, &format!("\"{ONE}\"")]));
        let warning = secrets.warnings[0].to_string();
        assert!(
            warning.contains("cluster.secret_file (file ") && warning.contains("quotes"),
            "{warning}"
        );
        let doubt = secrets.root_key_doubt.unwrap().to_string();
        assert!(
            doubt.contains("CURFEW_ROOT_KEY") && doubt.contains("quotes") && !doubt.contains(TWO),
            "{doubt}"
        );
        assert_eq!(
            secrets.root_key,
            Some(as_secrets(&[&format!("'{TWO}'")])[0].clone()),
            "a cluster may know it so"
        );
    }

    #[test]
    fn quotes_are_removed_from_generated_keys() {
        let own = format!("{API_KEY_PREFIX}{ONE}");
        for text in [
            own.clone(),
            format!("\"{own}\"\n"),
            format!("CURFEW_API_KEY={own}"),
            format!("export CURFEW_ROOT_KEY='{own}'"),
            format!("\u{feff}{own}"),
        ] {
            assert_eq!(
                api_key_in(&text),
                ApiKeyText {
                    key: own.clone(),
                    surrounded_by: None
                },
                "{text:?}"
            );
        }
        assert_eq!(
            api_key_in(&format!("\u{feff}{ONE}\r\n")).key,
            ONE,
            "no earlier release could read this"
        );
        assert_eq!(
            api_key_in(&format!("'{ONE}'")),
            ApiKeyText {
                key: format!("'{ONE}'"),
                surrounded_by: Some("quotes".to_owned())
            }
        );
    }
}
