//! Objects in S3-compatible storage, for backups. Only this module uses `object_store`.
//!
//! The functions block, so call them on a thread that may wait. A bucket has a runtime of its own
//! for its connections.
//!
//! By itself, `object_store` would ask the metadata service of a cloud for missing credentials. So
//! this module signs the requests, and refuses to open a bucket if there are no credentials.

mod address;
mod credentials;
mod error;
mod failure;
mod requests;
mod runtime;
mod settings;
mod store;
mod upload;

pub use address::{S3Address, is_s3};
pub use error::BucketError;
pub use settings::S3Settings;
pub use store::{Bucket, BucketObject};
pub use upload::Upload;
