//! An S3 client for backups. Only this module uses `object_store`.
//!
//! All functions block, so don't call them from async tasks. Each bucket has a dedicated runtime
//! for its connections.

mod address;
mod client;
mod credentials;
mod download;
mod error;
mod large_put;
mod progress;
mod request_error;
mod requests;
mod runtime;
mod settings;
mod upload;

pub use address::{S3Address, is_s3};
pub use client::{Bucket, BucketObject};
pub use error::BucketError;
pub use progress::ProgressReporter;
pub use settings::S3Settings;
pub use upload::Upload;
