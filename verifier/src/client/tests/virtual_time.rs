//! Replaces `tokio::time` for the client in unit tests. Each thread has its own time, which passes
//! only when a test calls [`advance`].
//!
//! Tokio's paused clock is unsuitable because it skips to the next timeout while a request waits on
//! a real socket, and its `test-util` feature would also be enabled in the product.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::ops::Add;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::sync::watch;

thread_local! {
    static NOW: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    static SLEEPERS: RefCell<Vec<Waker>> = const { RefCell::new(Vec::new()) };
    /// Each request in flight holds a receiver of this channel.
    static REQUESTS: watch::Sender<()> = watch::Sender::new(());
}

/// Advances this thread's virtual time.
pub(super) fn advance(duration: Duration) {
    NOW.set(NOW.get() + duration);
    SLEEPERS.take().into_iter().for_each(Waker::wake);
}

/// Runs the other tasks of this thread until none of them has a request in flight.
pub(super) async fn run_until_idle() {
    let requests = REQUESTS.with(Clone::clone);
    loop {
        // Each yield polls the sockets and moves their data to the next task.
        for _ in 0..4 {
            tokio::task::yield_now().await;
        }
        if requests.is_closed() {
            return;
        }
        requests.closed().await;
    }
}

/// Never times out. The client puts timeouts only on requests, and fake nodes always respond.
pub(crate) async fn timeout<T>(
    _: Duration,
    request: impl Future<Output = T>,
) -> Result<T, Infallible> {
    let _in_flight = REQUESTS.with(watch::Sender::subscribe);
    Ok(request.await)
}

pub(crate) fn sleep(duration: Duration) -> Sleep {
    Sleep(Instant::now() + duration)
}

pub(crate) fn sleep_until(deadline: Instant) -> Sleep {
    Sleep(deadline)
}

#[derive(PartialEq, PartialOrd)]
pub(crate) struct Instant(Duration);

impl Instant {
    pub(crate) fn now() -> Self {
        Self(NOW.get())
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0 + duration)
    }
}

pub(crate) struct Sleep(Instant);

impl Sleep {
    pub(crate) fn reset(mut self: Pin<&mut Self>, deadline: Instant) {
        self.0 = deadline;
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if Instant::now() >= self.0 {
            return Poll::Ready(());
        }
        SLEEPERS.with_borrow_mut(|sleepers| sleepers.push(context.waker().clone()));
        Poll::Pending
    }
}
