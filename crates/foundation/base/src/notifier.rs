//! Wakes tasks that wait for stored rows to change.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Notify;

/// Signals subscribers that something may have changed. Clones share the same state.
///
/// Subscribers are woken in the order in which they began to wait. `tokio::sync::watch` is not used because
/// it wakes them in random order, which a deterministic simulation cannot reproduce.
#[derive(Debug, Clone, Default)]
pub struct Notifier {
    inner: Arc<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    notifications: AtomicU64,
    notify: Notify,
}

impl Notifier {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn notify(&self) {
        self.inner.notifications.fetch_add(1, Ordering::SeqCst);
        self.inner.notify.notify_waiters();
    }

    /// Returns a subscription that receives all future notifications.
    pub fn subscribe(&self) -> Subscription {
        Subscription {
            inner: self.inner.clone(),
            seen: self.inner.notifications.load(Ordering::SeqCst),
        }
    }
}

#[derive(Debug)]
pub struct Subscription {
    inner: Arc<Inner>,
    seen: u64,
}

impl Subscription {
    /// Marks all notifications so far as seen. Call this method before reading the state that the
    /// notifications refer to.
    pub fn mark_seen(&mut self) {
        self.seen = self.inner.notifications.load(Ordering::SeqCst);
    }

    /// Waits until there is an unseen notification. This is cancel-safe: dropping the future marks nothing as
    /// seen.
    pub async fn notified(&mut self) {
        loop {
            // The future is registered when it is created, so a notification between the check and the wait
            // is not lost.
            let notified = self.inner.notify.notified();
            let notifications = self.inner.notifications.load(Ordering::SeqCst);
            if notifications != self.seen {
                self.seen = notifications;
                return;
            }
            notified.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    async fn silent(subscription: &mut Subscription) -> bool {
        tokio::time::timeout(Duration::from_millis(20), subscription.notified())
            .await
            .is_err()
    }

    #[tokio::test]
    async fn unseen_notifications_are_coalesced_into_one_wakeup() {
        let notifier = Notifier::new();
        notifier.notify();
        let (mut one, mut two) = (notifier.subscribe(), notifier.subscribe());
        assert!(silent(&mut one).await, "from before it listened");
        notifier.clone().notify();
        notifier.notify();
        one.notified().await;
        assert!(silent(&mut one).await);
        two.mark_seen();
        assert!(silent(&mut two).await);
        let waiting = tokio::spawn(async move { two.notified().await });
        tokio::task::yield_now().await;
        notifier.notify();
        waiting.await.unwrap();
    }
}
