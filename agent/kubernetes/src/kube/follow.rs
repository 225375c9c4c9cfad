//! Lists the objects of one kind and watches them from there on: the only such loop of the agent.
//!
//! A watch is asked to end after [`WATCH_SECONDS`], with a bookmark of its version before it does.
//! So a live server is heard from at least that often, even where nothing changes, and a watch that
//! lasts much longer has lost its connection. The next watch continues from the last version seen.
//! Only where the server no longer has that version are all objects listed again.

use std::borrow::Cow;
use std::time::Duration;

use agent_runtime::backoff::Backoff;
use http::header::{ACCEPT, HeaderValue};
use kube::Client;
use kube::core::Request;
use kube::core::params::{ListParams, WatchParams};
use serde::de::{DeserializeOwned, IgnoredAny};
use tokio::sync::mpsc::Sender;
use tokio::time::{Instant, sleep, timeout_at};

use super::http::{EventReader, Failure, Framing, json, send};
use super::objects::{Metadata, Page, PageMetadata, Refusal, WatchLine};

/// Objects per page of a list.
const PAGE: u32 = 500;
/// How long the server is asked to keep a watch open.
const WATCH_SECONDS: u32 = 15;
/// After this long a watch counts as dead.
const WATCH_LIMIT: Duration = Duration::from_secs(25);
/// Minimum time between the starts of two watches, for a server that ends them at once.
const BETWEEN_WATCHES: Duration = Duration::from_secs(1);
/// How often a cluster is asked for an optional kind that it lacks.
const ASK_AGAIN: Duration = Duration::from_secs(300);
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf;stream=watch";

/// An object of a kind that can be followed.
pub(crate) trait Followed: DeserializeOwned + Send + 'static {
    /// Identifies an object among all of its kind that ever exist.
    type Key: Send + 'static;
    /// The part of an object that is kept.
    type Summary: Send + 'static;

    fn resource_version(&self) -> Option<&str>;
    /// `None` if the object is none of those that matter.
    fn key(&self) -> Option<Self::Key>;
    /// `None` if the object counts as deleted.
    fn summary(self) -> Option<Self::Summary>;
}

/// The objects to follow.
pub(crate) struct Selection<T> {
    /// The kind's plural name, for errors.
    pub name: &'static str,
    /// The path of the list.
    pub path: Cow<'static, str>,
    pub fields: Option<&'static str>,
    pub labels: Option<String>,
    /// True if servers may lack this kind.
    pub optional: bool,
    pub encoding: Encoding<T>,
}

/// The encoding of a watch's events. Lists are always in JSON.
pub(crate) enum Encoding<T> {
    Json,
    /// Protobuf, with a function that decodes one event.
    Protobuf(fn(&[u8]) -> Result<WatchEvent<T>, Failure>),
}

/// An event of a watch.
#[derive(Debug)]
pub(crate) enum WatchEvent<T> {
    /// The object was added or modified.
    Applied(T),
    Deleted(T),
    /// Nothing else happened up to this version.
    Bookmark(String),
}

/// A change of what is known of a kind's objects.
#[derive(Debug, Clone)]
pub(crate) enum WatchUpdate<Summary, Key = Box<str>> {
    /// The complete list.
    Listed(Vec<(Key, Summary)>),
    /// One object, new or modified.
    Applied(Key, Summary),
    Deleted(Key),
    /// Nothing else has changed up to now.
    Current,
    /// The server can't be followed at the moment.
    Failed(String),
    /// The server doesn't have this kind.
    NotServed,
}

/// The updates of a kind.
pub(crate) type UpdateOf<T> = WatchUpdate<<T as Followed>::Summary, <T as Followed>::Key>;

impl<Summary, Key> WatchUpdate<Summary, Key> {
    /// True if all objects of the kind are known after this update.
    pub fn is_complete(&self) -> bool {
        matches!(self, WatchUpdate::Listed(_) | WatchUpdate::NotServed)
    }
}

impl<A, B> WatchUpdate<(Option<A>, Option<B>)> {
    /// Splits the update of a watch with two readers. Without its summary, an object is deleted for that reader.
    pub fn split(self) -> (WatchUpdate<A>, WatchUpdate<B>) {
        fn single<S>(key: Box<str>, summary: Option<S>) -> WatchUpdate<S> {
            match summary {
                Some(summary) => WatchUpdate::Applied(key, summary),
                None => WatchUpdate::Deleted(key),
            }
        }
        match self {
            Self::Listed(all) => {
                let mut firsts = vec![];
                let mut seconds = vec![];
                for (key, (first, second)) in all {
                    firsts.extend(first.map(|first| (key.clone(), first)));
                    seconds.extend(second.map(|second| (key, second)));
                }
                (WatchUpdate::Listed(firsts), WatchUpdate::Listed(seconds))
            }
            Self::Applied(key, (first, second)) => (single(key.clone(), first), single(key, second)),
            Self::Deleted(key) => (WatchUpdate::Deleted(key.clone()), WatchUpdate::Deleted(key)),
            Self::Current => (WatchUpdate::Current, WatchUpdate::Current),
            Self::Failed(error) => (WatchUpdate::Failed(error.clone()), WatchUpdate::Failed(error)),
            Self::NotServed => (WatchUpdate::NotServed, WatchUpdate::NotServed),
        }
    }
}

/// The reason why the loop ended.
pub(super) enum Ended {
    /// Nobody receives updates any more.
    Unwanted,
    /// The server doesn't have this kind.
    NotServed,
    /// The agent may not list or watch it.
    Forbidden,
}

/// The reason why a list or a watch stopped.
enum Stop {
    Ended(Ended),
    Failed(Failure),
}

impl From<Ended> for Stop {
    fn from(ended: Ended) -> Self {
        Stop::Ended(ended)
    }
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Self {
        Stop::Failed(failure)
    }
}

/// Follows the selected objects until the receiver is dropped, or until the server turns out to
/// lack an optional kind.
pub(crate) async fn follow<T: Followed>(client: Client, selection: Selection<T>, updates: Sender<UpdateOf<T>>) {
    follow_with(client, selection, updates, T::summary).await;
}

/// Follows objects like [`follow`], with another function for their summaries.
pub(crate) async fn follow_with<T: Followed, S>(
    client: Client,
    selection: Selection<T>,
    updates: Sender<WatchUpdate<S, T::Key>>,
    summary: impl FnMut(T) -> Option<S>,
) {
    Follower::new(client, selection, updates, summary).run().await;
}

/// Follows objects like [`follow_with`], but also ends if the agent lacks the rights.
pub(super) async fn follow_while_permitted<T: Followed, S>(
    client: Client,
    selection: Selection<T>,
    updates: Sender<WatchUpdate<S, T::Key>>,
    summary: impl FnMut(T) -> Option<S>,
) -> Ended {
    let mut follower = Follower::new(client, selection, updates, summary);
    follower.ends_if_forbidden = true;
    follower.run().await
}

/// Follows a kind that a cluster may lack or withhold, in the first of these versions that it serves. It is asked again
/// from time to time, until the receiver is dropped.
pub(super) async fn follow_if_available<T: Followed, const N: usize>(
    client: Client,
    versions: impl Fn() -> [Selection<T>; N],
    updates: Sender<UpdateOf<T>>,
) {
    loop {
        for selection in versions() {
            follow_while_permitted(client.clone(), selection, updates.clone(), T::summary).await;
        }
        if updates.send(WatchUpdate::NotServed).await.is_err() {
            return;
        }
        sleep(ASK_AGAIN).await;
    }
}

struct Follower<T: Followed, S, F> {
    client: Client,
    selection: Selection<T>,
    ends_if_forbidden: bool,
    updates: Sender<WatchUpdate<S, T::Key>>,
    summary: F,
    backoff: Backoff,
    /// The version up to which everything is known.
    version: Option<String>,
}

impl<T: Followed, S, F: FnMut(T) -> Option<S>> Follower<T, S, F> {
    fn new(client: Client, selection: Selection<T>, updates: Sender<WatchUpdate<S, T::Key>>, summary: F) -> Self {
        Self { client, selection, ends_if_forbidden: false, updates, summary, backoff: Backoff::new(), version: None }
    }

    async fn run(&mut self) -> Ended {
        loop {
            if let Err(ended) = self.list_or_watch().await {
                return ended;
            }
        }
    }

    async fn list_or_watch(&mut self) -> Result<(), Ended> {
        let outcome = match self.version.clone() {
            None => self.list().await,
            Some(version) => self.watch(&version).await,
        };
        match outcome {
            Ok(()) => Ok(()),
            Err(Stop::Ended(ended)) => Err(ended),
            Err(Stop::Failed(Failure::Refused { code: 404, .. })) if self.selection.optional => Err(Ended::NotServed),
            Err(Stop::Failed(Failure::Refused { code: 403, .. })) if self.ends_if_forbidden => Err(Ended::Forbidden),
            Err(Stop::Failed(failure)) => {
                if matches!(failure, Failure::Gone) {
                    self.version = None;
                }
                self.send(WatchUpdate::Failed(format!("{}: {failure}", self.selection.name))).await?;
                sleep(self.backoff.next(failure.retry_after())).await;
                Ok(())
            }
        }
    }

    /// Reads all pages, and passes them on together: objects of a missing page would count as
    /// deleted.
    async fn list(&mut self) -> Result<(), Stop> {
        let mut objects = vec![];
        let mut token = None;
        loop {
            let mut params = ListParams::default().limit(PAGE);
            params.field_selector = self.selection.fields.map(str::to_owned);
            (params.label_selector, params.continue_token) = (self.selection.labels.clone(), token);
            let request = Request::new(&*self.selection.path).list(&params).map_err(Failure::broken)?;
            let page: Page<T> = json(send(&self.client, request).await?).await?;
            let summary = |object: T| Some((object.key()?, (self.summary)(object)?));
            objects.extend(page.items.into_iter().flatten().filter_map(summary));
            let PageMetadata { resource_version, token: next } = page.metadata;
            token = next.filter(|token| !token.is_empty());
            if token.is_none() {
                let version = resource_version
                    .ok_or_else(|| Failure::Broken("the API server's list has no resourceVersion".to_owned()))?;
                self.send(WatchUpdate::Listed(objects)).await?;
                self.version = Some(version);
                return Ok(());
            }
        }
    }

    /// Watches until the server ends the watch, as it was asked to.
    async fn watch(&mut self, version: &str) -> Result<(), Stop> {
        let began = Instant::now();
        let deadline = began + WATCH_LIMIT;
        let mut params = WatchParams::default().timeout(WATCH_SECONDS);
        params.field_selector = self.selection.fields.map(str::to_owned);
        (params.bookmarks, params.label_selector) = (true, self.selection.labels.clone());
        let mut request = Request::new(&*self.selection.path).watch(&params, version).map_err(Failure::broken)?;
        let (framing, decode) = match self.selection.encoding {
            Encoding::Json => (Framing::Lines, decode_json as fn(&[u8]) -> _),
            Encoding::Protobuf(decode) => {
                request.headers_mut().insert(ACCEPT, HeaderValue::from_static(PROTOBUF));
                (Framing::LengthPrefixed, decode)
            }
        };
        let dead = |_| Failure::Broken(format!("a watch is dead: it did not end within {} s", WATCH_LIMIT.as_secs()));
        let body = timeout_at(deadline, send(&self.client, request)).await.map_err(dead)??;
        let mut events = EventReader::new(body, framing);
        // Only reading has the deadline: a slow receiver loses no update.
        while let Some(event) = timeout_at(deadline, events.next()).await.map_err(dead)?? {
            let event = match decode(event) {
                // Watching from the same version would only repeat it.
                Err(failure @ Failure::Broken(_)) => {
                    self.version = None;
                    return Err(failure.into());
                }
                event => event?,
            };
            let update = self.update(event);
            self.backoff.reset();
            self.send(update).await?;
        }
        self.backoff.reset();
        self.send(WatchUpdate::Current).await?;
        if let Some(early) = BETWEEN_WATCHES.checked_sub(began.elapsed()) {
            sleep(early).await;
        }
        Ok(())
    }

    fn update(&mut self, event: WatchEvent<T>) -> WatchUpdate<S, T::Key> {
        let version = match &event {
            WatchEvent::Applied(object) | WatchEvent::Deleted(object) => object.resource_version().map(str::to_owned),
            WatchEvent::Bookmark(version) => Some(version.clone()),
        };
        self.version = version.filter(|version| !version.is_empty()).or_else(|| self.version.take());
        let (object, deleted) = match event {
            WatchEvent::Applied(object) => (object, false),
            WatchEvent::Deleted(object) => (object, true),
            WatchEvent::Bookmark(_) => return WatchUpdate::Current,
        };
        match (object.key(), (self.summary)(object)) {
            (None, _) => WatchUpdate::Current,
            (Some(key), Some(summary)) if !deleted => WatchUpdate::Applied(key, summary),
            (Some(key), _) => WatchUpdate::Deleted(key),
        }
    }

    async fn send(&self, update: WatchUpdate<S, T::Key>) -> Result<(), Ended> {
        self.updates.send(update).await.map_err(|_| Ended::Unwanted)
    }
}

#[derive(serde::Deserialize)]
struct Bookmark {
    metadata: Metadata,
}

/// Decodes an event of a watch in JSON. Its type comes first: the object of an error is a `Status`,
/// and that of a bookmark is incomplete.
fn decode_json<T: DeserializeOwned>(line: &[u8]) -> Result<WatchEvent<T>, Failure> {
    fn object<T: DeserializeOwned>(line: &[u8]) -> Result<T, Failure> {
        let event = serde_json::from_slice::<WatchLine<T>>(line);
        event.map(|event| event.object).map_err(|error| Failure::Broken(format!("an invalid watch event: {error}")))
    }
    let event = serde_json::from_slice::<WatchLine<IgnoredAny>>(line);
    match &*event.map_err(|error| Failure::Broken(format!("an invalid watch event: {error}")))?.kind {
        "ADDED" | "MODIFIED" => object(line).map(WatchEvent::Applied),
        "DELETED" => object(line).map(WatchEvent::Deleted),
        "BOOKMARK" => {
            let Bookmark { metadata } = object(line)?;
            Ok(WatchEvent::Bookmark(metadata.resource_version.unwrap_or_default()))
        }
        "ERROR" => Err(object::<Refusal>(line)?.into()),
        other => Err(Failure::Broken(format!("a watch event of the unknown type {other:?}"))),
    }
}
