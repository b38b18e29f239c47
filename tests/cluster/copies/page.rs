//! Runs every command of docs/guides/copies.md in a secure cluster, with the page's own tables in
//! `agent.toml`.
//!
//! The section on repositories has a cluster of its own, because the other commands name no
//! `--service`.

use std::net::SocketAddr;

use tenure_core::records::Health;
use tenure_core::values::ServiceName;
use testkit::cluster::{Cluster, Options};
use testkit::deployment::operator;
use testkit::failover::network::Host;
use testkit::process::Process;

use crate::terminal::{Terminal, WAIT, commands, read_page};

const PAGE: &str = "docs/guides/copies.md";
const PLACEHOLDERS: [(&str, &str); 5] = [
    ("ITEM", "photos/cat.jpg"),
    ("NODE", "db-3"),
    ("SERVICE", "files"),
    ("/srv/old-", "./old-"),
    ("/home/git/", "./"),
];
const OLD_FILES: &str = "seq 9999 > cat.jpg; mkdir old-files; echo old > old-files/note";
const OLD_GIT: &str = "git init -q -b main work; git -C work commit -q --allow-empty -m one
    git clone -q --bare work old-git/team/app.git";
const DAMAGE: &str =
    "for file in db-*/files/items/*/photos%2Fcat.jpg/*; do chmod u+w $file; echo rot >> $file; done
    ! tenure copies verify";
/// What sshd and `git ls-remote` give to the forced command.
const SSH_SESSION: &str = "printf 0000 | SSH_ORIGINAL_COMMAND=\"git-upload-pack 'team/app.git'\"";

/// Cuts a section out of the text, up to the next heading of its level.
fn take_section(text: &mut String, level: &str, title: &str) -> String {
    let heading = format!("\n{level} ");
    let start = text
        .find(&format!("{heading}{title}\n"))
        .expect("a section");
    let length = 1 + text[start + 1..].find(&heading).expect("a later section");
    text.drain(start..start + length).collect()
}

/// Follows the page, and does what its prose asks for between the commands.
struct Reader<'a> {
    cluster: &'a Cluster,
    terminal: Terminal<'a>,
    service: ServiceName,
    /// The address of db-1 on the page.
    address: &'static str,
    text: String,
    agents: Vec<Process>,
}

impl<'a> Reader<'a> {
    fn new(cluster: &'a Cluster, service: &str, address: &'static str, text: String) -> Self {
        let mut terminal = Terminal::new(cluster);
        for (placeholder, value) in PLACEHOLDERS {
            terminal.define(placeholder, value);
        }
        Self {
            cluster,
            terminal,
            service: service.parse().expect("a name"),
            address,
            text,
            agents: Vec::new(),
        }
    }

    async fn follow(&mut self) {
        for line in commands(&self.text) {
            if line.starts_with("tenure access set node db-1") && self.agents.is_empty() {
                self.set_up_nodes(&line).await;
            } else if line.contains("copies git-shell") {
                let refs = self.terminal.run(&format!("{SSH_SESSION} {line}")).await;
                assert!(refs.contains("refs/heads/main"), "{refs}");
            } else {
                self.prepare(&line).await;
                self.terminal.run(&line).await;
            }
        }
    }

    /// Brings about the situation that a command is meant for.
    async fn prepare(&mut self, line: &str) {
        if !self.agents.is_empty() {
            let is_repaired = "tenure copies status | grep 'none is under-replicated'";
            self.terminal.until(is_repaired).await;
        }
        if line.starts_with("tenure access ca show") {
            // The page says that a new storage node gets its certificate within seconds.
            let is_verified = format!(
                "tenure access ca show > ca.pem; curl --cacert ca.pem --cert \"$TENURE_CREDENTIALS\" https://{}/",
                self.address
            );
            self.terminal.until(&is_verified).await;
        } else if line.starts_with("tenure copies restore") {
            let is_in_trash = "tenure copies trash ITEM | grep 'db-1, db-2, db-3'";
            self.terminal.until(is_in_trash).await;
        } else if line.starts_with("tenure copies undo") {
            let latest = "tenure copies log team/app | sed -n '2s/ .*//p'";
            let version = self.terminal.run(latest).await;
            self.terminal.define("VERSION", version.trim());
        } else if line.starts_with("tenure copies accept") {
            self.terminal.run(DAMAGE).await;
            let is_unreadable = "tenure copies list ITEM | grep '0 of 3'";
            self.terminal.until(is_unreadable).await;
        } else if line.starts_with("tenure resume") {
            // This stands for the pause that a restore of the servers leaves.
            self.terminal
                .run("tenure pause SERVICE --reason test")
                .await;
        } else if line.starts_with("tenure copies rebalance") {
            self.add_node().await;
        }
    }

    /// The nodes join without any service, so they depend on the page's command to `allow` it.
    async fn set_up_nodes(&mut self, allow: &str) {
        for number in 1..=3 {
            let config = self.cluster.agent_config(&Host::LOOPBACK, number);
            let config = config.expect("ports");
            let joined = self.cluster.admin().enrol_agent(&config, "").await;
            joined.expect("the node joins");
            let line = allow.replace("db-1", config.node.as_str());
            self.terminal.run(&line).await;
            let at = self.add_node().await;
            if number == 1 {
                self.terminal.define(self.address, &at.to_string());
            }
        }
    }

    /// Starts one more storage node, and waits until it serves.
    async fn add_node(&mut self) -> SocketAddr {
        let (cluster, host) = (self.cluster, &Host::LOOPBACK);
        let (number, dir) = (self.agents.len() + 1, cluster.dir().display());
        let at = host.free_address().expect("a port");
        let blocks = self.text.split("```");
        let tables = String::from_iter(blocks.filter_map(|block| block.strip_prefix("toml\n")))
            .replace(self.address, &at.to_string())
            .replace("/srv/", &format!("{dir}/db-{number}/"))
            .replace("/etc/tenure/", &format!("{dir}/"));
        let config = cluster.agent_config(host, number).expect("ports");
        let agent = cluster.start_agent(host, &config, &tables).await;
        self.agents.push(agent.expect("the agent starts"));
        let all_serve = async || {
            let seen = operator::resolve(cluster.client(), &self.service)
                .await
                .ok()?;
            let instances = seen.instances.iter();
            let healthy = instances.filter(|instance| instance.report.health == Health::Healthy);
            (healthy.count() == number).then_some(())
        };
        WAIT.eventually("the storage nodes serve", all_serve).await;
        at
    }
}

#[tokio::test]
#[ignore = "needs curl"]
async fn every_command_for_files_runs_in_a_secure_cluster() {
    let mut rest = read_page(PAGE);
    take_section(&mut rest, "##", "Repositories");
    // The page opens with an example that needs the service.
    let setup = take_section(&mut rest, "###", "Set up the service");
    let cluster = Cluster::start(Options::servers(1))
        .await
        .expect("a cluster");
    let mut reader = Reader::new(&cluster, "files", "10.0.0.1:7440", format!("{setup}{rest}"));
    reader.terminal.run(OLD_FILES).await;
    reader.follow().await;
    reader.terminal.run("seq 9999 | cmp - back.jpg").await;
}

#[tokio::test]
#[ignore = "needs git"]
async fn every_command_for_repositories_runs_in_a_secure_cluster() {
    let text = take_section(&mut read_page(PAGE), "##", "Repositories");
    let cluster = Cluster::start(Options::servers(1))
        .await
        .expect("a cluster");
    let mut reader = Reader::new(&cluster, "git", "10.0.0.1:7441", text);
    for hook in ["pre-receive", "post-receive"] {
        reader.terminal.install(hook, "cat >> \"$0.input\"");
    }
    reader.terminal.run(OLD_GIT).await;
    reader.follow().await;
    let hooks_ran = "grep develop pre-receive.input; grep develop post-receive.input";
    reader.terminal.until(hooks_ran).await;
}
