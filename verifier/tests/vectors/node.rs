//! Builds a node's messages for a given time in a scenario.

use serde_json::{Map, Value, json};

/// The wall clock time at the start of a scenario: 2026-01-01T10:00:00.000Z.
pub(crate) const WALL_MS: u64 = 1_767_261_600_000;
/// The cluster ID used in scenarios.
pub(crate) const CLUSTER: &str = "7f3ac210";

/// Generates feed messages. Each `ms` argument is the scenario time at which the message is sent.
#[derive(Clone)]
pub(crate) struct ScriptedNode {
    pub(crate) cluster: &'static str,
    /// Identifies the node's process.
    pub(crate) boot: &'static str,
    /// The node's boot clock at the start of the scenario.
    pub t0_ms: u64,
    /// The last log index that the node has applied.
    pub(crate) index: u64,
    pub(crate) fresh: bool,
    /// The staleness reported in each message.
    pub(crate) staleness_ms: u64,
    pub(crate) max_staleness_ms: u64,
}

/// A node that has been up for a while.
pub(crate) const A: ScriptedNode = ScriptedNode {
    cluster: CLUSTER,
    boot: "boot-a",
    t0_ms: 5_000_000,
    index: 100,
    fresh: true,
    staleness_ms: 0,
    max_staleness_ms: 2_000,
};
/// A second node with an unrelated boot clock.
pub(crate) const B: ScriptedNode = ScriptedNode {
    boot: "boot-b",
    t0_ms: 77_000,
    ..A
};

/// Formats a time in the scenario as a feed timestamp.
pub(crate) fn format_timestamp(ms: u64) -> String {
    let timestamp = jiff::Timestamp::from_millisecond(
        i64::try_from(WALL_MS + ms).expect("timestamp is in range"),
    )
    .expect("timestamp is in range");
    format!("{timestamp:.3}")
}

impl ScriptedNode {
    pub(crate) fn position(&self) -> String {
        format!("{}.{}", self.cluster, self.index)
    }

    /// Returns a copy of this node at a different log index.
    pub(crate) fn at_index(&self, index: u64) -> Self {
        Self {
            index,
            ..self.clone()
        }
    }

    fn freshness_fields(&self, ms: u64) -> Map<String, Value> {
        let freshness_fields = json!({
            "index": self.index, "fresh": self.fresh, "staleness_ms": self.staleness_ms, "max_staleness_ms": self.max_staleness_ms,
            "boot": self.boot, "t_ms": self.t0_ms + ms, "now": format_timestamp(ms),
        });
        if let Value::Object(freshness_fields) = freshness_fields {
            freshness_fields
        } else {
            Map::new()
        }
    }

    pub(crate) fn hello(&self, ms: u64, nonce: Option<&str>) -> String {
        format!(
            "retry: 1000\nid: {}\n{}",
            self.position(),
            self.hello_without_id(ms, nonce)
        )
    }

    /// Builds the `hello` that precedes a `resync`.
    pub(crate) fn hello_without_id(&self, ms: u64, nonce: Option<&str>) -> String {
        let mut data = self.freshness_fields(ms);
        data.insert("subscriber".to_owned(), json!("1-subscriber"));
        data.insert("cluster".to_owned(), json!(self.cluster));
        data.insert("heartbeat_ms".to_owned(), json!(250));
        if let Some(nonce) = nonce {
            data.insert("nonce".to_owned(), json!(nonce));
        }
        event_without_id("hello", &Value::Object(data))
    }

    pub(crate) fn heartbeat(&self, ms: u64) -> String {
        format!("id: {}\n{}", self.position(), self.heartbeat_without_id(ms))
    }

    /// Builds a heartbeat for a subscriber that is ahead of this node.
    pub(crate) fn heartbeat_without_id(&self, ms: u64) -> String {
        event_without_id("heartbeat", &Value::Object(self.freshness_fields(ms)))
    }

    /// Builds one page of the revocation list.
    pub(crate) fn list(
        &self,
        ms: u64,
        nonce: Option<&str>,
        revocations: &[String],
        next_cursor: Option<&str>,
    ) -> String {
        let mut body = self.freshness_fields(ms);
        let revocations: Vec<Value> = revocations
            .iter()
            .map(|json| serde_json::from_str(json).expect("a revocation"))
            .collect();
        body.insert("revocations".to_owned(), Value::Array(revocations));
        body.insert("position".to_owned(), json!(self.position()));
        body.insert("next_cursor".to_owned(), json!(next_cursor));
        if let Some(nonce) = nonce {
            body.insert("nonce".to_owned(), json!(nonce));
        }
        Value::Object(body).to_string()
    }

    pub(crate) fn ack_response(&self, ms: u64, nonce: Option<&str>) -> String {
        let mut body = self.freshness_fields(ms);
        if let Some(nonce) = nonce {
            body.insert("nonce".to_owned(), json!(nonce));
        }
        Value::Object(body).to_string()
    }

    /// Builds a revocation event at the node's position.
    pub(crate) fn revocation_event(&self, revocations: &[String]) -> String {
        let revocations = revocations.join(",");
        format!(
            "id: {}\nevent: revocation\ndata: {{\"index\":{},\"revocations\":[{revocations}]}}\n\n",
            self.position(),
            self.index
        )
    }
}

pub(crate) fn event_without_id(name: &str, data: &Value) -> String {
    format!("event: {name}\ndata: {data}\n\n")
}

/// Builds a `resync` event at the node's position.
pub(crate) fn resync(node: &ScriptedNode) -> String {
    event_without_id("resync", &json!({"position": node.position()}))
}

/// Builds a revocation created at `ms` and retained for `retention_ms`.
pub(crate) fn revocation(index: u64, ms: u64, retention_ms: u64, scope: &Value) -> String {
    let mut fields = json!({"index": index, "reason": "logout", "at": format_timestamp(ms), "until": format_timestamp(ms + retention_ms)});
    if let (Value::Object(fields), Value::Object(scope)) = (&mut fields, scope) {
        fields.extend(scope.clone());
    }
    fields.to_string()
}

/// How long scenarios retain revocations: the JWT lifetime (300 s), plus the leeway (5 s),
/// `max_staleness` (2 s), and 10 s.
pub(crate) const RETENTION_MS: u64 = 317_000;
