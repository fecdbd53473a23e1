//! Faults that tests inject into a node.
//!
//! Only the `faulty` binary (in `cluster-tests`) calls [`enable`]. `curfew` never does, so its
//! binary does not even contain the names of these settings. The nodes of `curfew demo` call
//! [`use_relays`], so that the user can simulate network partitions.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::OnceLock;

static FAULTS: OnceLock<Faults> = OnceLock::new();

/// The faults of this process.
#[derive(Debug)]
pub struct Faults {
    /// The file that contains the offset of the wall clock.
    pub(crate) wall_offset_file: Option<PathBuf>,
    /// Reaches these nodes at other addresses than the membership says.
    pub peer_addresses: BTreeMap<u64, String>,
    /// Limits the peer protocol to this version, as in an older release.
    pub protocol: Option<u32>,
    /// The kinds of commands that panic when they are applied.
    panicking: Vec<String>,
    /// The kinds of commands that cannot be decoded from the log.
    undecodable: Vec<String>,
}

impl Faults {
    /// Whether a command of this kind panics when it is applied.
    #[must_use]
    pub fn panics_in(&self, kind: &str) -> bool {
        self.panicking.iter().any(|it| it == kind)
    }

    /// Whether a log entry with a command of this kind cannot be decoded.
    #[must_use]
    pub fn cannot_decode(&self, kind: &str) -> bool {
        self.undecodable.iter().any(|it| it == kind)
    }
}

/// Reads the faults from the environment variables `CURFEW_FAULT_WALL_OFFSET_FILE`,
/// `CURFEW_FAULT_PEERS` (`2=127.0.0.1:9001,3=127.0.0.1:9002`), `CURFEW_FAULT_PROTOCOL`,
/// `CURFEW_FAULT_PANIC` (`Expire,Revoke`) and `CURFEW_FAULT_UNDECODABLE`.
///
/// # Errors
/// When a value is malformed, or the faults are enabled already.
pub fn enable() -> Result<(), String> {
    let protocol = std::env::var("CURFEW_FAULT_PROTOCOL").ok();
    let protocol = protocol
        .map(|text| {
            text.parse()
                .map_err(|_| format!("CURFEW_FAULT_PROTOCOL: {text:?} is not a number"))
        })
        .transpose()?;
    let faults = Faults {
        wall_offset_file: std::env::var_os("CURFEW_FAULT_WALL_OFFSET_FILE").map(PathBuf::from),
        peer_addresses: addresses(&std::env::var("CURFEW_FAULT_PEERS").unwrap_or_default())?,
        protocol,
        panicking: kinds("CURFEW_FAULT_PANIC"),
        undecodable: kinds("CURFEW_FAULT_UNDECODABLE"),
    };
    FAULTS
        .set(faults)
        .map_err(|_| "the faults are enabled already".to_owned())
}

/// Lets this process reach each of these nodes at a port of this machine. Enables no other fault.
pub fn use_relays(ports: impl Iterator<Item = (u64, u16)>) {
    FAULTS.get_or_init(|| Faults {
        wall_offset_file: None,
        peer_addresses: ports
            .map(|(id, port)| (id, format!("127.0.0.1:{port}")))
            .collect(),
        protocol: None,
        panicking: Vec::new(),
        undecodable: Vec::new(),
    });
}

/// The faults of this process; `None` if they are not enabled.
pub fn enabled() -> Option<&'static Faults> {
    FAULTS.get()
}

fn kinds(variable: &str) -> Vec<String> {
    let text = std::env::var(variable).unwrap_or_default();
    text.split_terminator(',').map(str::to_owned).collect()
}

fn addresses(text: &str) -> Result<BTreeMap<u64, String>, String> {
    let pair = |part: &str| {
        part.split_once('=')
            .and_then(|(id, address)| Some((id.parse().ok()?, address.to_owned())))
    };
    text.split(',')
        .filter(|part| !part.is_empty())
        .map(|part| {
            pair(part).ok_or_else(|| format!("CURFEW_FAULT_PEERS: {part:?} is not ID=ADDRESS"))
        })
        .collect()
}
