//! IP networks as written in the configuration.

use curfew_model::domain::InvalidText;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

/// The prefix length of an IPv4-mapped IPv6 address.
const MAPPED_BITS: u32 = 96;

/// An IP network, such as `10.0.0.0/8`. A bare address denotes a single host.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct IpNetwork {
    address: IpAddr,
    length: u32,
}

impl IpNetwork {
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        let rest = bits(self.address).saturating_sub(self.length);
        match (self.address, address.to_canonical()) {
            (IpAddr::V4(own), IpAddr::V4(other)) => {
                (own.to_bits() ^ other.to_bits())
                    .checked_shr(rest)
                    .unwrap_or(0)
                    == 0
            }
            (IpAddr::V6(own), IpAddr::V6(other)) => {
                (own.to_bits() ^ other.to_bits())
                    .checked_shr(rest)
                    .unwrap_or(0)
                    == 0
            }
            _ => false,
        }
    }
}

fn bits(address: IpAddr) -> u32 {
    if address.is_ipv4() { 32 } else { 128 }
}

impl FromStr for IpNetwork {
    type Err = InvalidText;

    fn from_str(text: &str) -> Result<Self, InvalidText> {
        let read = || {
            let (address, length) = text
                .split_once('/')
                .map_or((text, None), |(address, length)| (address, Some(length)));
            let written: IpAddr = address.parse().ok()?;
            let length = length
                .map_or(Some(bits(written)), |length| length.parse().ok())
                .filter(|length| *length <= bits(written))?;
            let address = written.to_canonical();
            let length = if address == written {
                length
            } else {
                length.checked_sub(MAPPED_BITS)?
            };
            Some(Self { address, length })
        };
        read().ok_or_else(|| InvalidText(format!("{text:?} is not an IP address or a network, such as 10.0.0.7, 10.0.0.0/8 or fd00::/8")))
    }
}

impl fmt::Display for IpNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.length == bits(self.address) {
            self.address.fmt(f)
        } else {
            write!(f, "{}/{}", self.address, self.length)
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
