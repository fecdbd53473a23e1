//! Multipart uploads. An object becomes visible only when its upload completes.

use super::request_error::to_bucket_error;
use super::runtime::BucketRuntime;
use super::{BucketError, S3Address};
use object_store::{MultipartUpload, WriteMultipart};
use std::io::{self, Write};
use std::sync::Arc;

/// S3 allows up to 10,000 parts per object.
const PART_BYTES: usize = 8 << 20;
/// Excludes the part that is still being buffered.
const PARTS_IN_FLIGHT_MAX: usize = 2;

/// An upload in progress. Dropping it before [`Upload::finish`] aborts it.
pub struct Upload {
    runtime: Arc<BucketRuntime>,
    address: S3Address,
    writer: Option<WriteMultipart>,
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
            writer: Some(WriteMultipart::new_with_chunk_size(upload, PART_BYTES)),
        }
    }

    /// Completes the upload, replacing any existing object.
    ///
    /// # Errors
    /// Fails if the provider rejects a part or doesn't respond, in which case no object is created.
    pub fn finish(mut self) -> Result<(), BucketError> {
        let Some(writer) = self.writer.take() else {
            return Ok(());
        };
        self.runtime
            .block_on(writer.finish())
            .map(|_| ())
            .map_err(|error| to_bucket_error(&self.address, &error))
    }
}

impl Write for Upload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let writer = self.writer.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        // Accept at most one part per call to bound memory use.
        let bytes = &bytes[..bytes.len().min(PART_BYTES)];
        let result = self.runtime.block_on(async {
            writer.wait_for_capacity(PARTS_IN_FLIGHT_MAX).await?;
            writer.write(bytes);
            Ok(bytes.len())
        });
        result.map_err(|error| to_bucket_error(&self.address, &error).into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        if let Some(writer) = self.writer.take() {
            // If the abort fails, the parts remain until a bucket lifecycle rule deletes them.
            let _ = self.runtime.block_on(writer.abort());
        }
    }
}
