//! The runtime that drives a bucket's connections.

use super::BucketError;
use tokio::runtime::{Builder, Runtime};

/// A runtime that is safe to drop from an async context.
pub(super) struct BucketRuntime(Option<Runtime>);

impl BucketRuntime {
    pub(super) fn start() -> Result<Self, BucketError> {
        let mut builder = Builder::new_multi_thread();
        let runtime = builder
            .worker_threads(1)
            .thread_name("bucket")
            .enable_all()
            .build();
        runtime
            .map(|runtime| Self(Some(runtime)))
            .map_err(|error| BucketError::new(error.to_string()))
    }

    pub(super) fn block_on<F: Future>(&self, future: F) -> F::Output {
        let runtime = self.0.as_ref();
        runtime
            .expect("the runtime is only taken on drop")
            .block_on(future)
    }
}

impl Drop for BucketRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
