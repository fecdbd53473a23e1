//! Builds the environment variables that an application needs to connect to the cluster. The CLI
//! and the console only display them.

use crate::request::context::ApiContext;
use crate::routes::ca::trusted_pem;
use curfew_consensus::raft::{Encryption, Endpoint, MemberEndpoints, is_loopback};
use curfew_findings::logouts::find_single_node_by_url;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Replaces the API key in responses that can't include it.
pub const KEY_PLACEHOLDER: &str = "YOUR_API_KEY";
/// The file name under which the operator saves the CA certificate.
pub const CA_FILE: &str = "curfew-ca.pem";
/// How many nodes a cluster needs to survive the loss of one.
const NODES_FOR_FAILOVER: usize = 3;

/// The settings that an application needs to connect to the cluster.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ConnectionShape")]
pub struct ConnectionView {
    /// The application's environment variables.
    pub environment: Vec<VariableView>,
    /// The contents of the file in `CURFEW_CA_FILE`, or `null` if no node uses the cluster's CA.
    pub ca_pem: Option<String>,
    /// Reasons why these values may not work from another machine or after a node fails.
    pub warnings: Vec<String>,
}

/// An environment variable.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "VariableShape")]
pub struct VariableView {
    pub name: String,
    pub value: String,
}

/// The connection details that are common to all applications.
pub(super) struct ClusterEndpoints {
    members: Vec<MemberEndpoints>,
    ca_pem: Option<String>,
    issuer: String,
}

impl ClusterEndpoints {
    /// Queries the members' endpoints, waiting up to a second for any member that is down.
    pub(super) async fn fetch(node: &ApiContext) -> Self {
        let members = node.cluster.client_endpoints().await;
        let issuer = node.cluster.view().read().issuer().map(str::to_owned);
        // Include the CA only if it is needed, because a CA file can override the system's trust
        // store.
        let uses_ca = |endpoint: &Endpoint| endpoint.encryption == Encryption::ClusterCa;
        let is_needed = members.iter().any(|member| has_listener(member, uses_ca));
        let ca_pem = trusted_pem(node).filter(|_| is_needed);
        Self {
            members,
            ca_pem,
            issuer: issuer.unwrap_or_default(),
        }
    }

    /// Returns the cluster's external URL. This is the issuer, unless the issuer is a loopback URL.
    pub(super) async fn public_url(node: &ApiContext) -> String {
        let issuer = node.cluster.view().read().issuer().map(str::to_owned);
        let issuer = issuer.unwrap_or_default();
        if issuer
            .split('/')
            .nth(2)
            .is_some_and(|host| !is_loopback(host))
        {
            return issuer.trim_end_matches('/').to_owned();
        }
        let mut endpoints = Self::fetch(node).await;
        endpoints
            .members
            .sort_by_key(|member| member.node_id != node.cluster.node_id());
        endpoints.api_urls().into_iter().next().unwrap_or(issuer)
    }

    /// Returns reasons why a provider's logout requests to `url` might not arrive.
    pub(super) fn provider_warnings(&self, url: &str) -> Vec<String> {
        let addresses = self
            .members
            .iter()
            .map(|member| (member.node_id, &*member.recorded_api));
        let Some(id) = find_single_node_by_url(url, addresses) else {
            return Vec::new();
        };
        let member = self.members.iter().find(|member| member.node_id == id);
        let encryption = member.and_then(|member| Some(member.reported.as_ref()?.api.encryption));
        let warnings = [
            (self.members.len() > 1).then(|| format!(
                "the logout URL points only to node {id}, so logouts are lost while that node is down. Put a proxy in front of all nodes, and specify it with --cluster-url"
            )),
            (encryption == Some(Encryption::ClusterCa)).then(|| {
                "the logout URL uses a certificate from the cluster's own CA, which the provider does not trust by default. Configure the provider to trust the output of `curfew ca show --pem`, or use a proxy with a certificate that it already trusts".to_owned()
            }),
        ];
        warnings.into_iter().flatten().collect()
    }

    pub(super) fn connection_settings(&self, audience: &str, api_key: &str) -> ConnectionView {
        let sentinels: Vec<_> = self.sentinels().map(|(address, _)| address).collect();
        let redis_url = self.redis_endpoints().next().map(|redis| {
            let scheme = if has_tls(redis) { "rediss" } else { "redis" };
            format!("{scheme}://:{api_key}@{}", redis.address)
        });
        let variables = [
            ("CURFEW_URL", Some(self.api_urls().join(","))),
            ("CURFEW_API_KEY", Some(api_key.to_owned())),
            ("CURFEW_AUDIENCE", Some(audience.to_owned())),
            ("CURFEW_ISSUER", Some(self.issuer.clone())),
            (
                "CURFEW_CA_FILE",
                self.ca_pem.as_ref().map(|_| CA_FILE.to_owned()),
            ),
            ("REDIS_URL", redis_url),
            (
                "REDIS_SENTINELS",
                (!sentinels.is_empty()).then(|| sentinels.join(",")),
            ),
            (
                "REDIS_SENTINEL_NAME",
                self.sentinels().next().map(|(_, name)| name.to_owned()),
            ),
        ];
        let environment = variables.into_iter().filter_map(|(name, value)| {
            Some(VariableView {
                name: name.to_owned(),
                value: value?,
            })
        });
        ConnectionView {
            environment: environment.collect(),
            ca_pem: self.ca_pem.clone(),
            warnings: self.warnings(),
        }
    }

    /// Returns each member's API URL. An unresponsive member gets its recorded address and the
    /// other members' scheme.
    fn api_urls(&self) -> Vec<String> {
        let mut reported = self
            .members
            .iter()
            .filter_map(|member| member.reported.as_ref());
        let any_has_tls = reported.any(|endpoints| has_tls(&endpoints.api));
        let mut urls = Vec::new();
        for member in &self.members {
            let (address, has_tls) = match &member.reported {
                Some(reported) => (&reported.api.address, has_tls(&reported.api)),
                None => (&member.recorded_api, any_has_tls),
            };
            let url = format!("{}://{address}", if has_tls { "https" } else { "http" });
            // Members on different machines can have the same loopback address.
            if !urls.contains(&url) {
                urls.push(url);
            }
        }
        urls
    }

    fn redis_endpoints(&self) -> impl Iterator<Item = &Endpoint> {
        let members = self.members.iter();
        members.filter_map(|member| member.reported.as_ref()?.redis.as_ref())
    }

    /// Returns each Sentinel's address and first master name.
    fn sentinels(&self) -> impl Iterator<Item = (&str, &str)> {
        self.members.iter().filter_map(|member| {
            let sentinel = member.reported.as_ref()?.sentinel.as_ref()?;
            Some((&*sentinel.address, &*sentinel.name))
        })
    }

    fn warnings(&self) -> Vec<String> {
        let has_redis = self.redis_endpoints().next().is_some();
        let redis_schemes_differ =
            self.redis_endpoints().any(has_tls) && !self.redis_endpoints().all(has_tls);
        let by_node = [
            (
                self.describe_nodes(|member| member.reported.is_none()),
                "not responding, so some addresses may be missing. Start or upgrade the node, then run `curfew applications show`",
            ),
            (
                self.describe_nodes_with_listener(|endpoint| is_loopback(&endpoint.address)),
                "a loopback address, which works only on the node's own machine. To serve other machines, start the node with --advertise ADDRESS --tls",
            ),
            (
                self.describe_nodes(|member| {
                    has_redis
                        && member
                            .reported
                            .as_ref()
                            .is_some_and(|endpoints| endpoints.sentinel.is_none())
                }),
                "no Sentinel, so Redis clients cannot fail over to it. Start the node with --redis",
            ),
            (
                self.describe_nodes(|member| {
                    let redis = member
                        .reported
                        .as_ref()
                        .and_then(|endpoints| endpoints.redis.as_ref());
                    redis_schemes_differ && redis.is_some_and(|endpoint| !has_tls(endpoint))
                }),
                "no TLS for Redis clients, unlike other nodes, and a client cannot mix TLS and plaintext. Start the node with --tls",
            ),
            (
                self.describe_nodes_with_listener(|endpoint| {
                    endpoint.encryption == Encryption::CertificateFiles
                }),
                "the certificate is loaded from a file, so the cluster does not know its CA. If you use a private CA, add it to the file in CURFEW_CA_FILE",
            ),
            (
                self.describe_nodes_with_listener(|endpoint| {
                    endpoint.encryption == Encryption::Proxy && has_tls(endpoint)
                }),
                "behind a TLS proxy, which the cluster cannot check. The variables must contain the proxy's address, and the application must trust the proxy's CA",
            ),
        ];
        let mut warnings: Vec<_> = by_node
            .into_iter()
            .filter_map(|(nodes, problem)| Some(format!("{}: {problem}", nodes?)))
            .collect();
        if self.has_unreachable_issuer() {
            warnings.push(format!(
                "the issuer is {}, so discovery returns URLs that other machines cannot reach. Run `curfew policy set issuer=URL` with the URL of a node, then update CURFEW_ISSUER in each application",
                self.issuer
            ));
        }
        if self.members.len() < NODES_FOR_FAILOVER {
            warnings.push(format!(
                "the cluster needs {NODES_FOR_FAILOVER} nodes to survive the loss of one, but has {}. Add nodes with `curfew cluster invite`, then run `curfew applications show`",
                self.members.len()
            ));
        }
        warnings
    }

    /// Returns whether the issuer is a loopback URL even though a node serves other machines.
    fn has_unreachable_issuer(&self) -> bool {
        let mut reported = self
            .members
            .iter()
            .filter_map(|member| member.reported.as_ref());
        self.issuer.split('/').nth(2).is_some_and(is_loopback)
            && reported.any(|endpoints| !is_loopback(&endpoints.api.address))
    }

    fn describe_nodes_with_listener(
        &self,
        predicate: impl Fn(&Endpoint) -> bool,
    ) -> Option<String> {
        self.describe_nodes(|member| has_listener(member, &predicate))
    }

    /// Formats the IDs of the matching members, or returns `None` if none match.
    fn describe_nodes(&self, predicate: impl Fn(&MemberEndpoints) -> bool) -> Option<String> {
        let members = self.members.iter().filter(|member| predicate(member));
        let ids: Vec<_> = members.map(|member| member.node_id.to_string()).collect();
        match &*ids {
            [] => None,
            [id] => Some(format!("node {id}")),
            _ => Some(format!("nodes {}", ids.join(", "))),
        }
    }
}

fn has_listener(member: &MemberEndpoints, predicate: impl Fn(&Endpoint) -> bool) -> bool {
    let reported = member.reported.as_ref();
    reported.is_some_and(|endpoints| {
        predicate(&endpoints.api) || endpoints.redis.as_ref().is_some_and(&predicate)
    })
}

fn has_tls(endpoint: &Endpoint) -> bool {
    match endpoint.encryption {
        Encryption::Plain => false,
        // A loopback address is the listener itself, not its proxy.
        Encryption::Proxy => !is_loopback(&endpoint.address),
        Encryption::ClusterCa | Encryption::CertificateFiles => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use curfew_consensus::raft::{ClientEndpoints, SentinelEndpoint};

    fn member(node_id: u64, host: &str, encryption: Encryption) -> MemberEndpoints {
        let endpoint = |port: u16| Endpoint {
            address: format!("{host}:{port}"),
            encryption,
        };
        MemberEndpoints {
            node_id,
            recorded_api: format!("{host}:7400"),
            reported: Some(ClientEndpoints {
                api: endpoint(7400),
                redis: Some(endpoint(7406)),
                sentinel: Some(SentinelEndpoint {
                    address: format!("{host}:7407"),
                    name: "curfew".to_owned(),
                }),
            }),
        }
    }

    fn three_nodes() -> ClusterEndpoints {
        let member = |id| member(id, &format!("n{id}"), Encryption::ClusterCa);
        ClusterEndpoints {
            members: (1..=3).map(member).collect(),
            ca_pem: Some("pem".to_owned()),
            issuer: "https://n1:7400".to_owned(),
        }
    }

    fn env_lines(endpoints: &ClusterEndpoints) -> Vec<String> {
        let environment = endpoints.connection_settings("shop", "KEY").environment;
        let line = |variable: &VariableView| format!("{}={}", variable.name, variable.value);
        environment.iter().map(line).collect()
    }

    #[test]
    fn healthy_cluster_yields_all_variables_without_warnings() {
        let endpoints = three_nodes();
        assert_eq!(
            env_lines(&endpoints),
            [
                "CURFEW_URL=https://n1:7400,https://n2:7400,https://n3:7400",
                "CURFEW_API_KEY=KEY",
                "CURFEW_AUDIENCE=shop",
                "CURFEW_ISSUER=https://n1:7400",
                "CURFEW_CA_FILE=curfew-ca.pem",
                "REDIS_URL=rediss://:KEY@n1:7406",
                "REDIS_SENTINELS=n1:7407,n2:7407,n3:7407",
                "REDIS_SENTINEL_NAME=curfew",
            ]
        );
        assert_eq!(endpoints.warnings(), [""; 0]);
    }

    #[test]
    fn each_connection_problem_produces_a_warning() {
        let member_with = |change: fn(&mut ClientEndpoints)| {
            let mut second = member(2, "n2", Encryption::ClusterCa);
            second.reported.iter_mut().for_each(change);
            second
        };
        let unresponsive = MemberEndpoints {
            reported: None,
            ..member_with(|_| {})
        };
        for (second, warning) in [
            (unresponsive, "node 2: not responding"),
            (
                member(2, "127.0.0.1", Encryption::ClusterCa),
                "node 2: a loopback",
            ),
            (
                member_with(|endpoints| {
                    endpoints.redis = None;
                    endpoints.sentinel = None;
                }),
                "node 2: no Sentinel",
            ),
            (
                member(2, "n2", Encryption::Plain),
                "node 2: no TLS for Redis",
            ),
            (
                member(2, "n2", Encryption::CertificateFiles),
                "node 2: the certificate",
            ),
            (
                member(2, "n2", Encryption::Proxy),
                "node 2: behind a TLS proxy",
            ),
        ] {
            let mut endpoints = three_nodes();
            endpoints.members[1] = second;
            let warnings = endpoints.warnings();
            assert!(
                matches!(&*warnings, [actual] if actual.starts_with(warning)),
                "{warning}: {warnings:?}"
            );
        }
        let mut endpoints = three_nodes();
        endpoints.members.pop();
        assert!(endpoints.warnings()[0].contains("but has 2"));
        endpoints.issuer = "http://127.0.0.1:7400".to_owned();
        assert!(endpoints.warnings()[0].contains("update CURFEW_ISSUER"));
    }

    #[test]
    fn unresponsive_member_uses_recorded_address() {
        let mut endpoints = three_nodes();
        endpoints.members[0].reported = None;
        let lines = env_lines(&endpoints);
        assert_eq!(
            lines[0],
            "CURFEW_URL=https://n1:7400,https://n2:7400,https://n3:7400"
        );
        assert_eq!(lines[5], "REDIS_URL=rediss://:KEY@n2:7406");
    }
}
