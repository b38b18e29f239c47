//! A server passes a call on for a client that reaches only one address, with that client's rights.

use tenure_client::{Client, Consistency, Target};
use tenure_core::access::AccessRole;
use tenure_core::values::ServerId;
use tenure_proto::net::Security;
use tenure_proto::v1::{RaftStatusRequest, admin_client::AdminClient};
use testkit::cluster::Options;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};

use super::identities::{Identities, endpoint, patient, refused, start};
use super::raw;

#[tokio::test]
async fn a_call_reaches_the_named_server_with_the_rights_of_its_caller() {
    let mut cluster = start(Options::default()).await;
    let leader = cluster.wait_for_leader().await.expect("a leader");
    let api = |server: usize| cluster.servers()[server % 3].listed.api.to_string();
    let (of_leader, of_follower) = (api(leader), api(leader + 1));
    let reader = cluster.enrol(AccessRole::Reader, "ann", &[]).await;
    let answering = async |security: &Security, wanted: &str| {
        let channel = raw::channel(&of_follower, security).relayed_to(&endpoint(wanted));
        let answer = AdminClient::new(channel)
            .raft_status(RaftStatusRequest {})
            .await;
        answer.map(|answer| answer.into_inner().role)
    };
    let security = raw::security(&reader);
    assert_eq!(
        answering(&security, &of_leader).await.expect("relayed"),
        "leader"
    );
    // An address that is no server's is never connected to.
    assert_eq!(
        answering(&security, "127.0.0.1:1").await.expect("answered"),
        "follower"
    );
    let forged = raw::security(&cluster.forge(&cluster.ca(), "user/eve"));
    assert!(answering(&forged, &of_leader).await.is_err());

    // The relaying server is an admin. `Execute` checks the rights only at the leader.
    let options = patient(Some(reader)).for_any_distance();
    let client = Client::connect([of_follower.clone()], options)
        .await
        .expect("a client");
    let admin = client.admin();
    admin
        .status(Consistency::Linearizable)
        .await
        .expect("the health");
    refused(
        admin.execute(tenure_core::state::Command::OpenClient).await,
        "user ann",
    );
    refused(admin.checkpoint(Target::Id(ServerId(1))).await, "user ann");
}

#[tokio::test]
async fn a_balancer_may_send_the_first_connections_to_dead_servers() {
    let mut cluster = start(Options::default()).await;
    let leader = cluster.wait_for_leader().await.expect("a leader");
    let follower = cluster.servers()[(leader + 1) % 3].listed.api.to_string();
    let reader = cluster.enrol(AccessRole::Reader, "ann", &[]).await;
    let balancer = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = balancer.local_addr().expect("an address").to_string();
    tokio::spawn(async move {
        for _dead in 0..2 {
            drop(balancer.accept().await);
        }
        while let Ok((mut client, _)) = balancer.accept().await {
            let mut server = TcpStream::connect(&follower).await.expect("it listens");
            tokio::spawn(async move { copy_bidirectional(&mut client, &mut server).await });
        }
    });
    let options = patient(Some(reader)).for_any_distance();
    let client = Client::connect([address], options).await.expect("a client");
    let health = client.admin().status(Consistency::Linearizable).await;
    health.expect("the leader's answer");
}
