//! Finds the client's address behind trusted proxies.

use super::request::Request;
use crate::Error;
use ipnet::IpNet;
use std::net::{IpAddr, SocketAddr};

#[derive(Clone, Default)]
pub(crate) struct TrustedProxies(Vec<IpNet>);

impl TrustedProxies {
    pub(crate) fn parse(proxies: impl IntoIterator<Item: AsRef<str>>) -> Result<Self, Error> {
        let parse = |text: &str| {
            text.parse()
                .or_else(|_| text.parse::<IpAddr>().map(IpNet::from))
                .map_err(|_| {
                    Error::settings("a trusted proxy must have the form 10.0.0.1 or 10.0.0.0/8")
                })
        };
        proxies
            .into_iter()
            .map(|text| parse(text.as_ref()))
            .collect::<Result<_, _>>()
            .map(Self)
    }

    /// Reads `X-Forwarded-For` from the right, because the client controls its beginning.
    pub(super) fn client_address(&self, request: &Request) -> Option<IpAddr> {
        let mut hops = request
            .values("x-forwarded-for")
            .flat_map(|list| list.split(','));
        let mut address = request.peer?.to_canonical();
        while self.0.iter().any(|network| network.contains(&address))
            && let Some(hop) = hops.next_back().map(str::trim)
        {
            let with_port = |_| hop.parse().map(|socket: SocketAddr| socket.ip());
            address = hop.parse().or_else(with_port).ok()?.to_canonical();
        }
        Some(address)
    }
}
