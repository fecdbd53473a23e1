//! Applications that keep their sessions in Redis change one address, and then Curfew has them.
//!
//! Express with Passport and Django run as their users run them, with the packages from npm and PyPI
//! that `scripts/install-tools` installs. For each of them:
//!
//! 1. A visitor has a session, and logs in.
//! 2. An administrator revokes the sessions of the user at another node. The next page shows nobody.
//!    The same browser can log in again at once.
//! 3. A request reads its session. The session is revoked. The request saves it, and the login does
//!    not come back, also if another page was opened in between. The same holds after a logout.
//! 4. The user logs out. A copy of the old cookie is worth nothing.

use cluster_interop::{ExampleResult, applications};
use cluster_tests::cluster::TestCluster;
use cluster_tests::facts;

#[test]
fn existing_applications_get_log_out_everywhere() {
    let cluster = TestCluster::formed_as(applications::cluster_plan("existing_applications"));
    for name in ["Express", "Django"] {
        match applications::run(name, &cluster) {
            ExampleResult::Works => {}
            ExampleResult::Skipped(why) => test_support::skip(&format!("{name}: {why}")),
            ExampleResult::Failed(why) => panic!("{name}: {why}"),
        }
    }
    facts::happy_end(&cluster);
}
