//! Tests the platform's identity against one mock, which is both the bucket and every identity service.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

use crate::node::{CommandExt as _, curfew};
use crate::tls::TestPki;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use std::fs;
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::{Arc, mpsc};

const PLATFORM_TOKEN: &str = "token-of-no-value";

/// Returns the mock's HTTP and HTTPS URLs, and the heads of the requests to the bucket.
fn start_mock(pki: &TestPki) -> ([String; 2], mpsc::Receiver<String>) {
    let certificate = CertificateDer::from_pem_file(pki.path("server.pem")).unwrap();
    let key = PrivateKeyDer::from_pem_file(pki.path("server.key")).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config =
        ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.unwrap().with_no_client_auth();
    let config = Arc::new(config.with_single_cert(vec![certificate], key).unwrap());
    let (sender, receiver) = mpsc::channel();
    let urls = ["http", "https"].map(|scheme| {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("{scheme}://{}", listener.local_addr().unwrap());
        let (config, sender) = (config.clone(), sender.clone());
        std::thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                let session = ServerConnection::new(config.clone()).unwrap();
                match scheme {
                    "http" => respond(socket, &sender),
                    _ => respond(StreamOwned::new(session, socket), &sender),
                }
            }
        });
        url
    });
    (urls, receiver)
}

fn respond(mut stream: impl Read + Write, bucket_requests: &mpsc::Sender<String>) {
    let lines = BufReader::new(&mut stream).lines().map_while(Result::ok);
    let head = Vec::from_iter(lines.take_while(|line| !line.is_empty())).join("\n");
    let json = |id: &str| {
        format!(
            r#"{{"AccessKeyId":"{id}","SecretAccessKey":"hidden","Token":"session-{id}","Expiration":"2100-01-01T00:00:00Z"}}"#
        )
    };
    let has_token = head.contains(PLATFORM_TOKEN);
    let (status, body) = match head.split([' ', '?']).nth(1).unwrap_or_default() {
        "/latest/api/token" => (200, PLATFORM_TOKEN.to_owned()),
        "/latest/meta-data/iam/security-credentials/" if has_token => (200, "role".to_owned()),
        "/latest/meta-data/iam/security-credentials/role" if has_token => (200, json("instance")),
        "/container" if has_token => (200, json("container")),
        "/sts" if has_token && head.contains("RoleArn=backup") => (
            200,
            "<Response><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>web</AccessKeyId>\
             <SecretAccessKey>hidden</SecretAccessKey><SessionToken>session-web</SessionToken>\
             <Expiration>2100-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleWithWebIdentityResult></Response>"
                .to_owned(),
        ),
        path if path.starts_with("/backups") => {
            bucket_requests.send(head).unwrap();
            (200, "<ListBucketResult></ListBucketResult>".to_owned())
        }
        _ => (400, String::new()),
    };
    let length = body.len();
    let _ = write!(
        stream,
        "HTTP/1.1 {status} -\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
    );
}

#[test]
fn requests_are_signed_with_the_platforms_identity() {
    let pki = TestPki::new();
    let ([http, https], requests) = start_mock(&pki);
    let token_file = pki.path("token").display().to_string();
    fs::write(&token_file, PLATFORM_TOKEN).unwrap();
    let list = |variables: &[(&str, &str)]| {
        let mut command = curfew();
        command
            .env("NO_PROXY", "*")
            .env("SSL_CERT_FILE", pki.path("ca.pem"))
            .env("AWS_ALLOW_HTTP", "true")
            .env("AWS_ENDPOINT_URL", &http)
            .env("AWS_ENDPOINT_URL_STS", format!("{https}/sts"))
            .env(
                "AWS_CONTAINER_CREDENTIALS_FULL_URI",
                format!("{http}/container"),
            )
            .env("AWS_EC2_METADATA_SERVICE_ENDPOINT", format!("{http}/"))
            .envs(variables.iter().copied());
        let output = command.args(["backup", "list", "s3://backups/x"]).run();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(
            !text.contains(PLATFORM_TOKEN) && !text.contains("hidden"),
            "{text}"
        );
        (text, Vec::from_iter(requests.try_iter()))
    };
    let web = |role| {
        [
            ("AWS_WEB_IDENTITY_TOKEN_FILE", &*token_file),
            ("AWS_ROLE_ARN", role),
        ]
    };
    let container = [("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", &*token_file)];
    let keys = [
        ("AWS_ACCESS_KEY_ID", "key"),
        ("AWS_SECRET_ACCESS_KEY", "hidden"),
        ("AWS_SESSION_TOKEN", "session-key"),
    ];
    for (id, variables) in [
        ("instance", &[][..]),
        ("container", &container),
        ("web", &web("backup")),
        ("key", &keys),
    ] {
        let (text, heads) = list(variables);
        let is_signed = |head: &String| {
            head.contains(&format!("Credential={id}/")) && head.contains(&format!("session-{id}"))
        };
        assert!(
            !heads.is_empty() && heads.iter().all(is_signed),
            "{id}: {text} {heads:?}"
        );
    }
    let (text, heads) = list(&web("unknown"));
    assert!(
        heads.is_empty() && text.contains("give this machine a role"),
        "{text}"
    );
}
