//! Determines each listener's certificate source, and the host names for CA-issued certificates.

use super::{Config, NodeAddress};
use std::collections::BTreeSet;
use std::path::PathBuf;

/// The CA certificate that clients should trust, stored in the data directory.
pub const CA_FILE: &str = "ca.pem";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CertificateSource {
    /// The listener's configured certificate files.
    Files,
    /// The cluster's CA.
    Ca,
}

impl Config {
    /// Returns the API listener's certificate source, or `None` if it doesn't use TLS.
    pub fn api_certificate(&self) -> Option<CertificateSource> {
        self.certificate_source(&self.api.certificate_file, !self.api.behind_tls_proxy)
    }

    /// Returns the admin listener's certificate source. The CA is not used on loopback, so that a
    /// browser can open the console without trusting it.
    pub fn admin_certificate(&self) -> Option<CertificateSource> {
        let admin = &self.admin;
        let needs_certificate = !admin.behind_tls_proxy && !admin.listen.is_loopback();
        self.certificate_source(&admin.certificate_file, needs_certificate)
    }

    /// Returns the certificate source for the Redis and Sentinel listeners.
    pub fn redis_certificate(&self) -> Option<CertificateSource> {
        self.certificate_source(&self.redis.certificate_file, !self.redis.behind_tls_proxy)
    }

    /// Whether any enabled listener uses a certificate from the cluster's CA.
    pub fn uses_ca(&self) -> bool {
        let redis = self.redis.listen.and(self.redis_certificate());
        [self.api_certificate(), self.admin_certificate(), redis]
            .contains(&Some(CertificateSource::Ca))
    }

    /// Returns the hosts for this node's CA-issued certificate: every advertised or bound address,
    /// plus loopback.
    pub fn certificate_hosts(&self) -> Vec<String> {
        let redis = &self.redis;
        let sentinel = &self.sentinel;
        let listen_addresses = [self.api.listen, self.admin.listen].into_iter();
        let listen_addresses = listen_addresses.chain(redis.listen).chain(sentinel.listen);
        let advertised = [&self.node.advertise, &redis.advertise, &sentinel.advertise];
        let addresses = [self.api_address(), self.peer_address()]
            .into_iter()
            .chain(advertised.into_iter().flatten().cloned())
            .chain(listen_addresses.map(NodeAddress::from));
        let hosts: BTreeSet<_> = addresses
            .filter(|address| !address.is_unspecified())
            .flat_map(|address| with_kubernetes_aliases(address.certificate_host()))
            .chain(["localhost", "127.0.0.1", "::1"].map(str::to_owned))
            .collect();
        hosts.into_iter().collect()
    }

    #[expect(clippy::ref_option, reason = "each caller has a field of this type")]
    fn certificate_source(
        &self,
        file: &Option<PathBuf>,
        needs_certificate: bool,
    ) -> Option<CertificateSource> {
        match file {
            Some(_) => Some(CertificateSource::Files),
            None => (self.node.tls && needs_certificate).then_some(CertificateSource::Ca),
        }
    }
}

/// Expands `[POD.]SERVICE.NAMESPACE.svc` to all the names by which Kubernetes clients reach it.
fn with_kubernetes_aliases(host: String) -> Vec<String> {
    let short_host = host.strip_suffix(".cluster.local").unwrap_or(&host);
    let qualified_name = short_host.strip_suffix(".svc");
    let Some((name, namespace)) = qualified_name.and_then(|name| name.rsplit_once('.')) else {
        return vec![host];
    };
    let service = name.split_once('.').map(|(_, service)| service);
    let aliases = service.into_iter().chain([name]).flat_map(|name| {
        ["", ".svc", ".svc.cluster.local"]
            .map(|suffix| format!("{name}.{namespace}{suffix}"))
            .into_iter()
            .chain([name.to_owned()])
    });
    aliases.collect()
}

#[cfg(test)]
mod tests {
    use super::CertificateSource::{Ca, Files};
    use super::*;
    use crate::config::ListenAddress;

    fn tls_config(change: impl FnOnce(&mut Config)) -> Config {
        let mut config = Config::default();
        config.node.tls = true;
        config.node.advertise = Some("Node-1.example:7402".parse().unwrap());
        change(&mut config);
        config.expose_listeners(|_| true);
        config
    }

    #[test]
    fn api_is_exposed_and_admin_stays_on_loopback() {
        let config = tls_config(|_| {});
        assert_eq!(config.api.listen.to_string(), "0.0.0.0:7400");
        assert_eq!(config.admin.listen, ListenAddress::loopback(7401));
        assert_eq!(
            (config.api_certificate(), config.admin_certificate()),
            (Some(Ca), None)
        );
        let config =
            tls_config(|config| config.admin.listen = ListenAddress("0.0.0.0:1".parse().unwrap()));
        assert_eq!(config.admin_certificate(), Some(Ca));
    }

    #[test]
    fn admin_behind_proxy_stays_on_loopback() {
        for has_ca in [false, true] {
            let config = tls_config(|config| {
                config.node.tls = has_ca;
                config.api.behind_tls_proxy = true;
                config.admin.behind_tls_proxy = true;
            });
            assert_eq!(config.api.listen.to_string(), "0.0.0.0:7400");
            assert_eq!(config.admin.listen, ListenAddress::loopback(7401));
        }
    }

    #[test]
    fn api_stays_on_loopback_without_advertised_address() {
        let config = tls_config(|config| config.node.advertise = None);
        assert!(config.api.listen.is_loopback() && config.uses_ca());
        assert_eq!(config.initial_issuer(), "https://127.0.0.1:7400");
    }

    #[test]
    fn certificate_file_or_proxy_overrides_cluster_ca() {
        let config = tls_config(|config| config.api.certificate_file = Some("api.pem".into()));
        assert!(config.api_certificate() == Some(Files) && !config.uses_ca());
        let config = tls_config(|config| config.api.behind_tls_proxy = true);
        assert!(config.api_certificate().is_none() && !config.uses_ca());
    }

    #[test]
    fn only_kubernetes_names_have_aliases() {
        let expand = |host: &str| with_kubernetes_aliases(host.to_owned()).join(" ");
        for host in ["a.b.svc", "a.b.svc.cluster.local"] {
            assert_eq!(expand(host), "a.b a.b.svc a.b.svc.cluster.local a");
        }
        for host in ["svc", "a.svc", "a.b.cluster.local", "a.b.svc.example"] {
            assert_eq!(expand(host), host);
        }
    }

    #[test]
    fn certificate_covers_all_advertised_hosts() {
        let config = tls_config(|config| {
            config.redis.listen = Some(ListenAddress("10.0.0.1:6379".parse().unwrap()));
            config.sentinel.advertise = Some("[fd00::1]:26379".parse().unwrap());
        });
        assert_eq!(
            config.certificate_hosts().join(" "),
            "10.0.0.1 127.0.0.1 ::1 fd00::1 localhost node-1.example"
        );
    }
}
