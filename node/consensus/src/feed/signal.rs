//! Notifies the ring's readers of new frames and of how urgent they are.

use tokio::sync::watch;

/// How soon the streams must send what is new.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Urgency {
    /// There are only heartbeats. A late heartbeat shortens a lease by its delay, and does no other
    /// harm.
    Heartbeat,
    /// There is a revocation or another event, or streams must end.
    AtOnce,
}

/// The sending side. The value counts the signals with [`Urgency::AtOnce`].
#[derive(Default)]
pub(super) struct Signal(watch::Sender<u64>);

impl Signal {
    pub(super) fn send(&self, urgency: Urgency) {
        self.0
            .send_modify(|urgent| *urgent += u64::from(urgency == Urgency::AtOnce));
    }

    /// Returns a receiver of all later signals.
    pub(super) fn subscribe(&self) -> Signals {
        let mut receiver = self.0.subscribe();
        let urgent_seen = *receiver.borrow_and_update();
        Signals {
            receiver,
            urgent_seen,
        }
    }
}

/// The receiving side.
pub struct Signals {
    receiver: watch::Receiver<u64>,
    urgent_seen: u64,
}

impl Signals {
    /// Waits for a signal, and returns the highest urgency since the last call. `None` if the hub
    /// was dropped. Cancel-safe.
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
