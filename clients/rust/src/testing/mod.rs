//! An in-memory cluster for testing handlers without a node.

mod browsers;
mod cluster;
mod issuer;
mod operations;
mod record;
mod requests;
mod validation;

use crate::client::transport::{Access, Transport};
use crate::{BoxFuture, Client, Curfew, Error, Login};
use cluster::Cluster;
use curfew_verifier::NodeRequest;
use parking_lot::Mutex;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

/// A fake cluster. It signs real JWTs, so your tests run the real middleware and verifier.
///
/// Its clock stands still until you call [`advance`](Self::advance). It applies the default policy,
/// but it doesn't check ID tokens, name devices, or notify `Verifier::watch`. A call with a route or
/// field that it doesn't implement fails with the code `not_in_stand_in`.
///
/// ```
/// use actix_web::{App, test, web};
/// use curfew_sessions::{Login, User, testing::Fake};
///
/// # actix_web::rt::System::new().block_on(async {
/// let fake = Fake::new();
/// let me = web::get().to(async |user: User| user.id().to_owned());
/// let app = test::init_service(App::new().wrap(fake.curfew().actix()).route("/", me)).await;
///
/// let request = test::TestRequest::get().insert_header(fake.login(Login::new("ada")));
/// assert_eq!(test::call_and_read_body(&app, request.to_request()).await, "ada");
/// # });
/// ```
#[derive(Clone)]
pub struct Fake {
    cluster: Arc<Mutex<Cluster>>,
    curfew: Curfew,
}

impl Fake {
    /// Creates an empty cluster.
    pub fn new() -> Self {
        Self::with_audience("curfew")
    }

    /// Creates an empty cluster for an application with this audience, which must not be empty.
    pub fn with_audience(audience: &str) -> Self {
        let cluster = Cluster::new(audience);
        let verifier = cluster.issuer.verifier.clone();
        let cluster = Arc::new(Mutex::new(cluster));
        Self {
            curfew: Curfew::new(Client(cluster.clone()), verifier),
            cluster,
        }
    }

    /// Returns the connection to pass to your application.
    pub fn curfew(&self) -> Curfew {
        self.curfew.clone()
    }

    /// Creates a session, and returns the name and value of a header that authenticates with it.
    ///
    /// # Panics
    /// Fails the test if a node would reject the login, for example for a reserved claim.
    pub fn login(&self, login: Login) -> (&'static str, String) {
        let response = self.cluster.lock().start(&login.body);
        let response = response.expect("a node would reject this login");
        let token = response["session_token"].as_str().unwrap_or_default();
        ("authorization", format!("Bearer {token}"))
    }

    /// Moves the clock forward, so that JWTs and sessions expire and factors age.
    pub fn advance(&self, duration: Duration) {
        self.cluster.lock().issuer.advance(duration);
    }

    /// Sets the policy's `session_ttl_max_seconds`, which is 30 days by default.
    pub fn set_ttl_max(&self, ttl: Duration) {
        self.cluster.lock().ttl_max_seconds = ttl.as_secs();
    }

    /// Starts or ends an outage. This advances the clock by two seconds.
    pub fn set_available(&self, is_available: bool) {
        self.cluster.lock().issuer.is_available = is_available;
        self.advance(Duration::from_millis(issuer::LEASE_MS));
    }

    /// Returns the number of calls that the cluster has received.
    pub fn calls(&self) -> u64 {
        self.cluster.lock().calls
    }
}

impl Default for Fake {
    fn default() -> Self {
        Self::new()
    }
}

impl Transport for Mutex<Cluster> {
    fn runtime(&self) -> Handle {
        Handle::current()
    }

    fn send<'a>(
        &'a self,
        request: NodeRequest<'a>,
        _: Access,
    ) -> BoxFuture<'a, Result<Value, Error>> {
        Box::pin(async move {
            let response = self.lock().respond(&request);
            // Let other requests run, as they would while a response crosses the network.
            tokio::task::yield_now().await;
            response
        })
    }
}
