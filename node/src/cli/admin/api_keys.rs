//! `curfew api-keys create|list|rotate|revoke|reset-root`.
//!
//! A new key is shown only once. It is written to the terminal, a file, or a pipe, either alone or
//! as part of the JSON response with `--json`. If writing the key to its destination fails, the
//! command prints it instead so that it isn't lost.

use crate::cli::Console;
use crate::cli::args::{
    ApiKeysArgs, ApiKeysVerb, CreateKeyArgs, ListKeysArgs, RotateKeyArgs, ServeArgs, TargetArgs,
};
use crate::cli::client::http::{NodeAnswer, NodeClient, segment};
use crate::cli::error::CliError;
use crate::cli::terminal::show::{self, word};
use curfew_crypto::tokens;
use curfew_http::types::{
    ApiKeyShape, ApiKeyShown, KeyPage, NewKeyRequest, RotateKeyRequest, WritePosition,
};
use curfew_model::domain::ApiKeyId;
use curfew_platform::clock::wait;
use curfew_platform::random;
use curfew_server::boot::{BootError, ResetRootRequest};
use curfew_server::config::{ROOT_KEY_FILE, Secret, SecretWriter};
use curfew_store::check_owner;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::Duration;

const PATH: &str = "/admin/v1/api-keys";

pub(crate) fn run(console: &mut Console<'_>, args: ApiKeysArgs) -> Result<(), CliError> {
    let ApiKeysArgs { target, verb } = args;
    match verb {
        ApiKeysVerb::Create(args) => create(console, &target, &args),
        ApiKeysVerb::List(args) => list(console, &target, &args),
        ApiKeysVerb::Rotate(args) => rotate(console, &target, &args),
        ApiKeysVerb::Revoke { which } => revoke(console, &target, &which),
        ApiKeysVerb::ResetRoot(_) if target.is_named() => Err(CliError::Usage(
            "reset-root does not contact a node: set --data-dir and omit the other flags"
                .to_owned(),
        )),
        ApiKeysVerb::ResetRoot(serve) => reset_root(console, &serve),
    }
}

pub(crate) fn client(target: &TargetArgs) -> Result<NodeClient, CliError> {
    Ok(NodeClient::new(target.admin()?, target.api_key()?))
}

fn create(
    console: &mut Console<'_>,
    target: &TargetArgs,
    args: &CreateKeyArgs,
) -> Result<(), CliError> {
    let client = client(target)?;
    let body = NewKeyRequest {
        name: args.name.clone(),
        application: args.application.clone(),
        scopes: args.scope.clone(),
        own_sessions: args.own_sessions.then_some(true),
        new_key_at_login: args.new_key_at_login.then_some(true),
        expires_in_seconds: args.expires_in,
        expires_at: None,
    };
    let place = KeyOutput::prepare(console, args.keep.out.as_deref(), target, true)?;
    let lost = "the API key may have been created without its secret being delivered: if `curfew api-keys list` shows it, revoke it and create a new one";
    let answer = client.post(PATH, &body);
    let shown = answer.as_ref().ok().map(NodeAnswer::read::<ApiKeyShown>);
    hand_over(console, place, answer, lost)?;
    let reaches_all = shown.transpose()?.is_some_and(|it| {
        !it.api_key.own_sessions && args.scope.iter().any(|it| it.starts_with("sessions:"))
    });
    if reaches_all && args.application.is_some() && !target.json {
        console.note(
            "warning: --application does not match an existing application, so this API key can \
             access the sessions of all applications; run `curfew applications list` to see the \
             names",
        );
    }
    Ok(())
}

fn rotate(
    console: &mut Console<'_>,
    target: &TargetArgs,
    args: &RotateKeyArgs,
) -> Result<(), CliError> {
    let client = client(target)?;
    let place = KeyOutput::prepare(console, args.keep.out.as_deref(), target, false)?;
    let path = format!("{}/rotate", path_of(&client, &args.which)?);
    let body = RotateKeyRequest {
        overlap_seconds: Some(args.overlap_seconds),
    };
    let lost = "the API key may have been rotated without its new secret being delivered: if the old secret is rejected, rotate the key again";
    hand_over(console, place, client.post(&path, &body), lost)
}

fn revoke(console: &mut Console<'_>, target: &TargetArgs, which: &str) -> Result<(), CliError> {
    let client = client(target)?;
    let answer = client.delete(&path_of(&client, which)?)?;
    if target.json {
        return console.print(&answer.text);
    }
    console.print(&format!(
        "{} is revoked at position {}",
        show::clean(which),
        word(&answer.read::<WritePosition>()?.position)
    ))
}

fn list(
    console: &mut Console<'_>,
    target: &TargetArgs,
    args: &ListKeysArgs,
) -> Result<(), CliError> {
    let answer = client(target)?.get(&page(args.limit, args.cursor.as_deref()))?;
    if target.json {
        return console.print(&answer.text);
    }
    let page: KeyPage = answer.read()?;
    let table = show::list(
        &page.api_keys,
        &[
            ("id", |key| word(&key.id)),
            ("name", |key| word(&key.name)),
            ("application", |key| word(&key.application)),
            ("scopes", scopes),
            ("last used", |key| word(&key.last_used_at)),
            ("expires", |key| word(&key.expires_at)),
            ("overlap until", |key| word(&key.overlap_until)),
            ("created by", |key| word(&key.created_by)),
        ],
    );
    console.print_page(&table, page.next_cursor.as_deref())
}

fn scopes(key: &ApiKeyShape) -> String {
    let mut text = word(&key.scopes);
    if key.own_sessions {
        text.push_str(" (own sessions only)");
    }
    if key.new_key_at_login {
        text.push_str(" (new key at login)");
    }
    text
}

fn page(limit: u64, cursor: Option<&str>) -> String {
    let cursor = cursor
        .map(|cursor| format!("&cursor={}", segment(cursor)))
        .unwrap_or_default();
    format!("{PATH}?limit={limit}{cursor}")
}

/// Returns the URL path of the key with the given ID or name.
fn path_of(client: &NodeClient, which: &str) -> Result<String, CliError> {
    if which.parse::<ApiKeyId>().is_ok() {
        return Ok(format!("{PATH}/{which}"));
    }
    let mut cursor = None;
    loop {
        let keys: KeyPage = client.get(&page(1000, cursor.as_deref()))?.read()?;
        if let Some(key) = keys.api_keys.iter().find(|key| key.name == which) {
            return Ok(format!("{PATH}/{}", key.id.0));
        }
        cursor = keys.next_cursor;
        if cursor.is_none() {
            return Err(CliError::Refused(format!(
                "no API key has the ID or name {}",
                show::clean(which)
            )));
        }
    }
}

/// Where to write a new key. The output is opened before the key is created, so that a failure to
/// open it can't lose the key.
pub(crate) enum KeyOutput {
    Terminal,
    /// Redirected output, as in `KEY=$(curfew api-keys create ...)`.
    Reader,
    Json,
    File(PathBuf, SecretWriter),
}

impl KeyOutput {
    /// Selects and opens the output. With `create_new`, fails instead of overwriting an existing
    /// file.
    pub(crate) fn prepare(
        console: &mut Console<'_>,
        out: Option<&Path>,
        target: &TargetArgs,
        new: bool,
    ) -> Result<Self, CliError> {
        let path = match out {
            Some(_) if target.json => {
                return Err(CliError::Usage(
                    "--out and --json cannot be used together".to_owned(),
                ));
            }
            Some(path) => path,
            None if target.json => return Ok(Self::Json),
            None if console.is_terminal => return Ok(Self::Terminal),
            None => return Ok(Self::Reader),
        };
        let file = if new {
            SecretWriter::create(path)
        } else {
            SecretWriter::create_or_open(path)
        };
        let file = file.map_err(|error| {
            CliError::Usage(format!(
                "no changes were made: {} cannot be written: {error}",
                path.display()
            ))
        })?;
        if let Some(mode) = file.mode_for_everybody() {
            let path = path.display();
            console.note(&format!("warning: all users of this machine can read {path} (mode {mode:04o}); to prevent that, run chmod o= on it"));
        }
        Ok(Self::File(path.to_owned(), file))
    }
}

/// Writes the key in `response` to `output`. Prints `recovery_hint` if the request failed but may
/// still have created a key.
fn hand_over(
    console: &mut Console<'_>,
    place: KeyOutput,
    answer: Result<NodeAnswer, CliError>,
    lost: &str,
) -> Result<(), CliError> {
    let read = answer.and_then(|answer| Ok((answer.read::<ApiKeyShown>()?, answer)));
    let (shown, answer) = read.inspect_err(|error| {
        if error.may_be_done() {
            console.note(lost);
        }
    })?;
    let key = shown.key.as_deref();
    let key =
        key.ok_or_else(|| CliError::Failed("the response does not contain an API key".to_owned()))?;
    let facts = |place| describe_key(&shown.api_key, place);
    let sent = match place {
        KeyOutput::Json => {
            return console
                .print(&answer.text)
                .map_err(|error| show_anyway(console, key, &error));
        }
        KeyOutput::Reader => {
            console.note(facts(None).trim_end());
            return console
                .print(key)
                .map_err(|error| show_anyway(console, key, &error));
        }
        KeyOutput::Terminal => console
            .print(&facts(Some(word(&key))))
            .map_err(|error| show_anyway(console, key, &error)),
        KeyOutput::File(path, file) => {
            save_key(console, key, &path, file)?;
            console.print(&facts(Some(format!("in {}", path.display()))))
        }
    };
    sent?;
    console.note("the API key cannot be shown again: the cluster stores only its hash");
    Ok(())
}

pub(crate) fn save_key(
    console: &mut Console<'_>,
    key: &str,
    path: &Path,
    file: SecretWriter,
) -> Result<(), CliError> {
    file.write(&Secret::new(key.to_owned())).map_err(|error| {
        let why = format!("{} cannot be written: {error}", path.display());
        show_anyway(console, key, &why)
    })
}

/// Prints a key that could not be written to its destination, so that it isn't lost.
pub(crate) fn show_anyway(console: &mut Console<'_>, key: &str, why: &dyn Display) -> CliError {
    if console.print(key).is_err() {
        console.note(key);
    }
    CliError::Failed(format!(
        "{why}. Save the API key above: it is valid and cannot be shown again"
    ))
}

/// Describes a new key. `secret` is either the secret itself or its location.
fn describe_key(key: &ApiKeyShape, secret: Option<String>) -> String {
    show::present([
        ("API key", Some(word(&key.id))),
        ("name", Some(word(&key.name))),
        ("application", Some(word(&key.application))),
        ("scopes", Some(scopes(key))),
        ("expires", key.expires_at.as_ref().map(word)),
        ("old key until", key.overlap_until.as_ref().map(word)),
        ("key", secret),
    ])
}

/// How long to wait for the node to apply the new root key.
const WAIT: Duration = Duration::from_secs(15);
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Replaces a lost root API key. Requires write access to a node's data directory.
fn reset_root(console: &mut Console<'_>, serve: &ServeArgs) -> Result<(), CliError> {
    let config = serve.load_local()?;
    reset_root_in(console, &config.node.data_dir, WAIT)
}

fn reset_root_in(
    console: &mut Console<'_>,
    data_dir: &Path,
    wait: Duration,
) -> Result<(), CliError> {
    if !data_dir.is_dir() {
        return Err(CliError::Usage(format!(
            "{} is not a data directory; specify one with --data-dir",
            data_dir.display()
        )));
    }
    check_owner(data_dir).map_err(BootError::from)?;
    let fail = |what: &str, error: std::io::Error| {
        CliError::Failed(format!(
            "{what} in {} cannot be written: {error}",
            data_dir.display()
        ))
    };
    let key = Secret::new(tokens::api_key_of(random::token_bytes()));
    let key_file = std::path::absolute(data_dir)
        .unwrap_or_else(|_| data_dir.to_owned())
        .join(ROOT_KEY_FILE);
    // Open the file now, but write to it only after submitting the request, so that a failed
    // submission leaves the old key intact.
    let file =
        SecretWriter::create_or_open(&key_file).map_err(|error| fail("the new key", error))?;
    let request = ResetRootRequest::leave(data_dir, tokens::hash_key(key.reveal()))
        .map_err(|error| fail("the request", error))?;
    file.write(&key).map_err(|error| {
        show_anyway(
            console,
            key.reveal(),
            &format!("{} cannot be written: {error}", key_file.display()),
        )
    })?;
    console.print(&format!(
        "the new root API key is in {}",
        key_file.display()
    ))?;
    let looks = wait.as_millis() / CHECK_INTERVAL.as_millis();
    for _ in 0..looks {
        if !request.is_pending() {
            return console
                .print("the new root API key is valid now, and the old one is no longer accepted");
        }
        wait::sleep_thread(CHECK_INTERVAL);
    }
    console.note("the new root API key is not valid yet: it takes effect once this node is running and its cluster has a leader");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const HANG_TIMEOUT: Duration = Duration::from_secs(120);

    fn reset(data_dir: &Path, wait: Duration) -> (Result<(), CliError>, String) {
        let (mut out, mut err) = (Vec::new(), Vec::new());
        let done = reset_root_in(
            &mut Console {
                out: &mut out,
                err: &mut err,
                input: &mut std::io::empty(),
                is_terminal: false,
            },
            data_dir,
            wait,
        );
        out.extend(err);
        (done, String::from_utf8(out).unwrap())
    }

    #[test]
    fn key_is_saved_and_node_gets_its_hash() {
        let dir = tempfile::tempdir().unwrap();
        let (done, said) = reset(dir.path(), Duration::ZERO);
        done.unwrap();
        let key = std::fs::read_to_string(dir.path().join(ROOT_KEY_FILE)).unwrap();
        let left = ResetRootRequest::find(dir.path()).unwrap().unwrap();
        assert_eq!(left.key, tokens::hash_key(key.trim()));
        assert!(
            key.starts_with(tokens::API_KEY_PREFIX),
            "secret scanners know a key by its prefix"
        );
        assert!(
            said.contains("the new root API key is not valid yet"),
            "{said}"
        );
        assert!(!said.contains(key.trim()), "the key itself is not printed");
    }

    #[test]
    fn old_key_stays_if_request_cannot_be_left() {
        let dir = tempfile::tempdir().unwrap();
        let key_file = dir.path().join(ROOT_KEY_FILE);
        std::fs::write(&key_file, "the-old-key\n").unwrap();
        // Put a directory in the way of the request's temporary file.
        std::fs::create_dir(dir.path().join("reset-root.part")).unwrap();
        assert!(
            reset(dir.path(), Duration::ZERO)
                .0
                .unwrap_err()
                .to_string()
                .contains("the request")
        );
        assert_eq!(std::fs::read_to_string(&key_file).unwrap(), "the-old-key\n");
    }

    #[test]
    fn the_command_waits_for_the_node() {
        let dir = tempfile::tempdir().unwrap();
        let node = std::thread::spawn({
            let dir = dir.path().to_owned();
            move || loop {
                if let Ok(Some(request)) = ResetRootRequest::find(&dir) {
                    return request.fulfilled().unwrap();
                }
                wait::sleep_thread(Duration::from_millis(1));
            }
        });
        let (done, said) = reset(dir.path(), HANG_TIMEOUT);
        node.join().unwrap();
        done.unwrap();
        assert!(said.contains("the new root API key is valid now"), "{said}");
    }

    #[test]
    fn without_a_data_directory_nothing_is_written() {
        let dir = tempfile::tempdir().unwrap();
        let missing = dir.path().join("missing");
        assert!(
            reset(&missing, Duration::ZERO)
                .0
                .unwrap_err()
                .to_string()
                .contains("is not a data directory")
        );
        assert!(!missing.exists());
    }
}
