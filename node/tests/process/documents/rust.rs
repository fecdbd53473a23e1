//! Copies of the Rust snippets in the docs, so that they get compiled.

use curfew_verifier::{BuildError, Refused, Verifier};

/// Checks that a snippet appears in this file, ignoring whitespace and trailing commas.
pub(super) fn check(code: &str) -> Result<(), String> {
    let normalize = |text: &str| {
        let text: String = text.split_whitespace().collect();
        text.replace(",]", "]").replace(",)", ")")
    };
    // Skip imports, which are merged at the top of this file.
    let code: String = code
        .lines()
        .filter(|line| !line.starts_with("use "))
        .collect();
    let is_present = normalize(include_str!("rust.rs")).contains(&normalize(&code));
    if is_present {
        Ok(())
    } else {
        Err(
            "Copy the code into node/tests/process/documents/rust.rs, which compiles it."
                .to_owned(),
        )
    }
}

#[expect(dead_code, reason = "it only has to compile")]
async fn verifier_example(key: String, jwt: String) -> Result<(), BuildError> {
    let verifier = Verifier::builder()
        .nodes([
            "http://127.0.0.1:7410",
            "http://127.0.0.1:7420",
            "http://127.0.0.1:7430",
        ])
        .api_key(key)
        .issuer("http://127.0.0.1:7410")
        .audience("shop")
        .start()?;
    verifier.ready().await; // until then every JWT is refused as stale
    match verifier.verify(&jwt) {
        Ok(verified) => println!("hello {}", verified.claims().user_id),
        Err(Refused::Stale { .. }) => println!("503"), // a 401 would log out the user
        Err(refused) => println!("401 {}", refused.code()),
    }
    Ok(())
}
