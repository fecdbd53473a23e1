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

/// Caps the heartbeat interval that a node announces.
const HEARTBEAT_MAX: Duration = Duration::from_secs(20);
/// The maximum delay of a non-urgent acknowledgement, in heartbeat intervals. One acknowledgement
/// covers all revocations received during the delay.
const ACK_HEARTBEATS: u32 = 16;
/// How long a silent stream stays open past its timeout if no better node is found.
const SILENCE_MAX: Duration = Duration::from_secs(30);
const ACK_RETRY: Duration = Duration::from_secs(1);
/// The largest page size that nodes allow for the revocation list.
const PAGE_LIMIT: &str = "1000";
/// The maximum number of list pages. A node stores at most 2,000,000 revocations.
const PAGES_MAX: usize = 10_000;
/// The number of failed list fetches after which the verifier tries another node.
const LISTS_MAX: u32 = 20;
const LIST_RETRY: Duration = Duration::from_millis(200);
/// The delay before fetching the list again when the revocation memory is full.
const FULL_PAUSE: Duration = Duration::from_secs(10);
/// Caps the lease renewal timeout, which doubles with each failover until a node renews the lease.
const SILENCE_TIMEOUT_MAX: Duration = Duration::from_secs(8);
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
        // Allow extra time while the lease lasts. When a node fails, all of its verifiers reconnect
        // at once, and giving up early would only add load to another node.
        let lease_left = follow.shared.common.lease_left().unwrap_or_default();
        follow.head = nodes.head().max(lease_left / 2).min(HEAD_MAX);
        let why = follow.attend(&node, &mut nodes).await;
        let left = follow.leave(node, why);
        wait::sleep(nodes.next(left)).await;
    }
}

/// Returns a callback that forwards tracker updates to the watches, counters, and observer.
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
    /// The number of failovers from stale nodes since a heartbeat last renewed the lease.
    not_fresh: u32,
    head: Duration,
}

impl Follow {
    /// Follows one node until the connection fails, and returns the reason.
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

    /// Fetches the entire revocation list before the stream is opened.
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
        // The page may come from a different cluster with different keys.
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

    /// Starts or schedules any acknowledgement or list fetch that is due.
    fn plan(&mut self, open: &mut Open) -> Result<(), Loss> {
        match self.tracker.ack_due() {
            AckDue::Now if !open.ack_failed => self.acknowledge(open)?,
            // Add jitter, because simultaneous acknowledgements from many verifiers would delay
            // delivery of the revocation to the rest.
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

    /// Records a successful acknowledgement or schedules a retry. An acknowledgement can fail if,
    /// for example, a proxy routes it to a node that cannot reach the node serving the stream.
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

    /// Processes a list page while the stream is open. A failed fetch restarts from the first page,
    /// up to [`LIST_ATTEMPTS_MAX`] times.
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

    /// Refreshes the anchor if it is too old, and checks that heartbeats still renew the lease.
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

    /// Returns whether the lease is older than five eighths of `max_staleness`. A partitioned node
    /// reports no problem until it is stale, when the verifier is stale too, so failover must start
    /// earlier.
    fn grows_old(&self, open: &Open) -> bool {
        let now = self.shared.common.core.reading();
        self.shared.common.core.lease().is_some_and(|lease| {
            let old = Duration::from_millis(lease.max_staleness_ms()) * 5 / 8;
            Duration::from_micros(lease.age_us(now)) > old.max(open.time_limit)
        })
    }

    /// Cleans up after a disconnect. The returned reason determines the backoff.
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
            // The node may have rejected the position.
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

    /// Publishes the status and wakes callers that are waiting for readiness.
    fn show(&self) {
        let (subscriber, position) = (self.tracker.subscriber(), self.tracker.position());
        // This runs for every message, so allocate only when the stream or cluster changes.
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

    /// Generates and registers a nonce for a request that is about to be sent.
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
