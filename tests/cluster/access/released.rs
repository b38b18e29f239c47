//! The current program reads the files of every release, and prints all that they printed.

mod printed;

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;
use tenure_client::access::Invitation;
use tenure_storage::format::{Meta, Pending, decode_command, decode_key, decode_record};
use testkit::failover::network::Host;
use testkit::tools::in_repository;

use super::pages::{Deployment, own_loopback};

/// The directories that `tests/released/freeze` has written.
fn releases() -> Vec<PathBuf> {
    let all = entries(&in_repository("tests/released"));
    let directories = Vec::from_iter(all.filter(|path| path.is_dir()));
    assert!(!directories.is_empty());
    directories
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let all = fs::read_dir(directory).expect("a directory");
    all.map(|entry| entry.expect("an entry").path())
}

fn read(file: &Path) -> String {
    fs::read_to_string(file).unwrap_or_else(|why| panic!("{}: {why}", file.display()))
}

fn json(text: &str) -> Value {
    serde_json::from_str(text).expect("JSON")
}

/// The path of the first thing in `old` that `new` lacks. Additions and other wording do not count.
fn lost(old: &Value, new: &Value) -> Option<String> {
    if let Some(fields) = old.as_object() {
        let is_wording = |key: &str| ["description", "summary"].contains(&key);
        let mut fields = fields
            .iter()
            .filter(|(key, value)| !(is_wording(key) && value.is_string()));
        return fields.find_map(|(key, old)| match new.get(key) {
            Some(new) => Some(format!("/{key}{}", lost(old, new)?)),
            None => Some(format!("/{key}")),
        });
    }
    if let (Some(old), Some(new)) = (old.as_array(), new.as_array()) {
        let is_lost = |old: &&Value| new.iter().all(|new| lost(old, new).is_some());
        return old.iter().find(is_lost).map(|value| format!(": {value}"));
    }
    (old != new).then(|| format!(": {old}"))
}

#[test]
fn every_released_command_and_record_decodes() {
    for release in releases() {
        let mut key = None;
        for line in read(&release.join("format.txt")).lines() {
            let (name, hex) = line.rsplit_once(": ").expect(line);
            let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect(line);
            let bytes = Vec::from_iter((0..hex.len()).step_by(2).map(byte));
            let decoded = match name.split(' ').nth(1) {
                Some("command") => decode_command(&bytes).map(drop),
                Some("key") => decode_key(&bytes).map(|decoded| key = Some(decoded.0)),
                Some("record") => decode_record(key.as_ref().expect(line), &bytes).map(drop),
                Some("pending") => Pending::decode(&bytes).map(drop),
                _ => Meta::decode(&bytes).map(drop),
            };
            assert_eq!(decoded, Ok(()), "{}: {name}", release.display());
        }
    }
}

/// `core/tests/reasons` ties the present examples to the code. So it is enough that the released
/// ones are among them.
#[test]
fn every_released_reason_keeps_its_json_and_its_bytes() {
    let examples = |file: &Path| {
        let example = |text: &str| {
            let lines = Vec::from_iter(text.lines());
            serde_json::json!({ "json": json(lines[0]), "bytes": lines.get(2) })
        };
        Value::from_iter(read(file).split("\n\n").map(example))
    };
    for file in releases()
        .iter()
        .flat_map(|release| entries(&release.join("reasons")))
    {
        let now = in_repository("core/tests/reasons").join(file.file_name().expect("a name"));
        assert_eq!(
            lost(&examples(&file), &examples(&now)),
            None,
            "{}",
            file.display()
        );
    }
}

/// Moves the frozen machine into this home, and to this test's address.
const THAW: &str = r#"
export TENURE_DIR=~/tenure && mkdir ~/tenure && cd ~/tenure
tar --extract --no-same-owner --file "$FROZEN/machine.tar.gz"
sed -i "s|/var/lib/tenure|$PWD|g; s|127\.255\.0\.1|10.0.0.1|g" *.toml credentials.pem */credentials.pem server/access/credentials.pem agent/proxies/*
"#;

async fn thaw(release: &Path) -> Deployment {
    let network = own_loopback();
    let mut deployment = Deployment::on(&[Host::LOOPBACK], &network);
    deployment
        .paste([1], &format!("FROZEN='{}'{THAW}", release.display()))
        .await;
    // The file of a proxy's routes is named after the proxy's address.
    let [old, new] = ["127.255.0.", &network].map(|network| {
        let mut address = tenure_core::values::Digest::new();
        address.update(format!("{network}1:6380").as_bytes());
        format!("agent/proxies/cache.primary.durable.{address}.json")
    });
    deployment.paste([1], &format!("mv {old} {new}")).await;
    deployment
}

#[tokio::test]
#[ignore = "needs redis-server, git, curl"]
async fn a_server_an_agent_and_its_storage_nodes_go_on_with_released_files() {
    // Without a server, only the saved routes lead the proxy to Redis. It starts as a replica, so
    // it confirms no barrier, and the proxy names it in its log. The agent would fence it only
    // within the boot in which the files were frozen, because after any other it must first join.
    let agent_alone = r#"redis-server --bind 10.0.0.1 --replicaof 10.0.0.1 1 > redis.log &
        tenure agent --config "$FROZEN/agent.toml" --check
        tenure agent > agent.log 2>&1 &
        until grep '10.0.0.1:6379: the instance is a replica' agent.log; do redis-cli -h 10.0.0.1 -p 6380 PING || sleep 0.05; done"#;
    // The weight is in the log alone, and the rest is in the image.
    let with_server = r#"tenure server --accept-directory moved
        tenure server > server.log 2>&1 &
        until tenure raft move 1 --raft 10.0.0.1:7401 --api 10.0.0.1:7400; do sleep 0.05; done
        tenure cluster export | grep 'weight = 77'
        for file in topology.toml "$FROZEN/topology.toml"; do tenure cluster apply --dry-run "$file" > /dev/null || [ $? = 1 ]; done
        tenure history | grep 'user ann'
        until tenure copies get greeting - --service files | grep -x hello; do sleep 0.05; done
        until git -c http.sslVerify=false -c http.sslCert=credentials.pem clone https://10.0.0.1:7441/app.git; do sleep 0.05; done
        git -C app log | grep first
        if grep damaged agent.log; then false; fi
        curl --silent --fail --insecure --cert credentials.pem https://10.0.0.1:7400/v1/openapi.json > ~/openapi.json"#;
    for release in releases() {
        let mut deployment = thaw(&release).await;
        deployment.paste([1], agent_alone).await;
        deployment.paste([1], with_server).await;
        Invitation::parse(deployment.read(1, "tenure/invite").trim()).expect("the released invite");
        let [old, new] =
            ["tenure/openapi.json", "openapi.json"].map(|file| json(&deployment.read(1, file)));
        for part in ["paths", "components"] {
            assert_eq!(lost(&old[part], &new[part]), None, "{}", release.display());
        }
    }
}

#[tokio::test]
#[ignore = "starts processes"]
async fn a_released_backup_is_restored() {
    let restore = r"rm -r server server.toml
        tenure recover cluster.backup --passphrase-file password --address 10.0.0.1 --yes
        tenure server > server.log 2>&1 &
        until tenure --credentials credentials.pem cluster export > restored.toml; do sleep 0.05; done
        grep '^.nodes.db-1' restored.toml; [ $(grep -c '^instances.db-1' restored.toml) = 5 ]";
    for release in releases() {
        thaw(&release).await.paste([1], restore).await;
    }
}
