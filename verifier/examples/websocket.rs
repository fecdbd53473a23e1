//! A WebSocket that closes within milliseconds when its session is revoked. If no node is
//! reachable, it closes when the verifier's lease ends.
//!
//! A connection can outlive the JWT that opened it. The revocation feed reports when a session is
//! revoked, but not when it expires. Because an expired session gets no new JWTs, the service
//! requires the client to send a new JWT for the same session, as a text message, before the
//! current one expires. The service echoes every binary message.
//!
//! Close codes:
//! - 4401: the session was revoked, or no new JWT arrived in time;
//! - 4400: the text message was not a valid JWT for this session;
//! - 1013: try again later.
//!
//! ```sh
//! export CURFEW_KEY_FILE=curfew-data/root.key
//! cargo run -p curfew-verifier --features tower --example websocket -- 127.0.0.1:8080 http://127.0.0.1:7400
//! websocat -H "Authorization: Bearer $JWT" ws://127.0.0.1:8080/ws
//! ```

mod common;

use axum::extract::ws::{CloseFrame, Message, WebSocket, WebSocketUpgrade};
use axum::response::Response;
use axum::routing::get;
use axum::{Extension, Router};
use curfew_verifier::middleware::tower::VerifyLayer;
use curfew_verifier::{Reason, Refused, Verified, Verifier};
use std::time::{Duration, SystemTime};

/// The close code that corresponds to HTTP 401.
const SESSION_ENDED: u16 = 4401;
/// The close code that corresponds to HTTP 400.
const INVALID_JWT: u16 = 4400;
/// The standard close code, sent when the service cannot watch for revocations.
const TRY_AGAIN_LATER: u16 = 1013;

async fn handle_upgrade(
    Extension(verifier): Extension<Verifier>,
    Extension(verified): Extension<Verified>,
    upgrade: WebSocketUpgrade,
) -> Response {
    upgrade.on_upgrade(|socket| handle_socket(socket, verifier, verified))
}

async fn handle_socket(mut socket: WebSocket, verifier: Verifier, mut verified: Verified) {
    let mut watch = verifier.watch(&verified);
    let (code, reason) = loop {
        // The echo is also sent inside `select!`, so a client cannot keep its connection open by
        // not reading.
        let outcome = tokio::select! {
            ended = watch.ended() => break close_code_and_reason(ended.reason),
            () = sleep_until_expiry(&verified) => break (SESSION_ENDED, "token_expired".to_owned()),
            outcome = handle_message(&mut socket, &verifier, &verified) => outcome,
        };
        match outcome {
            MessageOutcome::Continue => {}
            MessageOutcome::Renewed(renewed) => {
                // Watch the new JWT, because another key may have signed it.
                watch = verifier.watch(&renewed);
                verified = renewed;
            }
            MessageOutcome::InvalidJwt(code) => break (INVALID_JWT, code),
            MessageOutcome::Disconnected => return,
        }
    };
    // The close frame is best effort, because the client may have stopped reading.
    close(
        socket,
        CloseFrame {
            code,
            reason: reason.into(),
        },
    )
    .await;
}

enum MessageOutcome {
    Continue,
    Renewed(Verified),
    InvalidJwt(String),
    Disconnected,
}

async fn handle_message(
    socket: &mut WebSocket,
    verifier: &Verifier,
    verified: &Verified,
) -> MessageOutcome {
    match socket.recv().await {
        Some(Ok(Message::Text(jwt))) => match verify_renewal(verifier, verified, &jwt).await {
            Ok(renewed) => renewed.map_or(MessageOutcome::Continue, MessageOutcome::Renewed),
            Err(code) => MessageOutcome::InvalidJwt(code),
        },
        Some(Ok(message @ Message::Binary(_))) => socket
            .send(message)
            .await
            .map_or(MessageOutcome::Disconnected, |()| MessageOutcome::Continue),
        Some(Ok(_)) => MessageOutcome::Continue,
        None | Some(Err(_)) => MessageOutcome::Disconnected,
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "a standalone example does not use Curfew's clock module"
)]
async fn close(mut socket: WebSocket, frame: CloseFrame) {
    let _ = tokio::time::timeout(
        Duration::from_secs(1),
        socket.send(Message::Close(Some(frame))),
    )
    .await;
}

fn close_code_and_reason(reason: Reason) -> (u16, String) {
    let (code, reason) = match reason {
        Reason::Session | Reason::User | Reason::All | Reason::AnotherCluster => {
            (SESSION_ENDED, "session_revoked")
        }
        // The session is still active, so the client can reconnect with a new JWT.
        Reason::Key => (SESSION_ENDED, "key_withdrawn"),
        Reason::Gap => (SESSION_ENDED, "token_expired"),
        _ => (TRY_AGAIN_LATER, "verifier_stale"),
    };
    (code, reason.to_owned())
}

/// Verifies a new JWT for the same session. Returns `None` if the verifier is stale, in which case
/// the client may resend the JWT.
async fn verify_renewal(
    verifier: &Verifier,
    current: &Verified,
    jwt: &str,
) -> Result<Option<Verified>, String> {
    match verifier.verify_async(jwt).await {
        Ok(renewed) if renewed.claims().session_id == current.claims().session_id => {
            Ok(Some(renewed))
        }
        Ok(_) => Err("another_session".to_owned()),
        Err(Refused::Stale { .. }) => Ok(None),
        Err(rejection) => Err(rejection.code().to_owned()),
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "a standalone example does not use Curfew's clock module"
)]
async fn sleep_until_expiry(verified: &Verified) {
    let now = SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default();
    tokio::time::sleep(Duration::from_secs(verified.claims().expires_at).saturating_sub(now)).await;
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let (listener, verifier) = common::from_arguments()?;
    let app = Router::new()
        .route("/ws", get(handle_upgrade))
        .layer(Extension(verifier.clone()))
        .layer(VerifyLayer::new(verifier));
    listener.set_nonblocking(true)?;
    axum::serve(tokio::net::TcpListener::from_std(listener)?, app).await?;
    Ok(())
}
