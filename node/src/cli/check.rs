//! `curfew config check`.

use super::Console;
use super::args::{ConfigArgs, ConfigVerb};
use super::error::CliError;
use super::terminal::show;
use curfew_connection::tls::{IssuedCertificate, ListenerTls};
use curfew_model::domain::Moment;
use curfew_platform::clock::Clock;
use curfew_server::boot::check_backup_directory;
use curfew_server::config::TlsOfListeners;
use curfew_server::config::{Config, NodeSecrets};

pub(super) fn run(console: &mut Console<'_>, args: ConfigArgs) -> Result<(), CliError> {
    let ConfigVerb::Check { serve, json } = args.verb;
    let mut config = serve.load_local()?;
    config.fits_data_dir()?;
    config.keeps_its_cluster()?;
    let secrets = config.secrets()?;
    let certificates = config.certificates(&IssuedCertificate::default())?;
    config.outbound_cas()?;
    if json {
        config.peer.listen = Some(config.peer_listen());
        let text = serde_json::to_string_pretty(&config).map_err(|error| {
            CliError::Failed(format!("the settings cannot be shown as JSON: {error}"))
        })?;
        return console.print(&text);
    }
    console.print(&show::text(&show::named_values(describe_settings(
        &config,
        &secrets,
        &certificates,
    ))))?;
    for warning in secrets.warnings.iter().chain(&secrets.root_key_doubt) {
        console.note(&format!("warning: {warning}"));
    }
    let now = Moment(Clock::system().wall_ms());
    for (section, tls) in [
        ("api", &certificates.api),
        ("admin", &certificates.admin),
        ("redis", &certificates.redis),
    ] {
        if let Some(ListenerTls::Files { certificate, .. }) = tls
            && let Some(doubt) = certificate.doubt(now)
        {
            console.note(&format!(
                "warning: {section}.certificate_file: the certificate {doubt}"
            ));
        }
    }
    let warnings = config.field_warnings().chain(config.issuer_warning_here());
    for warning in warnings.chain(config.disabled_tasks().warning()) {
        console.note(&format!("warning: {warning}"));
    }
    if let Err(why) = check_backup_directory(&config.backup) {
        console.note(&format!(
            "warning: the node will make no scheduled backups: {why}"
        ));
    }
    if config.node.tls && !config.uses_ca() {
        console.note(
            "warning: node.tls has no effect: the listeners have certificate files or a TLS proxy",
        );
    }
    let which = if secrets.root_key_doubt.is_some() {
        "a node that already belongs to a cluster"
    } else {
        "a node"
    };
    console.note(&format!("{which} can start with these settings"));
    Ok(())
}

fn describe_settings(
    config: &Config,
    secrets: &NodeSecrets,
    certificates: &TlsOfListeners,
) -> Vec<(&'static str, String)> {
    let cluster = &config.cluster;
    let others = match (cluster.peers.len(), cluster.join.len()) {
        (0, 0) => "a cluster of its own".to_owned(),
        (0, join) => format!("joins a cluster through {join} of its members"),
        (members, _) => format!("one of {members} members that form a cluster"),
    };
    let secret = if secrets.cluster.is_empty() {
        "generated at the first start".to_owned()
    } else {
        format!("{} found", secrets.cluster.len())
    };
    let root_key = if secrets.root_key.is_some() {
        "found"
    } else {
        "made by this node if it forms a new cluster"
    };
    let certificate = |tls: &Option<ListenerTls>| match tls {
        Some(ListenerTls::Files { certificate, .. }) => certificate.expires_at().map_or_else(
            || ", https".to_owned(),
            |end| format!(", https with a certificate until {end}"),
        ),
        Some(ListenerTls::Issued(_)) => ", https with a certificate of the cluster's CA".to_owned(),
        None => String::new(),
    };
    let mut facts = vec![
        ("node", format!("{}: {others}", config.node.id)),
        ("data directory", config.node.data_dir.display().to_string()),
        (
            "api",
            format!(
                "{} (advertised as {}){}",
                config.api.listen,
                config.api_address(),
                certificate(&certificates.api)
            ),
        ),
        (
            "admin",
            format!(
                "{}{}",
                config.admin.listen,
                certificate(&certificates.admin)
            ),
        ),
        (
            "peer",
            format!(
                "{} (advertised as {})",
                config.peer_listen(),
                config.peer_address()
            ),
        ),
    ];
    if let Some(listen) = config.redis.listen {
        let tls = certificates.redis.as_ref().map_or("", |_| ", TLS");
        let advertised = config.address_for_clients(listen, config.redis.advertise.as_ref());
        facts.push((
            "redis",
            format!("{listen}{tls} (advertised as {advertised})"),
        ));
    }
    if let Some(listen) = config.sentinel.listen {
        let advertised = config.address_for_clients(listen, config.sentinel.advertise.as_ref());
        facts.push(("sentinel", format!("{listen} (advertised as {advertised})")));
    }
    if config.uses_ca() {
        let hosts = config.certified_hosts().join(", ");
        facts.push((
            "certificate",
            format!("the cluster's CA issues it, for {hosts}"),
        ));
    }
    facts.push(("cluster secret", secret));
    facts.push(("root API key", root_key.to_owned()));
    facts
}
