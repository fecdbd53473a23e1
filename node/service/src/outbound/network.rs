//! IP networks as written in the configuration.

use curfew_model::domain::InvalidText;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

/// The prefix length of an IPv4-mapped IPv6 address.
const IPV4_MAPPED_PREFIX_LEN: u32 = 96;

/// An IP network, such as `10.0.0.0/8`. A bare address denotes a single host.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct IpNetwork {
    address: IpAddr,
    prefix_len: u32,
}

impl IpNetwork {
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        let host_bits = address_bits(self.address).saturating_sub(self.prefix_len);
        match (self.address, address.to_canonical()) {
            (IpAddr::V4(network), IpAddr::V4(ip)) => {
                (network.to_bits() ^ ip.to_bits())
                    .checked_shr(host_bits)
                    .unwrap_or(0)
                    == 0
            }
            (IpAddr::V6(network), IpAddr::V6(ip)) => {
                (network.to_bits() ^ ip.to_bits())
                    .checked_shr(host_bits)
                    .unwrap_or(0)
                    == 0
            }
            _ => false,
        }
    }
}

fn address_bits(address: IpAddr) -> u32 {
    if address.is_ipv4() { 32 } else { 128 }
}

impl FromStr for IpNetwork {
    type Err = InvalidText;

    fn from_str(text: &str) -> Result<Self, InvalidText> {
        let parse = || {
            let (address, prefix_len) = text
                .split_once('/')
                .map_or((text, None), |(address, prefix_len)| {
                    (address, Some(prefix_len))
                });
            let parsed: IpAddr = address.parse().ok()?;
            let prefix_len = prefix_len
                .map_or(Some(address_bits(parsed)), |prefix_len| {
                    prefix_len.parse().ok()
                })
                .filter(|prefix_len| *prefix_len <= address_bits(parsed))?;
            let address = parsed.to_canonical();
            let prefix_len = if address == parsed {
                prefix_len
            } else {
                prefix_len.checked_sub(IPV4_MAPPED_PREFIX_LEN)?
            };
            Some(Self {
                address,
                prefix_len,
            })
        };
        parse().ok_or_else(|| InvalidText(format!("{text:?} is not an IP address or a network, such as 10.0.0.7, 10.0.0.0/8 or fd00::/8")))
    }
}

impl fmt::Display for IpNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.prefix_len == address_bits(self.address) {
            self.address.fmt(f)
        } else {
            write!(f, "{}/{}", self.address, self.prefix_len)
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
