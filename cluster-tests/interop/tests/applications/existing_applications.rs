//! Applications that store their sessions in Redis move to Curfew by changing one address.
//!
//! Express with Passport and Django run unmodified, with the npm and PyPI packages that
//! `scripts/install-tools` installs. For each application:
//!
//! 1. A visitor gets an anonymous session and logs in.
//! 2. An administrator revokes the user's sessions through another node. The next page shows no
//!    user, and the same browser can log in again immediately.
//! 3. A request reads its session, the session is revoked, and the request saves it. The login is
//!    not restored, even if another page was opened in between. The same holds after a logout.
//! 4. The user logs out, and a copy of the old cookie no longer works.

use cluster_interop::{ExampleResult, applications};
use cluster_tests::cluster::TestCluster;
use cluster_tests::conditions;

#[test]
fn revocation_works_in_unmodified_applications() {
    let cluster = TestCluster::launch_with(applications::cluster_plan("existing_applications"));
    for name in ["Express", "Django"] {
        match applications::run(name, &cluster) {
            ExampleResult::Passed => {}
            ExampleResult::Skipped(reason) => test_support::skip(&format!("{name}: {reason}")),
            ExampleResult::Failed(reason) => panic!("{name}: {reason}"),
        }
    }
    conditions::check_final_state(&cluster);
}
