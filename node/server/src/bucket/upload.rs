//! Writes an object in parts. It becomes visible only when it is complete.

use super::failure::failed;
use super::runtime::BucketRuntime;
use super::{BucketError, S3Address};
use object_store::{MultipartUpload, WriteMultipart};
use std::io::{self, Write};
use std::sync::Arc;

/// The length of a part, bytes. An object can have 10,000 parts.
const PART_BYTES: usize = 8 << 20;
/// How many parts are sent at the same time. One more is being filled.
const PARTS_AT_ONCE: usize = 2;

/// An object that is being written. If this value is dropped before [`Upload::finish`], the
/// provider deletes the parts.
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

    /// Sends the last part, and makes the object visible. An existing object is replaced.
    ///
    /// # Errors
    /// The provider refuses a part or does not answer. Then there is no new object.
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
        // Wait for at most one part, so that only a bounded number of parts are in memory.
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
            // If this fails too, the provider keeps the parts, but shows no object. A lifecycle
            // rule of the bucket can delete them.
            let _ = self.runtime.block_on(parts.abort());
        }
    }
}
