//! Resolves the addresses of the nodes that a command connects to, and the credentials to use.

use super::trust::ServerTrust;
use crate::cli::Console;
use crate::cli::args::TargetArgs;
use crate::cli::error::CliError;
use crate::cli::terminal::env_file::find_variable;
use curfew_consensus::raft::is_loopback;
use curfew_platform::clock::wait::{self, Deadline};
use curfew_server::config::{
    ClusterMetadata, LocalListener, LocalNode, clean_value, decode, parse_api_key,
};
use curfew_verifier::variables::{parse_list, parse_value};
use serde_json::Value;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(crate) const API_KEY_VARIABLE: &str = "CURFEW_API_KEY";
pub(crate) const ROOT_KEY_VARIABLE: &str = "CURFEW_ROOT_KEY";
pub(crate) const KEY_FILE_VARIABLE: &str = "CURFEW_KEY_FILE";
/// Fallbacks for `--url`, `--admin-url`, and `--ca-file`.
const URL_VARIABLE: &str = "CURFEW_URL";
const ADMIN_URL_VARIABLE: &str = "CURFEW_ADMIN_URL";
const CA_FILE_VARIABLE: &str = "CURFEW_CA_FILE";
/// The root API key of a node started in the current directory.
const DEFAULT_KEY_FILE: &str = "./curfew-data/root.key";
/// How long to wait for a new node to form its cluster.
const FIRST_START_TIMEOUT: Duration = Duration::from_secs(5);
/// The file name for standard input.
const STANDARD_INPUT: &str = "-";
/// Maximum input file size: twice the largest output of `curfew session start`.
const TEXT_MAX_BYTES: u64 = 64 * 1024;

/// The address of a listener, and the flag that sets it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ListenerUrl {
    /// The URL, without a trailing slash.
    pub(crate) url: String,
    pub(crate) flag: &'static str,
    pub(crate) trust: ServerTrust,
    /// The URLs of the other nodes, to try if this one is unavailable.
    pub(crate) fallbacks: Vec<String>,
}

impl ListenerUrl {
    /// `source` is the flag or variable that the URL came from.
    pub(crate) fn new(
        url: &str,
        source: &'static str,
        trust: &ServerTrust,
    ) -> Result<Self, CliError> {
        let url = url.trim_end_matches('/');
        let rest = url
            .strip_prefix("http://")
            .or_else(|| url.strip_prefix("https://"))
            .unwrap_or_default();
        if rest.is_empty() || rest.contains(['?', '#', '@']) {
            return Err(CliError::Usage(format!(
                "{source} {url:?} is not an address such as http://127.0.0.1:7400"
            )));
        }
        Ok(Self {
            url: url.to_owned(),
            flag: source,
            trust: trust.clone(),
            fallbacks: Vec::new(),
        })
    }

    fn with_fallbacks(servers: Vec<Self>) -> Option<Self> {
        let mut servers = servers.into_iter();
        let first = servers.next()?;
        Some(Self {
            fallbacks: servers.map(|server| server.url).collect(),
            ..first
        })
    }

    /// Returns this listener and each of its fallbacks separately.
    pub(crate) fn candidates(&self) -> Vec<Self> {
        let urls = std::iter::once(&self.url).chain(&self.fallbacks);
        urls.map(|url| Self {
            url: url.clone(),
            fallbacks: Vec::new(),
            ..self.clone()
        })
        .collect()
    }
}

/// The flags that locate a node. Anything that they don't specify comes from the environment, and
/// then from the local node's settings.
#[derive(Clone, Copy, Default)]
pub(crate) struct TargetResolver<'a> {
    /// The local node's configuration file.
    pub(crate) config: Option<&'a Path>,
    pub(crate) ca_file: Option<&'a Path>,
}

impl TargetResolver<'_> {
    /// Resolves at least one `api` listener, preferring `urls`, which are the values of `flag`.
    pub(crate) fn api(
        self,
        flag: &'static str,
        urls: &[String],
    ) -> Result<Vec<ListenerUrl>, CliError> {
        if let Some(servers) = self.explicit_servers(flag, urls, URL_VARIABLE)? {
            return Ok(servers);
        }
        self.local_listener(flag, "api", &self.local_node()?.api)
            .map(|server| vec![server])
    }

    /// Like [`Self::api`], for a client that checks the host name in a certificate.
    pub(crate) fn api_by_hostname(
        self,
        flag: &'static str,
        urls: &[String],
    ) -> Result<Vec<ListenerUrl>, CliError> {
        if let Some(servers) = self.explicit_servers(flag, urls, URL_VARIABLE)? {
            return Ok(servers);
        }
        let node = self.local_node()?;
        if node.api.certificate_file.is_none() {
            return self
                .local_listener(flag, "api", &node.api)
                .map(|server| vec![server]);
        }
        Ok(vec![ListenerUrl::new(
            &format!("https://{}", node.api_address.as_str()),
            flag,
            &self.trusted_cas()?,
        )?])
    }

    /// Returns the local node's issuer, or `None` if `urls` or the environment specify the nodes. A
    /// node that uses the cluster's CA must have recorded it, because the default is then wrong.
    pub(crate) fn local_issuer(self, urls: &[String]) -> Result<Option<String>, CliError> {
        let is_local = urls.is_empty() && non_empty_variable(URL_VARIABLE).is_none();
        let node = is_local.then(|| self.local_node()).transpose()?;
        let Some(node) = node else { return Ok(None) };
        let issuer = ClusterMetadata::read(&node.data_dir)
            .and_then(|metadata| metadata.issuers.into_iter().next());
        if node.api.ca_file.is_none() {
            return Ok(issuer);
        }
        issuer.map(Some).ok_or_else(|| {
            CliError::Usage(
                "the local node has not recorded its issuer yet: try again, or set --issuer"
                    .to_owned(),
            )
        })
    }

    /// Resolves the `admin` listener, preferring `url`, the value of `--admin-url`.
    pub(crate) fn admin(self, url: Option<&String>) -> Result<ListenerUrl, CliError> {
        let flag = "--admin-url";
        match self
            .explicit_servers(
                flag,
                url.map_or(&[], std::slice::from_ref),
                ADMIN_URL_VARIABLE,
            )?
            .and_then(ListenerUrl::with_fallbacks)
        {
            Some(server) => Ok(server),
            None => self.local_listener(flag, "admin", &self.local_node()?.admin),
        }
    }

    /// Returns the servers specified by flags or the environment.
    fn explicit_servers(
        self,
        flag: &'static str,
        urls: &[String],
        variable: &'static str,
    ) -> Result<Option<Vec<ListenerUrl>>, CliError> {
        if !urls.is_empty() {
            let trust = self.trusted_cas()?;
            return urls
                .iter()
                .flat_map(|list| list.split(','))
                .map(|url| ListenerUrl::new(url.trim(), flag, &trust))
                .collect::<Result<_, _>>()
                .map(Some);
        }
        let Some(list) = read_variable(variable)? else {
            return Ok(None);
        };
        let trust = self.trusted_cas()?;
        let servers: Vec<_> = parse_list(&list)
            .map(|url| ListenerUrl::new(url, variable, &trust))
            .collect::<Result<_, _>>()?;
        Ok(Some(servers).filter(|servers| !servers.is_empty()))
    }

    fn local_node(self) -> Result<LocalNode, CliError> {
        Ok(LocalNode::find(self.config)?)
    }

    pub(crate) fn trusted_cas(self) -> Result<ServerTrust, CliError> {
        match (self.ca_file, non_empty_variable(CA_FILE_VARIABLE)) {
            (None, Some(file)) => {
                ServerTrust::from_ca_file(CA_FILE_VARIABLE, Some(Path::new(&file)))
            }
            (file, _) => ServerTrust::from_ca_file("--ca-file", file),
        }
    }

    fn local_listener(
        self,
        flag: &'static str,
        section: &str,
        listener: &LocalListener,
    ) -> Result<ListenerUrl, CliError> {
        let address = listener.address;
        if address.port() == 0 {
            return Err(CliError::Usage(format!(
                "the port is unknown because {section}.listen uses port 0: set {flag}"
            )));
        }
        // Report an invalid CA file even if the pinned certificate makes it unnecessary.
        let trusted_cas = self.trusted_cas()?;
        if let Some(file) = &listener.ca_file {
            let trust = match trusted_cas {
                ServerTrust::System => ServerTrust::from_cluster_ca(file)?,
                configured => configured,
            };
            return ListenerUrl::new(&format!("https://{address}"), flag, &trust);
        }
        let Some(file) = &listener.certificate_file else {
            return ListenerUrl::new(&format!("http://{address}"), flag, &trusted_cas);
        };
        let trust = match ServerTrust::pin_certificate(file) {
            Ok(trust) => trust,
            Err(_) if trusted_cas != ServerTrust::System => trusted_cas,
            Err(reason) => {
                return Err(CliError::Usage(format!(
                    "{section}.certificate_file {reason}; set {flag} and --ca-file"
                )));
            }
        };
        ListenerUrl::new(&format!("https://{address}"), flag, &trust)
    }

    /// Reads the API key from `key_file`, the environment, or the local node's files, in that order
    /// of precedence.
    pub(crate) fn api_key(self, key_file: Option<&Path>) -> Result<String, CliError> {
        let variable = [API_KEY_VARIABLE, ROOT_KEY_VARIABLE]
            .into_iter()
            .find_map(|name| Some((name, non_empty_variable(name)?)));
        let default_files = || {
            let node = self.local_node()?;
            wait_for_first_start(&node)?;
            Ok([node.root_key_file, PathBuf::from(DEFAULT_KEY_FILE)])
        };
        let named_file = read_variable(KEY_FILE_VARIABLE)?.filter(|_| key_file.is_none());
        let named_file = named_file.as_deref().map(Path::new);
        let key = resolve_api_key(key_file.or(named_file), variable.clone(), default_files)?;
        if let (Some(_), Some((name, _))) = (named_file, &variable)
            && resolve_api_key(None, variable.clone(), default_files)? != key
        {
            return Err(CliError::Usage(different_keys_error(name)));
        }
        Ok(key)
    }
}

pub(crate) fn different_keys_error(variable: &str) -> String {
    format!("{variable} and {KEY_FILE_VARIABLE} hold different API keys; unset one of them")
}

/// Waits for a new node to form its cluster, which happens after it writes the root API key.
fn wait_for_first_start(node: &LocalNode) -> Result<(), CliError> {
    let is_starting =
        || node.data_dir.join("LOCK").exists() && ClusterMetadata::read(&node.data_dir).is_none();
    let deadline = Deadline::after(FIRST_START_TIMEOUT);
    while node.root_key_file.starts_with(&node.data_dir) && is_starting() && !deadline.has_passed()
    {
        wait::sleep_thread(Duration::from_millis(20));
    }
    if is_starting() && !node.root_key_file.exists() {
        return Err(CliError::Usage(format!(
            "there is no API key yet, because the node in {} has not joined a cluster: run `curfew health` to see what it is waiting for",
            node.data_dir.display()
        )));
    }
    Ok(())
}

fn url_matches_listener(url: &str, listener: &LocalListener, node: &LocalNode) -> bool {
    let address = url
        .split_once("://")
        .map_or(url, |(_, rest)| rest)
        .trim_end_matches('/');
    let port = listener.address.port();
    address == listener.address.to_string()
        || address == node.api_address.with_port(port).as_str()
        || is_loopback(address) && address.ends_with(&format!(":{port}"))
}

impl TargetArgs {
    /// Prevents a silent fallback to the local node when the other listener's flag points to a
    /// different node.
    fn check_listener_flags(&self, needs_admin: bool) -> Result<(), CliError> {
        let ((required_flag, variable, has_required_flag), (other_flag, urls)) = if needs_admin {
            (
                ("--admin-url", ADMIN_URL_VARIABLE, self.admin_url.is_some()),
                ("--url", &self.url[..]),
            )
        } else {
            (
                ("--url", URL_VARIABLE, !self.url.is_empty()),
                ("--admin-url", self.admin_url.as_slice()),
            )
        };
        if urls.is_empty() || has_required_flag || non_empty_variable(variable).is_some() {
            return Ok(());
        }
        let node = self.resolver().local_node()?;
        let listener = if needs_admin { &node.api } else { &node.admin };
        if urls
            .iter()
            .any(|url| url_matches_listener(url, listener, &node))
        {
            return Ok(());
        }
        let name = if needs_admin { "admin" } else { "api" };
        Err(CliError::Usage(format!(
            "this command uses the {name} listener, which {other_flag} does not specify: set {required_flag}, or omit {other_flag} to use the local node"
        )))
    }

    fn resolver(&self) -> TargetResolver<'_> {
        TargetResolver {
            config: self.config.as_deref(),
            ca_file: self.ca_file.as_deref(),
        }
    }

    /// Returns at least one `api` listener, in command-line order.
    pub(crate) fn api(&self) -> Result<Vec<ListenerUrl>, CliError> {
        self.check_listener_flags(false)?;
        self.resolver().api("--url", &self.url)
    }

    pub(crate) fn any_api(&self) -> Result<ListenerUrl, CliError> {
        ListenerUrl::with_fallbacks(self.api()?)
            .ok_or_else(|| CliError::Usage("--url does not specify a node".to_owned()))
    }

    pub(crate) fn admin(&self) -> Result<ListenerUrl, CliError> {
        self.check_listener_flags(true)?;
        self.resolver().admin(self.admin_url.as_ref())
    }

    pub(crate) fn api_key(&self) -> Result<String, CliError> {
        self.resolver().api_key(self.key_file.as_deref())
    }
}

/// Reads an environment variable, treating an empty value as unset.
pub(crate) fn read_variable(variable: &str) -> Result<Option<String>, CliError> {
    let value = std::env::var_os(variable).unwrap_or_default();
    Ok(parse_value(&decode_text(value.as_bytes(), variable)?).map(str::to_owned))
}

fn non_empty_variable(variable: &str) -> Option<OsString> {
    std::env::var_os(variable).filter(|value| !value.is_empty())
}

fn resolve_api_key(
    key_file: Option<&Path>,
    variable: Option<(&str, OsString)>,
    default_files: impl FnOnce() -> Result<[PathBuf; 2], CliError>,
) -> Result<String, CliError> {
    let (text, source) = match (key_file, variable) {
        (Some(path), _) => (read_file(path)?, path.display().to_string()),
        (None, Some((name, value))) => (decode_text(value.as_bytes(), name)?, name.to_owned()),
        (None, None) => {
            let path = first_readable(default_files()?)?;
            (read_file(&path)?, path.display().to_string())
        }
    };
    let key = API_KEY.extract(&text).unwrap_or_else(|| {
        parse_api_key(find_variable(&text, API_KEY_VARIABLE).unwrap_or(&text)).key
    });
    validate_header_token(key)
        .ok_or_else(|| CliError::Usage(format!("{source} must contain one API key, alone on a line or as `curfew api-keys create` printed it")))
}

fn first_readable(files: [PathBuf; 2]) -> Result<PathBuf, CliError> {
    let remedy = format!("set --key-file or {API_KEY_VARIABLE}");
    if let Some(path) = files.iter().find(|file| File::open(file).is_ok()) {
        return Ok(path.clone());
    }
    let [node_key_file, _] = files;
    let message = match File::open(&node_key_file) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => format!(
            "the current user cannot read {}: run the command with sudo, or {remedy}",
            node_key_file.display()
        ),
        _ if !node_key_file.parent().is_some_and(Path::exists) => format!(
            "there is no API key, and no node has created {} yet: run this command in the directory of a node that has started, or {remedy}",
            node_key_file.display()
        ),
        _ => format!(
            "there is no API key: {remedy}. This node has no {}: the file exists only on the first \
             node, until `curfew secret save` moves it. If the root API key is lost, run `curfew \
             api-keys reset-root`",
            node_key_file.display()
        ),
    };
    Err(CliError::Usage(message + dev_cluster_hint()))
}

/// Returns a suffix for errors about a missing node, if `scripts/dev-cluster` has started nodes in
/// this directory. They don't use the default ports.
pub(super) fn dev_cluster_hint() -> &'static str {
    if Path::new("dev-cluster/env").exists() && non_empty_variable("CURFEW_CONFIG").is_none() {
        ". To use the development cluster, run `source dev-cluster/env`"
    } else {
        ""
    }
}

/// Reads a session token or JWT from a file, or from standard input for `-`. Accepts the bare
/// credential or a command's output, and strips quotes and whitespace.
pub(crate) fn read_credential(
    console: &mut Console<'_>,
    path: Option<&Path>,
    credential: CredentialField,
) -> Result<Option<String>, CliError> {
    let Some(path) = path else { return Ok(None) };
    let text = read_text(console, path)?;
    let value = validate_header_token(
        credential
            .extract(&text)
            .unwrap_or_else(|| clean_value(&text).value),
    );
    // JSON without the credential can also be a single word.
    value.filter(|word| !word.starts_with('{')).map(Some).ok_or_else(|| {
        let source = describe_source(path);
        let label = credential.row_label;
        CliError::Usage(format!("{source} must contain one {label}, alone on a line or as `curfew session start` printed it"))
    })
}

/// Reads a small text file, or standard input for `-`. Accepts UTF-8 and UTF-16, and removes a
/// byte-order mark.
pub(crate) fn read_text(console: &mut Console<'_>, path: &Path) -> Result<String, CliError> {
    read_text_detecting_bom(console, path).map(|(text, _)| text)
}

/// Like [`read_text`], but also returns whether the input had a byte-order mark or was UTF-16.
pub(crate) fn read_text_detecting_bom(
    console: &mut Console<'_>,
    path: &Path,
) -> Result<(String, bool), CliError> {
    let source = describe_source(path);
    let bytes = if path == Path::new(STANDARD_INPUT) {
        read_bounded_bytes(&mut *console.input, &source)?
    } else {
        read_bounded_bytes(open(path)?, &source)?
    };
    let text = decode_text(&bytes, &source)?;
    let has_bom = text.as_bytes() != bytes.as_slice();
    Ok((text, has_bom))
}

fn describe_source(path: &Path) -> String {
    if path == Path::new(STANDARD_INPUT) {
        "standard input".to_owned()
    } else {
        path.display().to_string()
    }
}

pub(crate) fn read_file(path: &Path) -> Result<String, CliError> {
    read_bounded(open(path)?, &path.display().to_string())
}

fn open(path: &Path) -> Result<File, CliError> {
    File::open(path).map_err(|error| CliError::Usage(format!("{}: {error}", path.display())))
}

fn read_bounded(reader: impl Read, source: &str) -> Result<String, CliError> {
    decode_text(&read_bounded_bytes(reader, source)?, source)
}

fn read_bounded_bytes(reader: impl Read, source: &str) -> Result<Vec<u8>, CliError> {
    let mut bytes = Vec::new();
    reader
        .take(TEXT_MAX_BYTES + 1)
        .read_to_end(&mut bytes)
        .map_err(|error| CliError::Usage(format!("{source}: {error}")))?;
    if bytes.len() as u64 > TEXT_MAX_BYTES {
        return Err(CliError::Usage(format!(
            "{source} is larger than {TEXT_MAX_BYTES} bytes"
        )));
    }
    Ok(bytes)
}

pub(crate) fn decode_text(bytes: &[u8], source: &str) -> Result<String, CliError> {
    decode(bytes).map_err(|reason| CliError::Usage(format!("{source} {reason}")))
}

/// Accepts only visible ASCII without spaces, so that the value is safe in an HTTP header.
fn validate_header_token(token: String) -> Option<String> {
    (!token.is_empty() && token.bytes().all(|b| b.is_ascii_graphic())).then_some(token)
}

/// Locates a credential in a command's JSON or table output. The user may have removed the other
/// fields.
#[derive(Clone, Copy)]
pub(crate) struct CredentialField {
    json_field: &'static str,
    pub(crate) row_label: &'static str,
}

pub(crate) const SESSION_TOKEN: CredentialField = CredentialField {
    json_field: "session_token",
    row_label: "session token",
};
pub(crate) const SESSION_JWT: CredentialField = CredentialField {
    json_field: "session_jwt",
    row_label: "JWT",
};
pub(crate) const API_KEY: CredentialField = CredentialField {
    json_field: "key",
    row_label: "key",
};
/// Without `--json`, `curfew cluster invite` prints the invitation alone.
pub(crate) const INVITATION: CredentialField = CredentialField {
    json_field: "code",
    row_label: "invitation",
};

impl CredentialField {
    /// Extracts the credential from a command's output.
    pub(crate) fn extract(self, text: &str) -> Option<String> {
        match serde_json::from_str::<Value>(text) {
            Ok(json) => json[self.json_field].as_str().map(str::to_owned),
            Err(_) => text
                .lines()
                .find_map(|line| self.parse_row(line))
                .map(str::to_owned),
        }
    }

    /// At least two spaces separate the columns, so `JWT until` does not match the row `JWT`.
    fn parse_row(self, line: &str) -> Option<&str> {
        line.strip_prefix(self.row_label)?
            .strip_prefix("  ")
            .map(str::trim)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target() -> TargetArgs {
        TargetArgs {
            url: vec!["http://127.0.0.1:7410/".to_owned()],
            admin_url: Some("http://[::1]:7401".to_owned()),
            key_file: None,
            ca_file: None,
            config: None,
            json: false,
        }
    }

    #[test]
    fn key_comes_from_flag_then_environment_then_file() {
        let dir = tempfile::tempdir().unwrap();
        let explicit = dir.path().join("named");
        let default = dir.path().join("root.key");
        std::fs::write(&explicit, "from-flag\n").unwrap();
        let key = |key_file: Option<&Path>, variable: Option<&str>| {
            let variable = variable.map(|value| (API_KEY_VARIABLE, OsString::from(value)));
            resolve_api_key(key_file, variable, || {
                Ok([dir.path().join("missing"), default.clone()])
            })
        };
        assert!(
            key(None, None)
                .unwrap_err()
                .to_string()
                .contains("--key-file")
        );
        std::fs::write(&default, "from-default").unwrap();
        assert_eq!(key(None, None).unwrap(), "from-default");
        assert_eq!(
            key(None, Some("from-environment")).unwrap(),
            "from-environment"
        );
        assert_eq!(
            key(Some(&explicit), Some("from-environment")).unwrap(),
            "from-flag"
        );
        std::fs::write(
            &explicit,
            "CURFEW_URL=http://a\r\nexport CURFEW_API_KEY='cfk_1'\r\n",
        )
        .unwrap();
        assert_eq!(key(Some(&explicit), None).unwrap(), "cfk_1");
        std::fs::write(&explicit, "two words").unwrap();
        assert!(key(Some(&explicit), None).is_err());
    }

    #[test]
    fn reads_credential_with_bom_quotes_or_utf16() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        let read = |bytes: &[u8]| {
            std::fs::write(&file, bytes).unwrap();
            let mut out = Vec::new();
            let mut err = Vec::new();
            let mut console = Console {
                out: &mut out,
                err: &mut err,
                input: &mut std::io::empty(),
                is_terminal: false,
            };
            let credential = read_credential(&mut console, Some(&file), SESSION_TOKEN)
                .map(Option::unwrap)
                .map_err(|error| error.to_string());
            (
                credential,
                TargetResolver::default()
                    .api_key(Some(&file))
                    .map_err(|error| error.to_string()),
            )
        };
        let key = "cfk_0123456789";
        let utf16: Vec<u8> = format!("\u{feff}{key}\r\n")
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        for bytes in [
            format!("{key}\r\n").as_bytes(),
            format!("\u{feff}{key}").as_bytes(),
            format!("export KEY=\"{key}\"").as_bytes(),
            &utf16,
        ] {
            assert_eq!(
                read(bytes),
                (Ok(key.to_owned()), Ok(key.to_owned())),
                "{bytes:?}"
            );
        }
        let (credential, api_key) = read(b"caf\xe9");
        assert!(
            credential.unwrap_err().contains("Windows-1252")
                && api_key.unwrap_err().contains("Windows-1252")
        );
    }

    #[test]
    fn accepts_only_http_and_https_base_urls() {
        assert_eq!(target().any_api().unwrap().url, "http://127.0.0.1:7410");
        assert_eq!(target().admin().unwrap().url, "http://[::1]:7401");
        assert_eq!(
            ListenerUrl::new("https://x/", "--url", &ServerTrust::default())
                .unwrap()
                .url,
            "https://x"
        );
        for invalid in [
            "https://",
            "127.0.0.1:7400",
            "http://",
            "http://x?token=1",
            "http://user@x",
            "ftp://x",
        ] {
            assert!(
                ListenerUrl::new(invalid, "--url", &ServerTrust::default()).is_err(),
                "{invalid}"
            );
        }
    }
}
