//! Settings shared by the examples, which are run as `EXAMPLE LISTEN NODE..`. The other settings
//! come from the environment; see `Builder::from_env`.

use curfew_verifier::{Builder, Fact, Verifier};
use std::env;
use std::error::Error;
use std::net::TcpListener;

/// Binds the address in the first argument and starts a verifier for the nodes in the rest.
pub(crate) fn from_arguments() -> Result<(TcpListener, Verifier), Box<dyn Error>> {
    let mut arguments = env::args().skip(1);
    let listener = TcpListener::bind(
        arguments
            .next()
            .unwrap_or_else(|| "127.0.0.1:8080".to_owned()),
    )?;
    let mut builder = Builder::from_env()?;
    if arguments.len() > 0 {
        builder = builder.nodes(arguments);
    }
    // Print the verifier's events, which explain a rejected API key or a wrong issuer.
    let print_event = |event: &Fact| eprintln!("{event:?}");
    let verifier = builder.observer(print_event).start()?;
    // Print the real address, because the port may have been 0.
    println!("listening on http://{}", listener.local_addr()?);
    Ok((listener, verifier))
}
