//! `curfew verifier`: builds the sidecar's settings from the command-line arguments.

use super::args::VerifierArgs;
use super::client::target::{KEY_FILE_VARIABLE, TargetResolver, read_variable};
use super::error::CliError;
use curfew_server::config::Config;
use curfew_server::sidecar::SidecarSettings;
use curfew_telemetry::{LogFormat, LogSettings, validate_log_level};
use curfew_verifier::middleware::Carrier;
use curfew_verifier::variables::parse_list;
use curfew_verifier::{CredentialFiles, StaleMode};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

pub(super) fn build_settings(
    args: &VerifierArgs,
) -> Result<(SidecarSettings, LogSettings), CliError> {
    if !args.listen.ip().is_loopback() && !args.off_loopback {
        let reason = "other machines can reach this address, and JWTs travel unencrypted; add --off-loopback to allow that";
        return Err(CliError::Usage(format!(
            "--listen {}: {reason}",
            args.listen
        )));
    }
    validate_log_level(&args.log_level)
        .map_err(|error| CliError::Usage(format!("--log-level: {error}")))?;
    let sources = TargetResolver {
        config: args.config.as_deref(),
        ca_file: args.ca_file.as_deref(),
    };
    let nodes = sources.api_by_hostname("--node", &args.node)?;
    let settings = SidecarSettings {
        listen: args.listen,
        ca_pem: nodes
            .first()
            .and_then(|node| node.trust.ca_pem())
            .map(str::to_owned),
        nodes: nodes.into_iter().map(|node| node.url).collect(),
        api_key: sources.api_key(args.key_file.as_deref())?,
        files: credential_files(args),
        issuers: resolve_issuers(args, sources)?,
        audience: resolve_audience(args)?,
        leeway: Duration::from_secs(args.leeway_seconds),
        stale: stale_mode(args)?,
        carrier: carrier(args)?,
    };
    let format = if args.log_format == "json" {
        LogFormat::Json
    } else {
        LogFormat::Human
    };
    Ok((
        settings,
        LogSettings {
            format,
            level: args.log_level.clone(),
        },
    ))
}

/// Repeats the lookups of the API key and the CAs. It skips pipes, which could block forever.
fn credential_files(args: &VerifierArgs) -> CredentialFiles {
    let is_rereadable = |path: &Option<PathBuf>| path.as_ref().is_none_or(|path| path.is_file());
    let mut files = CredentialFiles::default();
    let from_variable = |name| Some(read_variable(name).ok()??.into());
    let key_file = args.key_file.clone();
    if is_rereadable(&key_file.or_else(|| from_variable(KEY_FILE_VARIABLE))) {
        let (config, key_file) = (args.config.clone(), args.key_file.clone());
        files.api_key = Some(Arc::new(move || {
            let sources = TargetResolver {
                config: config.as_deref(),
                ca_file: None,
            };
            sources.api_key(key_file.as_deref()).ok()
        }));
    }
    let ca_file = args
        .ca_file
        .clone()
        .or_else(|| from_variable("CURFEW_CA_FILE"));
    if is_rereadable(&ca_file) {
        let (config, urls) = (args.config.clone(), args.node.clone());
        files.ca_pem = Some(Arc::new(move || {
            let sources = TargetResolver {
                config: config.as_deref(),
                ca_file: ca_file.as_deref(),
            };
            let nodes = sources.api_by_hostname("--node", &urls).ok()?;
            nodes.first()?.trust.ca_pem().map(str::to_owned)
        }));
    }
    files
}

fn resolve_issuers(
    args: &VerifierArgs,
    sources: TargetResolver<'_>,
) -> Result<Vec<String>, CliError> {
    if !args.issuer.is_empty() {
        return parse_issuers("--issuer", &args.issuer.join(","));
    }
    if let Some(list) = read_variable("CURFEW_ISSUER")? {
        return parse_issuers("CURFEW_ISSUER", &list);
    }
    let default = || Config::default().initial_issuer();
    Ok(vec![
        sources.local_issuer(&args.node)?.unwrap_or_else(default),
    ])
}

fn parse_issuers(source: &str, list: &str) -> Result<Vec<String>, CliError> {
    let issuers: Vec<_> = parse_list(list).map(str::to_owned).collect();
    if issuers.is_empty() {
        return Err(CliError::Usage(format!(
            "{source} must list at least one issuer"
        )));
    }
    Ok(issuers)
}

fn resolve_audience(args: &VerifierArgs) -> Result<String, CliError> {
    if let Some(audience) = &args.audience {
        return Ok(audience.clone());
    }
    let default = || {
        Config::default()
            .cluster
            .initial_default_audience()
            .to_owned()
    };
    Ok(read_variable("CURFEW_AUDIENCE")?.unwrap_or_else(default))
}

fn stale_mode(args: &VerifierArgs) -> Result<StaleMode, CliError> {
    match (args.stale.as_str(), args.accept_seconds) {
        ("accept", Some(seconds)) => Ok(StaleMode::AcceptUntil(Duration::from_secs(seconds))),
        ("accept", None) => Err(CliError::Usage(
            "--stale accept also needs --accept-seconds N".to_owned(),
        )),
        (_, Some(_)) => Err(CliError::Usage(
            "--accept-seconds can only be used with --stale accept".to_owned(),
        )),
        ("ask", None) => Ok(StaleMode::AskANode),
        (_, None) => Ok(StaleMode::FailClosed),
    }
}

fn carrier(args: &VerifierArgs) -> Result<Carrier, CliError> {
    let with_cookie = |name: &String| {
        Carrier::bearer_or_cookie(name)
            .map_err(|error| CliError::Usage(format!("--cookie: {error}")))
    };
    args.cookie
        .as_ref()
        .map_or_else(|| Ok(Carrier::bearer()), with_cookie)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::args::{Args, CurfewCommand};
    use clap::Parser as _;

    fn parse_settings(args: &[&str]) -> Result<SidecarSettings, String> {
        let dir = tempfile::tempdir().unwrap();
        let key = dir.path().join("key");
        std::fs::write(&key, "the-key\n").unwrap();
        let argv = ["curfew", "verifier", "--key-file", key.to_str().unwrap()]
            .into_iter()
            .chain(args.iter().copied());
        let parsed = Args::try_parse_from(argv).map_err(|error| error.to_string())?;
        let Some(CurfewCommand::Verifier(args)) = parsed.command else {
            panic!("expected the verifier command")
        };
        build_settings(&args)
            .map(|(settings, _)| settings)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn defaults_are_loopback_fail_closed_and_no_cookie() {
        let settings = parse_settings(&[]).unwrap();
        assert_eq!(
            (settings.listen.to_string().as_str(), settings.stale),
            ("127.0.0.1:7404", StaleMode::FailClosed)
        );
        assert_eq!(
            (settings.nodes, settings.api_key.as_str()),
            (vec!["http://127.0.0.1:7400".to_owned()], "the-key")
        );
        assert_eq!(
            (
                settings.audience.as_str(),
                settings.leeway,
                settings.carrier
            ),
            ("curfew", Duration::from_secs(5), Carrier::bearer())
        );
    }

    #[test]
    fn several_nodes_and_each_stale_mode_are_accepted() {
        let settings = parse_settings(&[
            "--node",
            "http://a:1/",
            "--url",
            "http://b:2",
            "--stale",
            "ask",
            "--cookie",
            "__Host-session",
        ])
        .unwrap();
        assert_eq!(
            (settings.nodes, settings.stale),
            (
                vec!["http://a:1".to_owned(), "http://b:2".to_owned()],
                StaleMode::AskANode
            )
        );
        assert_eq!(
            Ok(settings.carrier),
            Carrier::bearer_or_cookie("__Host-session")
        );
        let settings = parse_settings(&["--stale", "accept", "--accept-seconds", "30"]).unwrap();
        assert_eq!(
            settings.stale,
            StaleMode::AcceptUntil(Duration::from_secs(30))
        );
    }

    #[test]
    fn issuers_can_be_listed_or_repeated() {
        let settings = parse_settings(&["--issuer", "old, new", "--issuer", "next"]).unwrap();
        assert_eq!(settings.issuers, ["old", "new", "next"]);
    }

    #[test]
    fn invalid_argument_error_mentions_the_flag() {
        for (args, expected) in [
            (&["--listen", "0.0.0.0:7404"][..], "--off-loopback"),
            (&["--stale", "accept"], "--accept-seconds"),
            (&["--accept-seconds", "5"], "--stale accept"),
            (&["--stale", "open"], "fail_closed, ask, accept"),
            (&["--issuer", ","], "--issuer"),
            (&["--cookie", "a b"], "--cookie"),
            (&["--node", "localhost:7400"], "--node"),
            (
                &["--ca-file", "/nowhere/ca.pem"],
                "--ca-file /nowhere/ca.pem cannot be read",
            ),
            (&["--log-level", "loud"], "--log-level"),
            (&["--leeway-seconds", "301"], "--leeway-seconds"),
        ] {
            let error = parse_settings(args).err().unwrap_or_default();
            assert!(error.contains(expected), "{args:?}: {error}");
        }
        assert!(parse_settings(&["--listen", "0.0.0.0:7404", "--off-loopback"]).is_ok());
    }
}
