//! Pages as they are asked for. Open ones follow what happens: the same address answers a browser's script with a stream, of the page as it changes.
//! Those who have one address open as one account see the same, so it is asked for and drawn once for them all.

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

use crate::page::{Pace, Page};
use crate::shell;
use crate::visit::{Visit, to_login};
use crate::visitors::{Visitor, secret};

/// At once.
const FOLLOWERS_MAX: usize = 500;
/// Pages drawn anew at the same time.
const REDRAWS: usize = 2;
/// Many changes at once are one, and so are followers who are due at about the same time.
const SETTLE: Duration = Duration::from_millis(300);
/// After a page the next one waits so many times as long as that took, within these bounds: with many different pages open changes
/// are seen later, and no more is taken from builds and statements than with a few.
const REST_TIMES: u32 = 30;
const REST_MIN: Duration = Duration::from_millis(500);
const REST_MAX: Duration = Duration::from_secs(2);
/// Sending costs, too: between two drawings of a page lies so much for each follower of any.
const GAP_FOR_EACH: Duration = Duration::from_millis(10);

/// All open pages that follow what happens.
pub(crate) struct Followers {
    places: Arc<Semaphore>,
    /// Of pages that are drawn anew at this moment, or were just now: page after page, however many there are.
    redraws: Arc<Semaphore>,
    /// By the user, the host of their account, and the address of the page.
    views: Mutex<HashMap<[String; 3], Weak<View>>>,
}

/// One page as one account sees it.
struct View {
    /// Stands where each follower gets the token of their own forms. Nobody knows it, so no text of the database has it.
    blank: String,
    /// Held by who draws the next.
    last: tokio::sync::Mutex<Option<Arc<Drawing>>>,
}

struct Drawing {
    began: Instant,
    /// Title and content.
    json: String,
    pace: Duration,
}

struct Follower<P> {
    visit: Visit,
    page: P,
    view: Arc<View>,
    changed: Subscription,
    shown: Option<Arc<Drawing>>,
    _place: OwnedSemaphorePermit,
}

impl Followers {
    pub(crate) fn new() -> Followers {
        Followers {
            places: Arc::new(Semaphore::new(FOLLOWERS_MAX)),
            redraws: Arc::new(Semaphore::new(REDRAWS)),
            views: Mutex::default(),
        }
    }

    fn view(&self, visitor: &Visitor, address: &str) -> Arc<View> {
        let key = [visitor.user.as_str(), visitor.login.account_host(), address].map(str::to_owned);
        let mut views = self.views.lock();
        views.retain(|_, view| view.strong_count() > 0);
        views.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let view = Arc::new(View {
                blank: secret(),
                last: tokio::sync::Mutex::new(None),
            });
            views.insert(key, Arc::downgrade(&view));
            view
        })
    }

    fn gap(&self) -> Duration {
        GAP_FOR_EACH * (FOLLOWERS_MAX - self.places.available_permits()) as u32
    }
}

impl Visit {
    /// The page, or, for the script of an open one, what becomes of it.
    pub(crate) async fn show(self, page: impl Page) -> Response {
        if let Some(address) = &self.follows {
            let view = self.console.followers.view(&self.visitor, address);
            return follow(self, page, view);
        }
        match self.ask(page.question()).await {
            None => to_login("/"),
            Some(answers) => shell::page(&page, &answers, &self.visitor),
        }
    }
}

fn follow(visit: Visit, page: impl Page, view: Arc<View>) -> Response {
    let Ok(place) = visit.console.followers.places.clone().try_acquire_owned() else {
        // A browser's script asks no more after this.
        return StatusCode::SERVICE_UNAVAILABLE.into_response();
    };
    let catalog = &visit.console.client.engine.catalog;
    let follower = Follower {
        changed: catalog.notifier(Topic::Jobs).subscribe(),
        shown: None,
        visit,
        page,
        view,
        _place: place,
    };
    let events = stream::unfold(follower, |mut follower| {
        apart(async move {
            let stop = follower.visit.console.stop.clone();
            let event = stop.run_until_cancelled(follower.next()).await.flatten()?;
            Some((Ok::<_, Infallible>(event), follower))
        })
    });
    Sse::new(events).keep_alive(KeepAlive::default()).into_response()
}

/// It goes on by itself, and ends when this is dropped. The stream of a client that reads no more is not polled, wherever its follower
/// stands: others would wait for the view, or for the turn, that it holds.
async fn apart<T: Send + 'static>(work: impl Future<Output = Option<T>> + Send + 'static) -> Option<T> {
    AbortOnDropHandle::new(tokio::spawn(work)).await.ok().flatten()
}

impl<P: Page> Follower<P> {
    /// The page when it has become another one. `None`: the visit has come to its end.
    async fn next(&mut self) -> Option<Event> {
        loop {
            let pace = self.shown.as_ref().map_or(Duration::ZERO, |shown| shown.pace);
            tokio::select! {
                () = sleep(pace.saturating_sub(SETTLE)) => {}
                () = self.changed.notified() => {}
            }
            let since = Instant::now();
            sleep(SETTLE).await;
            let drawing = self.drawing(since).await?;
            // It may be another's, who is still let in while this one is not.
            self.visit = self.visit.again()?;
            self.visit.account()?;
            let before = self.shown.replace(drawing.clone());
            if before.is_none_or(|before| before.json != drawing.json) {
                let token = &self.visit.visitor.form_token;
                return Some(Event::default().data(drawing.json.replace(&self.view.blank, token)));
            }
        }
    }

    /// One that has all that was before `since`.
    async fn drawing(&self, since: Instant) -> Option<Arc<Drawing>> {
        let followers = &self.visit.console.followers;
        let mut last = self.view.last.lock().await;
        if let Some(last) = &*last {
            if last.began >= since {
                return Some(last.clone());
            }
            sleep_until(last.began + followers.gap()).await;
        }
        let redraw = followers.redraws.clone().acquire_owned().await.ok()?;
        let began = Instant::now();
        let answers = self.visit.ask(self.page.question()).await?;
        let anybody = Visitor {
            form_token: self.view.blank.clone(),
            ..Visitor::clone(&self.visit.visitor)
        };
        let (title, body) = shell::content(&self.page, &answers, &anybody);
        let drawing = Drawing {
            began,
            json: serde_json::to_string(&[title, body]).ok()?,
            pace: match answers.as_ref().map(|answers| self.page.pace(answers)) {
                Ok(Pace::Quick) => Duration::from_secs(1),
                _ => Duration::from_secs(10),
            },
        };
        let rest = (began.elapsed() * REST_TIMES).clamp(REST_MIN, REST_MAX);
        tokio::spawn(async move {
            sleep(rest).await;
            drop(redraw);
        });
        Some(last.insert(Arc::new(drawing)).clone())
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn who_is_polled_no_more_lets_go_of_what_others_wait_for() {
        let turns = Arc::new(Semaphore::new(1));
        let turn = turns.clone().try_acquire_owned().unwrap();
        let mut stalled = Box::pin(apart(async move {
            tokio::task::yield_now().await;
            drop(turn);
            Some(())
        }));
        assert!(stalled.as_mut().now_or_never().is_none());
        let next = tokio::time::timeout(Duration::from_secs(60), turns.acquire()).await;
        assert!(next.is_ok());
    }
}
