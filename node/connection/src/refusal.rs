//! Sends a final response to a client that uses the wrong protocol for the port.

use curfew_platform::clock::wait;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, copy, sink};

/// How long to wait for the client to read the rejection.
const REFUSAL_WAIT_MAX: Duration = Duration::from_secs(1);

/// Sends any pending output followed by `message`, and closes the connection.
pub async fn refuse(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    due: &[u8],
    refusal: &str,
) -> io::Result<()> {
    stream.write_all(due).await?;
    stream.write_all(refusal.as_bytes()).await?;
    stream.shutdown().await?;
    // Closing with unread data resets the connection, so the client could lose the response.
    let _ = wait::timeout(REFUSAL_WAIT_MAX, copy(&mut stream, &mut sink())).await;
    Ok(())
}
