//! IP networks as written in the configuration.

use curfew_model::domain::InvalidText;
use ipnet::IpNet;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

/// The prefix length of an IPv4-mapped IPv6 address.
const IPV4_MAPPED_PREFIX_LEN: u8 = 96;

/// An IP network, such as `10.0.0.0/8`. A bare address denotes a single host, and an IPv4-mapped
/// IPv6 address denotes its IPv4 address.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct IpNetwork(IpNet);

impl IpNetwork {
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }
}

impl FromStr for IpNetwork {
    type Err = InvalidText;

    fn from_str(text: &str) -> Result<Self, InvalidText> {
        let network = text
            .parse::<IpAddr>()
            .map(IpNet::from)
            .or_else(|_| text.parse());
        network.ok().and_then(to_canonical).map(Self).ok_or_else(|| InvalidText(format!("{text:?} is not an IP address or a network, such as 10.0.0.7, 10.0.0.0/8 or fd00::/8")))
    }
}

fn to_canonical(network: IpNet) -> Option<IpNet> {
    let address = network.addr().to_canonical();
    if address == network.addr() {
        return Some(network);
    }
    let prefix_len = network.prefix_len().checked_sub(IPV4_MAPPED_PREFIX_LEN)?;
    IpNet::new(address, prefix_len).ok()
}

impl fmt::Display for IpNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.prefix_len() == self.0.max_prefix_len() {
            self.0.addr().fmt(f)
        } else {
            self.0.fmt(f)
        }
    }
}

impl Serialize for IpNetwork {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for IpNetwork {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?
            .parse()
            .map_err(serde::de::Error::custom)
    }
}
