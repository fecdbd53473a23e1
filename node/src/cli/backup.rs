//! `curfew backup` and its subcommands.

use super::Console;
use super::args::{BackupArgs, BackupCommand, BackupSettingsArgs, PassphraseArgs};
use super::backup_source::{
    BackupSource, backup_files, open_for_cluster, print_warnings, progress_callback,
};
use super::client::http::NodeClient;
use super::client::target::read_text;
use super::error::CliError;
use super::terminal::prompt;
use super::terminal::render;
use curfew_backup::archive::GapPolicy;
use curfew_backup::destination::{BackupFiles, Impact};
use curfew_backup::format::{self as backup, Backup, BackupError, BackupHeader, BackupKeySource};
use curfew_backup::restore::RestorePoint;
use curfew_crypto::secret::hex;
use curfew_http::types::{BackupRequest, StoredRequest};
use curfew_model::domain::ClusterId;
use curfew_server::boot::{BootError, count_encrypted, read_backup};
use curfew_server::config::{CLUSTER_SECRET_VARIABLE, Config, NodeSecrets};
use curfew_service::rewrap::EncryptedCount;
use curfew_state::State;
use serde_json::{Map, Value, json};
use std::fs;
use std::io;
use std::path::Path;

pub(super) fn run(console: &mut Console<'_>, args: BackupArgs) -> Result<(), CliError> {
    let as_json = args.target.json;
    match &args.command {
        Some(BackupCommand::Check {
            file,
            cluster,
            settings,
            passphrase,
        }) => {
            let config = settings.load()?;
            let check = BackupCheck {
                files: BackupFiles::new(config.backup.s3()),
                secrets: &config.secrets()?,
                passphrase,
                as_json,
                fields: Vec::new(),
            };
            check.run(console, file, *cluster)
        }
        Some(BackupCommand::List {
            destination,
            settings,
        }) => list(console, &settings.load()?, destination.as_deref(), as_json),
        Some(BackupCommand::Delete {
            destination,
            cluster,
            yes,
            settings,
        }) => {
            delete(console, &settings.load()?, destination, *cluster, *yes)?;
            print_fields(
                console,
                vec![("deleted_cluster", json!(cluster.to_string()))],
                as_json,
            )
        }
        None => create(console, &args),
    }
}

impl BackupSettingsArgs {
    fn load(&self) -> Result<Config, CliError> {
        let mut config = self.serve.load_local_config()?;
        if let Some(file) = &self.secret_file {
            ensure_no_secret_in_env()?;
            config.cluster.secret_file = Some(file.clone());
        }
        Ok(config)
    }
}

fn list(
    console: &mut Console<'_>,
    config: &Config,
    path: Option<&Path>,
    as_json: bool,
) -> Result<(), CliError> {
    let path = path.or(config.backup.directory.as_deref()).ok_or_else(|| {
        CliError::Usage("backup.directory is not set: specify a directory or bucket".to_owned())
    })?;
    let files = backup_files(config);
    let secrets = config.secrets()?;
    let source = BackupSource::read(console, &files, path, &secrets)?;
    let current = source
        .inventory
        .current()
        .map(|cluster| cluster.id.to_string());
    if as_json {
        return console
            .print(&json!({"clusters": source.summaries(), "default": current}).to_string());
    }
    console.print(&source.table())?;
    console.eprint(&match current {
        Some(id) => format!("a restore would select cluster {id}"),
        None if source.inventory.clusters.is_empty() => "no backups were found".to_owned(),
        None => "a restore would require --cluster ID".to_owned(),
    });
    Ok(())
}

fn delete(
    console: &mut Console<'_>,
    config: &Config,
    path: &Path,
    id: ClusterId,
    is_confirmed: bool,
) -> Result<(), CliError> {
    let files = backup_files(config);
    let secrets = config.secrets()?;
    let source = BackupSource::read(console, &files, path, &secrets)?;
    let cluster = source.select_cluster(Some(id))?;
    let inventory = &source.inventory;
    let has_alternative = source.alternatives(id).next().is_some();
    if !has_alternative || inventory.current().is_some_and(|current| current.id == id) {
        return Err(CliError::Rejected(format!(
            "a restore still depends on the files of cluster {id}, so nothing was deleted. You can delete them only after a cluster that replaces it has created a full backup in {}",
            path.display()
        )));
    }
    let mut prompt = format!(
        "{}This permanently deletes all backups of cluster {id}, including revocations that only that cluster recorded.",
        source.table()
    );
    if source.may_be_only_copy(cluster) {
        prompt += " They may be the only copy of your data, because no successor can be restored from here with this cluster secret.";
        if is_confirmed {
            return Err(CliError::Rejected(format!(
                "nothing was deleted:\n{prompt} To continue, omit --yes and confirm at the prompt"
            )));
        }
    }
    source.confirm_while_stopped(console, id, Impact::Destructive, |console| {
        if is_confirmed {
            Ok(())
        } else {
            prompt::confirm(console, &prompt)
        }
    })?;
    Ok(source.destination.delete(cluster)?)
}

/// Fails if the cluster secret is set in the environment, because it would override
/// `--secret-file`.
pub(super) fn ensure_no_secret_in_env() -> Result<(), CliError> {
    match std::env::var_os(CLUSTER_SECRET_VARIABLE) {
        None => Ok(()),
        Some(_) => Err(CliError::Usage(format!(
            "{CLUSTER_SECRET_VARIABLE} has a cluster secret too: remove that variable, or leave out --secret-file"
        ))),
    }
}

fn create(console: &mut Console<'_>, args: &BackupArgs) -> Result<(), CliError> {
    let out = args
        .out
        .as_deref()
        .ok_or_else(|| CliError::Usage("--out must name a file for the backup".to_owned()))?;
    if out == Path::new("-") || fs::metadata(out).is_ok_and(|metadata| !metadata.is_file()) {
        return Err(CliError::Usage(format!(
            "{} is not an ordinary file, and a backup needs one",
            out.display()
        )));
    }
    let files = BackupFiles::default();
    let usage_error = |error: io::Error| CliError::Usage(error.to_string());
    if !args.force && files.size(out).map_err(usage_error)?.is_some() {
        return Err(CliError::Usage(format!(
            "{} already exists, and is not overwritten: choose a new file, or add --force",
            out.display()
        )));
    }
    let key = args.target.api_key()?;
    let client = NodeClient::for_download(args.target.admin()?, key.clone());
    let passphrase = read_new_passphrase(console, args)?;
    let write_error = |error: io::Error| {
        CliError::Failed(format!("{} cannot be written: {error}", out.display()))
    };
    let mut file = files.create(out).map_err(write_error)?;
    let body = client.download(
        "/admin/v1/backup",
        ("Curfew-Backup-Counts", "when-stored"),
        &BackupRequest { passphrase },
    )?;
    let header = backup::copy(body, &mut file, progress_callback()).map_err(|error| {
        let advice = "no backup was made";
        CliError::Failed(match error {
            BackupError::Write(error) => {
                format!("{} cannot be written: {error}; {advice}", out.display())
            }
            BackupError::Io(error) => {
                format!("the connection to the node was lost: {error}; {advice}")
            }
            _ => format!("the node has not sent a whole backup: its log says why; {advice}"),
        })
    })?;
    file.finish().map_err(write_error)?;
    let client = NodeClient::new(args.target.admin()?, key);
    let position = header.position().to_string();
    if let Err(error) = client.post("/admin/v1/backup/stored", &StoredRequest { position }) {
        console.eprint(&format!("warning: the backup is stored, but the node does not count it, so an alert may say that there is none: {error}"));
    }
    let as_json = args.target.json;
    print_fields(
        console,
        summary_fields(&files, out, &header, None, as_json),
        as_json,
    )
}

fn read_new_passphrase(
    console: &mut Console<'_>,
    args: &BackupArgs,
) -> Result<Option<String>, CliError> {
    if !args.ask_passphrase {
        return args.passphrase.read(console);
    }
    let passphrase = prompt::read_secret(console, "Passphrase for the backup (not shown):")?;
    let confirmation = prompt::read_secret(console, "The same passphrase again:")?;
    if passphrase == confirmation {
        Ok(Some(passphrase))
    } else {
        Err(CliError::Usage(
            "the passphrases do not match: no changes were made".to_owned(),
        ))
    }
}

impl PassphraseArgs {
    fn read(&self, console: &mut Console<'_>) -> Result<Option<String>, CliError> {
        let Some(path) = &self.passphrase_file else {
            return Ok(None);
        };
        let text = read_text(console, path)?;
        match text.trim() {
            "" => Err(CliError::Usage(format!(
                "{} is empty; write the passphrase into it",
                path.display()
            ))),
            passphrase => Ok(Some(passphrase.to_owned())),
        }
    }

    /// Decrypts and loads a full backup.
    pub(super) fn decrypt(
        &self,
        console: &mut Console<'_>,
        secrets: &NodeSecrets,
        backup: Backup,
        path: &Path,
    ) -> Result<RestorePoint, CliError> {
        let header = backup.header().clone();
        let passphrase = self.read_for_backup(console, &header)?;
        let state = read_backup(secrets, path, backup, passphrase.as_deref())?;
        Ok(RestorePoint::from_backup(&header, state))
    }

    /// Reads or prompts for an existing backup's passphrase. Returns `None` if the backup doesn't
    /// need one.
    fn read_for_backup(
        &self,
        console: &mut Console<'_>,
        header: &BackupHeader,
    ) -> Result<Option<String>, CliError> {
        match header.key_source {
            BackupKeySource::ClusterSecret(_) => Ok(None),
            BackupKeySource::Passphrase { .. }
                if self.passphrase_file.is_none() && console.input.is_interactive() =>
            {
                prompt::read_secret(console, "Passphrase of the backup (not shown):").map(Some)
            }
            BackupKeySource::Passphrase { .. } => self.read(console),
        }
    }
}

struct BackupCheck<'a> {
    files: BackupFiles,
    secrets: &'a NodeSecrets,
    passphrase: &'a PassphraseArgs,
    as_json: bool,
    fields: Vec<(&'static str, Value)>,
}

impl BackupCheck<'_> {
    fn run(
        mut self,
        console: &mut Console<'_>,
        path: &Path,
        cluster: Option<ClusterId>,
    ) -> Result<(), CliError> {
        let result = if self.files.is_destination(path) {
            self.read_destination(console, path, cluster)
        } else {
            let backup = open_for_cluster(&self.files, path, cluster)?;
            self.read_file(console, backup, path)
        };
        // The header is useful even if the rest cannot be decrypted.
        if !self.fields.is_empty() {
            print_fields(console, self.fields, self.as_json)?;
        }
        let encrypted = count_encrypted(self.secrets, &result?.state)?;
        let unreadable: Vec<_> = encrypted
            .iter()
            .filter_map(EncryptedCount::describe_unreadable)
            .collect();
        if !unreadable.is_empty() {
            console.eprint(&format!(
                "the backup is intact, but a restore that keeps the sessions needs more cluster secrets:\n{}",
                unreadable.join("\n")
            ));
        } else if !self.as_json {
            console.eprint("the backup is intact and fully readable");
        }
        Ok(())
    }

    fn read_file(
        &mut self,
        console: &mut Console<'_>,
        backup: Backup,
        path: &Path,
    ) -> Result<RestorePoint, CliError> {
        let header = backup.header().clone();
        let point = self.passphrase.decrypt(console, self.secrets, backup, path);
        let state = point.as_ref().ok().map(|point| &point.state);
        self.fields = summary_fields(&self.files, path, &header, state, self.as_json);
        point
    }

    /// Checks the newest full backup, and then everything else that a restore would read.
    fn read_destination(
        &mut self,
        console: &mut Console<'_>,
        path: &Path,
        cluster: Option<ClusterId>,
    ) -> Result<RestorePoint, CliError> {
        let source = BackupSource::read(console, &self.files, path, self.secrets)?;
        let cluster = source.select_cluster(cluster)?;
        let newest = source.open_newest(console, cluster, self.passphrase)?;
        let newest = newest
            .map(|(backup, file)| self.read_file(console, backup, &file))
            .transpose()?;
        let mut point = if cluster.archived_at.is_some() {
            drop(newest);
            let point =
                RestorePoint::from_archive(&source.destination, cluster, GapPolicy::Reject)?;
            self.fields.extend([
                ("archive_position", json!(point.position.to_string())),
                ("archive_digest", json!(hex(&point.state.digest()))),
                ("archive_algorithm", json!(point.state.digest_algorithm())),
            ]);
            point
        } else {
            newest.ok_or_else(|| source.no_backup_error(cluster))?
        };
        point.apply_revocations(&source.destination, &source.inventory)?;
        let until = point.revocations_until;
        self.fields.extend([
            ("logouts_until", json!(until.map(|until| until.to_string()))),
            (
                "sessions_that_stay",
                json!(until.map_or(0, |_| point.active_sessions())),
            ),
        ]);
        print_warnings(console, &point.warnings);
        Ok(point)
    }
}

impl From<curfew_backup::RestoreError> for CliError {
    fn from(error: curfew_backup::RestoreError) -> Self {
        Self::Failed(error.0)
    }
}

impl From<BootError> for CliError {
    fn from(error: BootError) -> Self {
        match error {
            BootError::Config(error) => Self::Config(error),
            other => Self::Failed(other.to_string()),
        }
    }
}

fn summary_fields(
    files: &BackupFiles,
    path: &Path,
    header: &BackupHeader,
    state: Option<&State>,
    as_json: bool,
) -> Vec<(&'static str, Value)> {
    let protection = match header.key_source {
        BackupKeySource::ClusterSecret(id) => format!("cluster secret {}", hex(&id)),
        BackupKeySource::Passphrase { .. } => "passphrase".to_owned(),
    };
    let bytes = files.size(path).ok().flatten().unwrap_or_default();
    let mut fields = vec![
        ("file", json!(path.display().to_string())),
        ("bytes", json!(bytes)),
        ("position", json!(header.position().to_string())),
        ("made_at", json!(header.at.to_string())),
        ("release", json!(header.release)),
        ("encrypted_with", json!(protection)),
    ];
    if let Some(state) = state {
        let active = state.active_session_totals();
        if as_json {
            fields.push(("active_sessions", json!(active.sessions)));
            fields.push(("active_visitors", json!(active.anonymous)));
        } else {
            fields.push(("active_sessions", json!(active.to_string())));
        }
        fields.extend([
            (
                "api_keys",
                json!(state.api_keys_after(None, usize::MAX).len()),
            ),
            ("digest", json!(hex(&state.digest()))),
            ("algorithm", json!(state.digest_algorithm())),
        ]);
    }
    fields
}

fn print_fields(
    console: &mut Console<'_>,
    fields: Vec<(&str, Value)>,
    as_json: bool,
) -> Result<(), CliError> {
    if as_json {
        let object: Map<String, Value> = fields
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value))
            .collect();
        return console.print(&Value::Object(object).to_string());
    }
    let rows: Vec<(String, String)> = fields
        .iter()
        .map(|(name, value)| (name.replace('_', " "), render::format_value(value)))
        .collect();
    console.print(&render::format_table(&render::named_values(
        rows.iter()
            .map(|(name, value)| (name.as_str(), value.clone())),
    )))
}
