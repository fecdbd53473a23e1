//! Dedicated threads and runtimes that run alongside actix.

use super::BootError;
use tokio::runtime::Runtime;
use tokio::sync::oneshot;

/// A single-threaded runtime for latency-sensitive work. Dropping it doesn't wait for running
/// tasks.
pub(crate) struct DedicatedRuntime(Option<Runtime>);

impl DedicatedRuntime {
    pub(super) fn new(name: &str) -> Result<Self, BootError> {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let result = builder
            .worker_threads(1)
            .thread_name(name)
            .enable_all()
            .build();
        result
            .map(|runtime| Self(Some(runtime)))
            .map_err(|error| BootError::Runtime(error.to_string()))
    }

    pub(super) fn spawn<F>(&self, future: F) -> tokio::task::JoinHandle<F::Output>
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        self.runtime().spawn(future)
    }

    pub(super) fn runtime(&self) -> &Runtime {
        self.0
            .as_ref()
            .expect("the runtime is taken only when it is dropped")
    }
}

impl Drop for DedicatedRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Runs blocking work on a dedicated thread, so that the node keeps responding to signals and
/// requests. The process can exit before the work finishes, whereas a runtime's blocking task would
/// delay the exit.
pub(super) async fn run_on_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, BootError> + Send + 'static,
) -> Result<T, BootError> {
    let (sender, receiver) = oneshot::channel();
    let spawn_result = std::thread::Builder::new()
        .name("start".to_owned())
        .spawn(move || {
            let _ = sender.send(work());
        });
    spawn_result.map_err(|error| BootError::Runtime(error.to_string()))?;
    receiver.await.unwrap_or_else(|_| {
        Err(BootError::Runtime(
            "a thread panicked during the start".to_owned(),
        ))
    })
}
