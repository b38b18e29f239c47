//! A stream of calls gives its caller no further right.

use tenure_core::access::AccessRole;
use testkit::cluster::Options;
use tonic::Code;

use super::identities::{Identities, start};
use super::raw;
use crate::calls::{add, opened, resolve};
use crate::simulated::simulate;

#[test]
fn each_call_on_a_stream_is_judged_by_itself() {
    simulate(async || {
        let cluster = start(Options::servers(1)).await;
        let stream_of = async |role, name| {
            let credentials = cluster.enrol(role, name, &[]).await;
            opened(raw::channel(
                cluster.apis()[0],
                &raw::security(&credentials),
            ))
            .await
        };
        let reader = stream_of(AccessRole::Reader, "ann").await;
        let admin = stream_of(AccessRole::Admin, "bob").await;
        let refused = reader.execute(add("web")).await.expect_err("a reader");
        assert_eq!(refused.code(), Code::PermissionDenied);
        admin.execute(add("web")).await.expect("an admin");
        reader
            .resolve(resolve("web"))
            .await
            .expect("a reader reads");
        assert!(reader.is_open() && admin.is_open());
        cluster
            .client()
            .access()
            .revoke("user/ann", false)
            .await
            .expect("revoked");
        reader.resolve(resolve("web")).await.expect_err("revoked");
    });
}
