//! Each request to a storage node needs the right for its own operation.

use tenure_client::{Client, copies::PlaceItem};
use tenure_core::access::AccessRole;
use testkit::deployment::storage_nodes::{FILES, GIT, Wanted};

use super::git::{NEW, THREE, url};
use super::start;

/// Every request of storage nodes and operators. `ID` stands for a version.
const OWN_REQUESTS: [&str; 18] = [
    r#""Inventory""#,
    r#""Bind""#,
    r#""Trash""#,
    r#"{"EmptyTrash":null}"#,
    r#"{"Item":["a",{"Upload":{"write":1,"version":9}}]}"#,
    r#"{"Item":["a",{"Stage":{"write":1,"version":9}}]}"#,
    r#"{"Item":["a",{"Commit":{"write":1,"id":"ID"}}]}"#,
    r#"{"Item":["a","Look"]}"#,
    r#"{"Item":["a","Remains"]}"#,
    r#"{"Item":["a",{"Check":"ID"}]}"#,
    r#"{"Item":["a",{"Read":"ID"}]}"#,
    r#"{"Item":["a",{"ReadRange":{"at":"ID","range":{"Last":1}}}]}"#,
    r#"{"Item":["a",{"Pack":"ID"}]}"#,
    r#"{"Item":["a",{"UploadPack":{"at":"ID","effort":"Usual","exchange":"Session","protocol":"V2"}}]}"#,
    r#"{"Item":["a",{"ReceivePack":{"effort":"Usual","exchange":"Session","by":"another"}}]}"#,
    r#"{"Item":["a",{"Relabel":{"version":9,"loss":"Withheld"}}]}"#,
    r#"{"Item":["a",{"Restore":{"id":"ID","version":9}}]}"#,
    r#"{"Item":["a",{"Prune":9}]}"#,
];

#[tokio::test]
#[ignore = "needs git, curl"]
async fn a_reader_only_reads_and_no_application_acts_as_a_storage_node() {
    let deployment = start(Wanted {
        services: &[FILES, GIT],
        ..Wanted::THREE
    })
    .await;
    let admin = deployment.cluster.admin();
    admin
        .enrol(AccessRole::Reader, "viewer", &[FILES, GIT])
        .await
        .expect("a credentials file");
    let shop = admin
        .credentials_for(AccessRole::Service, "shop", &[FILES])
        .await
        .expect("a credentials file");
    let (files, app) = (deployment.stores[0].port(FILES), url(&deployment, 0, "app"));
    deployment.shell(&format!("{NEW}; git push -q {app} main; tenure --credentials ../shop.pem copies put a a --service files"), 0).await;

    let viewer = "export TENURE_CREDENTIALS=$PWD/viewer.pem GIT_SSL_CERT=$PWD/viewer.pem GIT_SSL_KEY=$PWD/viewer.pem";
    deployment.shell(&format!("{viewer}; git clone -q {app} clone; tenure copies get a - --service files | cmp - clone/a"), 0).await;
    for write in [
        &format!("git -C work push {app} main:other"),
        "tenure copies put b work/a --service files",
        "tenure copies remove a --service files",
    ] {
        let said = deployment.shell(&format!("{viewer}; ! {write}"), 0).await;
        assert!(said.contains("it may only read"), "{write}: {said}");
    }
    let said = deployment
        .shell(
            &format!(
                "curl -s {} -X DELETE {app}",
                deployment.application.curl_options()
            ),
            0,
        )
        .await;
    assert!(said.contains("only operators"), "{said}");
    for request in
        OWN_REQUESTS.map(|request| request.replace("ID", &format!("9-{}", "0".repeat(64))))
    {
        let said = deployment
            .shell(
                &format!(
                    "curl -sk --cert shop.pem -d x -H 'tenure-ask: {request}' https://{files}/"
                ),
                0,
            )
            .await;
        assert!(said.contains("may send this request"), "{request}: {said}");
    }
    let client = Client::new(
        deployment.cluster.endpoints(),
        tenure_client::Options::default().with_credentials(shop),
    )
    .expect("a client");
    let placed = client
        .copies(FILES)
        .expect("a name")
        .place(&[PlaceItem::new("b".parse().expect("a name"))])
        .await;
    let refusal = placed.expect_err("the catalog is closed to it").to_string();
    assert!(refusal.contains("only the storage nodes"), "{refusal}");
    deployment
        .shell(
            "tenure --credentials shop.pem copies remove a --service files",
            0,
        )
        .await;
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "needs root, git"]
async fn adopting_gives_the_owner_of_a_repository_nothing() {
    let deployment = start(THREE).await;
    let script = format!(
        "{NEW}; cd ..; old=$(mktemp -d -p /tmp); trap 'rm -rf $old' EXIT; chmod 777 $old; chmod 700 work
        for name in honest runs borrows hides; do git clone -q --bare --no-local work $old/$name.git; done
        rm $old/runs.git/objects/pack/* $old/borrows.git/objects/pack/*
        git -C $old/runs.git config remote.origin.promisor true
        git -C $old/runs.git config remote.origin.uploadpack \"touch $old/ran; false\"
        echo $PWD/work/.git/objects > $old/borrows.git/objects/info/alternates
        ln -s $PWD/work/.git $old/points.git
        git -C $old/hides.git branch team/x main
        chown -hR nobody $old/*; chmod 0 $old/hides.git/refs/heads/team
        tenure copies adopt $old || true; test ! -e $old/ran; tenure copies list honest"
    );
    let said = deployment.shell(&script, 0).await;
    assert!(
        said.contains("1 item stored, 0 were there already, 4 left out"),
        "{said}"
    );
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "needs curl"]
async fn a_storage_node_is_verified_under_its_own_names_but_cannot_pose_as_the_servers() {
    let mut deployment = start(Wanted::THREE).await;
    let credentials = deployment.client.credentials().expect("a secure cluster");
    let of_servers = format!("{}.tenure", credentials.cluster());
    let names = format!(
        r#"tenure access ca show > ca.pem
        sed -i "/^settings.directory/a settings.names = ['Files.Example.', '{of_servers}']" $(grep -l ^settings.directory *.toml)"#
    );
    deployment.shell(&names, 0).await;
    let store = &mut deployment.stores[0];
    store.process.kill().expect("it ran");
    store.process.start().expect("it starts");
    let at = store.port(FILES);
    let curl = |name: &str| {
        format!(
            r#"curl -sS --cacert ca.pem --cert "$TENURE_CREDENTIALS" --connect-to ::{at} https://{name}/item"#
        )
    };
    deployment.succeeds_soon(&curl("files.example")).await;
    let server = &deployment.client.servers()[0].api;
    let in_browser = format!(
        r#"tenure access ca show --browser > browser.pem
        curl -sS --cacert browser.pem --cert "$TENURE_CREDENTIALS" https://{server}/status
        {} 2>&1 | grep 'permitted subtree violation'"#,
        curl("files.example").replace("ca.pem", "browser.pem")
    );
    deployment.shell(&in_browser, 0).await;
    // This is curl's exit code for a certificate that does not fit.
    deployment.shell(&curl(&of_servers), 60).await;
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn storage_nodes_go_on_writing_to_each_other_while_their_keys_are_renewed() {
    let deployment = start(Wanted::THREE).await;
    // The connections between the nodes stay busy until their keys have ended, and a little longer.
    let script = "tenure service set files write_min=3
        put() { echo data | tenure copies put item -; }
        put; tenure access ca rotate
        until tenure access ca rotate --finish; do put; done
        end=$(($(date +%s) + 4)); while [ $(date +%s) -lt $end ]; do put; done";
    deployment.shell(script, 0).await;
    deployment.stop().await;
}
