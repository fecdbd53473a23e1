//! Changes the cluster's members and leader, and manages the invitations for new nodes.

use crate::call::ServiceCall;
use crate::error::Problem;
use crate::scope::ApiScope;
use crate::write::AppliedWrite;
use curfew_consensus::raft::NewMember;
use curfew_model::command::{Command, CreateInvitation};
use curfew_model::domain::{InvitationId, LogIndex, NodeId};

/// Each operation fails if it is not allowed or not applied, or if its outcome is unknown.
impl ServiceCall<'_> {
    pub async fn form_cluster(self) -> Result<AppliedWrite, Problem> {
        let cluster = &self.service.cluster;
        let form = async {
            cluster.init().await?;
            // Wait so that the response shows the working cluster. The cluster is formed even if
            // this wait fails.
            let _ = cluster.barrier().await;
            Ok::<_, Problem>(cluster.last_applied())
        };
        self.change_cluster(ApiScope::AdminMembers, form).await
    }

    pub async fn add_member(self, member: NewMember) -> Result<AppliedWrite, Problem> {
        let change = self.service.cluster.add_learner(member);
        self.change_cluster(ApiScope::AdminMembers, change).await
    }

    pub async fn promote_member(self, id: NodeId) -> Result<AppliedWrite, Problem> {
        let change = self.service.cluster.promote(id);
        self.change_cluster(ApiScope::AdminMembers, change).await
    }

    pub async fn demote_member(self, id: NodeId) -> Result<AppliedWrite, Problem> {
        let change = self.service.cluster.demote(id);
        self.change_cluster(ApiScope::AdminMembers, change).await
    }

    pub async fn remove_member(self, id: NodeId) -> Result<AppliedWrite, Problem> {
        let change = self.service.cluster.remove(id);
        self.change_cluster(ApiScope::AdminMembers, change).await
    }

    pub async fn replace_member(self, old: NodeId, new: NodeId) -> Result<AppliedWrite, Problem> {
        let change = self.service.cluster.replace(old, new);
        self.change_cluster(ApiScope::AdminMembers, change).await
    }

    /// Admits an empty node that is configured with `id`. Also returns the ID that it was assigned.
    pub async fn admit_node(self, id: NodeId) -> Result<(AppliedWrite, NodeId), Problem> {
        self.caller.require_scope(ApiScope::AdminMembers)?;
        let by = self.caller.name().to_owned();
        let (index, new_id) = self.service.cluster.admit(id, by).await?;
        Ok((self.record_for_retries(index).await, new_id))
    }

    pub async fn transfer_leadership(self, to: Option<NodeId>) -> Result<AppliedWrite, Problem> {
        let change = self.service.cluster.transfer_leadership(to);
        self.change_cluster(ApiScope::AdminWrite, change).await
    }

    /// `secret` is the one in the invitation's code, which the response will contain.
    pub async fn create_invitation(
        self,
        invitation: CreateInvitation,
        secret: [u8; 32],
    ) -> Result<AppliedWrite, Problem> {
        let command = Command::CreateInvitation(invitation);
        self.write(command, Some(secret)).await
    }

    pub async fn revoke_invitation(self, id: InvitationId) -> Result<AppliedWrite, Problem> {
        self.write(Command::RevokeInvitation(id), None).await
    }

    /// Makes a change that Raft records itself, without a command.
    async fn change_cluster<E: Into<Problem>>(
        self,
        scope: ApiScope,
        change: impl Future<Output = Result<LogIndex, E>>,
    ) -> Result<AppliedWrite, Problem> {
        self.caller.require_scope(scope)?;
        let index = change.await.map_err(E::into)?;
        Ok(self.record_for_retries(index).await)
    }
}
