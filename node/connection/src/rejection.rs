//! Sends a final response to a client that uses the wrong protocol for the port.

use curfew_platform::clock::wait;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, copy, sink};

/// How long to wait for the client to read the rejection.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);

/// Sends any pending output followed by `message`, and closes the connection.
pub async fn reject_connection(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    pending_output: &[u8],
    message: &str,
) -> io::Result<()> {
    stream.write_all(pending_output).await?;
    stream.write_all(message.as_bytes()).await?;
    stream.shutdown().await?;
    // Closing with unread data resets the connection, so the client could lose the response.
    let _ = wait::timeout(LINGER_TIMEOUT, copy(&mut stream, &mut sink())).await;
    Ok(())
}
