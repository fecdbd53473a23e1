//! The last answer to a client that speaks another protocol than the port.

use curfew_platform::clock::wait;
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
