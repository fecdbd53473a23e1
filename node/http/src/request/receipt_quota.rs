//! Rate-limits receipts, because each receipt is an additional log entry and an application may
//! confirm every logout.

use curfew_platform::clock::BootTime;
use parking_lot::Mutex;

const API_PER_SECOND_MAX: u32 = 10;
const ADMIN_PER_SECOND_MAX: u32 = 200;

/// The start time and receipt count of each listener's current one-second window.
#[derive(Default)]
pub(crate) struct ReceiptQuota(Mutex<[(BootTime, u32); 2]>);

impl ReceiptQuota {
    /// Counts a receipt. Returns whether the node may write it.
    pub(crate) fn try_acquire(&self, is_admin_listener: bool, now: BootTime) -> bool {
        let mut windows = self.0.lock();
        let (window_start, count) = &mut windows[usize::from(is_admin_listener)];
        if now.ms_since(*window_start) >= 1_000 {
            *window_start = now;
            *count = 0;
        }
        *count = count.saturating_add(1);
        *count
            <= if is_admin_listener {
                ADMIN_PER_SECOND_MAX
            } else {
                API_PER_SECOND_MAX
            }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn api_and_admin_quotas_are_independent() {
        let quota = ReceiptQuota::default();
        let now = BootTime(5_000_000);
        assert_eq!(
            (0..1_000).filter(|_| quota.try_acquire(false, now)).count(),
            10
        );
        assert!(quota.try_acquire(true, now));
        assert!(!quota.try_acquire(false, now.plus_ms(999)));
        assert!(quota.try_acquire(false, now.plus_ms(1_000)));
    }
}
