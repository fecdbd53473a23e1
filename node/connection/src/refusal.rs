//! The last answer to a client that speaks another protocol than the port.

use curfew_base::clock::wait;
use curfew_base::dice;
use curfew_service::error::{Kind, Problem};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, copy, sink};

/// How long the client may take to read why it is refused.
const REFUSAL_WAIT_MAX: Duration = Duration::from_secs(1);

/// Sends the answers that are due and the refusal, and closes the connection.
pub async fn refuse(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    due: &[u8],
    refusal: &str,
) -> io::Result<()> {
    stream.write_all(due).await?;
    stream.write_all(refusal.as_bytes()).await?;
    stream.shutdown().await?;
    // Closing with unread bytes resets the connection, and the client may lose the answer.
    let _ = wait::timeout(REFUSAL_WAIT_MAX, copy(&mut stream, &mut sink())).await;
    Ok(())
}

/// The refusal for a client that speaks HTTP.
pub fn http_refusal(detail: &str) -> String {
    let problem = Problem::new(Kind::InvalidRequest, detail);
    let body = problem_document(&problem, problem.kind().status(), &dice::request_id());
    let head = "HTTP/1.1 400 Bad Request\r\nContent-Type: application/problem+json\r\nConnection: close\r\nContent-Length: ";
    format!("{head}{}\r\n\r\n{body}", body.len())
}

/// An error (RFC 9457). Branch on `code`. `docs/reference/http-api.md` says what to do for each
/// code.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "Problem", !default)]
pub struct ProblemDocument {
    pub r#type: String,
    pub title: String,
    pub status: u16,
    pub detail: String,
    pub code: String,
    pub request_id: String,
}

/// The JSON of a [`ProblemDocument`].
pub fn problem_document(problem: &Problem, status: u16, request_id: &str) -> String {
    let code = problem.kind().code();
    let document = ProblemDocument {
        r#type: format!("urn:curfew:problem:{code}"),
        title: problem.kind().title().to_owned(),
        status,
        detail: problem.detail().to_owned(),
        code: code.to_owned(),
        request_id: request_id.to_owned(),
    };
    serde_json::to_string(&document).expect("texts and numbers always serialise")
}
