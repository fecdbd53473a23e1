//! Restricts the addresses that a node may call. The client connects only to the addresses that
//! this resolver returns, so a hostname cannot resolve differently between the check and the call.

use super::error::CallError;
use super::network::IpNetwork;
use curfew_platform::clock::wait;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

const LOOK_UP_WAIT_MAX: Duration = Duration::from_secs(5);

/// Blocked ranges: IANA's non-global special-purpose addresses, multicast, tunnels that embed an
/// IPv4 address, and Azure's host agent. In IPv6, only 2000::/3 is global.
static INTERNAL: LazyLock<Vec<IpNetwork>> = LazyLock::new(|| {
    let networks = "0.0.0.0/8 10.0.0.0/8 100.64.0.0/10 127.0.0.0/8 168.63.129.16 169.254.0.0/16 \
        172.16.0.0/12 192.0.0.0/24 192.0.2.0/24 192.88.99.0/24 192.168.0.0/16 198.18.0.0/15 \
        198.51.100.0/24 203.0.113.0/24 224.0.0.0/3 \
        ::/3 4000::/2 8000::/1 2001::/23 2001:db8::/32 2002::/16 3fff::/20";
    let networks = networks.split(' ').map(str::parse);
    networks.map(|it| it.expect("a network")).collect()
});

pub(super) type LookUp =
    Arc<dyn Fn(String) -> BoxFuture<'static, io::Result<Vec<IpAddr>>> + Send + Sync>;

pub(super) fn look_up(name: String) -> BoxFuture<'static, io::Result<Vec<IpAddr>>> {
    let found = tokio::net::lookup_host((name, 0));
    async { Ok(found.await?.map(|it| it.ip()).collect()) }.boxed()
}

/// A resolver that returns only the addresses allowed for one URL scheme.
#[derive(Clone)]
pub(super) struct AllowedAddresses {
    pub(super) listed: Arc<[IpNetwork]>,
    pub(super) is_encrypted: bool,
    pub(super) look_up: LookUp,
}

impl AllowedAddresses {
    pub(super) fn evaluate(&self, address: IpAddr) -> Result<(), CallError> {
        let address = match address {
            // A NAT64 address routes to the IPv4 address in its last 32 bits.
            IpAddr::V6(it) if it.segments()[..6] == [0x64, 0xff9b, 0, 0, 0, 0] => {
                let [.., a, b, c, d] = it.octets();
                Ipv4Addr::new(a, b, c, d).into()
            }
            other => other,
        };
        let is_in = |networks: &[IpNetwork]| networks.iter().any(|it| it.contains(address));
        match () {
            () if is_in(&self.listed) => Ok(()),
            () if is_in(&INTERNAL) => Err(CallError::Internal),
            () if self.is_encrypted => Ok(()),
            () => Err(CallError::NotEncrypted),
        }
    }

    /// Resolves a hostname to its allowed addresses. Fails if there are none.
    pub(super) async fn find(&self, name: &str) -> Result<Vec<IpAddr>, CallError> {
        let unknown =
            || CallError::Connection("the hostname did not resolve to any address".to_owned());
        let found = wait::timeout(LOOK_UP_WAIT_MAX, (self.look_up)(name.to_owned())).await;
        let mut found = found.ok().and_then(Result::ok).ok_or_else(unknown)?;
        let first = *found.first().ok_or_else(unknown)?;
        found.retain(|address| self.evaluate(*address).is_ok());
        if found.is_empty() {
            self.evaluate(first)?;
        }
        Ok(found)
    }
}

impl Resolve for AllowedAddresses {
    fn resolve(&self, name: Name) -> Resolving {
        let allowed = self.clone();
        Box::pin(async move {
            let found = allowed.find(name.as_str()).await?.into_iter();
            Ok(Box::new(found.map(|it| SocketAddr::new(it, 0))) as Addrs)
        })
    }
}
