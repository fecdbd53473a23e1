//! `curfew backup` and `curfew backup check`.

use super::Console;
use super::args::{BackupArgs, BackupVerb, PassphraseArgs, ServeArgs};
use super::client::http::NodeClient;
use super::client::target::read_text;
use super::error::CliError;
use super::terminal::ask;
use super::terminal::meter::Meter;
use super::terminal::show;
use curfew_base::backup::{self, Backup, BackupError, BackupHeader, Protection};
use curfew_base::rewrap::EncryptedCount;
use curfew_base::secret::hex;
use curfew_http::types::{BackupRequest, StoredRequest};
use curfew_server::boot::{BackupFiles, BootError, count_encrypted, read_backup};
use curfew_server::bucket::is_s3;
use curfew_server::config::Config;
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
            serve,
            passphrase,
        }) => check(console, file, serve, passphrase, is_json),
        None => make(console, &args),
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
    show(console, &files, out, &header, None, args.target.json)
}

/// Shows the progress on a terminal. The bar disappears when the returned function is dropped.
pub(super) fn progress() -> impl FnMut(u64, u64) {
    let mut meter = None;
    move |done, all| {
        meter
            .get_or_insert_with(|| Meter::new("backup, MiB", all))
            .at(done, String::new())
    }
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
            "the two passphrases differ: nothing was done".to_owned(),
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
    serve: &ServeArgs,
    passphrase: &PassphraseArgs,
    is_json: bool,
) -> Result<(), CliError> {
    let files = files(path, serve)?;
    let backup = open(&files, path)?;
    let header = backup.header().clone();
    let state = content(console, path, backup, serve, passphrase);
    // The header is useful even if the rest cannot be decrypted.
    show(console, &files, path, &header, state.as_ref().ok(), is_json)?;
    let encrypted = count_encrypted(&Config::load(&serve.flags())?.secrets()?, &state?)?;
    let unreadable: Vec<_> = encrypted
        .iter()
        .filter_map(EncryptedCount::unreadable_text)
        .collect();
    if !unreadable.is_empty() {
        console.note(&format!(
            "the backup is whole, but a restore that keeps the sessions needs more cluster secrets:\n{}",
            unreadable.join("\n")
        ));
    } else if !is_json {
        console.note("the backup is whole, and all of it can be read");
    }
    Ok(())
}

/// How to read a backup. The settings are needed only for S3-compatible storage.
pub(super) fn files(path: &Path, serve: &ServeArgs) -> Result<BackupFiles, CliError> {
    if is_s3(path) {
        Ok(BackupFiles {
            s3: Config::load(&serve.flags())?.backup.s3(),
        })
    } else {
        Ok(BackupFiles::default())
    }
}

/// Checks that the file is a complete backup.
pub(super) fn open(files: &BackupFiles, path: &Path) -> Result<Backup, CliError> {
    files
        .open(path, progress())
        .map_err(|error| CliError::Failed(format!("{} {error}", path.display())))
}

fn content(
    console: &mut Console<'_>,
    path: &Path,
    backup: Backup,
    serve: &ServeArgs,
    passphrase: &PassphraseArgs,
) -> Result<State, CliError> {
    let passphrase = passphrase.for_backup(console, backup.header())?;
    let secrets = Config::load(&serve.flags())?.secrets()?;
    Ok(read_backup(&secrets, path, backup, passphrase.as_deref())?)
}

impl From<BootError> for CliError {
    fn from(error: BootError) -> Self {
        match error {
            BootError::Config(error) => Self::Config(error),
            other => Self::Failed(other.to_string()),
        }
    }
}

fn show(
    console: &mut Console<'_>,
    files: &BackupFiles,
    path: &Path,
    header: &BackupHeader,
    state: Option<&State>,
    is_json: bool,
) -> Result<(), CliError> {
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
