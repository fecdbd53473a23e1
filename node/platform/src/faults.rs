//! Faults that tests inject into a node.
//!
//! Only the `faulty` binary (in `cluster-tests`) calls [`enable`]. `curfew` never does, so its
//! binary does not even contain the names of these settings. The nodes of `curfew demo` call
//! [`use_relays`], so that the user can simulate network partitions.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::OnceLock;

static FAULTS: OnceLock<Faults> = OnceLock::new();

#[derive(Debug)]
pub struct Faults {
    /// The file that contains the offset of the wall clock.
    pub(crate) wall_offset_file: Option<PathBuf>,
    /// Overrides the addresses of these peers.
    pub peer_addresses: BTreeMap<u64, String>,
    /// Limits the peer protocol to this version, as in an older release.
    pub protocol: Option<u32>,
    panicking_commands: Vec<String>,
    undecodable_commands: Vec<String>,
}

impl Faults {
    /// Returns whether applying a command of this kind should panic.
    pub fn should_panic(&self, kind: &str) -> bool {
        self.panicking_commands
            .iter()
            .any(|command| command == kind)
    }

    /// Returns whether decoding a command of this kind should fail.
    pub fn should_fail_decoding(&self, kind: &str) -> bool {
        self.undecodable_commands
            .iter()
            .any(|command| command == kind)
    }
}

/// Reads the faults from the environment variables `CURFEW_FAULT_WALL_OFFSET_FILE`,
/// `CURFEW_FAULT_PEERS` (`2=127.0.0.1:9001,3=127.0.0.1:9002`), `CURFEW_FAULT_PROTOCOL`,
/// `CURFEW_FAULT_PANIC` (`Expire,Revoke`) and `CURFEW_FAULT_UNDECODABLE`.
pub fn enable() -> Result<(), String> {
    let faults = Faults {
        wall_offset_file: std::env::var_os("CURFEW_FAULT_WALL_OFFSET_FILE").map(PathBuf::from),
        peer_addresses: parse_peer_addresses(
            &std::env::var("CURFEW_FAULT_PEERS").unwrap_or_default(),
        )?,
        protocol: read_env_number("CURFEW_FAULT_PROTOCOL")?,
        panicking_commands: read_env_list("CURFEW_FAULT_PANIC"),
        undecodable_commands: read_env_list("CURFEW_FAULT_UNDECODABLE"),
    };
    FAULTS
        .set(faults)
        .map_err(|_| "the faults are enabled already".to_owned())
}

/// Routes connections to each of the given nodes through a local port. Injects no other faults.
pub fn use_relays(ports: impl Iterator<Item = (u64, u16)>) {
    FAULTS.get_or_init(|| Faults {
        wall_offset_file: None,
        peer_addresses: ports
            .map(|(id, port)| (id, format!("127.0.0.1:{port}")))
            .collect(),
        protocol: None,
        panicking_commands: Vec::new(),
        undecodable_commands: Vec::new(),
    });
}

/// Returns the injected faults, or `None` if fault injection is disabled.
pub fn enabled() -> Option<&'static Faults> {
    FAULTS.get()
}

fn read_env_number<T: std::str::FromStr>(variable: &str) -> Result<Option<T>, String> {
    let parse = |text: String| {
        text.parse()
            .map_err(|_| format!("{variable}: {text:?} is not a number"))
    };
    std::env::var(variable).ok().map(parse).transpose()
}

fn read_env_list(variable: &str) -> Vec<String> {
    let text = std::env::var(variable).unwrap_or_default();
    text.split_terminator(',').map(str::to_owned).collect()
}

fn parse_peer_addresses(text: &str) -> Result<BTreeMap<u64, String>, String> {
    let parse_pair = |part: &str| {
        part.split_once('=')
            .and_then(|(id, address)| Some((id.parse().ok()?, address.to_owned())))
    };
    text.split(',')
        .filter(|part| !part.is_empty())
        .map(|part| {
            parse_pair(part)
                .ok_or_else(|| format!("CURFEW_FAULT_PEERS: {part:?} is not ID=ADDRESS"))
        })
        .collect()
}
