//! Checks that the verifier never touches `jsonwebtoken`'s default crypto provider. The provider is
//! process-wide, so no other test in this binary may use it.

use crate::support::signer::Signer;
use crate::support::{claims, core};
use jsonwebtoken::crypto::{CryptoProvider, KeyUtils};

static PANICKING_PROVIDER: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| panic!("the verifier signs with the default provider"),
    verifier_factory: |_, _| panic!("the verifier checks with the default provider"),
    key_utils: KeyUtils::new_unimplemented(),
};

#[test]
fn verifier_does_not_use_default_provider() {
    let signers = ["ES256", "EdDSA", "RS256"].map(|alg| [(); 2].map(|()| Signer::new(alg, "k1")));
    let verify_all = || {
        for [signer, unknown_signer] in &signers {
            let core = core(signer, 16);
            assert!(core.verify(&signer.jwt(&claims(1))).is_ok());
            assert!(core.verify(&unknown_signer.jwt(&claims(1))).is_err());
        }
    };
    verify_all();
    // Any use of the default provider would have installed one implicitly.
    assert!(
        PANICKING_PROVIDER.install_default().is_ok(),
        "the verifier has installed or used a default provider"
    );
    verify_all();
}
