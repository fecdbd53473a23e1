//! Lists, reads, writes, and deletes objects in a bucket.

use super::download::Download;
use super::progress::ProgressReporter;
use super::request_error::{is_rejection, to_bucket_error};
use super::runtime::BucketRuntime;
use super::upload::Upload;
use super::{BucketError, S3Address, S3Settings};
use object_store::aws::AmazonS3;
use object_store::path::Path;
use object_store::{Error::NotFound, ObjectStore as _, ObjectStoreExt as _};
use std::io::Read;
use std::sync::Arc;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BucketObject {
    /// The last segment of the key.
    pub name: String,
    /// Unix time in seconds, according to the provider's clock.
    pub modified_at: u64,
    pub size_bytes: u64,
}

/// A client for one bucket. Clones share connections.
#[derive(Clone)]
pub struct Bucket {
    pub(super) store: Arc<AmazonS3>,
    pub(super) runtime: Arc<BucketRuntime>,
    reporter: Option<Arc<ProgressReporter>>,
}

impl Bucket {
    /// Creates a client for the bucket in `address`, without sending a request.
    pub fn open(address: &S3Address, settings: &S3Settings) -> Result<Self, BucketError> {
        let builder = settings.builder(&|name| std::env::var(name).ok())?;
        let store = builder
            .with_bucket_name(&address.bucket)
            .build()
            .map_err(|error| to_bucket_error(address, &error))?;
        Ok(Self {
            store: Arc::new(store),
            runtime: Arc::new(BucketRuntime::start()?),
            reporter: settings.reporter.clone(),
        })
    }

    /// Returns an object's size in bytes, or `None` if it doesn't exist.
    pub fn size(&self, address: &S3Address) -> Result<Option<u64>, BucketError> {
        let key = object_path(address)?;
        let result = self.runtime.block_on(async {
            match self.store.head(&key).await {
                // A HEAD response has no body, so retry with GET to learn why it was rejected.
                Err(error) if is_rejection(&error) => {
                    self.store.get(&key).await.map(|response| response.meta)
                }
                result => result,
            }
        });
        match result {
            Ok(object) => Ok(Some(object.size)),
            Err(NotFound { .. }) => Ok(None),
            Err(error) => Err(to_bucket_error(address, &error)),
        }
    }

    /// Lists the objects directly under `prefix`.
    pub fn list(&self, prefix: &S3Address) -> Result<Vec<BucketObject>, BucketError> {
        let listing = self.list_children(prefix)?;
        let to_object = |metadata: object_store::ObjectMeta| {
            Some(BucketObject {
                name: metadata.location.filename()?.to_owned(),
                modified_at: u64::try_from(metadata.last_modified.timestamp()).unwrap_or(0),
                size_bytes: metadata.size,
            })
        };
        Ok(listing.objects.into_iter().filter_map(to_object).collect())
    }

    /// Lists the prefixes directly under `prefix`.
    pub fn list_prefixes(&self, prefix: &S3Address) -> Result<Vec<String>, BucketError> {
        let prefixes = self.list_children(prefix)?.common_prefixes;
        let names = prefixes.iter().filter_map(Path::filename);
        Ok(names.map(str::to_owned).collect())
    }

    fn list_children(&self, prefix: &S3Address) -> Result<object_store::ListResult, BucketError> {
        self.runtime
            .block_on(self.store.list_with_delimiter(Some(&object_path(prefix)?)))
            .map_err(|error| to_bucket_error(prefix, &error))
    }

    /// Deletes an object if it exists.
    pub fn delete(&self, address: &S3Address) -> Result<(), BucketError> {
        match self
            .runtime
            .block_on(self.store.delete(&object_path(address)?))
        {
            Ok(()) | Err(NotFound { .. }) => Ok(()),
            Err(error) => Err(to_bucket_error(address, &error)),
        }
    }

    /// Returns a reader that streams an object.
    pub fn read(&self, address: &S3Address) -> Result<impl Read + Send + use<>, BucketError> {
        let response = self
            .runtime
            .block_on(self.store.get(&object_path(address)?))
            .map_err(|error| to_bucket_error(address, &error))?;
        Ok(Download::new(
            self.store.clone(),
            self.runtime.clone(),
            self.reporter.clone(),
            response,
        ))
    }

    /// Creates or replaces a small object with a single request.
    pub fn put(&self, address: &S3Address, bytes: Vec<u8>) -> Result<(), BucketError> {
        let key = object_path(address)?;
        let result = self.runtime.block_on(self.store.put(&key, bytes.into()));
        result
            .map(drop)
            .map_err(|error| to_bucket_error(address, &error))
    }

    /// Starts a multipart upload. The object becomes visible when [`Upload::finish`] returns.
    pub fn write(&self, address: &S3Address) -> Result<Upload, BucketError> {
        let upload = self
            .runtime
            .block_on(self.store.put_multipart(&object_path(address)?))
            .map_err(|error| to_bucket_error(address, &error))?;
        Ok(Upload::new(self.runtime.clone(), address.clone(), upload))
    }
}

fn object_path(address: &S3Address) -> Result<Path, BucketError> {
    Path::parse(&address.key)
        .map_err(|error| BucketError::new(format!("{address} cannot be used: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;

    /// Returns a client for a fake server whose response depends on the HTTP method.
    fn fake_bucket(address: &S3Address, respond: fn(&str) -> &'static str) -> Bucket {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = Some(format!("http://{}", listener.local_addr().unwrap()));
        std::thread::spawn(move || {
            for mut socket in listener.incoming().flatten() {
                let head: Vec<String> = BufReader::new(&socket)
                    .lines()
                    .map_while(Result::ok)
                    .take_while(|line| !line.is_empty())
                    .collect();
                let method = head
                    .first()
                    .and_then(|line| line.split(' ').next())
                    .unwrap_or_default();
                let _ = write!(socket, "HTTP/1.1 {}", respond(method));
            }
        });
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(
            &file,
            "[default]\naws_access_key_id = tester\naws_secret_access_key = of-no-value\n",
        )
        .unwrap();
        let credentials_file = Some(file.path().to_owned());
        Bucket::open(
            address,
            &S3Settings {
                endpoint,
                allow_http: true,
                credentials_file,
                ..S3Settings::default()
            },
        )
        .unwrap()
    }

    #[test]
    fn delete_does_not_use_bulk_api() {
        let address = "s3://backups/old".parse().unwrap();
        let bucket = fake_bucket(&address, |method| match method {
            "DELETE" => "204 No Content\r\nConnection: close\r\n\r\n",
            _ => "400 Bad Request\r\nConnection: close\r\nContent-Length: 0\r\n\r\n",
        });
        assert_eq!(bucket.delete(&address), Ok(()));
    }

    #[test]
    fn rejected_head_request_reports_clock_skew() {
        let address = "s3://backups/new".parse().unwrap();
        let bucket = fake_bucket(&address, |method| match method {
            "HEAD" => "403 Forbidden\r\nConnection: close\r\n\r\n",
            _ => {
                "403 Forbidden\r\nConnection: close\r\n\r\n<Error><Code>RequestTimeTooSkewed</Code></Error>"
            }
        });
        let message = bucket.size(&address).unwrap_err().to_string();
        assert!(message.contains("set its clock"), "{message}");
    }
}
