//! Notifies the ring's readers of new frames and of how urgent they are.

use tokio::sync::watch;

/// How soon streams must send the new frames.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Urgency {
    /// Only heartbeats are pending. Delaying them is safe, because it only shortens leases.
    Heartbeat,
    /// A revocation or other event is pending, or streams must close.
    Immediate,
}

/// Wakes the ring's readers. The channel's value counts [`Urgency::Immediate`] signals.
#[derive(Default)]
pub(crate) struct SignalSender(watch::Sender<u64>);

impl SignalSender {
    pub(crate) fn send(&self, urgency: Urgency) {
        self.0
            .send_modify(|urgent_count| *urgent_count += u64::from(urgency == Urgency::Immediate));
    }

    pub(crate) fn subscribe(&self) -> SignalReceiver {
        let mut receiver = self.0.subscribe();
        let last_urgent_count = *receiver.borrow_and_update();
        SignalReceiver {
            receiver,
            last_urgent_count,
        }
    }
}

pub struct SignalReceiver {
    receiver: watch::Receiver<u64>,
    last_urgent_count: u64,
}

impl SignalReceiver {
    /// Waits for a signal and returns the highest urgency since the last call, or `None` if the hub
    /// was dropped. This method is cancel safe.
    pub async fn next(&mut self) -> Option<Urgency> {
        self.receiver.changed().await.ok()?;
        let urgent_count = *self.receiver.borrow_and_update();
        let is_urgent =
            std::mem::replace(&mut self.last_urgent_count, urgent_count) != urgent_count;
        Some(if is_urgent {
            Urgency::Immediate
        } else {
            Urgency::Heartbeat
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn heartbeat_does_not_mask_urgent_signal() {
        let signal = SignalSender::default();
        signal.send(Urgency::Immediate);
        let mut signals = signal.subscribe();
        signal.send(Urgency::Heartbeat);
        assert_eq!(signals.next().await, Some(Urgency::Heartbeat));
        signal.send(Urgency::Immediate);
        signal.send(Urgency::Heartbeat);
        assert_eq!(signals.next().await, Some(Urgency::Immediate));
        drop(signal);
        assert_eq!(signals.next().await, None);
    }
}
