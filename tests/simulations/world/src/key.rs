//! A leader's key for tests. No modelled node knows how to forge a digest.

use std::sync::Arc;
use tenure_core::records::Signature;
use tenure_core::recovery::LeaderKey;
use tenure_core::state::State;
use tenure_core::values::Digest;

#[derive(Debug)]
struct TestKey;

pub fn leader_key() -> Arc<dyn LeaderKey> {
    Arc::new(TestKey)
}

impl LeaderKey for TestKey {
    fn sign(&self, _: &State, statement: &[u8]) -> Signature {
        let mut digest = Digest::new();
        digest.update(statement);
        Signature(u128::from(digest.value()).to_le_bytes())
    }

    fn verify(&self, state: &State, statement: &[u8], signature: Signature) -> bool {
        self.sign(state, statement) == signature
    }
}
