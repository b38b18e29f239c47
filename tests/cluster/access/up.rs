//! `tenure cluster up`: the same command on every machine.

use futures::future::join_all;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use testkit::ports::free_ports;

use super::identities::WAIT;
use super::machines::Machine;

struct Site {
    port: u16,
    hosts: Vec<String>,
}

impl Site {
    fn of(count: u16) -> Self {
        let port = free_ports(1).expect("a port")[0];
        let host = |at| format!("127.{}.{}.{}", 80 + at, port / 250, port % 250 + 1);
        let hosts = (0..count).map(host).collect();
        Self { port, hosts }
    }

    async fn up(&self, at: usize, machine: &Machine, more: &str) -> Result<String, String> {
        let line = format!(
            "--json cluster up prod-1 --machines {} --address {} --port {} --name db-{at} --secret-file {} {more}",
            self.hosts.join(","),
            self.hosts[at],
            self.port,
            machine.dir.path().join("secret").display()
        );
        machine.try_run(&line).await
    }

    /// Runs the command, and starts the server once its file has this address.
    async fn up_with_server(&self, at: usize, machine: &Machine, more: &str) -> Machine {
        let mut runner = machine.sharing_files();
        let start = async {
            let has_address = async || {
                let config = machine.dir.path().join("server.toml");
                let text = fs::read_to_string(&config).ok()?;
                let stated = fs::read_to_string(config.with_file_name("address"));
                let all = text + &stated.unwrap_or_default();
                all.contains(&self.hosts[at]).then_some(())
            };
            WAIT.eventually("server.toml", has_address).await;
            runner.start("server");
        };
        let (said, ()) = tokio::join!(self.up(at, machine, more), start);
        assert!(said.expect("it joins").contains(r#""changed": true"#));
        runner
    }

    async fn found(&self) -> (Vec<Machine>, Vec<Machine>) {
        let machines = Vec::from_iter(self.hosts.iter().map(|_| machine(SECRET)));
        let ups = machines.iter().enumerate();
        let ups = ups.map(|(at, machine)| self.up_with_server(at, machine, ""));
        let servers = join_all(ups).await;
        machines[0].until("status", "3 of 3").await;
        (machines, servers)
    }
}

const SECRET: &str = "sixteen or more characters\n";

fn machine(secret: &str) -> Machine {
    let machine = Machine::new();
    let file = machine.dir.path().join("secret");
    fs::write(&file, secret).expect("a file");
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).expect("a mode");
    machine
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "starts processes"]
async fn a_rebuilt_first_machine_founds_nothing_and_succeeds_itself_with_a_token() {
    let site = Site::of(3);
    let (machines, mut servers) = site.found().await;
    for (at, machine) in machines.iter().enumerate() {
        let again = site.up(at, machine, "").await.expect("it has joined");
        assert!(again.contains(r#""changed": false"#), "{again}");
    }
    let invite = "invite machine db-0 --as-server";
    let mut agent = machines[0].sharing_files();
    agent.start("agent");
    machines[1].until("node list", "active").await;
    let refusal = machines[1].try_run(invite).await.expect_err("it lives");
    assert!(refusal.contains("is not dead"), "{refusal}");

    (agent.daemon, servers[0].daemon) = (None, None);
    let rebuilt = machine(SECRET);
    let refusal = site.up(0, &rebuilt, "").await.expect_err("no founding");
    assert!(
        refusal.contains("denied") && refusal.contains(invite),
        "{refusal}"
    );
    assert!(!rebuilt.dir.path().join("server.toml").exists());

    let token = WAIT.until("a token", async || machines[1].try_run(invite).await);
    let file = rebuilt.dir.path().join("token");
    fs::write(&file, token.await.expect("a token")).expect("a file");
    let with_token = format!("--token-file {}", file.display());
    let _server = site.up_with_server(0, &rebuilt, &with_token).await;
    rebuilt.until("status", "3 of 3").await;

    machines[1].run("access revoke node db-2").await;
    let refusal = site.up(2, &machines[2], "").await.expect_err("it is out");
    assert!(refusal.contains(r#""refused""#), "{refusal}");

    servers.clear();
    let refusal = site
        .up(0, &rebuilt, "--deadline 1s")
        .await
        .expect_err("no quorum");
    assert!(refusal.contains("tenure recover"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "starts processes"]
async fn a_machine_follows_a_new_address_only_when_the_old_one_is_silent() {
    let mut site = Site::of(3);
    let (machines, mut servers) = site.found().await;
    let (moved, old) = (&machines[2], site.hosts[2].clone());
    for name in ["server.toml", "agent.toml"] {
        let text = fs::read_to_string(moved.dir.path().join(name)).expect("a file");
        assert!(!text.contains(&format!("\"{old}:")), "{text}");
    }
    site.hosts[2] = old.replace("127.82.", "127.89.");
    let refusal = site.up(2, moved, "").await.expect_err("it is in use");
    assert!(
        refusal.contains(&format!("is in use at {old}")),
        "{refusal}"
    );

    servers[2].daemon = None;
    let _server = site.up_with_server(2, moved, "").await;
    machines[0].until("raft status", &site.hosts[2]).await;
    machines[0].until("status", "3 of 3").await;
    let checked = machines[1]
        .try_run("check")
        .await
        .unwrap_or_else(|said| said);
    assert!(
        !checked.contains(&format!("{old}:{}", site.port)),
        "{checked}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "starts processes"]
async fn nothing_is_founded_unless_every_machine_answers_with_the_same_secret() {
    let site = Site::of(3);
    for (second, words) in [
        (SECRET, &site.hosts[2][..]),
        ("another one, just as long", "another secret"),
    ] {
        let machines = [machine(SECRET), machine(second)];
        let ups = [0, 1].map(|at| site.up(at, &machines[at], "--wait 3s"));
        let refusals = Vec::from_iter(join_all(ups).await.into_iter().filter_map(Result::err));
        assert_eq!(refusals.len(), 2);
        assert!(refusals.concat().contains(words), "{refusals:?}");
        assert!(!machines[0].dir.path().join("server.toml").exists());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "starts processes"]
async fn a_repeated_command_succeeds_and_says_that_nothing_changed() {
    let first = Machine::new().found().await;
    for line in [
        "service add web kind=peers",
        "service add db kind=primary",
        "service set db max_lag=1m30s",
        "node add spare zone=a",
        "node set spare weight=90",
        "node activate spare",
        "cluster set agent_grace=11.5s",
        "cluster set history_max=500",
        "service instance add web spare 10.0.0.100:80",
        "service instance set web spare preference=5",
        "service instance remove web spare",
        "service remove web",
        "pause db --reason work",
        "resume db",
        "node pin spare down --reason work",
        "node unpin spare",
        "node maintenance spare",
        "node drain spare",
        "node remove spare",
    ] {
        for changed in [true, false] {
            let said = first.run(&format!("--json {line}")).await;
            assert!(
                said.contains(&format!(r#""changed": {changed}"#)),
                "{line}: {said}"
            );
        }
    }
    for line in [
        "raft remove 9",
        "raft transfer --to 1",
        "cluster finalize",
        "service review db",
    ] {
        let said = first.run(&format!("--json {line}")).await;
        assert!(said.contains(r#""changed": false"#), "{line}: {said}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "starts processes"]
async fn a_topology_reads_back_and_is_refused_whole_if_it_is_empty_or_too_large() {
    let first = Machine::new().found().await;
    let file = first.dir.path().join("topology.toml");
    let apply = async |text: &str, flag: &str| {
        fs::write(&file, text).expect("a file");
        first
            .try_run(&format!("cluster apply {} {flag}", file.display()))
            .await
    };
    let label = r#"nodes.a.labels."it's \"so\"" = "both ' and \"""#;
    apply(label, "--yes").await.expect("it is applied");
    let exported = first.run("cluster export").await;
    apply(&exported, "--dry-run").await.expect("no difference");
    let services = (0..=10_000).map(|at| format!("services.s{at}.kind = 'peers'\n"));
    for (text, words) in [
        (String::new(), "has no node"),
        (services.collect(), "the limit is 10000"),
    ] {
        for flag in ["--dry-run", "--yes --remove"] {
            let refusal = apply(&text, flag).await.expect_err("it is refused");
            assert!(refusal.contains(words), "{refusal}");
        }
    }
    assert_eq!(first.run("cluster export").await, exported);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "starts processes"]
async fn no_token_takes_the_name_of_a_node_that_has_come_back() {
    let mut site = Site::of(3);
    let (machines, _servers) = site.found().await;
    let mut living = Machine::new();
    living
        .set_up(&format!(
            "join {}",
            machines[0].run("invite node db-3").await
        ))
        .await;
    living.start("agent");
    machines[0].until("node show db-3", "active").await;
    machines[0].run("raft transfer").await;
    let refusal = machines[0]
        .try_run("invite machine db-3")
        .await
        .expect_err("it lives");
    assert!(refusal.contains("is not dead"), "{refusal}");

    let token = machines[0].run("invite node db-3 --replace").await;
    site.hosts.push(site.hosts[2].replace("127.82.", "127.89."));
    let other = machine(SECRET);
    let file = other.dir.path().join("token");
    fs::write(&file, token).expect("a file");
    let refusal = site
        .up(3, &other, &format!("--token-file {}", file.display()))
        .await;
    let refusal = refusal.expect_err("it lives");
    assert!(refusal.contains("has just sent a heartbeat"), "{refusal}");
}
