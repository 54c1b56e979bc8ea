//! Serves pages and their live updates. When a page's script requests the page's own URL as an event stream,
//! it receives a new rendering whenever the content changes.
//!
//! Viewers with the same account and URL see the same content, so they share one rendering.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use futures::stream;
use ilmenite_base::Subscription;
use ilmenite_catalog::Topic;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use crate::layout;
use crate::page::{Page, RefreshRate};
use crate::request::{PageRequest, to_login};
use crate::sessions::{SessionUser, secret};

/// The maximum number of open streams.
const STREAMS_MAX: usize = 500;
/// The maximum number of pages that are rendered concurrently for live updates.
const RENDER_SLOTS: usize = 2;
/// The delay before a page is rendered for a live update. It lets one rendering cover a burst of changes, and
/// serve all viewers whose updates are due at about the same time.
const DEBOUNCE: Duration = Duration::from_millis(300);
/// After a page is rendered for a live update, its concurrency slot (see `RENDER_SLOTS`) stays idle for this
/// multiple of the rendering time, clamped between `IDLE_MIN` and `IDLE_MAX`. Many open pages therefore
/// update less often instead of taking more CPU time from index builds and statements.
const IDLE_FACTOR: u32 = 30;
const IDLE_MIN: Duration = Duration::from_millis(500);
const IDLE_MAX: Duration = Duration::from_secs(2);
/// The minimum interval between two live updates of a page grows by this much for each open event stream,
/// because sending the updates also takes CPU time.
const GAP_PER_STREAM: Duration = Duration::from_millis(10);

/// The open live update streams of this node.
pub(crate) struct LiveStreams {
    stream_slots: Arc<Semaphore>,
    /// Limits the number of pages rendered concurrently for live updates. A permit is held during a rendering
    /// and during the idle period after it.
    render_slots: Arc<Semaphore>,
    /// The pages whose renderings are shared by all their viewers, keyed by user name, account host and URL.
    views: Mutex<HashMap<[String; 3], Weak<SharedView>>>,
}

/// One page as one account sees it. All live update streams for that account and URL share its renderings.
struct SharedView {
    /// A placeholder in the shared rendering that is replaced with each viewer's CSRF token. It is secret, so
    /// text from the database cannot contain it.
    token_placeholder: String,
    /// The page's latest rendering. A live update stream holds the lock while it renders the page again, so
    /// that other streams wait for its result.
    last: tokio::sync::Mutex<Option<Arc<Rendering>>>,
}

struct Rendering {
    began: Instant,
    /// The page's title and body, as a JSON array.
    json: String,
    refresh_rate: Duration,
}

struct LiveStream<P> {
    request: PageRequest,
    page: P,
    view: Arc<SharedView>,
    changed: Subscription,
    shown: Option<Arc<Rendering>>,
    _slot: OwnedSemaphorePermit,
}

impl LiveStreams {
    pub(crate) fn new() -> LiveStreams {
        LiveStreams {
            stream_slots: Arc::new(Semaphore::new(STREAMS_MAX)),
            render_slots: Arc::new(Semaphore::new(RENDER_SLOTS)),
            views: Mutex::default(),
        }
    }

    fn view(&self, viewer: &SessionUser, address: &str) -> Arc<SharedView> {
        let key = [viewer.user.as_str(), viewer.login.account_host(), address].map(str::to_owned);
        let mut views = self.views.lock();
        views.retain(|_, view| view.strong_count() > 0);
        views.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let view = Arc::new(SharedView {
                token_placeholder: secret(),
                last: tokio::sync::Mutex::new(None),
            });
            views.insert(key, Arc::downgrade(&view));
            view
        })
    }

    fn gap(&self) -> Duration {
        GAP_PER_STREAM * (STREAMS_MAX - self.stream_slots.available_permits()) as u32
    }
}

impl PageRequest {
    /// Responds with the page, or with its update stream if the page's script sent the request.
    pub(crate) async fn show(self, page: impl Page) -> Response {
        if let Some(address) = &self.stream_url {
            let view = self.console.streams.view(&self.viewer, address);
            return stream_updates(self, page, view);
        }
        match self.execute(page.batch()).await {
            None => to_login("/"),
            Some(results) => layout::page(&page, &results, &self.viewer),
        }
    }
}

fn stream_updates(request: PageRequest, page: impl Page, view: Arc<SharedView>) -> Response {
    let Ok(slot) = request.console.streams.stream_slots.clone().try_acquire_owned() else {
        // Too many streams are open. An error status stops the browser from reconnecting the event stream.
        return StatusCode::SERVICE_UNAVAILABLE.into_response();
    };
    let catalog = &request.console.client.engine.catalog;
    let live = LiveStream {
        changed: catalog.notifier(Topic::Jobs).subscribe(),
        shown: None,
        request,
        page,
        view,
        _slot: slot,
    };
    let events = stream::unfold(live, |mut live| {
        in_own_task(async move {
            let stop = live.request.console.stop.clone();
            let event = stop.run_until_cancelled(live.next()).await.flatten()?;
            Some((Ok::<_, Infallible>(event), live))
        })
    });
    Sse::new(events).keep_alive(KeepAlive::default()).into_response()
}

/// Runs `work` in its own task, which is aborted when the returned future is dropped. An event stream is no
/// longer polled when its client stops reading. Work run inline would then hold a shared page's lock or a
/// rendering permit indefinitely.
async fn in_own_task<T: Send + 'static>(work: impl Future<Output = Option<T>> + Send + 'static) -> Option<T> {
    AbortOnDropHandle::new(tokio::spawn(work)).await.ok().flatten()
}

impl<P: Page> LiveStream<P> {
    /// Waits until the page's content changes and returns it. Returns `None` if the session has ended.
    async fn next(&mut self) -> Option<Event> {
        loop {
            let refresh_rate = self
                .shown
                .as_ref()
                .map_or(Duration::ZERO, |shown| shown.refresh_rate);
            tokio::select! {
                () = sleep(refresh_rate.saturating_sub(DEBOUNCE)) => {}
                () = self.changed.notified() => {}
            }
            let since = Instant::now();
            sleep(DEBOUNCE).await;
            let rendering = self.rendering(since).await?;
            // The rendering may have been made for another login session of the same account, so check that
            // this viewer's session is still valid.
            self.request = self.request.renewed_session()?;
            self.request.account()?;
            let before = self.shown.replace(rendering.clone());
            if before.is_none_or(|before| before.json != rendering.json) {
                let token = &self.request.viewer.form_token;
                return Some(
                    Event::default().data(rendering.json.replace(&self.view.token_placeholder, token)),
                );
            }
        }
    }

    /// Returns a rendering of the page that started at or after `since`. Reuses the latest shared rendering
    /// if it is recent enough.
    async fn rendering(&self, since: Instant) -> Option<Arc<Rendering>> {
        let streams = &self.request.console.streams;
        let mut last = self.view.last.lock().await;
        if let Some(last) = &*last {
            if last.began >= since {
                return Some(last.clone());
            }
            sleep_until(last.began + streams.gap()).await;
        }
        let render_slot = streams.render_slots.clone().acquire_owned().await.ok()?;
        let began = Instant::now();
        let results = self.request.execute(self.page.batch()).await?;
        let shared_user = SessionUser {
            form_token: self.view.token_placeholder.clone(),
            ..SessionUser::clone(&self.request.viewer)
        };
        let (title, body) = layout::content(&self.page, &results, &shared_user);
        let rendering = Rendering {
            began,
            json: serde_json::to_string(&[title, body]).ok()?,
            refresh_rate: match results.as_ref().map(|results| self.page.refresh_rate(results)) {
                Ok(RefreshRate::Fast) => Duration::from_secs(1),
                _ => Duration::from_secs(10),
            },
        };
        let idle = (began.elapsed() * IDLE_FACTOR).clamp(IDLE_MIN, IDLE_MAX);
        tokio::spawn(async move {
            sleep(idle).await;
            drop(render_slot);
        });
        Some(last.insert(Arc::new(rendering)).clone())
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn stream_that_is_no_longer_polled_releases_its_slot() {
        let slots = Arc::new(Semaphore::new(1));
        let held = slots.clone().try_acquire_owned().unwrap();
        let mut stalled = Box::pin(in_own_task(async move {
            tokio::task::yield_now().await;
            drop(held);
            Some(())
        }));
        assert!(stalled.as_mut().now_or_never().is_none());
        let next = tokio::time::timeout(Duration::from_secs(60), slots.acquire()).await;
        assert!(next.is_ok());
    }
}
