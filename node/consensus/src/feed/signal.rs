//! Notifies the ring's readers of new frames and of how urgent they are.

use tokio::sync::watch;

/// How soon streams must send the new frames.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Urgency {
    /// Only heartbeats are pending. Delaying them is safe, because it only shortens leases.
    Heartbeat,
    /// A revocation or other event is pending, or streams must close.
    AtOnce,
}

/// Wakes the ring's readers. The channel's value counts [`Urgency::Immediate`] signals.
#[derive(Default)]
pub(super) struct Signal(watch::Sender<u64>);

impl Signal {
    pub(super) fn send(&self, urgency: Urgency) {
        self.0
            .send_modify(|urgent| *urgent += u64::from(urgency == Urgency::AtOnce));
    }

    pub(super) fn subscribe(&self) -> Signals {
        let mut receiver = self.0.subscribe();
        let urgent_seen = *receiver.borrow_and_update();
        Signals {
            receiver,
            urgent_seen,
        }
    }
}

pub struct Signals {
    receiver: watch::Receiver<u64>,
    urgent_seen: u64,
}

impl Signals {
    /// Waits for a signal and returns the highest urgency since the last call, or `None` if the hub
    /// was dropped. This method is cancel safe.
    pub async fn next(&mut self) -> Option<Urgency> {
        self.receiver.changed().await.ok()?;
        let urgent = *self.receiver.borrow_and_update();
        let is_urgent = std::mem::replace(&mut self.urgent_seen, urgent) != urgent;
        Some(if is_urgent {
            Urgency::AtOnce
        } else {
            Urgency::Heartbeat
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn later_heartbeat_hides_no_urgent_signal() {
        let signal = Signal::default();
        signal.send(Urgency::AtOnce);
        let mut signals = signal.subscribe();
        signal.send(Urgency::Heartbeat);
        assert_eq!(signals.next().await, Some(Urgency::Heartbeat));
        signal.send(Urgency::AtOnce);
        signal.send(Urgency::Heartbeat);
        assert_eq!(signals.next().await, Some(Urgency::AtOnce));
        drop(signal);
        assert_eq!(signals.next().await, None);
    }
}
