//! Follows one node at a time: fetches the revocation list if necessary, then reads the stream
//! while sending acknowledgements.

use super::http::{HEAD_MAX, HEAD_MIN, HttpResponse, lost};
use super::nodes::{Left, Nodes, time_limit};
use super::open::{Happened, Open, Pages, UnderWay};
use super::url::url;
use super::{Shared, chance, probe, wait};
use crate::fact::Loss;
use crate::feed::{AckDue, Due, FeedError, LIST_BODY_MAX_BYTES, News, Tracker};
use crate::status::StatusBoard;
use crate::watch::Reason;
use crate::{Fact, StaleMode};
use std::sync::Arc;
use std::time::Duration;

/// The longest heartbeat interval that the verifier waits for, whatever a node promises.
const HEARTBEAT_MAX: Duration = Duration::from_secs(20);
/// An acknowledgement that no caller waits for is sent after a random time between half of this many
/// heartbeat intervals and all of them. It then covers all revocations of that time.
const ACK_HEARTBEATS: u32 = 16;
/// How much longer than its patience the verifier keeps a silent stream while no node is better.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// The pause after a failed acknowledgement: a random time between half of this and all of it.
const ACK_RETRY: Duration = Duration::from_secs(1);
/// How many revocations to request for a page of the list: as many as a node allows.
const PAGE_LIMIT: &str = "1000";
/// How many pages the list may have; a node keeps at most 2,000,000 revocations.
const PAGES_MAX: usize = 10_000;
/// How often the list may fail before the verifier tries another node.
const LISTS_MAX: u32 = 20;
/// The pause after a failed list: a random time between half of this and all of it.
const LIST_RETRY: Duration = Duration::from_millis(200);
/// How long to wait for room in the memory before the list is fetched again.
const FULL_PAUSE: Duration = Duration::from_secs(10);
/// The longest patience with heartbeats that renew nothing. The patience grows while no node is
/// better.
const SILENCE_TIMEOUT_MAX: Duration = Duration::from_secs(8);
/// The longest response to an acknowledgement, in bytes.
const ACKED_MAX_BYTES: usize = 64 * 1024;

/// Follows the feed indefinitely, failing over between nodes.
pub(super) async fn follow(shared: Shared, nodes: Arc<[Arc<str>]>, stale: StaleMode) {
    let mut nodes = Nodes::new(nodes.to_vec());
    let mut follow = Follow {
        tracker: Tracker::telling(shared.common.core.clone(), teller(shared.clone())),
        shared,
        stale,
        not_fresh: 0,
        head: HEAD_MIN,
    };
    loop {
        let node = nodes.current().clone();
        // When a node fails, the next one gets all its verifiers at once. A verifier that gave up
        // early would only add its request to the queue of another node.
        let lease_left = follow.shared.common.lease_left().unwrap_or_default();
        follow.head = nodes.head().max(lease_left / 2).min(HEAD_MAX);
        let why = follow.attend(&node, &mut nodes).await;
        let left = follow.leave(node, why);
        wait::sleep(nodes.next(left)).await;
    }
}

/// Passes the news of the tracker on to the watches, the counters and the observer.
fn teller(shared: Shared) -> impl FnMut(News<'_>) + Send {
    let common = shared.common;
    move |news| match news {
        News::Revoked {
            index,
            lag_ms,
            revocations,
        } => {
            common.revoked(revocations);
            StatusBoard::count(&common.board.revoked, revocations.len());
            common.say(&Fact::Revoked {
                count: revocations.len(),
                index,
                lag_ms,
            });
        }
        News::Listed(revocations) => common.revoked(revocations),
        News::Whole => common.watches.gap(common.core.now_ms()),
        News::Resync => {
            StatusBoard::count(&common.board.resyncs, 1);
            common.say(&Fact::Resync);
        }
        News::AnotherCluster => {
            common.watches.end_all(Reason::AnotherCluster);
            common.say(&Fact::AnotherCluster);
        }
        News::Full => common.say(&Fact::Full),
    }
}

struct Follow {
    shared: Shared,
    stale: StaleMode,
    tracker: Tracker,
    /// How many nodes were left because their heartbeats renewed nothing. Reset by a heartbeat that
    /// renews.
    not_fresh: u32,
    /// How long a node may take for the head of a response.
    head: Duration,
}

impl Follow {
    /// Follows one node until it is lost.
    async fn attend(&mut self, node: &Arc<str>, nodes: &mut Nodes) -> Loss {
        let mut open = match self.begin(node).await {
            Ok(open) => open,
            Err(why) => return why,
        };
        loop {
            let happened = open.next().await;
            if let Err(why) = self.take(happened, &mut open, nodes) {
                return why;
            }
        }
    }

    /// Fetches the list if necessary, then opens the stream.
    async fn begin(&mut self, node: &Arc<str>) -> Result<Open, Loss> {
        if self.tracker.owes_list() {
            self.list(node).await?;
        }
        let nonce = self.asked();
        let accept_seconds = self.accept_seconds();
        let position = self.tracker.position().map(ToString::to_string);
        let mut query = vec![
            ("ack", "1"),
            ("stale", stale_word(self.stale)),
            ("nonce", nonce.as_str()),
        ];
        query.extend(
            accept_seconds
                .as_deref()
                .map(|seconds| ("accept_seconds", seconds)),
        );
        query.extend(position.as_deref().map(|position| ("after", position)));
        let response = self
            .shared
            .http
            .stream(url(node, "/v1/revocations/stream", &query)?, self.head)
            .await?;
        self.tracker.opened();
        Ok(Open::new(node.clone(), response, self.now_us()))
    }

    /// Fetches the whole list, before there is a stream.
    async fn list(&mut self, node: &Arc<str>) -> Result<(), Loss> {
        if self.tracker.is_full() {
            wait::sleep(FULL_PAUSE).await;
        }
        let mut pages = Pages::default();
        loop {
            let answer = self.page(node, &pages)?.await;
            if self.take_page(answer, &mut pages)? {
                return Ok(());
            }
        }
    }

    /// Requests the next page of the list.
    fn page(&mut self, node: &str, pages: &Pages) -> Result<UnderWay, Loss> {
        let nonce = self.asked();
        let mut query = vec![("limit", PAGE_LIMIT), ("nonce", nonce.as_str())];
        query.extend(pages.cursor.as_deref().map(|cursor| ("cursor", cursor)));
        let (http, url, head) = (
            self.shared.http.clone(),
            url(node, "/v1/revocations", &query)?,
            self.head,
        );
        Ok(Box::pin(async move {
            http.get(url, LIST_BODY_MAX_BYTES, head).await
        }))
    }

    /// Processes a page of the list. Returns whether it was the last one.
    fn take_page(
        &mut self,
        answer: Result<HttpResponse, Loss>,
        pages: &mut Pages,
    ) -> Result<bool, Loss> {
        let page = self.tracker.list(&good(answer)?.body).map_err(loss)?;
        // The page may come from another cluster, which has other keys.
        self.shared.look_for_keys();
        pages.count += 1;
        pages.received += page.revocations;
        if page.next_cursor.is_some() {
            if pages.count >= PAGES_MAX || page.next_cursor == pages.cursor {
                return Err(Loss::Malformed(
                    "the list of revocations has too many pages".to_owned(),
                ));
            }
            pages.cursor = page.next_cursor;
            return Ok(false);
        }
        self.shared.common.say(&Fact::Listed {
            count: pages.received,
        });
        self.show();
        Ok(true)
    }

    fn take(&mut self, happened: Happened, open: &mut Open, nodes: &mut Nodes) -> Result<(), Loss> {
        match happened {
            Happened::Silence if open.is_silent => return Err(Loss::Silent),
            Happened::Silence => {
                open.is_silent = true;
                open.silence.set(SILENCE_MAX);
                self.search_if_in_doubt(open, nodes);
            }
            Happened::BetterNode(node) => {
                nodes.prefer(&node);
                if open.is_silent {
                    return Err(Loss::Silent);
                }
                self.not_fresh += 1;
                return Err(Loss::NotFresh);
            }
            Happened::Bytes(Ok(Some(bytes))) => self.heard(&bytes, open, nodes)?,
            Happened::Bytes(Ok(None)) => return Err(Loss::Ended),
            Happened::Bytes(Err(error)) => return Err(lost(&error)),
            Happened::Acked(answer) => self.acked(answer, open),
            Happened::AckDue => {
                open.ack_failed = false;
                if self.tracker.ack_due() > AckDue::No {
                    self.acknowledge(open)?;
                }
            }
            Happened::Page(answer) => self.paged(answer, open)?,
            Happened::ListDue => open.page = Some(self.page(&open.node, &open.pages)?),
            Happened::Look => self.look(open, nodes)?,
        }
        self.plan(open)
    }

    fn heard(&mut self, bytes: &[u8], open: &mut Open, nodes: &mut Nodes) -> Result<(), Loss> {
        let Due {
            events,
            beat,
            renewed,
            ..
        } = self.tracker.stream(bytes).map_err(loss)?;
        self.shared.look_for_keys();
        if beat {
            nodes.of_use();
        }
        if renewed {
            self.not_fresh = 0;
        }
        if let Some(heartbeat_ms) = self.tracker.heartbeat_ms().filter(|_| events > 0) {
            open.heartbeat = Duration::from_millis(heartbeat_ms).min(HEARTBEAT_MAX);
            let max_staleness_ms = self
                .shared
                .common
                .core
                .lease()
                .map_or(u64::MAX, |lease| lease.max_staleness_ms());
            open.time_limit = time_limit(open.heartbeat, Duration::from_millis(max_staleness_ms));
            open.silence.set(open.time_limit);
            open.is_silent = false;
        }
        if !open.greeted && self.tracker.subscriber().is_some() {
            open.greeted = true;
            StatusBoard::count(&self.shared.common.board.streams, 1);
            self.shared
                .common
                .board
                .show(|shown| shown.node = Some(open.node.clone()));
            self.shared.common.say(&Fact::Connected {
                node: open.node.clone(),
            });
        }
        self.show();
        if beat {
            return self.look(open, nodes);
        }
        if open.search.is_some() {
            self.search_if_in_doubt(open, nodes);
        }
        Ok(())
    }

    /// Starts what is due and not yet in progress.
    fn plan(&mut self, open: &mut Open) -> Result<(), Loss> {
        match self.tracker.ack_due() {
            AckDue::Now if !open.ack_failed => self.acknowledge(open)?,
            // Wait a random time. If many verifiers acknowledged at once, that would delay the same
            // revocation on its way to others.
            AckDue::Lazily if !open.ack_at.is_set() => open
                .ack_at
                .set(chance::about(open.heartbeat * ACK_HEARTBEATS)),
            _ => {}
        }
        if self.tracker.owes_list() && open.page.is_none() && !open.list_at.is_set() {
            open.pages = Pages::default();
            if self.tracker.is_full() {
                open.list_at.set(FULL_PAUSE);
            } else {
                open.page = Some(self.page(&open.node, &open.pages)?);
            }
        }
        Ok(())
    }

    fn acknowledge(&mut self, open: &mut Open) -> Result<(), Loss> {
        let url = url(&open.node, "/v1/revocations/ack", &[])?;
        let Some(ack) = self.tracker.acknowledge() else {
            return Ok(());
        };
        let nonce = self.asked();
        let body = serde_json::json!({"subscriber": &*ack.subscriber, "index": ack.index, "nonce": nonce, "held_ms": ack.held_ms}).to_string();
        let http = self.shared.http.clone();
        open.ack_at.clear();
        open.ack = Some(Box::pin(async move {
            http.post(url, body, ACKED_MAX_BYTES).await
        }));
        Ok(())
    }

    /// Processes the response to an acknowledgement. A failed one is repeated after a pause. It may
    /// fail, for example, if a proxy sends it to a node that cannot reach the node of the stream.
    fn acked(&mut self, answer: Result<HttpResponse, Loss>, open: &mut Open) {
        match good(answer).and_then(|answer| self.tracker.acknowledged(&answer.body).map_err(loss))
        {
            Ok(index) => {
                StatusBoard::count(&self.shared.common.board.acknowledged, 1);
                self.shared.common.say(&Fact::Acknowledged { index });
            }
            Err(_) => {
                self.tracker.not_acknowledged();
                open.ack_failed = true;
                open.ack_at.set(chance::about(ACK_RETRY));
            }
        }
    }

    /// Processes a page of the list while the stream continues. A failed list is begun again, at
    /// most [`LISTS_MAX`] times.
    fn paged(&mut self, answer: Result<HttpResponse, Loss>, open: &mut Open) -> Result<(), Loss> {
        match self.take_page(answer, &mut open.pages) {
            Ok(true) => open.lists_failed = 0,
            Ok(false) => open.page = Some(self.page(&open.node, &open.pages)?),
            Err(why) => {
                open.lists_failed += 1;
                if open.lists_failed >= LISTS_MAX && !self.tracker.is_full() {
                    return Err(why);
                }
                open.pages = Pages::default();
                open.list_at.set(if self.tracker.is_full() {
                    FULL_PAUSE
                } else {
                    chance::about(LIST_RETRY)
                });
            }
        }
        Ok(())
    }

    /// Checks what changes with time: the age of the newest anchor, and whether heartbeats renew
    /// anything.
    fn look(&mut self, open: &mut Open, nodes: &Nodes) -> Result<(), Loss> {
        open.looked();
        let old = self
            .tracker
            .anchor_age_us()
            .is_none_or(|age_us| u128::from(age_us) > open.anchor_life.as_micros());
        if old && !open.ack_failed {
            self.acknowledge(open)?;
        }
        self.search_if_in_doubt(open, nodes);
        Ok(())
    }

    /// Searches for a better node for as long as the stream is silent or does not keep the verifier
    /// fresh.
    fn search_if_in_doubt(&self, open: &mut Open, nodes: &Nodes) {
        let is_behind = !self.tracker.owes_list()
            && (self.renews_nothing(open) || self.not_fresh == 0 && self.grows_old(open));
        if !open.is_silent && !is_behind {
            open.search = None;
        } else if open.search.is_none() {
            let position = self.tracker.position().map(ToString::to_string);
            let search = probe::better_node(self.shared.clone(), nodes.in_turn(), position);
            open.search = Some(Box::pin(search));
        }
    }

    /// Whether the node's heartbeats have renewed nothing for too long.
    fn renews_nothing(&self, open: &Open) -> bool {
        let renewed_us = self
            .tracker
            .renewed()
            .map_or(0, |renewed| renewed.boot_us)
            .max(open.opened_us);
        let time_limit = (open.time_limit * (1 << self.not_fresh.min(8)))
            .min(SILENCE_TIMEOUT_MAX)
            .max(open.time_limit);
        Duration::from_micros(self.now_us().saturating_sub(renewed_us)) > time_limit
    }

    /// Whether the age of our knowledge has reached five eighths of `max_staleness`. A node that
    /// is cut off reports this only when it is stale, and then we are stale too. So the verifier
    /// must find another node before that.
    fn grows_old(&self, open: &Open) -> bool {
        let now = self.shared.common.core.reading();
        self.shared.common.core.lease().is_some_and(|lease| {
            let old = Duration::from_millis(lease.max_staleness_ms()) * 5 / 8;
            Duration::from_micros(lease.age_us(now)) > old.max(open.time_limit)
        })
    }

    /// Cleans up after a lost node, and returns how to continue with the next one.
    fn leave(&mut self, node: Arc<str>, why: Loss) -> Left {
        self.tracker.closed();
        self.shared
            .common
            .board
            .show(|shown| (shown.node, shown.subscriber) = (None, None));
        self.show();
        match why {
            Loss::Status(status @ (401 | 403)) => {
                self.shared.common.say(&Fact::KeyRefused { node, status });
                return Left::Refused;
            }
            // The node may have refused the position.
            Loss::Status(400) => self.tracker.forget_position(),
            _ => {}
        }
        let left = if why == Loss::NotFresh {
            Left::NotFresh
        } else {
            Left::Failed
        };
        self.shared.common.say(&Fact::Lost { node, why });
        left
    }

    /// Publishes the status, and wakes those who wait for a fresh verifier.
    fn show(&self) {
        let (subscriber, position) = (self.tracker.subscriber(), self.tracker.position());
        // This runs for each message, so it allocates only for another stream or cluster.
        self.shared.common.board.show(|shown| {
            if shown.subscriber.as_ref() != subscriber {
                shown.subscriber = subscriber.cloned();
            }
            shown.listing = self.tracker.owes_list();
            match (&mut shown.position, position) {
                (Some(shown), Some(now)) if shown.cluster == now.cluster => shown.index = now.index,
                (shown, now) => *shown = now.cloned(),
            }
        });
        self.shared.look();
    }

    /// Returns a new nonce, for a request that leaves now.
    fn asked(&mut self) -> String {
        let nonce = chance::nonce();
        self.tracker.asked(&nonce);
        nonce
    }

    fn now_us(&self) -> u64 {
        self.shared.common.core.reading().boot_us
    }

    fn accept_seconds(&self) -> Option<String> {
        match self.stale {
            StaleMode::AcceptUntil(grace) => Some(grace.as_millis().div_ceil(1000).to_string()),
            StaleMode::FailClosed | StaleMode::AskANode => None,
        }
    }
}

fn stale_word(stale: StaleMode) -> &'static str {
    match stale {
        StaleMode::FailClosed => "fail_closed",
        StaleMode::AskANode => "ask",
        StaleMode::AcceptUntil(_) => "accept",
    }
}

fn good(answer: Result<HttpResponse, Loss>) -> Result<HttpResponse, Loss> {
    answer.and_then(|answer| {
        if answer.status == 200 {
            Ok(answer)
        } else {
            Err(Loss::Status(answer.status))
        }
    })
}

fn loss(error: FeedError) -> Loss {
    match error {
        FeedError::Full(_) => Loss::Full,
        other => Loss::Malformed(other.to_string()),
    }
}
