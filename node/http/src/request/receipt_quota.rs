//! Rate-limits receipts, because each receipt is an additional log entry and an application may
//! confirm every logout.

use curfew_platform::clock::BootTime;
use std::sync::{Mutex, PoisonError};

const API_PER_SECOND_MAX: u32 = 10;
const ADMIN_PER_SECOND_MAX: u32 = 200;

/// The start time and receipt count of each listener's current one-second window.
#[derive(Default)]
pub(crate) struct ReceiptQuota(Mutex<[(BootTime, u32); 2]>);

impl ReceiptQuota {
    /// Counts a receipt. Returns whether the node may write it.
    pub(crate) fn take(&self, is_on_admin: bool, now: BootTime) -> bool {
        let mut seconds = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (began, taken) = &mut seconds[usize::from(is_on_admin)];
        if now.ms_since(*began) >= 1_000 {
            (*began, *taken) = (now, 0);
        }
        *taken = taken.saturating_add(1);
        *taken
            <= if is_on_admin {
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
    fn flood_on_api_leaves_room_for_admin() {
        let (quota, now) = (ReceiptQuota::default(), BootTime(5_000_000));
        assert_eq!((0..1_000).filter(|_| quota.take(false, now)).count(), 10);
        assert!(quota.take(true, now));
        assert!(!quota.take(false, now.plus_ms(999)));
        assert!(quota.take(false, now.plus_ms(1_000)));
    }
}
