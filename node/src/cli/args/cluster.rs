//! The arguments of `curfew cluster`.

use super::common::{TargetArgs, seconds};
use clap::{Args, Subcommand};
use curfew_state::INVITATION_USES_MAX;

#[derive(Debug, Args)]
pub(crate) struct ClusterArgs {
    #[command(flatten)]
    pub(crate) target: TargetArgs,
    #[command(subcommand)]
    pub(crate) command: ClusterCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Show the cluster's members, leader, and health
    ///
    /// The output reflects one node's view of the cluster. Exits with status 1 if a check fails.
    Status {
        /// Refresh every second until you press Ctrl-C
        #[arg(long)]
        watch: bool,
    },
    /// Create an invitation for new nodes to use with `curfew join`
    Invite(InviteArgs),
    /// List or revoke invitations
    Invitations {
        #[command(subcommand)]
        command: Option<InvitationsCommand>,
    },
    /// Add a waiting node as a learner
    ///
    /// The node must be waiting to join through `cluster.join`. It replicates the data but doesn't
    /// vote until you promote it. To add a new machine, use `curfew cluster invite` instead.
    Add(AddMemberArgs),
    /// Admit a configured node that has no data
    ///
    /// Use this command for a node that is waiting to join with its existing settings, for example
    /// after it lost its disk. The node is assigned a new ID.
    Admit {
        /// The `node.id` in the node's settings
        node_id: u64,
    },
    /// Promote a learner that has caught up to a voter
    Promote {
        /// Node ID
        node_id: u64,
    },
    /// Demote a voter to a learner
    ///
    /// The node continues to replicate the data.
    Demote {
        /// Node ID
        node_id: u64,
    },
    /// Permanently replace a node with one that has joined
    ///
    /// Removes the old node and transfers its vote to the new one.
    Replace {
        /// ID of the node to remove
        old_id: u64,
        /// ID of the replacement node
        new_id: u64,
        /// Skip the confirmation prompt, which appears only in a terminal
        #[arg(long)]
        yes: bool,
    },
    /// Permanently remove a node
    ///
    /// The node's ID can't be reused.
    Remove {
        /// Node ID
        node_id: u64,
        /// Skip the confirmation prompt, which appears only in a terminal
        #[arg(long)]
        yes: bool,
    },
    /// Transfer leadership to another node
    Transfer {
        /// ID of the new leader [default: the voter with the most complete log]
        node_id: Option<u64>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct InviteArgs {
    /// Number of nodes that can join with this invitation
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=INVITATION_USES_MAX))]
    pub(crate) uses: u64,
    /// Seconds until the invitation expires, up to one week [default: 1800]
    #[arg(long, value_name = "DURATION", value_parser = seconds(0..=u64::MAX))]
    pub(crate) expires_in: Option<u64>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum InvitationsCommand {
    /// Revoke an invitation
    ///
    /// Nodes that have already joined with the invitation remain members.
    Revoke {
        /// Invitation ID (inv_...)
        invitation_id: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct AddMemberArgs {
    /// ID of the new node (`node.id`). It must never have been used in this cluster
    pub(crate) node_id: u64,
    /// Address that other nodes use to reach the new node
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) peer: String,
    /// Address that applications use to reach the new node
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) api: String,
    /// Add the node only if its store has this UUID, which the waiting node logs
    #[arg(long, value_name = "UUID")]
    pub(crate) store_uuid: Option<String>,
}
