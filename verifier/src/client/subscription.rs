//! Follows one node at a time: fetches the revocation list if necessary, then reads the stream
//! while sending acknowledgements.

use super::connection::{Connection, ConnectionEvent, ListProgress, PendingRequest};
use super::failover::{FailoverReason, NodeSelector, silence_timeout};
use super::http::{HEADER_TIMEOUT_MAX, HEADER_TIMEOUT_MIN, HttpResponse, classify_http_error};
use super::url::build_url;
use super::{FollowerContext, probe, random, timers};
use crate::events::Loss;
use crate::feed::{AckDue, Due, FeedError, FeedUpdate, LIST_BODY_MAX_BYTES, Tracker};
use crate::status::FeedStatus;
use crate::watch::Reason;
use crate::{Fact, StaleMode};
use std::sync::Arc;
use std::time::Duration;

/// Caps the heartbeat interval that a node announces.
const HEARTBEAT_MAX: Duration = Duration::from_secs(20);
/// The maximum delay of a non-urgent acknowledgement, in heartbeat intervals. One acknowledgement
/// covers all revocations received during the delay.
const ACK_DELAY_HEARTBEATS: u32 = 16;
/// How long a silent stream stays open past its timeout if no better node is found.
const SILENCE_GRACE_PERIOD: Duration = Duration::from_secs(30);
const ACK_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The largest page size that nodes allow for the revocation list.
const PAGE_LIMIT: &str = "1000";
/// The maximum number of list pages. A node stores at most 2,000,000 revocations.
const PAGES_MAX: usize = 10_000;
/// The number of failed list fetches after which the verifier tries another node.
const LIST_ATTEMPTS_MAX: u32 = 20;
const LIST_RETRY_DELAY: Duration = Duration::from_millis(200);
/// The delay before fetching the list again when the revocation memory is full.
const MEMORY_FULL_DELAY: Duration = Duration::from_secs(10);
/// Caps the lease renewal timeout, which doubles with each failover until a node renews the lease.
const RENEWAL_TIMEOUT_MAX: Duration = Duration::from_secs(8);
const ACK_RESPONSE_MAX_BYTES: usize = 64 * 1024;

/// Follows the feed indefinitely, failing over between nodes.
pub(super) async fn follow_feed(
    context: FollowerContext,
    nodes: Arc<[Arc<str>]>,
    stale: StaleMode,
) {
    let mut nodes = NodeSelector::new(nodes.to_vec());
    let mut subscription = Subscription {
        tracker: Tracker::with_callback(
            context.state.core.clone(),
            update_handler(context.clone()),
        ),
        context,
        stale,
        stale_failovers: 0,
        header_timeout: HEADER_TIMEOUT_MIN,
    };
    loop {
        let node = nodes.current().clone();
        // Allow extra time while the lease lasts. When a node fails, all of its verifiers reconnect
        // at once, and giving up early would only add load to another node.
        let lease_remaining = subscription
            .context
            .state
            .lease_remaining()
            .unwrap_or_default();
        subscription.header_timeout = nodes
            .header_timeout()
            .max(lease_remaining / 2)
            .min(HEADER_TIMEOUT_MAX);
        let reason = subscription.follow_node(&node, &mut nodes).await;
        let failover_reason = subscription.handle_disconnect(node, reason);
        let is_key_rejected = failover_reason == FailoverReason::ApiKeyRejected;
        tokio::select! {
            () = timers::sleep(nodes.advance(failover_reason)) => {}
            () = subscription.context.http.wait_for_rotation(), if is_key_rejected => {}
        }
    }
}

/// Returns a callback that forwards tracker updates to the watches, counters, and observer.
fn update_handler(context: FollowerContext) -> impl FnMut(FeedUpdate<'_>) + Send {
    let state = context.state;
    move |update| match update {
        FeedUpdate::Revoked {
            index,
            lag_ms,
            revocations,
        } => {
            state.notify_watches(revocations);
            FeedStatus::increment(&state.feed_status.revoked, revocations.len());
            state.emit(&Fact::Revoked {
                count: revocations.len(),
                index,
                lag_ms,
            });
        }
        FeedUpdate::Listed(revocations) => state.notify_watches(revocations),
        FeedUpdate::ListComplete => state.watches.end_expired(state.core.now_ms()),
        FeedUpdate::Resync => {
            FeedStatus::increment(&state.feed_status.resyncs, 1);
            state.emit(&Fact::Resync);
        }
        FeedUpdate::AnotherCluster => {
            state.watches.end_all(Reason::AnotherCluster);
            state.emit(&Fact::AnotherCluster);
        }
        FeedUpdate::Full => state.emit(&Fact::Full),
    }
}

struct Subscription {
    context: FollowerContext,
    stale: StaleMode,
    tracker: Tracker,
    /// The number of failovers from stale nodes since a heartbeat last renewed the lease.
    stale_failovers: u32,
    header_timeout: Duration,
}

impl Subscription {
    /// Reads one node's feed until the connection is lost, and returns why it was lost.
    async fn follow_node(&mut self, node: &Arc<str>, nodes: &mut NodeSelector) -> Loss {
        let mut connection = match self.connect(node).await {
            Ok(connection) => connection,
            Err(reason) => return reason,
        };
        loop {
            let event = connection.next_event().await;
            if let Err(reason) = self.handle_event(event, &mut connection, nodes) {
                return reason;
            }
        }
    }

    /// Fetches the list if necessary, then opens the stream.
    async fn connect(&mut self, node: &Arc<str>) -> Result<Connection, Loss> {
        if self.tracker.owes_list() {
            self.fetch_list(node).await?;
        }
        let nonce = self.new_nonce();
        let accept_seconds = self.accept_seconds();
        let position = self.tracker.position().map(ToString::to_string);
        let mut query = vec![
            ("ack", "1"),
            ("stale", stale_mode_param(self.stale)),
            ("nonce", nonce.as_str()),
        ];
        query.extend(
            accept_seconds
                .as_deref()
                .map(|seconds| ("accept_seconds", seconds)),
        );
        query.extend(position.as_deref().map(|position| ("after", position)));
        let response = self
            .context
            .http
            .open_stream(
                build_url(node, "/v1/revocations/stream", &query)?,
                self.header_timeout,
            )
            .await?;
        self.tracker.opened();
        Ok(Connection::new(node.clone(), response, self.now_us()))
    }

    /// Fetches the entire revocation list before the stream is opened.
    async fn fetch_list(&mut self, node: &Arc<str>) -> Result<(), Loss> {
        if self.tracker.is_full() {
            timers::sleep(MEMORY_FULL_DELAY).await;
        }
        let mut progress = ListProgress::default();
        loop {
            let response = self.request_next_page(node, &progress)?.await;
            if self.process_page(response, &mut progress)? {
                return Ok(());
            }
        }
    }

    fn request_next_page(
        &mut self,
        node: &str,
        progress: &ListProgress,
    ) -> Result<PendingRequest, Loss> {
        let nonce = self.new_nonce();
        let mut query = vec![("limit", PAGE_LIMIT), ("nonce", nonce.as_str())];
        query.extend(progress.cursor.as_deref().map(|cursor| ("cursor", cursor)));
        let http = self.context.http.clone();
        let url = build_url(node, "/v1/revocations", &query)?;
        let header_timeout = self.header_timeout;
        Ok(Box::pin(async move {
            http.get(url, LIST_BODY_MAX_BYTES, header_timeout).await
        }))
    }

    /// Processes a page of the list. Returns whether it was the last one.
    fn process_page(
        &mut self,
        response: Result<HttpResponse, Loss>,
        progress: &mut ListProgress,
    ) -> Result<bool, Loss> {
        let page = self
            .tracker
            .list(&error_for_status(response)?.body)
            .map_err(classify_feed_error)?;
        // The page may come from a different cluster with different keys.
        self.context.fetch_keys_if_needed();
        progress.page_count += 1;
        progress.revocation_count += page.revocations;
        if page.next_cursor.is_some() {
            if progress.page_count >= PAGES_MAX || page.next_cursor == progress.cursor {
                return Err(Loss::Malformed(
                    "the list of revocations has too many pages".to_owned(),
                ));
            }
            progress.cursor = page.next_cursor;
            return Ok(false);
        }
        self.context.state.emit(&Fact::Listed {
            count: progress.revocation_count,
        });
        self.publish_status();
        Ok(true)
    }

    fn handle_event(
        &mut self,
        event: ConnectionEvent,
        connection: &mut Connection,
        nodes: &mut NodeSelector,
    ) -> Result<(), Loss> {
        match event {
            ConnectionEvent::SilenceTimeout if connection.is_silent => return Err(Loss::Silent),
            ConnectionEvent::SilenceTimeout => {
                connection.is_silent = true;
                connection.silence_timer.set(SILENCE_GRACE_PERIOD);
                self.probe_if_unhealthy(connection, nodes);
            }
            ConnectionEvent::BetterNode(node) => {
                nodes.prefer(&node);
                if connection.is_silent {
                    return Err(Loss::Silent);
                }
                self.stale_failovers += 1;
                return Err(Loss::NotFresh);
            }
            ConnectionEvent::Chunk(Ok(Some(bytes))) => {
                self.handle_chunk(&bytes, connection, nodes)?
            }
            ConnectionEvent::Chunk(Ok(None)) => return Err(Loss::Ended),
            ConnectionEvent::Chunk(Err(error)) => return Err(classify_http_error(&error)),
            ConnectionEvent::AckResponse(response) => {
                self.handle_ack_response(response, connection)
            }
            ConnectionEvent::AckDue => {
                connection.ack_failed = false;
                if self.tracker.ack_due() > AckDue::No {
                    self.acknowledge(connection)?;
                }
            }
            ConnectionEvent::PageResponse(response) => {
                self.handle_page_response(response, connection)?
            }
            ConnectionEvent::ListDue => {
                connection.pending_page =
                    Some(self.request_next_page(&connection.node, &connection.list_progress)?)
            }
            ConnectionEvent::HealthCheckDue => self.check_health(connection, nodes)?,
        }
        self.schedule_requests(connection)
    }

    fn handle_chunk(
        &mut self,
        bytes: &[u8],
        connection: &mut Connection,
        nodes: &mut NodeSelector,
    ) -> Result<(), Loss> {
        let Due {
            events,
            beat,
            renewed,
            ..
        } = self.tracker.stream(bytes).map_err(classify_feed_error)?;
        self.context.fetch_keys_if_needed();
        if beat {
            nodes.reset_failures();
        }
        if renewed {
            self.stale_failovers = 0;
        }
        if let Some(heartbeat_ms) = self.tracker.heartbeat_ms().filter(|_| events > 0) {
            connection.heartbeat_interval = Duration::from_millis(heartbeat_ms).min(HEARTBEAT_MAX);
            let max_staleness_ms = self
                .context
                .state
                .core
                .lease()
                .map_or(u64::MAX, |lease| lease.max_staleness_ms());
            connection.silence_timeout = silence_timeout(
                connection.heartbeat_interval,
                Duration::from_millis(max_staleness_ms),
            );
            connection.silence_timer.set(connection.silence_timeout);
            connection.is_silent = false;
        }
        if !connection.hello_received && self.tracker.subscriber().is_some() {
            connection.hello_received = true;
            FeedStatus::increment(&self.context.state.feed_status.streams, 1);
            self.context
                .state
                .feed_status
                .update(|snapshot| snapshot.node = Some(connection.node.clone()));
            self.context.state.emit(&Fact::Connected {
                node: connection.node.clone(),
            });
        }
        self.publish_status();
        if beat {
            return self.check_health(connection, nodes);
        }
        if connection.search.is_some() {
            self.probe_if_unhealthy(connection, nodes);
        }
        Ok(())
    }

    /// Starts or schedules any acknowledgement or list fetch that is due.
    fn schedule_requests(&mut self, connection: &mut Connection) -> Result<(), Loss> {
        match self.tracker.ack_due() {
            AckDue::Now if !connection.ack_failed => self.acknowledge(connection)?,
            // Add jitter, because simultaneous acknowledgements from many verifiers would delay
            // delivery of the revocation to the rest.
            AckDue::Lazily if !connection.ack_timer.is_set() => connection.ack_timer.set(
                random::jitter(connection.heartbeat_interval * ACK_DELAY_HEARTBEATS),
            ),
            _ => {}
        }
        if self.tracker.owes_list()
            && connection.pending_page.is_none()
            && !connection.list_retry_timer.is_set()
        {
            connection.list_progress = ListProgress::default();
            if self.tracker.is_full() {
                connection.list_retry_timer.set(MEMORY_FULL_DELAY);
            } else {
                connection.pending_page =
                    Some(self.request_next_page(&connection.node, &connection.list_progress)?);
            }
        }
        Ok(())
    }

    fn acknowledge(&mut self, connection: &mut Connection) -> Result<(), Loss> {
        let url = build_url(&connection.node, "/v1/revocations/ack", &[])?;
        let Some(ack) = self.tracker.acknowledge() else {
            return Ok(());
        };
        let nonce = self.new_nonce();
        let body = serde_json::json!({"subscriber": &*ack.subscriber, "index": ack.index, "nonce": nonce, "held_ms": ack.held_ms}).to_string();
        let http = self.context.http.clone();
        connection.ack_timer.clear();
        connection.pending_ack = Some(Box::pin(async move {
            http.post(url, body, ACK_RESPONSE_MAX_BYTES).await
        }));
        Ok(())
    }

    /// Records a successful acknowledgement or schedules a retry. An acknowledgement can fail if,
    /// for example, a proxy routes it to a node that cannot reach the node serving the stream.
    fn handle_ack_response(
        &mut self,
        response: Result<HttpResponse, Loss>,
        connection: &mut Connection,
    ) {
        match error_for_status(response).and_then(|response| {
            self.tracker
                .acknowledged(&response.body)
                .map_err(classify_feed_error)
        }) {
            Ok(index) => {
                FeedStatus::increment(&self.context.state.feed_status.acknowledged, 1);
                self.context.state.emit(&Fact::Acknowledged { index });
            }
            Err(_) => {
                self.tracker.not_acknowledged();
                connection.ack_failed = true;
                connection.ack_timer.set(random::jitter(ACK_RETRY_DELAY));
            }
        }
    }

    /// Processes a list page while the stream is open. A failed fetch restarts from the first page,
    /// up to [`LIST_ATTEMPTS_MAX`] times.
    fn handle_page_response(
        &mut self,
        response: Result<HttpResponse, Loss>,
        connection: &mut Connection,
    ) -> Result<(), Loss> {
        match self.process_page(response, &mut connection.list_progress) {
            Ok(true) => connection.list_failures = 0,
            Ok(false) => {
                connection.pending_page =
                    Some(self.request_next_page(&connection.node, &connection.list_progress)?)
            }
            Err(reason) => {
                connection.list_failures += 1;
                if connection.list_failures >= LIST_ATTEMPTS_MAX && !self.tracker.is_full() {
                    return Err(reason);
                }
                connection.list_progress = ListProgress::default();
                connection.list_retry_timer.set(if self.tracker.is_full() {
                    MEMORY_FULL_DELAY
                } else {
                    random::jitter(LIST_RETRY_DELAY)
                });
            }
        }
        Ok(())
    }

    /// Measures the node's clock again if that is due, and checks that heartbeats renew the lease.
    fn check_health(
        &mut self,
        connection: &mut Connection,
        nodes: &NodeSelector,
    ) -> Result<(), Loss> {
        connection.reset_health_timer();
        let needs_anchor = self
            .tracker
            .anchor_age_us()
            .is_none_or(|age_us| u128::from(age_us) > connection.anchor_age_max.as_micros());
        if needs_anchor && !connection.ack_failed {
            self.acknowledge(connection)?;
        }
        self.probe_if_unhealthy(connection, nodes);
        Ok(())
    }

    /// Searches for a better node for as long as the stream is silent or does not keep the verifier
    /// fresh.
    fn probe_if_unhealthy(&self, connection: &mut Connection, nodes: &NodeSelector) {
        let is_behind = !self.tracker.owes_list()
            && (self.is_renewal_overdue(connection)
                || self.stale_failovers == 0 && self.is_lease_near_expiry(connection));
        if !connection.is_silent && !is_behind {
            connection.search = None;
        } else if connection.search.is_none() {
            let position = self.tracker.position().map(ToString::to_string);
            let search =
                probe::find_better_node(self.context.clone(), nodes.failover_order(), position);
            connection.search = Some(Box::pin(search));
        }
    }

    fn is_renewal_overdue(&self, connection: &Connection) -> bool {
        let renewed_us = self
            .tracker
            .renewed()
            .map_or(0, |renewed| renewed.boot_us)
            .max(connection.opened_us);
        let timeout = (connection.silence_timeout * (1 << self.stale_failovers.min(8)))
            .min(RENEWAL_TIMEOUT_MAX)
            .max(connection.silence_timeout);
        Duration::from_micros(self.now_us().saturating_sub(renewed_us)) > timeout
    }

    /// Returns whether the lease is older than five eighths of `max_staleness`. Failover must start
    /// this early because a partitioned node reports no problem until it is stale. By then, the
    /// verifier is stale too.
    fn is_lease_near_expiry(&self, connection: &Connection) -> bool {
        let now = self.context.state.core.reading();
        self.context.state.core.lease().is_some_and(|lease| {
            let threshold = Duration::from_millis(lease.max_staleness_ms()) * 5 / 8;
            Duration::from_micros(lease.age_us(now)) > threshold.max(connection.silence_timeout)
        })
    }

    /// Cleans up after a disconnect. The returned reason determines the backoff.
    fn handle_disconnect(&mut self, node: Arc<str>, reason: Loss) -> FailoverReason {
        self.tracker.closed();
        self.context.state.feed_status.update(|snapshot| {
            snapshot.node = None;
            snapshot.subscriber = None;
        });
        self.publish_status();
        match reason {
            Loss::Status(status @ (401 | 403)) => {
                self.context.state.emit(&Fact::KeyRefused { node, status });
                return FailoverReason::ApiKeyRejected;
            }
            // The node may have rejected the position.
            Loss::Status(400) => self.tracker.forget_position(),
            _ => {}
        }
        let failover_reason = if reason == Loss::NotFresh {
            FailoverReason::NotFresh
        } else {
            FailoverReason::NodeFailed
        };
        self.context.state.emit(&Fact::Lost { node, why: reason });
        failover_reason
    }

    /// Publishes the status and wakes callers that are waiting for readiness.
    fn publish_status(&self) {
        let subscriber = self.tracker.subscriber();
        let position = self.tracker.position();
        // This runs for every message, so allocate only when the stream or cluster changes.
        self.context.state.feed_status.update(|snapshot| {
            if snapshot.subscriber.as_ref() != subscriber {
                snapshot.subscriber = subscriber.cloned();
            }
            snapshot.listing = self.tracker.owes_list();
            match (&mut snapshot.position, position) {
                (Some(published), Some(current)) if published.cluster == current.cluster => {
                    published.index = current.index
                }
                (published, current) => *published = current.cloned(),
            }
        });
        self.context.update_readiness();
    }

    /// Generates and registers a nonce for a request that is about to be sent.
    fn new_nonce(&mut self) -> String {
        let nonce = random::nonce();
        self.tracker.asked(&nonce);
        nonce
    }

    fn now_us(&self) -> u64 {
        self.context.state.core.reading().boot_us
    }

    fn accept_seconds(&self) -> Option<String> {
        match self.stale {
            StaleMode::AcceptUntil(grace) => Some(grace.as_millis().div_ceil(1000).to_string()),
            StaleMode::FailClosed | StaleMode::AskANode => None,
        }
    }
}

fn stale_mode_param(stale: StaleMode) -> &'static str {
    match stale {
        StaleMode::FailClosed => "fail_closed",
        StaleMode::AskANode => "ask",
        StaleMode::AcceptUntil(_) => "accept",
    }
}

fn error_for_status(response: Result<HttpResponse, Loss>) -> Result<HttpResponse, Loss> {
    response.and_then(|response| {
        if response.status == 200 {
            Ok(response)
        } else {
            Err(Loss::Status(response.status))
        }
    })
}

fn classify_feed_error(error: FeedError) -> Loss {
    match error {
        FeedError::Full(_) => Loss::Full,
        other => Loss::Malformed(other.to_string()),
    }
}
