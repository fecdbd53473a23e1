//! Settings shared by the examples, which are run as `EXAMPLE LISTEN NODE..`. The API key is read
//! from `CURFEW_API_KEY` or the file in `CURFEW_KEY_FILE`, and the issuer from `CURFEW_ISSUER`.

use curfew_verifier::{Fact, Verifier};
use std::env;
use std::error::Error;
use std::fs::read_to_string;
use std::net::TcpListener;

/// Binds the address in the first argument and starts a verifier for the nodes in the rest.
pub(crate) fn from_arguments() -> Result<(TcpListener, Verifier), Box<dyn Error>> {
    let mut arguments = env::args().skip(1);
    let listener = TcpListener::bind(
        arguments
            .next()
            .unwrap_or_else(|| "127.0.0.1:8080".to_owned()),
    )?;
    let mut nodes: Vec<String> = arguments.collect();
    if nodes.is_empty() {
        nodes.push("http://127.0.0.1:7400".to_owned());
    }
    let key = match env::var("CURFEW_KEY_FILE") {
        Ok(file) => read_to_string(file)?,
        Err(_) => env::var("CURFEW_API_KEY")?,
    };
    let issuer = env::var("CURFEW_ISSUER").unwrap_or_else(|_| "http://127.0.0.1:7400".to_owned());
    // Print the verifier's events, which explain a rejected API key or a wrong issuer.
    let print_event = |event: &Fact| eprintln!("{event:?}");
    let verifier = Verifier::builder()
        .nodes(nodes)
        .api_key(key.trim())
        .issuer(issuer)
        .observer(print_event)
        .start()?;
    // Print the real address, because the port may have been 0.
    println!("listening on http://{}", listener.local_addr()?);
    Ok((listener, verifier))
}
