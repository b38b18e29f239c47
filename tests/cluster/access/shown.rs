//! Compares the output that the documentation shows with what the commands really print.
//!
//! A page marks a `console` block with the situation that it shows, such as
//! `<!-- output: healthy -->`. This test takes a real cluster through each situation, and runs the
//! commands of those blocks on its first machine.
//!
//! Numbers, ids and the order of words may differ from run to run, and are not compared. A block
//! with a line `...` is an excerpt. Run the test with `UPDATE_EXPECT=1` to fill in all other
//! blocks that differ.

pub(super) mod blocks;

use std::collections::BTreeMap;

use testkit::failover::network::Host;

use super::identities::WAIT;
use super::pages::{Deployment, own_loopback};
use blocks::{Book, Shown};

const ALL: [usize; 3] = [1, 2, 3];

/// Three Redis that replicate without Tenure, as a user has them before the installation.
const REDIS: &str = r#"
umask 077 && export TENURE_DIR=~/tenure && mkdir ~/tenure && cd ~/tenure
printf "bind 10.0.0.$N\nbind-source-addr 10.0.0.$N\npidfile $PWD/redis.pid\nrepl-diskless-sync-delay 0\nprotected-mode no\n" > redis.conf
[ $N = 1 ] || echo "replicaof 10.0.0.1 6379" >> redis.conf
start_redis() { redis-server "$PWD/redis.conf" > redis.log 2>&1 & }
start_redis
until redis-cli -h 10.0.0.$N INFO replication | grep -E 'role:master|link_status:up'; do sleep 0.1; done"#;

/// The ports for foreign protocols. With the default timing, a busy machine could show an election
/// as a problem.
const SERVER: &str = r#"
cat >> server.toml <<EOF
timing = { heartbeat = '300ms', election_min = '1s', election_max = '1300ms' }
sentinel = { listen = '10.0.0.$N:26379', names = { mymaster = 'redis-server' }, public = true }
dns = { listen = '10.0.0.$N:7453', public = true }
EOF
tenure server > server.log 2>&1 &"#;

const AGENT: &str = r#"
tenure agent > agent.log 2>&1 &"#;

const STORAGE_NODE: &str = r#"
mkdir files
printf "[[services]]\nname='files'\ndriver='files'\nendpoint='10.0.0.$N:7440'\nsettings.directory='$PWD/files'\n" >> agent.toml
kill -HUP %'tenure agent'"#;

/// Undoes what a block may have changed.
const BACK_TO_HEALTHY: &str = r#"
for node in db-1 db-2 db-3; do tenure node activate $node || true; tenure node unpin $node || true; done
tenure resume redis-server || true
tenure service set redis-server mode=strict outage=0s lease=0s best_survivor=true
tenure service review redis-server || true
tenure status --wait
tenure primary redis-server | grep db-1 || tenure switchover redis-server --to db-1
tenure status --wait"#;

struct Cluster {
    machines: Deployment,
    network: String,
    book: Book,
    /// What each command of the installation has printed.
    installed: BTreeMap<String, String>,
}

impl Cluster {
    /// Runs a command, and returns what it has printed as a reader's machine would print it.
    async fn output(&mut self, machine: usize, command: &str) -> String {
        let capture = format!(
            "{{ {command}; }} > ~/output 2>&1 < /dev/null || true; cat ~/output; echo ~ > ~/home"
        );
        self.machines.paste([machine], &capture).await;
        let home = self.machines.read(machine, "home");
        let output = self.machines.read(machine, "output");
        let output = output
            .replace(home.trim(), "/root")
            .replace("127.0.0.1", "10.0.0.1");
        // The reader's addresses are shorter. A column that follows one must stay where it is.
        let padding = " ".repeat(self.network.len() - "10.0.0.".len());
        let cells = output.split_inclusive("  ").map(|cell| {
            let is_address = cell.trim_start().starts_with(&self.network)
                && cell.split_whitespace().count() == 1;
            cell.replace(&self.network, "10.0.0.") + if is_address { &padding } else { "" }
        });
        cells.collect()
    }

    async fn record(&mut self, machine: usize, command: &str) {
        let output = self.output(machine, command).await;
        self.installed.entry(command.to_owned()).or_insert(output);
    }

    async fn install(&mut self) {
        self.machines.paste(ALL, REDIS).await;
        self.record(1, "tenure init prod-1 --address 10.0.0.1")
            .await;
        self.machines.paste([1], SERVER).await;
        self.record(1, "tenure invite server --uses 2").await;
        for machine in [2, 3] {
            self.record(
                machine,
                &format!("tenure join TOKEN --address 10.0.0.{machine}"),
            )
            .await;
            self.machines.paste([machine], SERVER).await;
        }
        self.machines
            .paste(
                [1],
                "tenure invite user ann --role admin | xargs tenure join",
            )
            .await;

        self.record(1, "tenure service add redis-server kind=primary replicas=2")
            .await;
        self.record(1, "tenure invite node --uses 3 --services redis-server")
            .await;
        for machine in ALL {
            self.record(
                machine,
                &format!("tenure join TOKEN --name db-{machine} --address 10.0.0.{machine}"),
            )
            .await;
            self.record(machine, "tenure adopt").await;
        }
        self.machines.paste(ALL, AGENT).await;
        // The progress lines of this command depend on how fast the agents start.
        self.record(
            1,
            "tenure service start redis-server --on db-1 2> /dev/null",
        )
        .await;
        self.machines.paste([1], " tenure status --wait").await;
        for shown in self.book.of("setup") {
            let recorded = |command: &str| {
                let mut all = self.installed.iter();
                let found = all
                    .find(|(installed, _)| installed.trim_end_matches(" 2> /dev/null") == command);
                found
                    .unwrap_or_else(|| panic!("the installation does not run `{command}`"))
                    .1
                    .clone()
            };
            let outputs: Vec<String> = shown.commands().map(recorded).collect();
            self.book.settle(&shown, &outputs);
        }
    }

    async fn outputs(&mut self, shown: &Shown) -> Vec<String> {
        let mut outputs = Vec::new();
        for command in shown.commands() {
            outputs.push(self.output(1, command).await);
        }
        outputs
    }

    /// Runs the blocks of a situation whose commands change nothing. A cluster may need a moment to
    /// settle.
    async fn look(&mut self, situation: &str) {
        for shown in self.book.of(situation) {
            let mut outputs = self.outputs(&shown).await;
            let is_as_shown = async || {
                if !shown.matches(&outputs) {
                    outputs = self.outputs(&shown).await;
                }
                shown.matches(&outputs).then_some(())
            };
            WAIT.find(is_as_shown).await;
            self.book.settle(&shown, &outputs);
        }
    }

    /// Runs each block of a situation once, and then the commands `afterwards`.
    async fn change(&mut self, situation: &str, afterwards: &str) {
        for shown in self.book.of(situation) {
            let outputs = self.outputs(&shown).await;
            self.book.settle(&shown, &outputs);
            self.machines.paste([1], afterwards).await;
        }
    }

    async fn until(&mut self, condition: &str) {
        let wait = format!("until {condition}; do sleep 0.1; done");
        self.machines.paste([1], &wait).await;
    }

    async fn kill_primary(&mut self) {
        self.machines
            .paste(
                [1],
                "kill -9 $(cat redis.pid); tenure receipts redis-server --epoch 2",
            )
            .await;
        self.until("tenure status | grep 'too-few-replicas.* 1 replica in sync'")
            .await;
        self.until("tenure status | grep 'redis-server .* ok '")
            .await;
    }

    async fn add_files(&mut self) {
        let allow = "for n in 1 2 3; do tenure access set node db-$n allow=files; done";
        self.machines
            .paste(
                [1],
                &format!("tenure service add files kind=copies copies=3 write_min=2; {allow}"),
            )
            .await;
        self.machines.paste(ALL, STORAGE_NODE).await;
        self.machines
            .paste(
                [1],
                "tenure status --wait; head -c 48000 /dev/zero > cat.jpg",
            )
            .await;
    }
}

#[tokio::test]
#[ignore = "needs redis-server, mariadbd, postgres, git, dig, curl, jq"]
async fn the_pages_show_what_the_commands_print() {
    let network = own_loopback();
    let mut cluster = Cluster {
        machines: Deployment::on(&[Host::LOOPBACK; 3], &network),
        network,
        book: Book::read(),
        installed: BTreeMap::new(),
    };
    cluster.install().await;
    cluster.look("healthy").await;

    cluster.kill_primary().await;
    cluster.look("failed-over").await;
    cluster.machines.paste([1], "start_redis").await;
    cluster
        .until("tenure receipts redis-server --epoch 2 | grep 'db-1 came back'")
        .await;
    cluster.machines.paste([1], BACK_TO_HEALTHY).await;
    cluster.change("changed", BACK_TO_HEALTHY).await;

    cluster.add_files().await;
    cluster.change("copies", "true").await;

    let demo = "mkdir ~/demo; TENURE_DIR=~/demo tenure dev > ~/demo.log 2>&1 &";
    cluster.machines.paste([1], demo).await;
    cluster.until("grep 'web UI' ~/demo.log").await;
    cluster
        .machines
        .paste([1], "kill -INT %?'tenure dev'; wait %?'tenure dev' || true")
        .await;
    for shown in cluster.book.of("demo") {
        cluster
            .book
            .settle(&shown, &[cluster.machines.read(1, "demo.log")]);
    }
    // The test that follows that tutorial compares this.
    cluster.book.of("whole-cluster");
    cluster.book.finish();
}
