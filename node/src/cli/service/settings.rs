//! Plans the service's configuration: one file, plus copies of the files and secrets that it
//! references.

use super::discovery::ExistingNode;
use super::layout::SETTINGS_DIR;
use super::steps::{FileSpec, Owner, Plan, ROOT};
use crate::cli::error::CliError;
use curfew_backup::bucket::is_s3;
use curfew_server::config::{CLUSTER_SECRET_VARIABLE, SYSTEM_FILE, SettingsDocument};
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

/// Settings that refer to a file, and the name to copy each file to.
const FILE_SETTINGS: [(&str, &str); 10] = [
    ("cluster.secret_file", "cluster.secret"),
    ("cluster.root_key_file", "root.key"),
    ("api.certificate_file", "api.crt"),
    ("api.private_key_file", "api.key"),
    ("admin.certificate_file", "admin.crt"),
    ("admin.private_key_file", "admin.key"),
    ("redis.certificate_file", "redis.crt"),
    ("redis.private_key_file", "redis.key"),
    ("outbound.ca_file", "outbound-ca.pem"),
    (S3_CREDENTIALS_SETTING, "s3.credentials"),
];
const S3_CREDENTIALS_SETTING: &str = "backup.s3_credentials_file";
/// Environment variables that affect a node but have no equivalent setting.
const ENV_ONLY_VARIABLES: [&str; 8] = [
    "CURFEW_ROOT_KEY",
    "HTTPS_PROXY",
    "HTTP_PROXY",
    "https_proxy",
    "http_proxy",
    "SSL_CERT_FILE",
    "SSL_CERT_DIR",
    "MIMALLOC_ALLOW_THP",
];

/// A setting's key, a description of the file's source, and the file's contents.
type SettingFile = (&'static str, String, Vec<u8>);

pub(super) struct SettingsPlanner<'a> {
    pub(super) node: &'a ExistingNode,
    pub(super) settings: SettingsDocument,
    pub(super) plan: &'a mut Plan,
}

impl SettingsPlanner<'_> {
    /// Returns the path of the saved previous settings file, if any.
    pub(super) fn plan(
        mut self,
        data_dir: &Path,
        backups: Option<&Path>,
    ) -> Result<Option<PathBuf>, CliError> {
        self.settings.set("node.data_dir", data_dir)?;
        backups.map_or(Ok(()), |destination| {
            self.settings.set("backup.directory", destination)
        })?;
        let mut contents = Vec::new();
        if !self.node.uses_service_config {
            self.settings.add_saved_flags(&self.node.data_dir)?;
            let secret = self
                .node
                .environment
                .iter()
                .find(|entry| entry.0 == CLUSTER_SECRET_VARIABLE);
            contents.extend(secret.map(|entry| {
                (
                    FILE_SETTINGS[0].0,
                    CLUSTER_SECRET_VARIABLE.to_owned(),
                    entry.1.as_bytes().to_vec(),
                )
            }));
            let lost = ENV_ONLY_VARIABLES
                .iter()
                .filter(|name| self.node.environment.iter().any(|entry| entry.0 == **name));
            self.plan.warnings.extend(lost.map(|name| {
                format!("the service will not inherit the variable {name}; if it is needed, add it with `systemctl edit curfew`")
            }));
        }
        if backups.is_some_and(is_s3) {
            contents.extend(self.import_aws_variables()?);
        }
        for (key, name) in FILE_SETTINGS {
            let configured = self
                .settings
                .get_str(key)
                .filter(|_| !self.node.uses_service_config);
            let (source, bytes) = match (contents.iter().find(|entry| entry.0 == key), configured) {
                (Some((_, source, bytes)), _) => (source.clone(), bytes.clone()),
                (None, Some(file)) => read_source_file(&self.node.working_dir.join(file))?,
                (None, None) => continue,
            };
            let path = Path::new(SETTINGS_DIR).join(name);
            let description = format!(
                "copy {source} to {}; the service reads only that copy",
                path.display()
            );
            self.settings.set(key, &path)?;
            self.write_with_backup(
                FileSpec {
                    path,
                    bytes,
                    mode: 0o640,
                    owner: Owner::RootWithServiceGroup,
                },
                description,
            );
        }
        let file = FileSpec {
            path: SYSTEM_FILE.into(),
            bytes: self.settings.to_string().into_bytes(),
            mode: 0o644,
            owner: ROOT,
        };
        let description = format!("write the node's settings and flags to {SYSTEM_FILE}");
        if self.node.uses_service_config {
            self.plan.write(file, Some(description));
            return Ok(None);
        }
        Ok(self.write_with_backup(file, description))
    }

    /// Saves any different existing file under another name, because it may be the only copy of a
    /// secret.
    fn write_with_backup(&mut self, file: FileSpec, description: String) -> Option<PathBuf> {
        let old = FileSpec::read(&file.path)
            .ok()
            .filter(|old| old.bytes != file.bytes);
        let backup_path = old.map(|old| {
            let path = unused_path(&old.path, "before");
            let description = format!(
                "keep the current {} as {}",
                old.path.display(),
                path.display()
            );
            self.plan.write(
                FileSpec {
                    path: path.clone(),
                    ..old
                },
                Some(description),
            );
            path
        });
        self.plan.write(file, Some(description));
        backup_path
    }

    /// Converts `AWS_` variables to settings, preferring this command's environment over the
    /// node's. Returns the credentials file.
    fn import_aws_variables(&mut self) -> Result<Option<SettingFile>, CliError> {
        let environment: Vec<_> = std::env::vars_os()
            .chain(self.node.environment.iter().cloned())
            .collect();
        let variable = |names: &[&str]| {
            let values = names
                .iter()
                .flat_map(|name| environment.iter().filter(move |entry| entry.0 == *name));
            values
                .filter_map(|entry| Some(entry.1.to_str()?.trim().to_owned()))
                .find(|value| !value.is_empty())
        };
        for (key, names) in [
            (
                "backup.s3_endpoint",
                ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"],
            ),
            ("backup.s3_region", ["AWS_REGION", "AWS_DEFAULT_REGION"]),
        ] {
            let value = variable(&names)
                .filter(|_| self.node.uses_service_config || self.settings.get_str(key).is_none());
            value.map_or(Ok(()), |value| self.settings.set(key, &value))?;
        }
        if variable(&["AWS_ALLOW_HTTP"]).as_deref() == Some("true") {
            self.settings.set("backup.s3_allow_http", &true)?;
        }
        let configured = self
            .settings
            .get_str(S3_CREDENTIALS_SETTING)
            .filter(|_| !self.node.uses_service_config)
            .map(str::to_owned);
        if let Some(file) = configured.or_else(|| variable(&["AWS_SHARED_CREDENTIALS_FILE"])) {
            let (source, bytes) = read_source_file(&self.node.working_dir.join(file))?;
            // Copy only the selected profile, as `[default]`.
            let header = format!(
                "[{}]",
                variable(&["AWS_PROFILE"]).unwrap_or_else(|| "default".to_owned())
            );
            let text = String::from_utf8_lossy(&bytes);
            let lines = text
                .lines()
                .map(str::trim)
                .skip_while(|line| *line != header)
                .skip(1);
            let profile: Vec<_> = ["[default]"]
                .into_iter()
                .chain(lines.take_while(|line| !line.starts_with('[')))
                .collect();
            return Ok(Some((
                S3_CREDENTIALS_SETTING,
                format!("{header} of {source}"),
                profile.join("\n").into_bytes(),
            )));
        }
        let names = [
            "AWS_ACCESS_KEY_ID",
            "AWS_SECRET_ACCESS_KEY",
            "AWS_SESSION_TOKEN",
        ];
        let lines = names.map(|name| {
            variable(&[name]).map(|value| format!("{} = {value}\n", name.to_lowercase()))
        });
        let text: String = lines.into_iter().flatten().collect();
        let source = "the credentials from the AWS_ variables".to_owned();
        Ok((!text.is_empty()).then(|| {
            (
                S3_CREDENTIALS_SETTING,
                source,
                format!("[default]\n{text}").into_bytes(),
            )
        }))
    }
}

/// Returns the file's display path and contents.
fn read_source_file(path: &Path) -> Result<(String, Vec<u8>), CliError> {
    let source = path.components().collect::<PathBuf>().display().to_string();
    match fs::read(path) {
        Ok(bytes) => Ok((source, bytes)),
        Err(error) => Err(CliError::Usage(format!(
            "the settings reference {source}, which cannot be read: {error}"
        ))),
    }
}

/// Returns `path` with `suffix` appended, plus a number if that name is taken.
pub(super) fn unused_path(path: &Path, suffix: &str) -> PathBuf {
    let numbered = (2..).map(|number: u32| format!("{suffix}-{number}"));
    let mut names = std::iter::once(suffix.to_owned())
        .chain(numbered)
        .map(|extension| path.with_added_extension(extension));
    names
        .find(|candidate| !candidate.exists())
        .expect("the candidates are unbounded")
}
