//! The command that changes the policy, applications, API keys, providers, and webhooks.

use super::{
    AddApplication, ChangeWebhook, Command, CreateApiKey, RevokeApiKey, RotateApiKey, SetFields,
    SetSettings,
};
use crate::domain::{ApiKeyId, Provider, SecretHash};
use crate::tagged;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Makes all of these changes, or none of them.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Configure {
    /// The version of the configuration that the changes were planned against.
    pub version: u64,
    pub settings: Option<SetSettings>,
    pub steps: Vec<Step>,
}

impl Configure {
    /// Returns the changes in order, each as the command that makes only that change.
    pub fn commands(&self) -> impl Iterator<Item = Command> {
        let settings = self.settings.clone().map(Command::SetSettings);
        let steps = self.steps.iter().cloned().map(Command::from);
        settings.into_iter().chain(steps)
    }

    /// Whether this only revokes an API key. That is right at any version, so a stream of other
    /// changes can't delay it.
    #[must_use]
    pub fn is_revocation(&self) -> bool {
        self.settings.is_none() && matches!(self.steps[..], [Step::RevokeApiKey(_)])
    }
}

/// Each step has the tag and the effect of the command with its name.
macro_rules! steps {
    ($($tag:literal => $name:ident($body:ty),)+) => {
        tagged! {
            /// One change in a [`Configure`] command.
            #[derive(Clone, PartialEq, Eq, Debug)]
            pub enum Step { $($tag => $name($body),)+ }
        }

        impl From<Step> for Command {
            fn from(step: Step) -> Self {
                match step { $(Step::$name(body) => Self::$name(body),)+ }
            }
        }
    };
}

steps! {
    17 => CreateApiKey(CreateApiKey),
    18 => RotateApiKey(RotateApiKey),
    19 => RevokeApiKey(RevokeApiKey),
    43 => AddApplication(AddApplication),
    44 => RemoveApplication(String),
    47 => SetFields(SetFields),
    53 => AddProvider(Box<Provider>),
    54 => RemoveProvider(String),
    58 => ChangeWebhook(ChangeWebhook),
    65 => Declare(Declare),
    68 => ResumeApiKey(ApiKeyId),
}

tagged! {
    /// A change that a declaration makes. The state remembers a secret that the caller chose
    /// permanently, so that repeating the change can't undo a revocation or a rotation.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum Declare {
        1 => Application(AddApplication),
        2 => ApiKey(CreateApiKey),
        /// Replaces the secret, scopes, and expiry of the key with this ID. The number is how long
        /// the replaced secret stays valid, in milliseconds. If the secret is unchanged, the number
        /// limits the secrets that were replaced earlier. 0 always ends all of them.
        3 => ApiKeyUpdate((CreateApiKey, u64)),
        /// Only remembers the secret.
        4 => WebhookSecret(SecretHash),
        /// Replaces the fields that the owner with this name has set.
        5 => Owner((String, OwnedFields)) since 26,
        /// Only records why the secret is no longer current.
        6 => EndSecret((SecretHash, SecretEnd)) since 27,
        7 => DisableApiKey(ApiKeyId) since 27,
        8 => EnableApiKey(ApiKeyId) since 27,
    }
}

tagged! {
    /// Why a secret is no longer current. A later variant overrides an earlier one.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
    pub enum SecretEnd {
        /// The secret is current, or it ended before level 27.
        #[default]
        1 => Unknown,
        /// A file replaced the secret, or its key expired.
        2 => Expired,
        /// A `PUT` request replaced the secret.
        3 => Replaced,
        4 => Rotated,
        5 => Revoked,
    }
}

/// The names of the fields that a declaration sets, by object, such as `applications.shop`.
pub type OwnedFields = BTreeMap<String, BTreeSet<String>>;
