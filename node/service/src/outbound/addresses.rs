//! Restricts the addresses that a node may call. The client connects only to the addresses that
//! this resolver returns, so a hostname cannot resolve differently between the check and the call.

use super::error::OutboundError;
use super::network::IpNetwork;
use curfew_platform::clock::wait;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

const DNS_TIMEOUT: Duration = Duration::from_secs(5);

/// Blocked ranges: IANA's non-global special-purpose addresses, multicast, tunnels that embed an
/// IPv4 address, and Azure's host agent. In IPv6, only 2000::/3 is global.
static INTERNAL_NETWORKS: LazyLock<Vec<IpNetwork>> = LazyLock::new(|| {
    let networks = "0.0.0.0/8 10.0.0.0/8 100.64.0.0/10 127.0.0.0/8 168.63.129.16 169.254.0.0/16 \
        172.16.0.0/12 192.0.0.0/24 192.0.2.0/24 192.88.99.0/24 192.168.0.0/16 198.18.0.0/15 \
        198.51.100.0/24 203.0.113.0/24 224.0.0.0/3 \
        ::/3 4000::/2 8000::/1 2001::/23 2001:db8::/32 2002::/16 3fff::/20";
    let networks = networks.split(' ').map(str::parse);
    networks
        .map(|network| network.expect("valid network"))
        .collect()
});

pub(super) type DnsLookup =
    Arc<dyn Fn(String) -> BoxFuture<'static, io::Result<Vec<IpAddr>>> + Send + Sync>;

pub(super) fn system_dns_lookup(name: String) -> BoxFuture<'static, io::Result<Vec<IpAddr>>> {
    let lookup = tokio::net::lookup_host((name, 0));
    async { Ok(lookup.await?.map(|address| address.ip()).collect()) }.boxed()
}

/// A resolver that returns only the addresses allowed for one URL scheme.
#[derive(Clone)]
pub(super) struct AddressFilter {
    pub(super) allowlist: Arc<[IpNetwork]>,
    pub(super) is_encrypted: bool,
    pub(super) dns_lookup: DnsLookup,
}

impl AddressFilter {
    pub(super) fn check_address(&self, address: IpAddr) -> Result<(), OutboundError> {
        let address = match address {
            // A NAT64 address routes to the IPv4 address in its last 32 bits.
            IpAddr::V6(ipv6) if ipv6.segments()[..6] == [0x64, 0xff9b, 0, 0, 0, 0] => {
                let [.., a, b, c, d] = ipv6.octets();
                Ipv4Addr::new(a, b, c, d).into()
            }
            other => other,
        };
        let is_in =
            |networks: &[IpNetwork]| networks.iter().any(|network| network.contains(address));
        match () {
            () if is_in(&self.allowlist) => Ok(()),
            () if is_in(&INTERNAL_NETWORKS) => Err(OutboundError::InternalAddress),
            () if self.is_encrypted => Ok(()),
            () => Err(OutboundError::NotEncrypted),
        }
    }

    /// Resolves a hostname to its allowed addresses. Fails if there are none.
    pub(super) async fn resolve_allowed(&self, name: &str) -> Result<Vec<IpAddr>, OutboundError> {
        let unresolved_error =
            || OutboundError::Connection("the hostname did not resolve to any address".to_owned());
        let result = wait::timeout(DNS_TIMEOUT, (self.dns_lookup)(name.to_owned())).await;
        let mut addresses = result
            .ok()
            .and_then(Result::ok)
            .ok_or_else(unresolved_error)?;
        let first = *addresses.first().ok_or_else(unresolved_error)?;
        addresses.retain(|address| self.check_address(*address).is_ok());
        if addresses.is_empty() {
            self.check_address(first)?;
        }
        Ok(addresses)
    }
}

impl Resolve for AddressFilter {
    fn resolve(&self, name: Name) -> Resolving {
        let filter = self.clone();
        Box::pin(async move {
            let addresses = filter.resolve_allowed(name.as_str()).await?.into_iter();
            Ok(Box::new(addresses.map(|ip| SocketAddr::new(ip, 0))) as Addrs)
        })
    }
}
