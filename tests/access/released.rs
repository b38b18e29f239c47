//! The current program beside the released ones: it reads their files, and it shares a cluster with the latest.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;
use tenure_client::access::Invitation;
use tenure_storage::format::{Meta, Pending, decode_command, decode_key, decode_record};
use testkit::failover::network::Host;
use testkit::tools::in_repository;

use super::identities::tenure;
use super::pages::{Site, own_loopback};

/// Names the program of the latest release. The nightly run builds it from its tag.
const RELEASED: &str = "TENURE_RELEASED";

/// The folders that `tests/released/freeze` has written.
fn releases() -> Vec<PathBuf> {
    let all = entries(&in_repository("tests/released"));
    let folders = Vec::from_iter(all.filter(|it| it.is_dir()));
    assert!(!folders.is_empty());
    folders
}

fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let all = fs::read_dir(folder).expect("a folder");
    all.map(|it| it.expect("an entry").path())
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
            .filter(|(key, it)| !(is_wording(key) && it.is_string()));
        return fields.find_map(|(key, old)| match new.get(key) {
            Some(new) => Some(format!("/{key}{}", lost(old, new)?)),
            None => Some(format!("/{key}")),
        });
    }
    if let (Some(old), Some(new)) = (old.as_array(), new.as_array()) {
        let is_lost = |old: &&Value| new.iter().all(|new| lost(old, new).is_some());
        return old.iter().find(is_lost).map(|it| format!(": {it}"));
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
                Some("key") => decode_key(&bytes).map(|it| key = Some(it.0)),
                Some("record") => decode_record(key.as_ref().expect(line), &bytes).map(drop),
                Some("pending") => Pending::decode(&bytes).map(drop),
                _ => Meta::decode(&bytes).map(drop),
            };
            assert_eq!(decoded, Ok(()), "{}: {name}", release.display());
        }
    }
}

/// `core/tests/reasons` ties the present examples to the code. So it is enough that the released ones are among them.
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
        .flat_map(|it| entries(&it.join("reasons")))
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
tar --extract --no-same-owner --file "$FROZEN/site.tar.gz"
sed -i "s|/var/lib/tenure|$PWD|g; s|127\.255\.0\.1|10.0.0.1|g" *.toml login.pem */login.pem server/access/login.pem agent/proxies/*
"#;

async fn thaw(release: &Path) -> Site {
    let mut site = Site::on(&[Host::LOOPBACK], &own_loopback());
    site.paste([1], &format!("FROZEN='{}'{THAW}", release.display()))
        .await;
    site
}

#[tokio::test]
#[ignore = "needs redis-server, git, curl"]
async fn a_server_an_agent_and_its_holders_go_on_with_released_files() {
    // Without a server, only the saved routes lead the proxy to Redis.
    let agent_alone = r#"redis-server --bind 10.0.0.1 > redis.log &
        tenure agent --config "$FROZEN/agent.toml" --check
        tenure agent > agent.log 2>&1 &
        until redis-cli -h 10.0.0.1 -p 6380 PING 2>&1 | grep PONG; do sleep 0.05; done"#;
    // The weight is in the log alone, and the rest is in the image.
    let with_server = r#"tenure server --accept-folder moved
        tenure server > server.log 2>&1 &
        until tenure raft move 1 --raft 10.0.0.1:7401 --api 10.0.0.1:7400; do sleep 0.05; done
        tenure cluster export | grep 'weight = 77'
        for file in topology.toml "$FROZEN/topology.toml"; do tenure cluster plan "$file" > /dev/null || [ $? = 1 ]; done
        tenure history | grep 'login ann'
        until tenure copies get greeting - --service files | grep -x hello; do sleep 0.05; done
        until git -c http.sslVerify=false -c http.sslCert=login.pem clone https://10.0.0.1:7441/app.git; do sleep 0.05; done
        git -C app log | grep first
        if grep damaged agent.log; then false; fi
        curl --silent --fail --insecure --cert login.pem https://10.0.0.1:7400/v1/openapi.json > ~/openapi.json"#;
    for release in releases() {
        let mut site = thaw(&release).await;
        site.paste([1], agent_alone).await;
        site.paste([1], with_server).await;
        Invitation::parse(site.read(1, "tenure/invite").trim()).expect("the released invite");
        let [old, new] = ["tenure/openapi.json", "openapi.json"].map(|it| json(&site.read(1, it)));
        for part in ["paths", "components"] {
            assert_eq!(lost(&old[part], &new[part]), None, "{}", release.display());
        }
    }
}

#[tokio::test]
async fn a_released_backup_is_restored() {
    let restore = r"rm -r server server.toml
        tenure restore site.backup --passphrase-file password --address 10.0.0.1 --yes
        tenure server > server.log 2>&1 &
        until tenure --login login.pem cluster export > restored.toml; do sleep 0.05; done
        grep '^.nodes.db-1' restored.toml; [ $(grep -c '^instances.db-1' restored.toml) = 4 ]";
    for release in releases() {
        thaw(&release).await.paste([1], restore).await;
    }
}

/// Three machines with a server, a Redis and an agent each. `tenure` is a link to the machine's version.
///
/// On a busy machine, a restart can outlast the default lease, and a stall the default election. `packaging/trial` uses
/// the defaults.
const SITE: &str = r#"
# On each machine
umask 077 && export TENURE_DIR=~/tenure && mkdir ~/tenure ~/bin && cd ~/tenure && PATH=~/bin:$PATH
ln -s "$OLD" ~/bin/tenure
printf "bind 10.0.0.$N\nrepl-diskless-sync-delay 0\n" > redis.conf
redis-server "$PWD/redis.conf" > redis.log 2>&1 &
start_server() { tenure server >> server.log 2>&1 & SERVER=$!; }
start_agent() { tenure agent >> agent.log 2>&1 & AGENT=$!; }
timing="timing = { heartbeat = '300ms', election_min = '1s', election_max = '1300ms' }"
# On machine 1
tenure init site-1 --address 10.0.0.1; echo "$timing" >> server.toml; start_server
tenure invite server --uses 2
# On machines 2 and 3
tenure join LINE --address 10.0.0.$N; echo "$timing" >> server.toml; start_server
# On machine 1
until [ $(tenure status --json | grep -c '"voter": true') = 3 ]; do sleep 0.05; done
tenure cluster set fast_lease=10s agent_grace=60s replica_grace=60s switchover=10s
tenure service add cache kind=primary replicas=2 write_acks=1 loss=never
tenure invite node --uses 3 --services cache
# On each machine
tenure join LINE --name db-$N --address 10.0.0.$N
preference=100
echo "services = [{ name = 'cache', driver = 'redis', endpoint = '10.0.0.$N:6379', preference = $preference }]" >> agent.toml
start_agent
until tenure cluster export | grep "instances.db-$N "; do sleep 0.05; done
# On machine 1
tenure service start cache --on db-1
"#;

/// What a package does, in the order of `docs/upgrade.md`. The new preference proves that the leader has heard the new agent.
const REPLACE: &str = r#"
tenure cluster may-stop --wait
ln -sf "$PROGRAM" ~/bin/tenure
kill $SERVER; wait $SERVER; start_server
sed -i "s/preference = $preference/preference = $((preference + 1))/" agent.toml; preference=$((preference + 1))
kill -USR2 $AGENT; wait $AGENT; start_agent
until tenure cluster export | grep "db-$N .*preference = $preference"; do sleep 0.05; done
"#;

async fn released_site() -> Site {
    let old = std::env::var_os(RELEASED).map(PathBuf::from);
    let old = old.unwrap_or_else(|| {
        println!("{RELEASED} is not set: the current program runs beside itself");
        tenure()
    });
    let mut site = Site::on(&[Host::LOOPBACK; 3], &own_loopback());
    let programs = format!("OLD='{}' NEW='{}'", old.display(), tenure().display());
    site.paste(1..=3, &programs).await;
    site.follow(SITE).await;
    site
}

async fn replace(site: &mut Site, machine: usize, program: &str) {
    site.paste([machine], &format!("PROGRAM={program}{REPLACE}"))
        .await;
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn an_upgrade_and_its_way_back_refuse_no_write_and_move_no_primary() {
    let mut site = released_site().await;
    let writer = "redis-cli -h 10.0.0.1 -r -1 -i 0.005 INCR n > ~/answers 2>&1 & WRITER=$!
        more() { seen=$(wc -l < ~/answers); until [ $(wc -l < ~/answers) -gt $seen ]; do kill -0 $WRITER; sleep 0.05; done; }
        until [ -s ~/answers ]; do sleep 0.05; done";
    site.paste([1], writer).await;
    for program in ["$NEW", "$OLD", "$NEW"] {
        for machine in 1..=3 {
            replace(&mut site, machine, program).await;
        }
    }
    let seal = "tenure cluster may-stop --wait
        until tenure cluster seal; do sleep 0.05; done
        tenure status --wait; tenure cluster versions; tenure primary cache --json > ~/primary
        more; kill $WRITER; wait $WRITER || true";
    site.paste([1], seal).await;

    assert_eq!(json(&site.read(1, "primary"))["epoch"], 1);
    let answers = site.read(1, "answers");
    for (answer, number) in answers.lines().zip(1..) {
        assert_eq!(answer, number.to_string());
    }
    let written = answers.lines().count();
    let has_all =
        format!("until [ $(redis-cli -h 10.0.0.$N GET n) -ge {written} ]; do sleep 0.05; done");
    site.paste(1..=3, &has_all).await;
    println!("{written} writes, none refused or lost");
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn a_primary_moves_between_the_versions_in_both_directions() {
    let mut site = released_site().await;
    replace(&mut site, 2, "$NEW").await;
    let moves = "redis-cli -h 10.0.0.1 SET greeting hello
        tenure cluster may-stop --wait; tenure switchover cache --to db-2
        tenure cluster may-stop --wait --node db-2; redis-cli -h 10.0.0.2 SHUTDOWN NOSAVE
        tenure receipts cache --epoch 3
        redis-cli -h 10.0.0.1 GET greeting | grep hello";
    site.paste([1], moves).await;
}
