//! Reads the invitation for `curfew join` from a file, the environment, standard input, or a hidden
//! prompt. It is never accepted as an argument, because other users on the machine can see
//! command-line arguments.

use super::Console;
use super::args::JoinArgs;
use super::client::target::{INVITATION, read_text, text_of};
use super::error::CliError;
use super::terminal::ask;
use curfew_consensus::raft::InvitationCode;
use curfew_server::boot::address_for_members;
use curfew_server::boot::serve::Launch;
use curfew_server::config::{Config, Joined, bare};
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

/// Environment variable for passing the invitation to a container.
const INVITATION_VARIABLE: &str = "CURFEW_INVITATION";

/// Loads the configuration and the invitation, and detects the peer address if none is configured.
pub(super) fn prepare(
    console: &mut Console<'_>,
    args: &JoinArgs,
) -> Result<(Config, Launch), CliError> {
    let mut flags = args.serve.flags();
    let config = Config::load(&flags)?;
    let invitation = invitation(console, &config, args)?;
    let address = invitation
        .as_ref()
        .map(|code| address_for_members(&config, code))
        .transpose()
        .map_err(|error| CliError::Usage(error.to_string()))?;
    let Some(address) = address.flatten() else {
        return Ok((config, Launch { flags, invitation }));
    };
    flags.advertise = Some(address.to_string());
    Ok((Config::load(&flags)?, Launch { flags, invitation }))
}

/// Returns the invitation, or `None` if the node has already joined.
fn invitation(
    console: &mut Console<'_>,
    config: &Config,
    args: &JoinArgs,
) -> Result<Option<InvitationCode>, CliError> {
    if args.invitation.is_some() {
        let why = "other users of this machine can read arguments: run `curfew join` without the invitation, and paste the invitation when asked";
        return Err(CliError::Usage(why.to_owned()));
    }
    if Joined::is_in(&config.node.data_dir) {
        return Ok(None);
    }
    if !config.cluster.alone() {
        let why = "`curfew join` cannot be used with cluster.peers or cluster.join: remove them from the settings, or run `curfew serve`";
        return Err(CliError::Usage(why.to_owned()));
    }
    let (text, source) = read(
        console,
        args.invitation_file.as_deref(),
        std::env::var_os(INVITATION_VARIABLE),
    )?;
    let code = INVITATION
        .find_in(&text)
        .unwrap_or_else(|| bare(&text).value);
    code.parse()
        .map(Some)
        .map_err(|error| CliError::Usage(format!("{source}: {error}")))
}

fn read(
    console: &mut Console<'_>,
    file: Option<&Path>,
    variable: Option<OsString>,
) -> Result<(String, String), CliError> {
    match (file, variable) {
        (Some(path), _) => Ok((read_text(console, path)?, path.display().to_string())),
        (None, Some(value)) => Ok((
            text_of(value.as_bytes(), INVITATION_VARIABLE)?,
            INVITATION_VARIABLE.to_owned(),
        )),
        (None, None) if console.input.is_interactive() => Ok((
            ask::hidden(
                console,
                "Paste the invitation that `curfew cluster invite` printed (it is not shown):",
            )?,
            "your input".to_owned(),
        )),
        (None, None) => Ok((
            read_text(console, Path::new("-"))?,
            "standard input".to_owned(),
        )),
    }
}
