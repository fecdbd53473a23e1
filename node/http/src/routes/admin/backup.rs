//! `POST /admin/v1/backup` streams a backup of this node's state while creating it.
//!
//! A caller can lose a backup after it has been sent, for example because of a full disk. A caller
//! can therefore opt in to having the node count the backup only once the caller has stored it.

use crate::format::header::single_header;
use crate::request::call::{Call, HandlerResult};
use actix_web::HttpResponse;
use actix_web::http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderName};
use bytes::Bytes;
use curfew_backup::format::{self as backup, BackupKey, BackupKeySource, PASSPHRASE_MIN_CHARS};
use curfew_backup::snapshot::{begin_backup, record_backup, record_success};
use curfew_model::domain::Position;
use curfew_service::error::{Problem, problems};
use futures::{Stream, stream};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::io::{self, Write};
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::task::{JoinHandle, spawn_blocking};

const PASSPHRASE_MAX_BYTES: usize = 1_024;
/// Maximum number of chunks, about 1 MiB each, buffered for a slow client.
const BUFFERED_CHUNKS_MAX: usize = 2;

/// The backup is encrypted with `passphrase` or, if that is omitted, with the node's first cluster
/// secret.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BackupRequest {
    /// At least 12 characters.
    #[schemars(length(min = PASSPHRASE_MIN_CHARS, max = PASSPHRASE_MAX_BYTES))]
    pub passphrase: Option<String>,
}

/// Asks the node to record the backup only after the caller reports storing it. The node echoes the
/// header if it agrees.
static BACKUP_COUNTS_HEADER: HeaderName = HeaderName::from_static("curfew-backup-counts");
const WHEN_STORED: &str = "when-stored";

/// Streams a backup that includes every write acknowledged before the request. Without a quorum, it
/// includes only the writes that this node has applied.
pub(crate) async fn create(mut call: Call) -> HandlerResult {
    let BackupRequest { passphrase } = call.optional_body().await?.deserialize()?;
    let will_confirm_storage = match single_header(call.headers(), &BACKUP_COUNTS_HEADER)? {
        Some(WHEN_STORED) => true,
        Some(_) => {
            return Err(Problem::invalid_field(format!(
                "Curfew-Backup-Counts must be {WHEN_STORED}, or absent"
            )));
        }
        None => false,
    };
    if passphrase.as_ref().is_some_and(|passphrase| {
        passphrase.chars().count() < PASSPHRASE_MIN_CHARS || passphrase.len() > PASSPHRASE_MAX_BYTES
    }) {
        return Err(Problem::invalid_field(format!(
            "passphrase must have at least {PASSPHRASE_MIN_CHARS} characters, and at most {PASSPHRASE_MAX_BYTES} bytes"
        )));
    }
    let cluster = call.shared.cluster.clone();
    let ring = call.shared.secrets.clone();
    if cluster.cluster_id().is_none() {
        return Err(problems::not_formed());
    }
    let key_source = if passphrase.is_some() {
        BackupKeySource::passphrase()
    } else {
        BackupKeySource::first_secret(&ring)
    };
    let (snapshot, header, is_current) = begin_backup(&cluster, key_source)
        .await
        .map_err(|reason| problems::snapshot_failed(&reason))?;
    call.service().revalidate_caller()?;
    let position = header.position();
    let requested_by = call.caller.name().to_owned();
    let (sender, receiver) = channel(BUFFERED_CHUNKS_MAX);
    let writer = spawn_blocking(move || {
        let key = BackupKey::derive(&header, Some(&ring), passphrase.as_deref())
            .map_err(io::Error::other)?;
        backup::write(snapshot, &header, &key, ChunkSender(sender))
    });
    // A backup that may be missing writes is never recorded as successful.
    let defer_recording = will_confirm_storage && is_current;
    let on_complete = move || {
        if defer_recording {
            tracing::info!(
                by = requested_by,
                %position,
                "a backup was sent; it counts when the caller has stored it"
            );
        } else {
            record_backup(&cluster, &requested_by, position, is_current);
        }
    };
    let mut response = HttpResponse::Ok();
    if defer_recording {
        response.insert_header((BACKUP_COUNTS_HEADER.clone(), WHEN_STORED));
    }
    let mut response = response
        .insert_header((CONTENT_TYPE, "application/octet-stream"))
        .insert_header((CACHE_CONTROL, "no-store"))
        .streaming(
            BackupBody {
                receiver,
                writer,
                on_complete,
            }
            .into_stream(),
        );
    call.adapt_stream_for_http10(&mut response);
    Ok(response)
}

/// The backup that the caller has stored.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StoredRequest {
    /// Its position, as `curfew backup check` shows it.
    pub position: String,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "BackupCounted")]
pub(crate) struct BackupStoredResponse {
    /// When this node last counted a backup.
    last_at: String,
}

/// `POST /admin/v1/backup/stored`
pub(crate) async fn confirm_stored(mut call: Call) -> HandlerResult {
    let StoredRequest { position } = call.json().await?;
    let position: Position = position
        .parse()
        .map_err(|error| Problem::invalid_field(format!("position: {error}")))?;
    let cluster = &call.shared.cluster;
    if cluster.cluster_id() != Some(position.cluster) {
        return Err(Problem::invalid_field(
            "position belongs to another cluster; send the position of a backup of this one",
        ));
    }
    let last_at = record_success(cluster, call.caller.name(), position).to_string();
    Ok(HttpResponse::Ok().json(BackupStoredResponse { last_at }))
}

/// Forwards writes to the response body. Blocks if the client is slow, and fails if it disconnects.
struct ChunkSender(Sender<Bytes>);

impl Write for ChunkSender {
    fn write(&mut self, chunk: &[u8]) -> io::Result<usize> {
        let result = self.0.blocking_send(Bytes::copy_from_slice(chunk));
        result
            .map(|()| chunk.len())
            .map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct BackupBody<F> {
    receiver: Receiver<Bytes>,
    writer: JoinHandle<io::Result<()>>,
    /// Called after the last chunk has been sent.
    on_complete: F,
}

impl<F: FnOnce()> BackupBody<F> {
    /// Yields the backup's chunks. On failure, the last item is an error, which closes the
    /// connection so that the client can tell that the backup is incomplete.
    fn into_stream(self) -> impl Stream<Item = io::Result<Bytes>> {
        stream::unfold(Some(self), |body| async {
            let mut body = body?;
            if let Some(chunk) = body.receiver.recv().await {
                return Some((Ok(chunk), Some(body)));
            }
            match body
                .writer
                .await
                .unwrap_or_else(|error| Err(io::Error::other(error)))
            {
                Ok(()) => {
                    (body.on_complete)();
                    None
                }
                Err(error) => {
                    tracing::warn!(%error, "a backup was not finished");
                    Some((Err(error), None))
                }
            }
        })
    }
}
