//! A three-node cluster whose log is written by the test, so that histories can diverge.

use super::{CLUSTER, MemoryStorage, Node, secrets};
use crate::golden;
use crate::replay::log::{ReplayEntry, apply};
use curfew_backup::archive::{Archive, ArchiveError, ArchivedState, GapPolicy};
use curfew_model::codec::NEWEST_LEVEL;
use curfew_model::command::*;
use curfew_model::domain::*;
use curfew_state::{Loader, State};
use std::path::Path;
use std::sync::Arc;

pub(super) const ROUND_MS: u64 = 2_000;

pub(super) struct Cluster {
    pub(super) id: ClusterId,
    /// The state before the first log entry.
    pub(super) origin: State,
    pub(super) log: Vec<ReplayEntry>,
    pub(super) nodes: Vec<Node>,
    pub(super) storage: Arc<MemoryStorage>,
    /// Advances with every entry and is never rolled back, so it also provides unique IDs.
    pub(super) now_ms: u64,
    pub(super) secret: u8,
    pub(super) has_stopped: bool,
    /// Whether writers succeed in committing `ConfirmArchive`.
    pub(super) confirms: bool,
}

impl Cluster {
    /// Starts a cluster whose state is archived, with node 0 as the writer.
    pub(super) fn new() -> Self {
        let mut cluster = Self {
            id: CLUSTER,
            origin: State::default(),
            log: Vec::new(),
            nodes: Vec::new(),
            storage: Arc::default(),
            now_ms: 1_767_261_600_000,
            secret: 1,
            has_stopped: false,
            confirms: false,
        };
        cluster.commit(Command::Init(golden::init()));
        cluster.commit(Command::RaiseLevel(NEWEST_LEVEL));
        cluster.begin_timeline();
        cluster.restart_all();
        // Until `head` exists, every node that runs writes its own base.
        cluster.round(0, true).expect("the round succeeds");
        cluster.run_rounds(1);
        cluster
    }

    pub(super) fn archive(&self) -> Archive {
        Archive::new(
            self.storage.clone(),
            Path::new("backups"),
            self.id,
            Some(secrets(&[self.secret])),
        )
    }

    pub(super) fn state_after(&self, entries: &[ReplayEntry]) -> State {
        let mut state = self.origin.clone();
        for entry in entries {
            apply(&mut state, entry);
        }
        state
    }

    pub(super) fn state(&self) -> State {
        self.state_after(&self.log)
    }

    /// Starts a node that remembers the time of each entry, because it has applied them itself.
    pub(super) fn node_from_log(&self, id: usize, applied: usize) -> Node {
        let state = self.state_after(&self.log[..applied]);
        Node::new(id, state, applied, self.archive(), usize::MAX)
    }

    pub(super) fn node_from_disk(&self, id: usize, applied: usize) -> Node {
        let state = self.state_after(&self.log[..applied]);
        let mut loader = Loader::new();
        for (key, value) in state.rows() {
            loader.add_row(&key, &value).expect("a valid row");
        }
        let state = loader.finish(state.last_applied()).expect("a valid state");
        Node::new(id, state, applied, self.archive(), usize::MAX)
    }

    pub(super) fn restart_all(&mut self) {
        self.nodes = (0..3)
            .map(|id| self.node_from_disk(id, self.log.len()))
            .collect();
    }

    fn unique_bytes<const N: usize>(&self) -> [u8; N] {
        std::array::from_fn(|offset| self.now_ms.to_le_bytes()[offset % 8])
    }

    fn append(&mut self, command: Option<Command>) {
        self.now_ms += 1;
        let at = Timestamp(self.now_ms);
        let request = command.map(|command| Request {
            id: CommandId(self.unique_bytes()),
            created_at: at,
            command,
            idempotency: None,
            sequence_id: None,
        });
        let index = self.origin.last_applied() + self.log.len() as u64 + 1;
        self.log.push(ReplayEntry { index, at, request });
    }

    pub(super) fn commit(&mut self, command: Command) {
        self.append(Some(command));
    }

    pub(super) fn commit_blank(&mut self) {
        self.append(None);
    }

    pub(super) fn begin_timeline(&mut self) {
        self.commit(Command::BeginTimeline(self.now_ms));
    }

    pub(super) fn log_in(&mut self, user: &str) -> SessionId {
        self.log_in_with(user, "{}")
    }

    pub(super) fn log_in_with(&mut self, user: &str, attributes: &str) -> SessionId {
        let session_id = SessionId(self.unique_bytes());
        self.commit(Command::Start(Start {
            session_id,
            token: TokenHash(self.unique_bytes()),
            attributes: attributes.to_owned(),
            idle_timeout_ms: None,
            ..golden::start(0, user)
        }));
        session_id
    }

    pub(super) fn revoke(&mut self, selector: Selector) {
        self.commit(Command::Revoke(Revoke {
            selector,
            reason: None,
            revoked_by: "root".to_owned(),
            request_id: None,
        }));
    }

    pub(super) fn log_out(&mut self, session: SessionId) {
        self.revoke(Selector::SessionId(session));
    }

    /// Follows the archive task, which runs maintenance even after a failed round.
    pub(super) fn round(&mut self, id: usize, has_quorum: bool) -> Result<(), ArchiveError> {
        let result = self.nodes[id]
            .archiver
            .read_head(self.now_ms)
            .and_then(|()| self.write_changes(id, has_quorum));
        result.and(self.nodes[id].archiver.maintain(self.now_ms))
    }

    pub(super) fn write_changes(
        &mut self,
        id: usize,
        has_quorum: bool,
    ) -> Result<(), ArchiveError> {
        let node = &mut self.nodes[id];
        if has_quorum {
            let tips = node.archiver.missing_tips();
            node.apply_up_to(&self.log);
            let state = node.state.view().read();
            self.has_stopped |= tips
                .iter()
                .any(|tip| tip.is_authentic && !state.history_contains(tip.point));
        }
        if has_quorum && self.confirms && node.archiver.should_confirm() {
            self.commit(Command::ConfirmArchive);
            self.nodes[id].apply_up_to(&self.log);
        }
        self.nodes[id]
            .archiver
            .write_changes(self.now_ms, has_quorum.then_some(Timestamp(self.now_ms)))
    }

    pub(super) fn run_rounds(&mut self, count: usize) {
        for _ in 0..count {
            self.now_ms += ROUND_MS;
            for id in 0..3 {
                self.round(id, true).expect("the round succeeds");
            }
        }
        assert!(!self.has_stopped, "a healthy cluster stopped");
    }

    pub(super) fn load(&self, gap_policy: GapPolicy) -> Result<ArchivedState, ArchiveError> {
        self.archive().load(&[], gap_policy)
    }

    pub(super) fn assert_fully_archived(&self) {
        let restored = self.load(GapPolicy::Reject).expect("a complete archive");
        assert_eq!(restored.state.digest(), self.state().digest());
        assert!(restored.warnings.is_empty(), "{:?}", restored.warnings);
    }

    /// Damages a file's content, and leaves its header intact.
    pub(super) fn damage(&self, path: &Path) {
        let mut files = self.storage.files();
        let bytes = files.stored.get_mut(path).expect("a stored file");
        *bytes.last_mut().expect("a nonempty file") ^= 1;
    }
}

pub(super) fn is_active(state: &State, session: SessionId) -> bool {
    state.session(&session).is_some_and(|session| {
        state.session_status(&session, state.last_applied_at()) == SessionStatus::Active
    })
}
