//! `curfew api-keys create|list|rotate|revoke|resume|reset-root`.
//!
//! A new key is shown only once. It is written to the terminal, a file, or a pipe, either alone or
//! as part of the JSON response with `--json`. If writing the key to its destination fails, the
//! command prints it instead so that it isn't lost.

use super::output::Details;
use crate::cli::Console;
use crate::cli::args::{
    ApiKeysArgs, ApiKeysCommand, CreateKeyArgs, ListKeysArgs, RotateKeyArgs, ServeArgs, TargetArgs,
};
use crate::cli::client::http::{NodeClient, NodeResponse, encode_segment};
use crate::cli::client::target::{API_KEY_VARIABLE, ROOT_KEY_VARIABLE, read_file, read_variable};
use crate::cli::error::CliError;
use crate::cli::terminal::env_file::{find_variable, has_variables};
use crate::cli::terminal::render::{self, format_value};
use curfew_crypto::tokens;
use curfew_http::types::{
    ApiKeySecretResponse, ApiKeyView, KeyPage, NewKeyRequest, RotateKeyRequest, WritePosition,
};
use curfew_model::domain::ApiKeyId;
use curfew_platform::clock::wait;
use curfew_platform::random;
use curfew_server::boot::{BootError, ResetRootRequest};
use curfew_server::config::{ROOT_KEY_FILE, Secret, SecretWriter};
use curfew_service::auth::API_KEY_MIN_BYTES;
use curfew_store::check_owner;
use serde::de::DeserializeOwned;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::Duration;

const PATH: &str = "/admin/v1/api-keys";

pub(crate) fn run(console: &mut Console<'_>, args: ApiKeysArgs) -> Result<(), CliError> {
    let ApiKeysArgs { target, command } = args;
    match command {
        ApiKeysCommand::Create(args) => create(console, &target, &args),
        ApiKeysCommand::List(args) => list(console, &target, &args),
        ApiKeysCommand::Rotate(args) => rotate(console, &target, &args),
        ApiKeysCommand::Revoke { id_or_name } => revoke(console, &target, &id_or_name),
        ApiKeysCommand::Resume { ids_or_names } => resume(console, &target, &ids_or_names),
        ApiKeysCommand::ResetRoot(_) if target.has_client_flags() => Err(CliError::Usage(
            "reset-root does not contact a node: set --data-dir and omit the other flags"
                .to_owned(),
        )),
        ApiKeysCommand::ResetRoot(serve) => reset_root(console, &serve),
    }
}

pub(crate) fn admin_client(target: &TargetArgs) -> Result<NodeClient, CliError> {
    Ok(NodeClient::new(target.admin()?, target.api_key()?))
}

fn create(
    console: &mut Console<'_>,
    target: &TargetArgs,
    args: &CreateKeyArgs,
) -> Result<(), CliError> {
    let client = admin_client(target)?;
    let body = NewKeyRequest {
        name: args.name.clone(),
        application: args.application.clone(),
        all_applications: args.all_applications.then_some(true),
        scopes: args.scope.clone(),
        own_sessions: args.own_sessions.then_some(true),
        new_key_at_login: args.new_key_at_login.then_some(true),
        expires_in_seconds: args.expires_in,
        expires_at: None,
    };
    let output = KeyOutput::open(console, args.output.out.as_deref(), target, true)?;
    let recovery_hint = "the API key may have been created without its secret being delivered: if `curfew api-keys list` shows it, revoke it and create a new one";
    let result = client.post(PATH, &body);
    deliver_key(console, output, None, result, recovery_hint)
}

fn rotate(
    console: &mut Console<'_>,
    target: &TargetArgs,
    args: &RotateKeyArgs,
) -> Result<(), CliError> {
    let client = admin_client(target)?;
    let output = KeyOutput::open(console, args.output.out.as_deref(), target, false)?;
    let template = output.read_template(Some(API_KEY_VARIABLE))?;
    let path = format!("{}/rotate", resolve_key_path(&client, &args.id_or_name)?);
    let body = RotateKeyRequest {
        overlap_seconds: Some(args.overlap_seconds),
    };
    let recovery_hint = "the API key may have been rotated without its new secret being delivered: if the old secret is rejected, rotate the key again";
    let result = client.post(&path, &body);
    deliver_key(console, output, template, result, recovery_hint)
}

fn revoke(
    console: &mut Console<'_>,
    target: &TargetArgs,
    id_or_name: &str,
) -> Result<(), CliError> {
    let client = admin_client(target)?;
    let response = client.delete(&resolve_key_path(&client, id_or_name)?)?;
    response.print_warnings(console);
    if target.json {
        return console.print(&response.text);
    }
    console.print(&format!(
        "{} is revoked at position {}",
        render::escape_text(id_or_name),
        format_value(&response.parse::<WritePosition>()?.position)
    ))
}

/// Looks up every key first, so that a misspelled name resumes none.
fn resume(
    console: &mut Console<'_>,
    target: &TargetArgs,
    ids_or_names: &[String],
) -> Result<(), CliError> {
    let client = admin_client(target)?;
    let find = |id_or_name: &String| {
        let path = resolve_key_path(&client, id_or_name)?;
        client.get(&path).map(|_| path)
    };
    let paths: Vec<String> = ids_or_names.iter().map(find).collect::<Result<_, _>>()?;
    for (id_or_name, path) in ids_or_names.iter().zip(paths) {
        let response = client.post(&format!("{path}/resume"), &serde_json::Map::new())?;
        console.print(&if target.json {
            response.text
        } else {
            format!("{} is resumed", render::escape_text(id_or_name))
        })?;
    }
    Ok(())
}

fn list(
    console: &mut Console<'_>,
    target: &TargetArgs,
    args: &ListKeysArgs,
) -> Result<(), CliError> {
    let response = admin_client(target)?.get(&list_path(args.limit, args.cursor.as_deref()))?;
    if target.json {
        return console.print(&response.text);
    }
    let page: KeyPage = response.parse()?;
    let table = render::list(
        &page.api_keys,
        &[
            ("id", |key| format_value(&key.id)),
            ("name", |key| format_value(&key.name)),
            ("application", |key| format_value(&key.application)),
            ("scopes", format_scopes),
            ("last used", |key| format_value(&key.last_used_at)),
            ("expires", |key| format_value(&key.expires_at)),
            ("overlap until", |key| format_value(&key.overlap_until)),
            ("created by", |key| format_value(&key.created_by)),
        ],
    );
    console.print_page(&table, page.next_cursor.as_deref())
}

fn format_scopes(key: &ApiKeyView) -> String {
    let notes = [
        key.own_sessions.then_some(" (own sessions only)"),
        key.new_key_at_login.then_some(" (new key at login)"),
        key.disabled.then_some(" (disabled)"),
        key.suspended.then_some(" (suspended)"),
    ];
    format_value(&key.scopes) + &String::from_iter(notes.into_iter().flatten())
}

fn list_path(limit: u64, cursor: Option<&str>) -> String {
    let cursor = cursor
        .map(|cursor| format!("&cursor={}", encode_segment(cursor)))
        .unwrap_or_default();
    format!("{PATH}?limit={limit}{cursor}")
}

/// Returns the URL path of the key with the given ID or name.
fn resolve_key_path(client: &NodeClient, id_or_name: &str) -> Result<String, CliError> {
    if id_or_name.parse::<ApiKeyId>().is_ok() {
        return Ok(format!("{PATH}/{id_or_name}"));
    }
    let mut cursor = None;
    loop {
        let keys: KeyPage = client.get(&list_path(1000, cursor.as_deref()))?.parse()?;
        if let Some(key) = keys.api_keys.iter().find(|key| key.name == id_or_name) {
            return Ok(format!("{PATH}/{}", key.id.0));
        }
        cursor = keys.next_cursor;
        if cursor.is_none() {
            return Err(CliError::Rejected(format!(
                "no API key has the ID or name {}",
                render::escape_text(id_or_name)
            )));
        }
    }
}

/// Where to write a new key. The output is opened before the key is created, so that a failure to
/// open it can't lose the key.
pub(crate) enum KeyOutput {
    Terminal,
    /// Redirected output, as in `KEY=$(curfew api-keys create ...)`.
    Pipe,
    Json,
    File(PathBuf, SecretWriter),
}

impl KeyOutput {
    /// Selects and opens the output. With `create_new`, fails instead of overwriting an existing
    /// file.
    pub(crate) fn open(
        console: &mut Console<'_>,
        out: Option<&Path>,
        target: &TargetArgs,
        create_new: bool,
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
            None => return Ok(Self::Pipe),
        };
        let file = if create_new {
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
        Ok(Self::File(path.to_owned(), file))
    }

    /// If the output is an environment file, returns the text around each use of the API key that is
    /// assigned to `variable`. Fails if there is no such key, because writing would erase the file.
    pub(crate) fn read_template(
        &self,
        variable: Option<&str>,
    ) -> Result<Option<Vec<String>>, CliError> {
        let Self::File(path, _) = self else {
            return Ok(None);
        };
        let text = read_file(path)?;
        if !has_variables(&text) {
            return Ok(None);
        }
        let old_key = variable.and_then(|name| find_variable(&text, name));
        let old_key = old_key.filter(|key| key.starts_with(tokens::API_KEY_PREFIX) || key.len() >= API_KEY_MIN_BYTES).ok_or_else(|| {
            CliError::Usage(format!(
                "no changes were made: writing the secret would erase the variables in {}; pass a different file to --out",
                path.display()
            ))
        })?;
        // The writer adds the final newline.
        let text = text.strip_suffix('\n').unwrap_or(&text);
        Ok(Some(text.split(old_key).map(str::to_owned).collect()))
    }
}

/// Parses a response that contains a new key, and prints its warnings. Prints `recovery_hint` if the
/// request failed but may still have created a key.
pub(super) fn receive_key<T: DeserializeOwned>(
    console: &mut Console<'_>,
    result: Result<NodeResponse, CliError>,
    recovery_hint: &str,
) -> Result<(T, NodeResponse), CliError> {
    let result = result.and_then(|response| Ok((response.parse()?, response)));
    match &result {
        Ok((_, response)) => response.print_warnings(console),
        Err(error) if error.is_outcome_unknown() => console.eprint(recovery_hint),
        Err(_) => {}
    }
    result
}

pub(super) fn require_key(key: Option<&str>) -> Result<&str, CliError> {
    key.ok_or_else(|| CliError::Failed("the response does not contain an API key".to_owned()))
}

/// Writes the key in a response to `output`.
fn deliver_key(
    console: &mut Console<'_>,
    output: KeyOutput,
    template: Option<Vec<String>>,
    result: Result<NodeResponse, CliError>,
    recovery_hint: &str,
) -> Result<(), CliError> {
    let (issued, response) = receive_key::<ApiKeySecretResponse>(console, result, recovery_hint)?;
    let key = require_key(issued.key.as_deref())?;
    let describe = |secret| describe_key(&issued.api_key, secret);
    match output {
        KeyOutput::Json => return print_key(console, key, &response.text),
        KeyOutput::Pipe => {
            console.eprint(describe(None).trim_end());
            return print_key(console, key, key);
        }
        KeyOutput::Terminal => print_key(console, key, &describe(Some(format_value(&key))))?,
        KeyOutput::File(path, file) => {
            let contents = template.map_or_else(|| key.to_owned(), |parts| parts.join(key));
            save_key(console, key, contents, &path, file)?;
            console.print(&describe(Some(format!("in {}", path.display()))))?;
        }
    }
    console.eprint("the API key cannot be shown again: the cluster stores only its hash");
    Ok(())
}

/// Prints `text`, which contains a new key.
pub(super) fn print_key(console: &mut Console<'_>, key: &str, text: &str) -> Result<(), CliError> {
    let result = console.print(text);
    result.map_err(|error| print_unsaved_key(console, key, &error))
}

/// Writes `contents`, which contains a new key.
pub(super) fn save_key(
    console: &mut Console<'_>,
    key: &str,
    contents: String,
    path: &Path,
    file: SecretWriter,
) -> Result<(), CliError> {
    file.write(&Secret::new(contents)).map_err(|error| {
        let reason = format!("{} cannot be written: {error}", path.display());
        print_unsaved_key(console, key, &reason)
    })
}

/// Prints a key that could not be written to its destination, so that it isn't lost.
fn print_unsaved_key(console: &mut Console<'_>, key: &str, reason: &dyn Display) -> CliError {
    if console.print(key).is_err() {
        console.eprint(key);
    }
    CliError::Failed(format!(
        "{reason}. Save the API key above: it is valid and cannot be shown again"
    ))
}

/// Describes a new key. `secret` is either the secret itself or its location.
fn describe_key(key: &ApiKeyView, secret: Option<String>) -> String {
    Details::default()
        .value("API key", &key.id)
        .value("name", &key.name)
        .value("application", &key.application)
        .text("scopes", format_scopes(key))
        .optional("expires", key.expires_at.as_ref())
        .optional("old key until", key.overlap_until.as_ref())
        .text("key", secret)
        .render()
}

/// How long to wait for the node to apply the new root key.
const RESET_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Replaces a lost root API key. Requires write access to a node's data directory.
fn reset_root(console: &mut Console<'_>, serve: &ServeArgs) -> Result<(), CliError> {
    let config = serve.load_file_config()?;
    let data_dir = &config.node.data_dir;
    let configured_file = config.cluster.root_key_file;
    let external_file = configured_file.filter(|file| *file != data_dir.join(ROOT_KEY_FILE));
    let external_source = match read_variable(ROOT_KEY_VARIABLE) {
        Ok(None) => external_file.map(|file| file.display().to_string()),
        _ => Some(ROOT_KEY_VARIABLE.to_owned()),
    };
    reset_root_key(console, data_dir, external_source, RESET_TIMEOUT)
}

/// If commands read the key from `external_source`, the new key is also printed, because the
/// operator must copy it there and a container has no tools for reading a file.
fn reset_root_key(
    console: &mut Console<'_>,
    data_dir: &Path,
    external_source: Option<String>,
    timeout: Duration,
) -> Result<(), CliError> {
    if !data_dir.is_dir() {
        return Err(CliError::Usage(format!(
            "{} is not a data directory; specify one with --data-dir",
            data_dir.display()
        )));
    }
    check_owner(data_dir).map_err(BootError::from)?;
    let write_error = |description: &str, error: std::io::Error| {
        CliError::Failed(format!(
            "{description} in {} cannot be written: {error}",
            data_dir.display()
        ))
    };
    let secret = Secret::new(tokens::encode_api_key(random::token_bytes()));
    let key = secret.reveal();
    let key_file = std::path::absolute(data_dir)
        .unwrap_or_else(|_| data_dir.to_owned())
        .join(ROOT_KEY_FILE);
    // Open the file now, but write to it only after submitting the request, so that a failed
    // submission leaves the old key intact.
    let file = SecretWriter::create_or_open(&key_file)
        .map_err(|error| write_error("the new key", error))?;
    let request = ResetRootRequest::submit(data_dir, tokens::hash_api_key(key))
        .map_err(|error| write_error("the request", error))?;
    save_key(console, key, key.to_owned(), &key_file, file)?;
    console.print(&format!(
        "the new root API key is in {}",
        key_file.display()
    ))?;
    if let Some(source) = external_source {
        console.print(&format!(
            "commands still read the old key from {source}. Pass --key-file {} until you have replaced it with this key:\n{key}",
            key_file.display()
        ))?;
    }
    let attempts = timeout.as_millis() / POLL_INTERVAL.as_millis();
    for _ in 0..attempts {
        if !request.is_pending() {
            return console
                .print("the new root API key is valid now, and the old one is no longer accepted");
        }
        wait::sleep_thread(POLL_INTERVAL);
    }
    console.eprint("the new root API key is not valid yet: it takes effect once this node is running and its cluster has a leader");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const HANG_TIMEOUT: Duration = Duration::from_secs(120);

    fn reset(data_dir: &Path, timeout: Duration) -> (Result<(), CliError>, String) {
        let mut out = Vec::new();
        let mut err = Vec::new();
        let result = reset_root_key(
            &mut Console {
                out: &mut out,
                err: &mut err,
                input: &mut std::io::empty(),
                is_terminal: false,
            },
            data_dir,
            None,
            timeout,
        );
        out.extend(err);
        (result, String::from_utf8(out).unwrap())
    }

    #[test]
    fn reset_root_saves_key_and_submits_its_hash() {
        let dir = tempfile::tempdir().unwrap();
        let (result, output) = reset(dir.path(), Duration::ZERO);
        result.unwrap();
        let key = std::fs::read_to_string(dir.path().join(ROOT_KEY_FILE)).unwrap();
        let request = ResetRootRequest::find(dir.path()).unwrap().unwrap();
        assert_eq!(request.key, tokens::hash_api_key(key.trim()));
        assert!(
            key.starts_with(tokens::API_KEY_PREFIX),
            "secret scanners recognize a key by its prefix"
        );
        assert!(
            output.contains("the new root API key is not valid yet"),
            "{output}"
        );
        assert!(
            !output.contains(key.trim()),
            "the key itself is not printed"
        );
    }

    #[test]
    fn reset_root_keeps_old_key_if_submission_fails() {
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
    fn reset_root_waits_for_node_to_apply_key() {
        let dir = tempfile::tempdir().unwrap();
        let node = std::thread::spawn({
            let dir = dir.path().to_owned();
            move || loop {
                if let Ok(Some(request)) = ResetRootRequest::find(&dir) {
                    return request.complete().unwrap();
                }
                wait::sleep_thread(Duration::from_millis(1));
            }
        });
        let (result, output) = reset(dir.path(), HANG_TIMEOUT);
        node.join().unwrap();
        result.unwrap();
        assert!(
            output.contains("the new root API key is valid now"),
            "{output}"
        );
    }

    #[test]
    fn reset_root_fails_without_data_dir() {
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
