//! The command-line arguments. clap turns the `///` comments on commands and flags into the
//! `--help` text: a command's first paragraph is its one-line summary, and the rest appears in its
//! long help. The `help` module adds the command groups, aliases, and examples.

mod api_keys;
mod applications;
mod audit;
mod backup;
pub(super) mod bench;
pub(super) mod ca;
mod cluster;
mod command;
mod common;
pub(super) mod doctor;
pub(super) mod help;
mod import;
mod keys;
mod node;
mod policy;
pub(super) mod providers;
mod session;
mod verifier;

pub(crate) use api_keys::{
    ApiKeysArgs, ApiKeysCommand, CreateKeyArgs, ListKeysArgs, RotateKeyArgs,
};
pub(crate) use applications::{
    AddApplicationArgs, ApplicationsArgs, ApplicationsCommand, ApplyArgs, FieldsArgs, KeyRuleArgs,
};
pub(crate) use audit::{AuditArgs, AuditCommand, AuditFilterArgs};
pub(crate) use backup::{
    BackupArgs, BackupCommand, BackupSettingsArgs, ExportArgs, PassphraseArgs, RecoverArgs,
    RecoverClockArgs, RecoverCommand, RecoverQuorumArgs, RestoreArgs, RevocationsArgs,
    RevocationsCommand, SetAsideArgs,
};
pub(crate) use cluster::{ClusterArgs, ClusterCommand, InvitationsCommand, InviteArgs};
pub(crate) use command::{Args, CurfewCommand};
pub(crate) use common::TargetArgs;
pub(super) use common::parse_duration;
pub(crate) use import::{ImportArgs, MissingSessionsAction};
pub(crate) use keys::{KeysArgs, KeysCommand, ReplaceSecretArgs, SecretArgs, SecretCommand};
pub(crate) use node::{
    ConfigArgs, ConfigCommand, DemoArgs, HealthArgs, InstallArgs, JoinArgs, PlanArgs, ServeArgs,
    ServiceCommand, shell_quote,
};
pub(crate) use policy::{PolicyArgs, PolicyChangeArgs, PolicyCommand};
pub(crate) use providers::{ProvidersArgs, WebhooksArgs};
pub(crate) use session::{
    ChangeSessionsArgs, CredentialArgs, ExplainArgs, ListArgs, RevokeArgs, SessionArgs,
    SessionCommand, StartArgs,
};
pub(crate) use verifier::VerifierArgs;
