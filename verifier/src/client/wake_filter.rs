//! Lets a rarely woken future share a task with a frequently woken one.

use parking_lot::Mutex;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

/// Polls `future` only after its own waker has fired. A plain `select!` would poll every branch for
/// each stream message, and each poll touches a lock or a timer.
pub(super) async fn poll_only_when_woken<T>(future: impl Future<Output = T>) -> T {
    let flag = Arc::new(FlagWaker {
        is_woken: AtomicBool::new(true),
        task: Mutex::new(Waker::noop().clone()),
    });
    let waker = Waker::from(flag.clone());
    let mut task_waker = Waker::noop().clone();
    let mut future = pin!(future);
    poll_fn(|context| {
        if !task_waker.will_wake(context.waker()) {
            task_waker.clone_from(context.waker());
            *flag.task.lock() = task_waker.clone();
        }
        if flag.is_woken.swap(false, Ordering::SeqCst) {
            future.as_mut().poll(&mut Context::from_waker(&waker))
        } else {
            Poll::Pending
        }
    })
    .await
}

struct FlagWaker {
    is_woken: AtomicBool,
    task: Mutex<Waker>,
}

impl Wake for FlagWaker {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::SeqCst);
        let task = self.task.lock().clone();
        task.wake();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;

    #[test]
    fn future_is_polled_only_when_woken() {
        let wakers = RefCell::new(Vec::new());
        let mut future = pin!(poll_only_when_woken(poll_fn(|context| {
            wakers.borrow_mut().push(context.waker().clone());
            Poll::<()>::Pending
        })));
        let task = Arc::new(FlagWaker {
            is_woken: AtomicBool::new(false),
            task: Mutex::new(Waker::noop().clone()),
        });
        let waker = Waker::from(task.clone());
        let mut poll = || {
            let _ = future.as_mut().poll(&mut Context::from_waker(&waker));
            wakers.borrow().len()
        };
        assert_eq!([poll(), poll()], [1, 1]);
        wakers.borrow()[0].wake_by_ref();
        assert!(task.is_woken.load(Ordering::SeqCst));
        assert_eq!([poll(), poll()], [2, 2]);
    }
}
