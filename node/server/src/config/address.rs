//! Address types used in the settings.

use curfew_consensus::raft::is_loopback;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::str::FromStr;

/// An IP address and port to listen on. Host names are not allowed because they could resolve to an
/// unintended interface.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ListenAddress(pub SocketAddr);

impl ListenAddress {
    pub const fn loopback(port: u16) -> Self {
        Self(SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port))
    }

    pub fn is_loopback(self) -> bool {
        self.0.ip().to_canonical().is_loopback()
    }
}

impl fmt::Display for ListenAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Serialize for ListenAddress {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for ListenAddress {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map(Self).map_err(|_| {
            D::Error::custom(format!(
                "{text:?} is not IP:port, such as 127.0.0.1:7400 or [::1]:7400"
            ))
        })
    }
}

/// The address of a node: a host name or IP address, and a port.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct NodeAddress(String);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not host:port, such as 10.0.0.4:7402, node-4.example:7402 or [::1]:7402")]
pub struct InvalidAddress(String);

impl NodeAddress {
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether the host is a loopback IP address or `localhost`.
    pub fn is_loopback(&self) -> bool {
        is_loopback(&self.0)
    }

    pub fn with_default_peer_port(ip: IpAddr) -> Self {
        Self(SocketAddr::new(ip, PEER_PORT).to_string())
    }

    /// Returns the address to bind: this address if it is loopback, or all interfaces otherwise.
    pub(super) fn to_listen_address(&self) -> ListenAddress {
        let (host, port) = self.host_and_port();
        let interface = match parse_ip(host) {
            Some(ip) if ip.to_canonical().is_loopback() => ip,
            Some(IpAddr::V6(_)) => Ipv6Addr::UNSPECIFIED.into(),
            _ if self.is_loopback() => Ipv4Addr::LOCALHOST.into(),
            _ => Ipv4Addr::UNSPECIFIED.into(),
        };
        ListenAddress(SocketAddr::new(interface, port))
    }

    pub fn with_port(&self, port: u16) -> Self {
        Self(format!("{}:{port}", self.host_and_port().0))
    }

    /// Whether the address is `0.0.0.0` or `[::]`, which no other node can connect to.
    pub(super) fn is_unspecified(&self) -> bool {
        parse_ip(self.host_and_port().0).is_some_and(|ip| ip.is_unspecified())
    }

    /// Returns the host as it appears in a certificate: lowercase and without brackets.
    pub(super) fn certificate_host(&self) -> String {
        let host = self.host_and_port().0;
        parse_ip(host).map_or_else(|| host.to_ascii_lowercase(), |ip| ip.to_string())
    }

    fn host_and_port(&self) -> (&str, u16) {
        let (host, port) = self.0.rsplit_once(':').unwrap_or((&self.0, ""));
        (host, port.parse().unwrap_or_default())
    }
}

impl FromStr for NodeAddress {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<Self, InvalidAddress> {
        let parts = text.rsplit_once(':').filter(|(host, port)| {
            is_valid_host(host) && port.parse::<u16>().is_ok_and(|port| port > 0)
        });
        parts
            .map(|_| Self(text.to_owned()))
            .ok_or_else(|| InvalidAddress(text.to_owned()))
    }
}

/// Parses an address whose port defaults to the peer port.
pub(super) fn parse_peer_address(text: &str) -> Result<NodeAddress, InvalidAddress> {
    let with_port = || {
        if text.parse::<Ipv6Addr>().is_ok() {
            format!("[{text}]:{PEER_PORT}")
        } else {
            format!("{text}:{PEER_PORT}")
        }
    };
    text.parse()
        .or_else(|_| with_port().parse())
        .map_err(|_| InvalidAddress(text.to_owned()))
}

/// Deserializes `node.advertise`.
pub(super) fn deserialize_advertised<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<NodeAddress>, D::Error> {
    let text = Option::<String>::deserialize(deserializer)?;
    text.map(|text| parse_peer_address(&text).map_err(D::Error::custom))
        .transpose()
}

/// Deserializes `cluster.join`, in which ports are optional.
pub(super) fn deserialize_members<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<NodeAddress>, D::Error> {
    let texts = Vec::<String>::deserialize(deserializer)?;
    texts
        .iter()
        .map(|text| parse_peer_address(text).map_err(D::Error::custom))
        .collect()
}

fn parse_ip(host: &str) -> Option<IpAddr> {
    host.trim_start_matches('[')
        .trim_end_matches(']')
        .parse()
        .ok()
}

fn is_valid_host(text: &str) -> bool {
    if let Some(inner) = text
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
    {
        return inner.parse::<Ipv6Addr>().is_ok();
    }
    let is_label = |label: &str| {
        !label.is_empty()
            && label
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
    };
    text.len() <= 253 && text.split('.').all(is_label)
}

impl From<ListenAddress> for NodeAddress {
    fn from(listen: ListenAddress) -> Self {
        Self(listen.to_string())
    }
}

impl fmt::Display for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Serialize for NodeAddress {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for NodeAddress {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?
            .parse()
            .map_err(D::Error::custom)
    }
}

/// The default port of the peer listener.
pub(super) const PEER_PORT: u16 = 7402;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognizes_all_loopback_forms() {
        for (text, loopback) in [
            ("127.0.0.1:7402", true),
            ("127.8.8.8:1", true),
            ("localhost:7402", true),
            ("[::1]:7402", true),
            ("[::ffff:127.0.0.1]:7402", true),
            ("10.0.0.4:7402", false),
            ("node-4.example:7402", false),
            ("localhost.example:7402", false),
        ] {
            assert_eq!(
                text.parse::<NodeAddress>().unwrap().is_loopback(),
                loopback,
                "{text}"
            );
        }
    }

    #[test]
    fn derives_listen_address_from_advertised_address() {
        for (text, listener) in [
            ("127.0.0.1:7412", "127.0.0.1:7412"),
            ("localhost:7412", "127.0.0.1:7412"),
            ("[::1]:7412", "[::1]:7412"),
            ("10.0.0.4:7402", "0.0.0.0:7402"),
            ("node-4.example:7402", "0.0.0.0:7402"),
            ("[fd00::4]:7402", "[::]:7402"),
        ] {
            assert_eq!(
                text.parse::<NodeAddress>()
                    .unwrap()
                    .to_listen_address()
                    .to_string(),
                listener,
                "{text}"
            );
        }
    }

    #[test]
    fn missing_port_defaults_to_peer_port() {
        for (text, address) in [
            ("10.0.0.4", "10.0.0.4:7402"),
            ("10.0.0.4:9000", "10.0.0.4:9000"),
            ("node-4.example", "node-4.example:7402"),
            ("fd00::4", "[fd00::4]:7402"),
            ("[fd00::4]", "[fd00::4]:7402"),
            ("[fd00::4]:9000", "[fd00::4]:9000"),
        ] {
            assert_eq!(
                parse_peer_address(text).map(|address| address.to_string()),
                Ok(address.to_owned()),
                "{text}"
            );
        }
        for invalid in ["", "http://node-4", "10.0.0.4/24", "a b", "10.0.0.4:"] {
            assert!(parse_peer_address(invalid).is_err(), "{invalid:?}");
        }
    }

    #[test]
    fn address_requires_host_and_port() {
        for invalid in [
            "",
            ":",
            "7402",
            "host",
            ":7402",
            "host:",
            "host:0",
            "host:65536",
            "::1:7402",
            "[::1:7402",
            "a b:1",
            "http://host:1",
            "host:1/x",
            "a..b:1",
        ] {
            assert!(
                invalid.parse::<NodeAddress>().is_err(),
                "{invalid:?} should be rejected"
            );
        }
    }
}
