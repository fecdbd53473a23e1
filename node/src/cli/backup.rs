//! `curfew backup` and its subcommands.

use super::Console;
use super::args::{BackupArgs, BackupSettingsArgs, BackupVerb, PassphraseArgs};
use super::backup_source::{BackupSource, open_of_cluster, progress, warn};
use super::client::http::NodeClient;
use super::client::target::read_text;
use super::error::CliError;
use super::terminal::ask;
use super::terminal::show;
use curfew_archive::Gaps;
use curfew_backup::{self as backup, Backup, BackupError, BackupHeader, Protection};
use curfew_crypto::secret::hex;
use curfew_http::types::{BackupRequest, StoredRequest};
use curfew_model::domain::ClusterId;
use curfew_server::boot::{BackupFiles, BootError, RestorePoint, count_encrypted, read_backup};
use curfew_server::config::{CLUSTER_SECRET_VARIABLE, Config, NodeSecrets};
use curfew_service::rewrap::EncryptedCount;
use curfew_state::State;
use serde_json::{Map, Value, json};
use std::fs;
use std::io;
use std::path::Path;

pub(super) fn run(console: &mut Console<'_>, args: BackupArgs) -> Result<(), CliError> {
    let is_json = args.target.json;
    match &args.verb {
        Some(BackupVerb::Check {
            file,
            cluster,
            settings,
            passphrase,
        }) => {
            let config = settings.load()?;
            let check = Check {
                files: BackupFiles::new(config.backup.s3()),
                secrets: &config.secrets()?,
                passphrase,
                is_json,
                facts: Vec::new(),
            };
            check.run(console, file, *cluster)
        }
        Some(BackupVerb::List {
            destination,
            settings,
        }) => list(console, &settings.load()?, destination.as_deref(), is_json),
        Some(BackupVerb::Delete {
            destination,
            cluster,
            yes,
            settings,
        }) => {
            delete(console, &settings.load()?, destination, *cluster, *yes)?;
            show(
                console,
                vec![("deleted_cluster", json!(cluster.to_string()))],
                is_json,
            )
        }
        None => make(console, &args),
    }
}

impl BackupSettingsArgs {
    fn load(&self) -> Result<Config, CliError> {
        let mut config = self.serve.load_local()?;
        if let Some(file) = &self.secret_file {
            refuse_secret_in_variable()?;
            config.cluster.secret_file = Some(file.clone());
        }
        Ok(config)
    }
}

fn list(
    console: &mut Console<'_>,
    config: &Config,
    path: Option<&Path>,
    is_json: bool,
) -> Result<(), CliError> {
    let path = path.or(config.backup.directory.as_deref()).ok_or_else(|| {
        CliError::Usage("backup.directory is not set: specify a directory or bucket".to_owned())
    })?;
    let (files, secrets) = (BackupFiles::new(config.backup.s3()), config.secrets()?);
    let source = BackupSource::read(console, &files, path, &secrets)?;
    let current = source
        .inventory
        .current()
        .map(|cluster| cluster.id.to_string());
    if is_json {
        return console
            .print(&json!({"clusters": source.summaries(), "default": current}).to_string());
    }
    console.print(&source.table())?;
    console.note(&match current {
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
    let (files, secrets) = (BackupFiles::new(config.backup.s3()), config.secrets()?);
    let source = BackupSource::read(console, &files, path, &secrets)?;
    let (cluster, inventory) = (source.choose(Some(id))?, &source.inventory);
    let has_alternative = source.alternatives(id).next().is_some();
    if !has_alternative || inventory.current().is_some_and(|current| current.id == id) {
        return Err(CliError::Refused(format!(
            "a restore still depends on the files of cluster {id}, so nothing was deleted. You can delete them only after a cluster that replaces it has created a full backup in {}",
            path.display()
        )));
    }
    let mut question = format!(
        "{}This permanently deletes all backups of cluster {id}, including revocations that only that cluster recorded.",
        source.table()
    );
    if source.may_be_only_copy(cluster) {
        question += " They may be the only copy of your data, because no successor can be restored from here with this cluster secret.";
        if is_confirmed {
            return Err(CliError::Refused(format!(
                "nothing was deleted:\n{question} To continue, omit --yes and confirm at the prompt"
            )));
        }
    }
    source.confirm_while_stopped(console, id, |console| {
        if is_confirmed {
            Ok(())
        } else {
            ask::confirm(console, &question)
        }
    })?;
    Ok(source.destination.delete(cluster)?)
}

/// Fails if the cluster secret is set in the environment, because it would override
/// `--secret-file`.
pub(super) fn refuse_secret_in_variable() -> Result<(), CliError> {
    match std::env::var_os(CLUSTER_SECRET_VARIABLE) {
        None => Ok(()),
        Some(_) => Err(CliError::Usage(format!(
            "{CLUSTER_SECRET_VARIABLE} has a cluster secret too: remove that variable, or leave out --secret-file"
        ))),
    }
}

fn make(console: &mut Console<'_>, args: &BackupArgs) -> Result<(), CliError> {
    let out = args
        .out
        .as_deref()
        .ok_or_else(|| CliError::Usage("--out must name a file for the backup".to_owned()))?;
    if out == Path::new("-") || fs::metadata(out).is_ok_and(|found| !found.is_file()) {
        return Err(CliError::Usage(format!(
            "{} is not an ordinary file, and a backup needs one",
            out.display()
        )));
    }
    let (files, unusable) = (BackupFiles::default(), |error: io::Error| {
        CliError::Usage(error.to_string())
    });
    if !args.force && files.size(out).map_err(unusable)?.is_some() {
        return Err(CliError::Usage(format!(
            "{} already exists, and is not overwritten: choose a new file, or add --force",
            out.display()
        )));
    }
    let key = args.target.api_key()?;
    let client = NodeClient::for_download(args.target.admin()?, key.clone());
    let passphrase = new_passphrase(console, args)?;
    let failed = |error: io::Error| {
        CliError::Failed(format!("{} cannot be written: {error}", out.display()))
    };
    let mut new = files.create(out).map_err(failed)?;
    // Older nodes ignore this header and record the backup as soon as they have sent it.
    let (from, counts_when_stored) = client.download(
        "/admin/v1/backup",
        ("Curfew-Backup-Counts", "when-stored"),
        &BackupRequest { passphrase },
    )?;
    let header = backup::copy(from, &mut new, progress()).map_err(|error| {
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
    new.finish().map_err(failed)?;
    if counts_when_stored {
        let client = NodeClient::new(args.target.admin()?, key);
        let position = header.position().to_string();
        if let Err(error) = client.post("/admin/v1/backup/stored", &StoredRequest { position }) {
            console.note(&format!("warning: the backup is stored, but the node does not count it, so an alert may say that there is none: {error}"));
        }
    }
    let is_json = args.target.json;
    show(console, facts(&files, out, &header, None, is_json), is_json)
}

fn new_passphrase(
    console: &mut Console<'_>,
    args: &BackupArgs,
) -> Result<Option<String>, CliError> {
    if !args.ask_passphrase {
        return args.passphrase.read(console);
    }
    let first = ask::hidden(console, "Passphrase for the backup (not shown):")?;
    let again = ask::hidden(console, "The same passphrase again:")?;
    if first == again {
        Ok(Some(first))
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
        let passphrase = self.for_backup(console, &header)?;
        let state = read_backup(secrets, path, backup, passphrase.as_deref())?;
        Ok(RestorePoint::from_backup(&header, state))
    }

    /// Reads or prompts for an existing backup's passphrase. Returns `None` if the backup doesn't
    /// need one.
    fn for_backup(
        &self,
        console: &mut Console<'_>,
        header: &BackupHeader,
    ) -> Result<Option<String>, CliError> {
        match header.protection {
            Protection::ClusterSecret(_) => Ok(None),
            Protection::Passphrase { .. }
                if self.passphrase_file.is_none() && console.input.is_interactive() =>
            {
                ask::hidden(console, "Passphrase of the backup (not shown):").map(Some)
            }
            Protection::Passphrase { .. } => self.read(console),
        }
    }
}

struct Check<'a> {
    files: BackupFiles,
    secrets: &'a NodeSecrets,
    passphrase: &'a PassphraseArgs,
    is_json: bool,
    facts: Vec<(&'static str, Value)>,
}

impl Check<'_> {
    fn run(
        mut self,
        console: &mut Console<'_>,
        path: &Path,
        cluster: Option<ClusterId>,
    ) -> Result<(), CliError> {
        let checked = if self.files.is_destination(path) {
            self.read_destination(console, path, cluster)
        } else {
            let backup = open_of_cluster(&self.files, path, cluster)?;
            self.read_file(console, backup, path)
        };
        // The header is useful even if the rest cannot be decrypted.
        if !self.facts.is_empty() {
            show(console, self.facts, self.is_json)?;
        }
        let encrypted = count_encrypted(self.secrets, &checked?.state)?;
        let unreadable: Vec<_> = encrypted
            .iter()
            .filter_map(EncryptedCount::unreadable_text)
            .collect();
        if !unreadable.is_empty() {
            console.note(&format!(
                "the backup is intact, but a restore that keeps the sessions needs more cluster secrets:\n{}",
                unreadable.join("\n")
            ));
        } else if !self.is_json {
            console.note("the backup is intact and fully readable");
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
        self.facts = facts(&self.files, path, &header, state, self.is_json);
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
        let cluster = source.choose(cluster)?;
        let newest = source.open_newest(console, cluster, self.passphrase)?;
        let newest = newest
            .map(|(backup, file)| self.read_file(console, backup, &file))
            .transpose()?;
        let mut point = if cluster.archived_at.is_some() {
            drop(newest);
            let point = RestorePoint::from_archive(&source.destination, cluster, Gaps::Refuse)?;
            self.facts.extend([
                ("archive_position", json!(point.position.to_string())),
                ("archive_digest", json!(hex(&point.state.digest()))),
                ("archive_algorithm", json!(point.state.digest_algorithm())),
            ]);
            point
        } else {
            newest.ok_or_else(|| source.no_backup(cluster))?
        };
        point.apply_revocations(&source.destination, &source.inventory)?;
        let until = point.revocations_until;
        self.facts.extend([
            ("logouts_until", json!(until.map(|until| until.to_string()))),
            (
                "sessions_that_stay",
                json!(until.map_or(0, |_| point.active_sessions())),
            ),
        ]);
        warn(console, &point.warnings);
        Ok(point)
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

fn facts(
    files: &BackupFiles,
    path: &Path,
    header: &BackupHeader,
    state: Option<&State>,
    is_json: bool,
) -> Vec<(&'static str, Value)> {
    let protection = match header.protection {
        Protection::ClusterSecret(id) => format!("cluster secret {}", hex(&id)),
        Protection::Passphrase { .. } => "passphrase".to_owned(),
    };
    let bytes = files.size(path).ok().flatten().unwrap_or_default();
    let mut facts = vec![
        ("file", json!(path.display().to_string())),
        ("bytes", json!(bytes)),
        ("position", json!(header.position().to_string())),
        ("made_at", json!(header.at.to_string())),
        ("release", json!(header.release)),
        ("encrypted_with", json!(protection)),
    ];
    if let Some(state) = state {
        let active = state.active_census();
        if is_json {
            facts.push(("active_sessions", json!(active.sessions)));
            facts.push(("active_visitors", json!(active.visitors)));
        } else {
            facts.push(("active_sessions", json!(active.to_string())));
        }
        facts.extend([
            (
                "api_keys",
                json!(state.api_keys_after(None, usize::MAX).len()),
            ),
            ("digest", json!(hex(&state.digest()))),
            ("algorithm", json!(state.digest_algorithm())),
        ]);
    }
    facts
}

fn show(
    console: &mut Console<'_>,
    facts: Vec<(&str, Value)>,
    is_json: bool,
) -> Result<(), CliError> {
    if is_json {
        let members: Map<String, Value> = facts
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value))
            .collect();
        return console.print(&Value::Object(members).to_string());
    }
    let names: Vec<(String, String)> = facts
        .iter()
        .map(|(name, value)| (name.replace('_', " "), show::word(value)))
        .collect();
    console.print(&show::text(&show::named_values(
        names
            .iter()
            .map(|(name, value)| (name.as_str(), value.clone())),
    )))
}
