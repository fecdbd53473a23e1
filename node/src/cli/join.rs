//! Reads the invitation for `curfew join` from a file, the environment, standard input, or a hidden
//! prompt. It is never accepted as an argument, because other users on the machine can see
//! command-line arguments.

use super::Console;
use super::args::JoinArgs;
use super::client::target::{INVITATION, decode_text, read_text};
use super::error::CliError;
use super::terminal::prompt;
use curfew_consensus::raft::InvitationCode;
use curfew_server::boot::detect_peer_address;
use curfew_server::boot::serve::LaunchOptions;
use curfew_server::config::{Config, JoinSettings, clean_value};
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

/// Environment variable for passing the invitation to a container.
const INVITATION_VARIABLE: &str = "CURFEW_INVITATION";

/// Loads the configuration and the invitation, and detects the peer address if none is configured.
pub(super) fn prepare(
    console: &mut Console<'_>,
    args: &JoinArgs,
) -> Result<(Config, LaunchOptions), CliError> {
    let mut flags = args.serve.flags();
    let config = Config::load(&flags)?;
    let invitation = load_invitation(console, &config, args)?;
    let address = invitation
        .as_ref()
        .map(|code| detect_peer_address(&config, code))
        .transpose()
        .map_err(|error| CliError::Usage(error.to_string()))?;
    let Some(address) = address.flatten() else {
        return Ok((config, LaunchOptions { flags, invitation }));
    };
    flags.advertise = Some(address.to_string());
    Ok((Config::load(&flags)?, LaunchOptions { flags, invitation }))
}

/// Returns the invitation, or `None` if the node has already joined.
fn load_invitation(
    console: &mut Console<'_>,
    config: &Config,
    args: &JoinArgs,
) -> Result<Option<InvitationCode>, CliError> {
    if args.invitation.is_some() {
        let message = "other users of this machine can read arguments: run `curfew join` without the invitation, and paste the invitation when asked";
        return Err(CliError::Usage(message.to_owned()));
    }
    let data_dir = &config.node.data_dir;
    if JoinSettings::has_joined(data_dir) || JoinSettings::is_rejoining(data_dir) {
        return Ok(None);
    }
    if !config.cluster.is_standalone() {
        let message = "`curfew join` cannot be used with cluster.peers or cluster.join: remove them from the settings, or run `curfew serve`";
        return Err(CliError::Usage(message.to_owned()));
    }
    let (text, source) = read_invitation_text(
        console,
        args.invitation_file.as_deref(),
        std::env::var_os(INVITATION_VARIABLE),
    )?;
    let code = INVITATION
        .extract(&text)
        .unwrap_or_else(|| clean_value(&text).value);
    code.parse()
        .map(Some)
        .map_err(|error| CliError::Usage(format!("{source}: {error}")))
}

fn read_invitation_text(
    console: &mut Console<'_>,
    file: Option<&Path>,
    env_value: Option<OsString>,
) -> Result<(String, String), CliError> {
    match (file, env_value) {
        (Some(path), _) => Ok((read_text(console, path)?, path.display().to_string())),
        (None, Some(value)) => Ok((
            decode_text(value.as_bytes(), INVITATION_VARIABLE)?,
            INVITATION_VARIABLE.to_owned(),
        )),
        (None, None) if console.input.is_interactive() => Ok((
            prompt::read_secret(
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
