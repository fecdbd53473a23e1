//! Plans the service's configuration: one file, plus copies of the files and secrets that it
//! references.

use super::found::FoundNode;
use super::layout::SETTINGS_FOLDER;
use super::steps::{NewFile, Owner, Plan, ROOT};
use crate::cli::error::CliError;
use curfew_server::bucket::is_s3;
use curfew_server::config::{CLUSTER_SECRET_VARIABLE, SYSTEM_FILE, SettingsDocument};
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

/// Settings that refer to a file, and the name to copy each file to.
const FILES: [(&str, &str); 10] = [
    ("cluster.secret_file", "cluster.secret"),
    ("cluster.root_key_file", "root.key"),
    ("api.certificate_file", "api.crt"),
    ("api.private_key_file", "api.key"),
    ("admin.certificate_file", "admin.crt"),
    ("admin.private_key_file", "admin.key"),
    ("redis.certificate_file", "redis.crt"),
    ("redis.private_key_file", "redis.key"),
    ("outbound.ca_file", "outbound-ca.pem"),
    (CREDENTIALS, "s3.credentials"),
];
const CREDENTIALS: &str = "backup.s3_credentials_file";
/// Environment variables that affect a node but have no equivalent setting.
const OTHER_VARIABLES: [&str; 8] = [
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
type Content = (&'static str, String, Vec<u8>);

pub(super) struct SettingsPlanner<'a> {
    pub(super) node: &'a FoundNode,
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
        backups.map_or(Ok(()), |place| self.settings.set("backup.directory", place))?;
        let mut contents = Vec::new();
        if !self.node.is_taken {
            self.settings.add_kept_flags(&self.node.data_dir)?;
            let secret = self
                .node
                .environment
                .iter()
                .find(|it| it.0 == CLUSTER_SECRET_VARIABLE);
            contents.extend(secret.map(|it| {
                (
                    FILES[0].0,
                    CLUSTER_SECRET_VARIABLE.to_owned(),
                    it.1.as_bytes().to_vec(),
                )
            }));
            let lost = OTHER_VARIABLES
                .iter()
                .filter(|name| self.node.environment.iter().any(|it| it.0 == **name));
            self.plan.warnings.extend(lost.map(|name| {
                format!("the service will not inherit the variable {name}; if it is needed, add it with `systemctl edit curfew`")
            }));
        }
        if backups.is_some_and(is_s3) {
            contents.extend(self.take_bucket_variables()?);
        }
        for (key, name) in FILES {
            let named = self.settings.text(key).filter(|_| !self.node.is_taken);
            let (source, bytes) = match (contents.iter().find(|it| it.0 == key), named) {
                (Some((_, source, bytes)), _) => (source.clone(), bytes.clone()),
                (None, Some(file)) => read(&self.node.directory.join(file))?,
                (None, None) => continue,
            };
            let path = Path::new(SETTINGS_FOLDER).join(name);
            let text = format!(
                "copy {source} to {}; the service reads only that copy",
                path.display()
            );
            self.settings.set(key, &path)?;
            self.write(
                NewFile {
                    path,
                    bytes,
                    mode: 0o640,
                    owner: Owner::RootAndGroup,
                },
                text,
            );
        }
        let file = NewFile {
            path: SYSTEM_FILE.into(),
            bytes: self.settings.to_string().into_bytes(),
            mode: 0o644,
            owner: ROOT,
        };
        let text = format!("write the node's settings and flags to {SYSTEM_FILE}");
        if self.node.is_taken {
            self.plan.write(file, Some(text));
            return Ok(None);
        }
        Ok(self.write(file, text))
    }

    /// Saves any different existing file under another name, because it may be the only copy of a
    /// secret.
    fn write(&mut self, file: NewFile, text: String) -> Option<PathBuf> {
        let old = NewFile::read(&file.path)
            .ok()
            .filter(|old| old.bytes != file.bytes);
        let kept = old.map(|old| {
            let path = free_name(&old.path, "before");
            let text = format!(
                "keep the current {} as {}",
                old.path.display(),
                path.display()
            );
            self.plan.write(
                NewFile {
                    path: path.clone(),
                    ..old
                },
                Some(text),
            );
            path
        });
        self.plan.write(file, Some(text));
        kept
    }

    /// Converts `AWS_` variables to settings, preferring this command's environment over the
    /// node's. Returns the credentials file.
    fn take_bucket_variables(&mut self) -> Result<Option<Content>, CliError> {
        let environment: Vec<_> = std::env::vars_os()
            .chain(self.node.environment.iter().cloned())
            .collect();
        let variable = |names: &[&str]| {
            let values = names
                .iter()
                .flat_map(|name| environment.iter().filter(move |it| it.0 == *name));
            values
                .filter_map(|it| Some(it.1.to_str()?.trim().to_owned()))
                .find(|it| !it.is_empty())
        };
        for (key, names) in [
            (
                "backup.s3_endpoint",
                ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"],
            ),
            ("backup.s3_region", ["AWS_REGION", "AWS_DEFAULT_REGION"]),
        ] {
            let value = variable(&names)
                .filter(|_| self.node.is_taken || self.settings.text(key).is_none());
            value.map_or(Ok(()), |value| self.settings.set(key, &value))?;
        }
        if variable(&["AWS_ALLOW_HTTP"]).as_deref() == Some("true") {
            self.settings.set("backup.s3_allow_http", &true)?;
        }
        let named = self
            .settings
            .text(CREDENTIALS)
            .filter(|_| !self.node.is_taken)
            .map(str::to_owned);
        if let Some(file) = named.or_else(|| variable(&["AWS_SHARED_CREDENTIALS_FILE"])) {
            let (source, bytes) = read(&self.node.directory.join(file))?;
            // Copy only the selected profile, as `[default]`.
            let header = format!(
                "[{}]",
                variable(&["AWS_PROFILE"]).unwrap_or_else(|| "default".to_owned())
            );
            let text = String::from_utf8_lossy(&bytes);
            let lines = text
                .lines()
                .map(str::trim)
                .skip_while(|it| *it != header)
                .skip(1);
            let profile: Vec<_> = ["[default]"]
                .into_iter()
                .chain(lines.take_while(|it| !it.starts_with('[')))
                .collect();
            return Ok(Some((
                CREDENTIALS,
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
                CREDENTIALS,
                source,
                format!("[default]\n{text}").into_bytes(),
            )
        }))
    }
}

/// Returns the file's display path and contents.
fn read(path: &Path) -> Result<(String, Vec<u8>), CliError> {
    let source = path.components().collect::<PathBuf>().display().to_string();
    match fs::read(path) {
        Ok(bytes) => Ok((source, bytes)),
        Err(error) => Err(CliError::Usage(format!(
            "the settings reference {source}, which cannot be read: {error}"
        ))),
    }
}

/// Returns `path` with `suffix` appended, plus a number if that name is taken.
pub(super) fn free_name(path: &Path, ending: &str) -> PathBuf {
    let numbered = (2..).map(|number: u32| format!("{ending}-{number}"));
    let mut names = std::iter::once(ending.to_owned())
        .chain(numbered)
        .map(|it| path.with_added_extension(it));
    names.find(|it| !it.exists()).expect("a number is free")
}
