//! `curfew secret save`: saves the secrets that an operator must store separately from the nodes.

use crate::cli::Console;
use crate::cli::args::TargetArgs;
use crate::cli::error::CliError;
use crate::cli::files;
use curfew_server::config::{
    CLUSTER_SECRET_FILE, CLUSTER_SECRET_VARIABLE, Config, Flags, ROOT_KEY_FILE,
};
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

pub(super) fn run(
    console: &mut Console<'_>,
    target: &TargetArgs,
    out: &Path,
) -> Result<(), CliError> {
    if target.has_client_flags() {
        let message = "this command reads the local node's files, so the only connection flag that it accepts is --config";
        return Err(CliError::Usage(message.to_owned()));
    }
    let flags = Flags {
        config: target.config.clone(),
        ..Flags::default()
    };
    let config = Config::load(&flags.for_local_node()?)?;
    let data_dir = &config.node.data_dir;
    let secret_file = config
        .cluster
        .secret_file
        .clone()
        .unwrap_or_else(|| data_dir.join(CLUSTER_SECRET_FILE));
    let read_error = |path: &Path, error: io::Error| {
        let remedy =
            "run this command in a node's directory, or with sudo if the node runs as a service";
        CliError::Usage(format!(
            "{} cannot be read: {error}; {remedy}",
            path.display()
        ))
    };
    let secret = match std::env::var_os(CLUSTER_SECRET_VARIABLE) {
        Some(secret) => secret.into_vec(),
        None => fs::read(&secret_file).map_err(|error| read_error(&secret_file, error))?,
    };
    let key_file = data_dir.join(ROOT_KEY_FILE);
    let key = match fs::read(&key_file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        result => Some(result.map_err(|error| read_error(&key_file, error))?),
    };
    create_output_dir(out, data_dir)?;

    let saved_secret = out.join(CLUSTER_SECRET_FILE);
    let saved_key = out.join(ROOT_KEY_FILE);
    save(&saved_secret, &secret)?;
    console.print(&format!(
        "the cluster secret is copied to {}; a restore needs it",
        saved_secret.display()
    ))?;
    if let Some(key) = key {
        save(&saved_key, &key)?;
        let result = fs::remove_file(&key_file);
        result.map_err(|error| {
            CliError::Failed(format!("{} cannot be deleted: {error}", key_file.display()))
        })?;
        console.print(&format!(
            "the root API key is moved to {0}; pass --key-file {0} to commands that need it",
            saved_key.display()
        ))?;
    } else {
        console.eprint("this node has no root API key in its data directory");
    }
    console.eprint("keep a copy of this directory off this machine, separate from the backups");
    Ok(())
}

fn create_output_dir(out: &Path, data_dir: &Path) -> Result<(), CliError> {
    let usage_error =
        |error: io::Error| CliError::Usage(format!("{} cannot be used: {error}", out.display()));
    if !out.is_dir() {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(out)
            .map_err(usage_error)?;
        files::sudo_user()
            .map_or(Ok(()), |owner| files::chown_recursive(out, owner))
            .map_err(usage_error)?;
    }
    let out_dir = out.canonicalize().map_err(usage_error)?;
    if data_dir
        .canonicalize()
        .is_ok_and(|data_dir| out_dir.starts_with(data_dir))
    {
        return Err(CliError::Usage(format!(
            "{} is inside the data directory: choose a different directory",
            out.display()
        )));
    }
    Ok(())
}

/// Saves a secret without overwriting a different one, which may be needed to decrypt older
/// backups.
fn save(path: &Path, bytes: &[u8]) -> Result<(), CliError> {
    if fs::read(path).map_or(path.exists(), |existing| existing != bytes) {
        return Err(CliError::Usage(format!(
            "{} already exists with different contents: choose a new directory",
            path.display()
        )));
    }
    files::replace(path, bytes, 0o600, files::sudo_user())
        .map_err(|error| CliError::Failed(format!("{} cannot be written: {error}", path.display())))
}
