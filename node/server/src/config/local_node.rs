//! Locates the local node from its settings, for commands that connect to it.

use super::load::{CONFIG_VARIABLE, build_layers, to_config_error};
use super::{
    AdminSettings, ApiSettings, CA_FILE, CertificateSource, ClusterSettings, Config, ConfigError,
    Flags, ListenAddress, NodeAddress, NodeSettings, ROOT_KEY_FILE,
};
use serde::Deserialize;
use std::ffi::OsString;
use std::fs::File;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf, absolute};

/// The configuration file used by the systemd service and the Kubernetes manifest.
pub const SYSTEM_FILE: &str = "/etc/curfew/curfew.toml";

/// Connection details for the node on this machine.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LocalNode {
    pub api: LocalListener,
    /// The advertised API address, which the certificate covers.
    pub api_address: NodeAddress,
    pub admin: LocalListener,
    /// The root API key file, which may not exist on this node.
    pub root_key_file: PathBuf,
    pub data_dir: PathBuf,
}

/// Connection details for a local listener.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LocalListener {
    /// The bound address, or loopback if bound to all interfaces.
    pub address: SocketAddr,
    /// The listener's certificate file, if configured.
    pub certificate_file: Option<PathBuf>,
    /// The cluster's CA file, if that CA issues the listener's certificate.
    pub ca_file: Option<PathBuf>,
}

/// The sections needed to connect to a node. Errors in other sections are ignored.
#[derive(Deserialize)]
struct ConnectionSections {
    node: NodeSettings,
    api: ApiSettings,
    admin: AdminSettings,
    cluster: ClusterSettings,
}

impl LocalNode {
    /// Reads the environment and `config`, which defaults to `CURFEW_CONFIG` and then to
    /// `/etc/curfew/curfew.toml` if that exists.
    pub fn find(config: Option<&Path>) -> Result<Self, ConfigError> {
        Self::find_with(
            config,
            &std::env::vars_os().collect::<Vec<_>>(),
            Path::new(SYSTEM_FILE),
            Path::new("."),
        )
    }

    fn find_with(
        config: Option<&Path>,
        environment: &[(OsString, OsString)],
        system_file: &Path,
        working_dir: &Path,
    ) -> Result<Self, ConfigError> {
        let flags = Flags {
            config: config.map(Path::to_owned),
            ..Flags::default()
        };
        let flags = with_system_file(flags, environment, system_file, working_dir)?;
        load_connection_settings(&flags, environment).map(Self::from_config)
    }

    fn from_config(config: Config) -> Self {
        let api_address = config.api_address();
        let [api_ca, admin_ca] =
            [config.api_certificate(), config.admin_certificate()].map(|source| {
                (source == Some(CertificateSource::Ca)).then(|| config.node.data_dir.join(CA_FILE))
            });
        let Config {
            node,
            api,
            admin,
            cluster,
            ..
        } = config;
        Self {
            api: LocalListener {
                address: connect_address(api.listen),
                certificate_file: api.certificate_file,
                ca_file: api_ca,
            },
            api_address,
            admin: LocalListener {
                address: connect_address(admin.listen),
                certificate_file: admin.certificate_file,
                ca_file: admin_ca,
            },
            root_key_file: cluster
                .root_key_file
                .unwrap_or_else(|| node.data_dir.join(ROOT_KEY_FILE)),
            data_dir: node.data_dir,
        }
    }
}

impl Flags {
    /// Defaults `config` to [`SYSTEM_FILE`] under the same conditions as [`LocalNode::find`].
    pub fn for_local_node(self) -> Result<Self, ConfigError> {
        let environment: Vec<_> = std::env::vars_os().collect();
        with_system_file(self, &environment, Path::new(SYSTEM_FILE), Path::new("."))
    }
}

/// Uses the system configuration file unless another file or a different node's data directory is
/// selected.
fn with_system_file(
    flags: Flags,
    environment: &[(OsString, OsString)],
    system_file: &Path,
    working_dir: &Path,
) -> Result<Flags, ConfigError> {
    let has_explicit_file =
        flags.config.is_some() || environment.iter().any(|(name, _)| name == CONFIG_VARIABLE);
    if has_explicit_file || File::open(system_file).is_err() {
        return Ok(flags);
    }
    let config = Some(system_file.to_owned());
    let system_config = load_connection_settings(
        &Flags {
            config: config.clone(),
            ..Flags::default()
        },
        environment,
    )?;
    let local_data_dir =
        Some(NodeSettings::default().data_dir).filter(|dir| working_dir.join(dir).exists());
    let resolve = |data_dir: &Path| absolute(working_dir.join(data_dir)).ok();
    match flags.data_dir.clone().or(local_data_dir) {
        Some(data_dir) if resolve(&data_dir) != resolve(&system_config.node.data_dir) => Ok(flags),
        _ => Ok(Flags { config, ..flags }),
    }
}

/// Loads the [`ConnectionSections`] and uses defaults for the rest.
fn load_connection_settings(
    flags: &Flags,
    environment: &[(OsString, OsString)],
) -> Result<Config, ConfigError> {
    let layers = build_layers(flags, environment)?;
    let sections = layers
        .extract::<ConnectionSections>()
        .map_err(to_config_error)?;
    let ConnectionSections {
        node,
        api,
        admin,
        cluster,
    } = sections;
    let mut config = Config {
        node,
        api,
        admin,
        cluster,
        ..Config::default()
    };
    config.expose_default_listeners(&layers);
    Ok(config)
}

fn connect_address(listen: ListenAddress) -> SocketAddr {
    let ip = match listen.0.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    SocketAddr::new(ip, listen.0.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    struct TestMachine(tempfile::TempDir);

    impl TestMachine {
        fn find(
            &self,
            config: Option<&str>,
            variables: &[(&str, &str)],
        ) -> Result<LocalNode, String> {
            let environment: Vec<_> = variables
                .iter()
                .map(|(name, value)| (name.into(), value.into()))
                .collect();
            let result = LocalNode::find_with(
                config.map(|name| self.path(name)).as_deref(),
                &environment,
                &self.path("system.toml"),
                self.0.path(),
            );
            result.map_err(|error| error.to_string())
        }

        fn path(&self, name: &str) -> PathBuf {
            self.0.path().join(name)
        }

        fn write(&self, name: &str, text: &str) {
            std::fs::write(self.path(name), text).unwrap();
        }
    }

    #[test]
    fn finds_listener_from_each_config_source() {
        let machine = TestMachine(tempfile::tempdir().unwrap());
        let admin = |config: Option<&str>, variables: &[(&str, &str)]| {
            machine
                .find(config, variables)
                .unwrap()
                .admin
                .address
                .to_string()
        };
        assert_eq!(admin(None, &[]), "127.0.0.1:7401");
        machine.write(
            "system.toml",
            "[admin]\nlisten = '0.0.0.0:1'\nbehind_tls_proxy = true\n[raft]\nnonsense = 1",
        );
        machine.write("named.toml", "[admin]\nlisten = '[::]:2'\n");
        let named = machine.path("named.toml").display().to_string();
        assert_eq!(admin(None, &[]), "127.0.0.1:1");
        assert_eq!(admin(None, &[("CURFEW_CONFIG", &named)]), "[::1]:2");
        assert_eq!(
            admin(Some("named.toml"), &[("CURFEW_CONFIG", "/nowhere")]),
            "[::1]:2"
        );
        assert_eq!(
            admin(
                Some("named.toml"),
                &[("CURFEW__ADMIN__LISTEN", "10.0.0.1:3")]
            ),
            "10.0.0.1:3"
        );
        assert!(
            machine
                .find(None, &[("CURFEW__ADMIN__LISTEN", "here")])
                .unwrap_err()
                .contains("admin.listen (environment variable")
        );
        assert!(
            machine
                .find(Some("missing.toml"), &[])
                .unwrap_err()
                .contains("missing.toml")
        );
    }

    #[test]
    fn node_in_working_directory_takes_precedence() {
        let machine = TestMachine(tempfile::tempdir().unwrap());
        machine.write("system.toml", "[node]\ndata_dir = '/var/lib/curfew'\n[api]\nlisten = '127.0.0.1:1'\ncertificate_file = 'server.pem'");
        let node = machine.find(None, &[]).unwrap();
        assert_eq!(node.root_key_file, Path::new("/var/lib/curfew/root.key"));
        assert_eq!(
            (node.api.address.port(), node.api.certificate_file),
            (1, Some("server.pem".into()))
        );
        std::fs::create_dir(machine.path("curfew-data")).unwrap();
        assert_eq!(machine.find(None, &[]).unwrap().api.address.port(), 7400);
        machine.write("system.toml", "[api]\nlisten = '127.0.0.1:1'");
        assert_eq!(
            machine.find(None, &[]).unwrap().api.address.port(),
            1,
            "the file belongs to the same node"
        );
    }
}
