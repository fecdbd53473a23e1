//! Member addresses that differ from those recorded in the membership.
//!
//! The membership changes only through the log, which requires a quorum. If a majority of the
//! machines have new addresses, their nodes must find each other first. The handshake authenticates
//! the peer, so trying a wrong address is harmless.

use curfew_model::domain::NodeId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _, UdpSocket};

#[derive(Default)]
pub(crate) struct AddressOverrides(Mutex<BTreeMap<NodeId, AddressOverride>>);

/// A member's current address. It applies only while the membership still lists `recorded`.
struct AddressOverride {
    recorded: String,
    current: String,
}

impl AddressOverrides {
    /// Stores a member's current address. `recorded` is its address in the membership.
    pub(crate) fn set(&self, id: NodeId, recorded: &str, current: &str) {
        if recorded == current {
            self.0.lock().remove(&id);
        } else {
            self.0.lock().insert(
                id,
                AddressOverride {
                    recorded: recorded.to_owned(),
                    current: current.to_owned(),
                },
            );
        }
    }

    /// Returns a member's current address if it differs from `recorded`.
    pub(crate) fn get(&self, id: NodeId, recorded: &str) -> Option<String> {
        self.0
            .lock()
            .get(&id)
            .filter(|entry| entry.recorded == recorded)
            .map(|entry| entry.current.clone())
    }
}

fn split_host_port(address: &str) -> (&str, &str) {
    address.rsplit_once(':').unwrap_or((address, ""))
}

fn parse_ip(host: &str) -> Option<IpAddr> {
    host.trim_start_matches('[')
        .trim_end_matches(']')
        .parse()
        .ok()
}

/// Whether an address is a loopback address. The only host name that counts as one is `localhost`.
pub fn is_loopback(address: &str) -> bool {
    let (host, _) = split_host_port(address);
    host.eq_ignore_ascii_case("localhost")
        || parse_ip(host).is_some_and(|ip| ip.to_canonical().is_loopback())
}

/// Returns the local IP address that routes to `member`. Resolves the host name but sends no
/// packets to the member.
pub fn outbound_ip(member: &str) -> Option<IpAddr> {
    let member = member.to_socket_addrs().ok()?.next()?;
    let unspecified = if member.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let socket = UdpSocket::bind(SocketAddr::new(unspecified, 0)).ok()?;
    socket.connect(member).ok()?;
    socket.local_addr().ok().map(|address| address.ip())
}

/// Suggests a fix for when `member` cannot reach this node at `advertised`. `setting` is the name
/// of the setting that holds the address.
pub(crate) fn suggest_address_fix(advertised: &str, member: &str, setting: &str) -> String {
    let (host, port) = split_host_port(advertised);
    match outbound_ip(member)
        .filter(|local_ip| !local_ip.is_loopback() && Some(*local_ip) != parse_ip(host))
    {
        Some(local_ip) => format!(
            "start this node with its correct address in {setting}, such as {}",
            format_address(local_ip, port)
        ),
        None => format!(
            "open port {port} between the machines, or start this node with its correct address in {setting}"
        ),
    }
}

fn format_address(ip: IpAddr, port: &str) -> String {
    if ip.is_ipv4() {
        format!("{ip}:{port}")
    } else {
        format!("[{ip}]:{port}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn membership_change_invalidates_address_override() {
        let overrides = AddressOverrides::default();
        overrides.set(2, "a:1", "b:1");
        assert_eq!(overrides.get(2, "a:1").as_deref(), Some("b:1"));
        assert_eq!(
            overrides.get(2, "c:1"),
            None,
            "the membership has changed since"
        );
        assert_eq!(overrides.get(3, "a:1"), None);
        overrides.set(2, "a:1", "a:1");
        assert_eq!(overrides.get(2, "a:1"), None, "the member has moved back");
    }
}
