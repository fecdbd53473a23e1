//! Streams an object, and resumes the download if it is interrupted.

use super::progress::ProgressReporter;
use super::requests::RETRY_TIMEOUT;
use super::runtime::BucketRuntime;
use bytes::{Buf as _, Bytes};
use curfew_platform::clock::wait::{self, Deadline};
use futures::StreamExt as _;
use futures::stream::BoxStream;
use object_store::aws::AmazonS3;
use object_store::{GetOptions, GetRange, GetResult, ObjectMeta, ObjectStore as _};
use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

/// How long a connection may go without delivering data.
const STALL_TIMEOUT: Duration = Duration::from_secs(15);
const RESUME_DELAY: Duration = Duration::from_millis(200);

pub(super) struct Download {
    store: Arc<AmazonS3>,
    runtime: Arc<BucketRuntime>,
    reporter: Option<Arc<ProgressReporter>>,
    object: ObjectMeta,
    chunks: BoxStream<'static, object_store::Result<Bytes>>,
    /// The offset of the next chunk, which is below `received_bytes` if the server started over.
    offset: u64,
    received_bytes: u64,
    chunk: Bytes,
}

impl Download {
    pub(super) fn new(
        store: Arc<AmazonS3>,
        runtime: Arc<BucketRuntime>,
        reporter: Option<Arc<ProgressReporter>>,
        response: GetResult,
    ) -> Self {
        Self {
            store,
            runtime,
            reporter,
            object: response.meta.clone(),
            chunks: response.into_stream(),
            offset: 0,
            received_bytes: 0,
            chunk: Bytes::new(),
        }
    }

    /// Receives the next bytes into `chunk`, which stays empty at the end of the object.
    async fn fill(&mut self) -> io::Result<()> {
        let deadline = Deadline::after(RETRY_TIMEOUT);
        while self.chunk.is_empty() && self.received_bytes < self.object.size {
            match wait::timeout(STALL_TIMEOUT, self.chunks.next()).await {
                Ok(Some(Ok(chunk))) => {
                    let repeated = (self.received_bytes - self.offset).min(chunk.len() as u64);
                    self.offset += chunk.len() as u64;
                    self.chunk = chunk.slice(repeated as usize..);
                    self.received_bytes += self.chunk.len() as u64;
                }
                _ if deadline.has_passed() => {
                    return Err(io::Error::other("the download makes no progress"));
                }
                _ => self.resume().await?,
            }
        }
        if let Some(reporter) = &self.reporter {
            reporter.record_download(self.chunk.len() as u64);
        }
        Ok(())
    }

    async fn resume(&mut self) -> io::Result<()> {
        if let Some(reporter) = &self.reporter {
            reporter.report(format_args!(
                "resuming an interrupted download at byte {} of {}",
                self.received_bytes, self.object.size
            ));
        }
        wait::sleep(RESUME_DELAY).await;
        // A proxy may not support ranges.
        for range in [Some(GetRange::Offset(self.received_bytes)), None] {
            let options = GetOptions {
                range,
                ..GetOptions::default()
            };
            if let Ok(response) = self.store.get_opts(&self.object.location, options).await
                && response.meta.e_tag == self.object.e_tag
            {
                self.offset = response.range.start;
                self.chunks = response.into_stream();
                return Ok(());
            }
        }
        Err(io::Error::other(
            "the download was interrupted and cannot be resumed",
        ))
    }
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.chunk.is_empty() {
            self.runtime.clone().block_on(self.fill())?;
        }
        let length = buffer.len().min(self.chunk.len());
        self.chunk.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}
