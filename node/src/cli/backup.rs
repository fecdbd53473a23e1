//! `curfew backup` and `curfew backup check`.

use super::Console;
use super::args::{BackupArgs, BackupVerb, PassphraseArgs};
use super::client::http::NodeClient;
use super::client::target::read_text;
use super::error::CliError;
use super::newest_backup::{OpenedBackup, open_newest, progress};
use super::terminal::ask;
use super::terminal::show;
use curfew_backup::{self as backup, BackupError, BackupHeader, Protection};
use curfew_crypto::secret::hex;
use curfew_http::types::{BackupRequest, StoredRequest};
use curfew_model::domain::Timestamp;
use curfew_platform::clock::Clock;
use curfew_server::boot::{
    BackupFiles, BootError, Exported, count_encrypted, end_by_parts, read_backup,
};
use curfew_server::config::{CLUSTER_SECRET_VARIABLE, Config};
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
            secret_file,
            serve,
            passphrase,
        }) => {
            let mut config = serve.load_local()?;
            if let Some(file) = secret_file {
                refuse_secret_in_variable()?;
                config.cluster.secret_file = Some(file.clone());
            }
            check(console, file, &config, passphrase, is_json)
        }
        None => make(console, &args),
    }
}

/// The variable would win over `--secret-file`.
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
    // A node of an earlier release ignores the header, and has counted the backup when it was sent.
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

    /// Reads the passphrase of an existing backup, or asks for it on a terminal. `None` if the
    /// backup needs none.
    pub(super) fn for_backup(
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

fn check(
    console: &mut Console<'_>,
    path: &Path,
    config: &Config,
    passphrase: &PassphraseArgs,
    is_json: bool,
) -> Result<(), CliError> {
    let files = BackupFiles::new(config.backup.s3());
    let OpenedBackup {
        backup,
        file,
        place,
    } = open_newest(console, &files, path, passphrase)?;
    let header = backup.header().clone();
    let read = passphrase
        .for_backup(console, &header)
        .and_then(|passphrase| {
            let secrets = config.secrets()?;
            Ok((
                read_backup(&secrets, &file, backup, passphrase.as_deref())?,
                secrets,
            ))
        });
    let mut facts = facts(
        &files,
        &file,
        &header,
        read.as_ref().ok().map(|it| &it.0),
        is_json,
    );
    let checked = read.and_then(|(mut state, secrets)| {
        let encrypted = count_encrypted(&secrets, &state)?;
        if let Some(place) = &place {
            let now = Timestamp(Clock::system().wall_ms());
            let ended = end_by_parts(&mut state, &header, (&files, place), &secrets, now)?;
            facts.push((
                "logouts_until",
                json!(ended.as_ref().map(|it| it.until.to_string())),
            ));
            facts.push((
                "sessions_that_stay",
                json!(ended.as_ref().map_or(0, |it| it.kept)),
            ));
            warn_about_parts(console, ended.as_ref());
        }
        Ok(encrypted)
    });
    // The header is useful even if the rest cannot be decrypted.
    show(console, facts, is_json)?;
    let encrypted = checked?;
    let unreadable: Vec<_> = encrypted
        .iter()
        .filter_map(EncryptedCount::unreadable_text)
        .collect();
    if !unreadable.is_empty() {
        console.note(&format!(
            "the backup is intact, but a restore that keeps the sessions needs more cluster secrets:\n{}",
            unreadable.join("\n")
        ));
    } else if !is_json {
        console.note("the backup is intact and fully readable");
    }
    Ok(())
}

pub(super) fn warn_about_parts(console: &mut Console<'_>, ended: Option<&Exported>) {
    for warning in ended.iter().flat_map(|it| &it.warnings) {
        console.note(&show::clean(&format!("warning: {warning}")));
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
