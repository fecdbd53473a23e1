//! Multipart uploads. An object becomes visible only when its upload completes.

use super::failure::failed;
use super::runtime::BucketRuntime;
use super::{BucketError, S3Address};
use object_store::{MultipartUpload, WriteMultipart};
use std::io::{self, Write};
use std::sync::Arc;

/// S3 allows up to 10,000 parts per object.
const PART_BYTES: usize = 8 << 20;
/// Excludes the part that is still being buffered.
const PARTS_AT_ONCE: usize = 2;

/// An upload in progress. Dropping it before [`Upload::finish`] aborts it.
pub struct Upload {
    runtime: Arc<BucketRuntime>,
    address: S3Address,
    parts: Option<WriteMultipart>,
}

impl Upload {
    pub(super) fn new(
        runtime: Arc<BucketRuntime>,
        address: S3Address,
        upload: Box<dyn MultipartUpload>,
    ) -> Self {
        Self {
            runtime,
            address,
            parts: Some(WriteMultipart::new_with_chunk_size(upload, PART_BYTES)),
        }
    }

    /// Completes the upload, replacing any existing object.
    ///
    /// # Errors
    /// Fails if the provider rejects a part or doesn't respond, in which case no object is created.
    pub fn finish(mut self) -> Result<(), BucketError> {
        let Some(parts) = self.parts.take() else {
            return Ok(());
        };
        self.runtime
            .block_on(parts.finish())
            .map(|_| ())
            .map_err(|error| failed(&self.address, &error))
    }
}

impl Write for Upload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let parts = self.parts.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        // Accept at most one part per call to bound memory use.
        let bytes = &bytes[..bytes.len().min(PART_BYTES)];
        let sent = self.runtime.block_on(async {
            parts.wait_for_capacity(PARTS_AT_ONCE).await?;
            parts.write(bytes);
            Ok(bytes.len())
        });
        sent.map_err(|error| failed(&self.address, &error).into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        if let Some(parts) = self.parts.take() {
            // If the abort fails, the orphaned parts remain until a bucket lifecycle rule deletes
            // them.
            let _ = self.runtime.block_on(parts.abort());
        }
    }
}
