//! Keeps a secret private when standard output is redirected to a file.
//!
//! The shell creates that file with the user's umask, which usually lets everyone read it. The
//! file is made private before the command runs, so that a failure can't lose a secret that is
//! shown only once.

use super::args::providers::WebhooksCommand;
use super::args::{
    ApiKeysCommand, ApplicationsCommand, ClusterCommand, CurfewCommand, SecretCommand,
    SessionCommand,
};
use super::error::CliError;
use rustix::fs::{FileType, Mode, fchmod, fstat};
use std::io;
use std::os::fd::BorrowedFd;

/// Makes `stdout` accessible only to its owner, if it is a regular file and the command prints a
/// secret.
pub(super) fn protect(command: &CurfewCommand, stdout: BorrowedFd<'_>) -> Result<(), CliError> {
    if !prints_secret(command) {
        return Ok(());
    }
    make_private(stdout).map_err(|error| {
        CliError::Usage(format!(
            "no changes were made: this command prints a secret, but other users can access the file that would receive it, and its mode cannot be changed: {error}. Run `chmod 0600` on the file, and then run this command again"
        ))
    })
}

fn make_private(file: BorrowedFd<'_>) -> io::Result<()> {
    let raw_mode = fstat(file)?.st_mode;
    let mode = Mode::from_raw_mode(raw_mode);
    if FileType::from_raw_mode(raw_mode) == FileType::RegularFile
        && mode.intersects(Mode::RWXG | Mode::RWXO)
    {
        fchmod(file, mode & Mode::RWXU)?;
    }
    Ok(())
}

/// Returns whether a command may print an API key, a session token, a JWT, an invitation, a webhook
/// secret, or a cluster secret.
fn prints_secret(command: &CurfewCommand) -> bool {
    match command {
        CurfewCommand::ApiKeys(args) => match &args.command {
            ApiKeysCommand::Create(args) => args.output.out.is_none(),
            ApiKeysCommand::Rotate(args) => args.output.out.is_none(),
            other => matches!(other, ApiKeysCommand::ResetRoot(_)),
        },
        CurfewCommand::Applications(args) => {
            matches!(&args.command, ApplicationsCommand::Add(args) if args.output.out.is_none())
        }
        CurfewCommand::Cluster(args) => matches!(args.command, ClusterCommand::Invite(_)),
        CurfewCommand::Secret(args) => match &args.command {
            SecretCommand::New(args) => args.out.is_none(),
            SecretCommand::Replace(args) => args.out.is_none(),
            SecretCommand::Save { .. } | SecretCommand::Rewrap => false,
        },
        CurfewCommand::Session(args) => matches!(
            args.command,
            SessionCommand::Start(_) | SessionCommand::Authenticate { .. }
        ),
        CurfewCommand::Webhooks(args) => matches!(
            args.command,
            WebhooksCommand::Add { out: None, .. } | WebhooksCommand::Rotate { out: None, .. }
        ),
        CurfewCommand::Apply(_)
        | CurfewCommand::Audit(_)
        | CurfewCommand::Backup(_)
        | CurfewCommand::Bench(_)
        | CurfewCommand::Ca(_)
        | CurfewCommand::Completions { .. }
        | CurfewCommand::Config(_)
        | CurfewCommand::Demo(_)
        | CurfewCommand::Doctor(_)
        | CurfewCommand::Health(_)
        | CurfewCommand::Import(_)
        | CurfewCommand::Join(_)
        | CurfewCommand::Keys(_)
        | CurfewCommand::Man { .. }
        | CurfewCommand::Policy(_)
        | CurfewCommand::Providers(_)
        | CurfewCommand::Recover(_)
        | CurfewCommand::Restore(_)
        | CurfewCommand::Revocations(_)
        | CurfewCommand::Serve(_)
        | CurfewCommand::Service(_)
        | CurfewCommand::Status { .. }
        | CurfewCommand::Verifier(_)
        | CurfewCommand::Version => false,
    }
}
