//! Tests that OpenSSL can use a node's published public keys.

use crate::node::{ApiClient, CommandExt as _, TestDir, serve};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;
use std::fs;
use std::process::Command;

#[test]
fn openssl_verifies_with_the_published_pem() {
    if test_support::skip_unless_installed(&["openssl"]) {
        return;
    }
    let dir = TestDir::new();
    let node = serve(&dir.path("data"));
    let root = ApiClient::root(&node);
    let [_, jwt] = root.create_session("ada");
    let (message, signature) = jwt.rsplit_once('.').expect("a JWT");
    let decode = |part: &str| URL_SAFE_NO_PAD.decode(part).expect("base64url");
    let header = decode(message.split('.').next().expect("a header"));
    let header: Value = serde_json::from_slice(&header).expect("JSON");
    let kid = header["kid"].as_str().expect("a kid");
    let pem = root.get(&format!("/keys/{kid}.pem")).expect(200, "").text;
    fs::write(dir.path("key.pem"), pem).expect("write file");
    fs::write(dir.path("signature"), signature_to_der(&decode(signature))).expect("write file");
    for (message, is_valid) in [(message, true), (&format!("{message}A"), false)] {
        fs::write(dir.path("message"), message).expect("write file");
        Command::new("openssl")
            .args("dgst -sha256 -verify key.pem -signature signature message".split(' '))
            .current_dir(dir.path(""))
            .run_checked(is_valid);
    }
}

/// Converts an ES256 signature from the JWT encoding to DER.
fn signature_to_der(signature: &[u8]) -> Vec<u8> {
    let element = |tag: u8, content: Vec<u8>| {
        [
            vec![
                tag,
                u8::try_from(content.len()).expect("length fits in one byte"),
            ],
            content,
        ]
        .concat()
    };
    let integer = |number: &[u8]| {
        let number = &number[number.iter().take_while(|byte| **byte == 0).count()..];
        let sign: &[u8] = if number[0] >= 0x80 { &[0] } else { &[] };
        element(2, [sign, number].concat())
    };
    element(0x30, signature.chunks(32).flat_map(integer).collect())
}
