//! Loads the listeners' certificates and reloads them when their files change.

use super::error::{ConfigError, SettingProblem};
use super::limits::CERTIFICATE_FILE_MAX_BYTES;
use super::secrets::secret_file::{SecretLocation, read_secret_file};
use super::text_file::decode;
use super::{CertificateSource, Config};
use aws_lc_rs::digest::{Context, SHA256};
use curfew_connection::certificate::{Certificate, CertificateError};
use curfew_connection::tls::{IssuedCertificate, ListenerTls};
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

/// The certificates of the listeners that use TLS.
pub struct ListenerCertificates {
    pub api: Option<ListenerTls>,
    pub admin: Option<ListenerTls>,
    /// Shared by the Redis and Sentinel listeners.
    pub redis: Option<ListenerTls>,
}

impl Config {
    /// Loads the configured certificate files. TLS listeners without files use `issued`.
    pub fn certificates(
        &self,
        issued: &IssuedCertificate,
    ) -> Result<ListenerCertificates, ConfigError> {
        let api = load_listener_tls(
            "api",
            self.api.certificate_file.as_ref(),
            self.api.private_key_file.as_ref(),
        );
        let admin = load_listener_tls(
            "admin",
            self.admin.certificate_file.as_ref(),
            self.admin.private_key_file.as_ref(),
        );
        let redis = load_listener_tls(
            "redis",
            self.redis.certificate_file.as_ref(),
            self.redis.private_key_file.as_ref(),
        );
        let ca_certificate = |source| {
            (source == Some(CertificateSource::Ca)).then(|| ListenerTls::Issued(issued.clone()))
        };
        match (api, admin, redis) {
            (Ok(api), Ok(admin), Ok(redis)) => Ok(ListenerCertificates {
                api: api.or_else(|| ca_certificate(self.api_certificate())),
                admin: admin.or_else(|| ca_certificate(self.admin_certificate())),
                redis: redis.or_else(|| ca_certificate(self.redis_certificate())),
            }),
            (api, admin, redis) => Err(ConfigError {
                problems: [api.err(), admin.err(), redis.err()]
                    .into_iter()
                    .flatten()
                    .collect(),
            }),
        }
    }
}

impl Config {
    /// Reads `outbound.ca_file`.
    pub fn outbound_cas(&self) -> Result<Option<String>, ConfigError> {
        let read = |file: &PathBuf| {
            let pem = read_public_file(file).and_then(|bytes| decode_certificate_pem(&bytes));
            pem.map_err(|reason| {
                ConfigError::for_setting(
                    "outbound.ca_file",
                    format!("file {}", file.display()),
                    reason,
                )
            })
        };
        self.outbound.ca_file.as_ref().map(read).transpose()
    }
}

/// Returns `None` if neither file is set. [`Config::load`] rejects settings with only one.
fn load_listener_tls(
    section: &'static str,
    certificate: Option<&PathBuf>,
    private_key: Option<&PathBuf>,
) -> Result<Option<ListenerTls>, SettingProblem> {
    let (Some(certificate), Some(private_key)) = (certificate, private_key) else {
        return Ok(None);
    };
    let mut files = CertificateFiles {
        section,
        certificate: certificate.clone(),
        private_key: private_key.clone(),
        last_read: None,
    };
    let initial = files.load()?;
    Ok(Some(ListenerTls::Files {
        certificate: initial,
        reload: Box::new(move || files.reload_if_changed()),
    }))
}

struct CertificateFiles {
    section: &'static str,
    certificate: PathBuf,
    private_key: PathBuf,
    /// The content hash or error from the last read.
    last_read: Option<Result<Vec<u8>, String>>,
}

impl CertificateFiles {
    fn load(&mut self) -> Result<Certificate, SettingProblem> {
        let (certificates, private_key) = self.read()?;
        self.last_read = Some(Ok(hash(&certificates, &private_key)));
        self.parse(&certificates, &private_key)
    }

    fn reload_if_changed(&mut self) -> Option<Result<Certificate, String>> {
        let contents = self.read().map_err(|problem| problem.to_string());
        let current = contents
            .as_ref()
            .map(|(certificates, private_key)| hash(certificates, private_key))
            .map_err(Clone::clone);
        if self.last_read.as_ref() == Some(&current) {
            return None;
        }
        self.last_read = Some(current);
        Some(contents.and_then(|(certificates, key)| {
            self.parse(&certificates, &key)
                .map_err(|problem| problem.to_string())
        }))
    }

    fn parse(&self, certificates: &str, private_key: &str) -> Result<Certificate, SettingProblem> {
        Certificate::from_pem(certificates, private_key).map_err(|error| match error {
            CertificateError::Certificate(reason) => self.certificate_error(reason),
            CertificateError::PrivateKey(reason) => self.key_error(reason),
        })
    }

    fn read(&self) -> Result<(String, String), SettingProblem> {
        let certificates = read_public_file(&self.certificate)
            .and_then(|bytes| decode_certificate_pem(&bytes))
            .map_err(|reason| self.certificate_error(reason))?;
        let private_key = read_secret_file(&self.private_key, SecretLocation::Configured)
            .map_err(|error| error.to_string());
        let private_key = private_key
            .and_then(|bytes| decode_private_key_pem(&bytes))
            .map_err(|reason| self.key_error(reason))?;
        Ok((certificates, private_key))
    }

    fn certificate_error(&self, message: String) -> SettingProblem {
        SettingProblem {
            key: format!("{}.certificate_file", self.section),
            source: format!("file {}", self.certificate.display()),
            message,
        }
    }

    fn key_error(&self, message: String) -> SettingProblem {
        SettingProblem {
            key: format!("{}.private_key_file", self.section),
            source: format!("file {}", self.private_key.display()),
            message,
        }
    }
}

/// Hashes both strings. A length prefix separates them, so that different pairs never produce the
/// same input.
fn hash(certificates: &str, private_key: &str) -> Vec<u8> {
    let mut context = Context::new(&SHA256);
    context.update(&certificates.len().to_be_bytes());
    context.update(certificates.as_bytes());
    context.update(private_key.as_bytes());
    context.finish().as_ref().to_vec()
}

/// Reads a certificate file without requiring private permissions.
pub fn read_public_file(path: &Path) -> Result<Vec<u8>, String> {
    let read_error = |error: std::io::Error| format!("cannot be read: {error}");
    let file = File::open(path).map_err(read_error)?;
    if !file.metadata().map_err(read_error)?.is_file() {
        return Err("is not a file".to_owned());
    }
    let mut bytes = Vec::new();
    file.take(CERTIFICATE_FILE_MAX_BYTES + 1)
        .read_to_end(&mut bytes)
        .map_err(read_error)?;
    if bytes.len() as u64 > CERTIFICATE_FILE_MAX_BYTES {
        Err(format!("is larger than {CERTIFICATE_FILE_MAX_BYTES} bytes"))
    } else {
        Ok(bytes)
    }
}

// PEM validation. Errors mention section labels but never quote the file, which may contain a
// private key.

const CERTIFICATE: &str = "CERTIFICATE";
const PRIVATE_KEYS: [&str; 3] = ["PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY"];
const ENCRYPTED_KEY: &str = "ENCRYPTED PRIVATE KEY";
/// This line marks an encrypted key in the older format (RFC 1421).
const ENCRYPTED_HEADER: &str = "Proc-Type: 4,ENCRYPTED";
/// The longest PEM label to include in an error.
const LABEL_MAX_BYTES: usize = 40;

/// Decodes a PEM file that must contain at least one certificate.
pub fn decode_certificate_pem(bytes: &[u8]) -> Result<String, String> {
    let text = decode_pem(bytes, "openssl x509 -inform der -in FILE -out FILE.pem")?;
    if pem_labels(&text).any(|label| label == CERTIFICATE) {
        Ok(text)
    } else {
        Err(missing_pem_message("certificate", CERTIFICATE, &text))
    }
}

/// Decodes a PEM file that must contain an unencrypted private key.
fn decode_private_key_pem(bytes: &[u8]) -> Result<String, String> {
    let text = decode_pem(bytes, "openssl pkey -inform der -in FILE -out FILE.pem")?;
    if text.contains(ENCRYPTED_HEADER) || pem_labels(&text).any(|label| label == ENCRYPTED_KEY) {
        let remedy =
            "decrypt it with `openssl pkey -in FILE -out NEW` and run chmod 0600 on the new file";
        return Err(format!(
            "contains an encrypted private key, and a node cannot prompt for its passphrase: {remedy}"
        ));
    }
    if pem_labels(&text).any(|label| PRIVATE_KEYS.contains(&label)) {
        Ok(text)
    } else {
        Err(missing_pem_message("private key", PRIVATE_KEYS[0], &text))
    }
}

fn decode_pem(bytes: &[u8], convert_command: &str) -> Result<String, String> {
    // These bytes start a long ASN.1 sequence; no text file starts with them.
    if matches!(bytes, [0x30, 0x80..=0x84, ..]) {
        return Err(format!(
            "is binary (DER or PKCS #12), not PEM: convert it, for example with `{convert_command}`"
        ));
    }
    decode(bytes).map_err(|reason| reason.to_string())
}

fn missing_pem_message(description: &str, label: &str, text: &str) -> String {
    match pem_labels(text).next() {
        Some(other) => format!(
            "contains no {description}, only a section {other:?}: choose the file with the line -----BEGIN {label}-----"
        ),
        None => {
            format!(
                "contains no {description}: a PEM file must include the line -----BEGIN {label}-----"
            )
        }
    }
}

fn pem_labels(text: &str) -> impl Iterator<Item = &str> {
    let is_label = |label: &&str| {
        label.len() <= LABEL_MAX_BYTES
            && label
                .bytes()
                .all(|b| b.is_ascii_uppercase() || b.is_ascii_digit() || b == b' ')
    };
    text.lines()
        .filter_map(|line| {
            line.trim_end()
                .strip_prefix("-----BEGIN ")?
                .strip_suffix("-----")
        })
        .filter(is_label)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt as _;

    struct CertificateDir {
        dir: tempfile::TempDir,
        config: Config,
    }

    impl CertificateDir {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            let mut config = Config::default();
            config.api.certificate_file = Some(dir.path().join("api.pem"));
            config.api.private_key_file = Some(dir.path().join("api.key"));
            let fixture = Self { dir, config };
            let (certificate, key) = generate_certificate();
            fixture.write("api.pem", certificate.as_bytes());
            fixture.write("api.key", key.as_bytes());
            fixture
        }

        fn write(&self, name: &str, content: &[u8]) {
            let path = self.dir.path().join(name);
            fs::write(&path, content).unwrap();
            fs::set_permissions(path, Permissions::from_mode(0o600)).unwrap();
        }

        fn certificates(&self) -> Result<ListenerCertificates, ConfigError> {
            self.config.certificates(&IssuedCertificate::default())
        }

        fn error_message(&self) -> String {
            self.certificates()
                .err()
                .map(|error| error.to_string())
                .unwrap_or_default()
        }
    }

    fn generate_certificate() -> (String, String) {
        let key = rcgen::KeyPair::generate().unwrap();
        (
            rcgen::CertificateParams::new(["localhost".to_owned()])
                .unwrap()
                .self_signed(&key)
                .unwrap()
                .pem(),
            key.serialize_pem(),
        )
    }

    #[test]
    fn loads_certificates_with_bom_and_crlf() {
        let fixture = CertificateDir::new();
        let (certificate, key) = generate_certificate();
        fixture.write(
            "api.pem",
            format!("\u{feff}{certificate}")
                .replace('\n', "\r\n")
                .as_bytes(),
        );
        fixture.write(
            "api.key",
            format!("\u{feff}{key}").replace('\n', "\r\n").as_bytes(),
        );
        let certificates = fixture.certificates().unwrap();
        assert!(certificates.api.is_some() && certificates.admin.is_none());
    }

    #[test]
    fn invalid_file_error_includes_setting_and_path() {
        let fixture = CertificateDir::new();
        let path = |name: &str| fixture.dir.path().join(name);
        let (_, other_key) = generate_certificate();
        fixture.write("api.key", other_key.as_bytes());
        let message = fixture.error_message();
        assert!(
            message.starts_with("api.private_key_file (file /")
                && message.contains("does not belong to the certificate"),
            "{message}"
        );
        fs::set_permissions(path("api.key"), Permissions::from_mode(0o644)).unwrap();
        assert!(
            fixture
                .error_message()
                .contains("is accessible to other users (mode 0644)")
        );
        fs::remove_file(path("api.key")).unwrap();
        assert!(
            fixture.error_message().contains("api.private_key_file")
                && fixture.error_message().contains("cannot be read")
        );
        fixture.write("api.pem", other_key.as_bytes());
        let message = fixture.error_message();
        assert!(
            message.starts_with("api.certificate_file (file /")
                && message.contains("contains no certificate"),
            "{message}"
        );
        assert!(!message.contains(other_key.lines().nth(1).unwrap()));
    }

    #[test]
    fn changed_files_are_reloaded() {
        let fixture = CertificateDir::new();
        let Some(ListenerTls::Files { mut reload, .. }) = fixture.certificates().unwrap().api
        else {
            panic!("expected file-based TLS");
        };
        assert!(reload().is_none());
        let (certificate, key) = generate_certificate();
        fixture.write("api.pem", certificate.as_bytes());
        assert!(reload().unwrap().unwrap_err().contains("does not belong"));
        assert!(reload().is_none());
        fixture.write("api.key", key.as_bytes());
        assert!(reload().unwrap().is_ok());
        assert!(reload().is_none());
        fs::remove_file(fixture.dir.path().join("api.pem")).unwrap();
        assert!(
            reload()
                .unwrap()
                .unwrap_err()
                .contains("api.certificate_file")
        );
        assert!(reload().is_none());
    }

    fn section(label: &str) -> String {
        format!("-----BEGIN {label}-----\nAAAA\n-----END {label}-----\n")
    }

    #[test]
    fn pem_may_contain_bom_crlf_and_extra_sections() {
        let text = format!(
            "subject=CN = x\n{}{}",
            section("CERTIFICATE"),
            section("CERTIFICATE")
        );
        let windows = text.replace('\n', "\r\n");
        assert_eq!(decode_certificate_pem(text.as_bytes()), Ok(text.clone()));
        assert_eq!(
            decode_certificate_pem(format!("\u{feff}{windows}").as_bytes()),
            Ok(windows)
        );
        for label in PRIVATE_KEYS {
            let text = section("EC PARAMETERS") + &section(label);
            assert_eq!(decode_private_key_pem(text.as_bytes()), Ok(text));
        }
    }

    #[test]
    fn error_describes_unexpected_file_content() {
        let key = section("PRIVATE KEY");
        let legacy_key = "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\nAAAA\n-----END RSA PRIVATE KEY-----\n";
        for (result, expected) in [
            (
                decode_certificate_pem(key.as_bytes()),
                "contains no certificate, only a section \"PRIVATE KEY\"",
            ),
            (
                decode_certificate_pem(b""),
                "contains no certificate: a PEM file must include the line -----BEGIN CERTIFICATE-----",
            ),
            (
                decode_certificate_pem(&[0x30, 0x82, 1, 0]),
                "openssl x509 -inform der",
            ),
            (
                decode_private_key_pem(&[0x30, 0x82, 1, 0]),
                "openssl pkey -inform der",
            ),
            (
                decode_private_key_pem(section("CERTIFICATE").as_bytes()),
                "contains no private key, only a section \"CERTIFICATE\"",
            ),
            (
                decode_private_key_pem(section("ENCRYPTED PRIVATE KEY").as_bytes()),
                "openssl pkey -in FILE",
            ),
            (
                decode_private_key_pem(legacy_key.as_bytes()),
                "contains an encrypted private key",
            ),
        ] {
            let message = result.unwrap_err();
            assert!(message.contains(expected), "{message}");
        }
    }
}
