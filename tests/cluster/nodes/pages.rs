//! Runs the examples of the client library and of the documentation.

use std::net::SocketAddr;
use std::path::Path;

use tenure_core::access::AccessRole;
use tenure_core::records::{Policy, PrimaryPolicy, ServiceKind};
use tenure_core::values::Note;
use testkit::cluster::binary;
use testkit::cluster::{Cluster, Options};
use testkit::deployment::config::node_name;
use testkit::deployment::operator;
use testkit::failover::network::Host;
use testkit::process::Process;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::programs::{Programs as _, WAIT, name, says, start};

const HERE: &Host = &Host::LOOPBACK;

/// The first block of code in this language.
fn block<'a>(page: &'a str, language: &str) -> &'a str {
    let (_, rest) = page
        .split_once(&format!("```{language}\n"))
        .expect("such a block");
    rest.split_once("```").expect("its end").0
}

/// Starts an example as the node that its first argument names.
async fn example(cluster: &Cluster, name: &str, service: &str, args: &[&str]) -> Process {
    let (node, program) = (args[0], binary::example(name).expect("it builds"));
    let credentials = cluster.node_credentials(node, service).await;
    cluster.spawn(HERE, node, credentials, &program, args)
}

async fn prints(process: &Process, words: &str) {
    WAIT.eventually(words, async || process.log().contains(words).then_some(()))
        .await;
}

#[test]
fn the_pages_show_the_examples_as_they_are() {
    let front_page = include_str!("../../../client/README.md");
    let tutorial = include_str!("../../../docs/tutorial/hold-a-role.md");
    let follow = include_str!("../../../client/examples/follow.rs");
    let hold = include_str!("../../../client/examples/hold.rs");
    for (page, example) in [(front_page, follow), (front_page, hold), (tutorial, hold)] {
        // The line before is for this repository's lints.
        let (_, code) = example.split_once(")]\n").expect("an attribute");
        says(page, code.trim_start());
    }
    let (_, excerpt) = include_str!("../../../README.md")
        .split_once("```rust\n")
        .expect("an excerpt");
    for line in excerpt.lines().take_while(|line| *line != "```") {
        says(hold, line.trim());
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_frozen_leaseholder_does_no_work_after_it_wakes() {
    let cluster = start(Options::servers(1).production_timing()).await;
    let credentials = cluster
        .admin()
        .credentials_for(AccessRole::Service, "follower", &[])
        .await;
    let program = binary::example("follow").expect("it builds");
    let follower = cluster.spawn(
        HERE,
        "follow",
        credentials.expect("a credentials file"),
        &program,
        &["cron"],
    );
    let a = example(&cluster, "hold", "cron", &["a"]).await;
    prints(&a, "working in epoch 1").await;
    let b = example(&cluster, "hold", "cron", &["b"]).await;
    cluster.settled("cron", 2).await;
    a.freeze().expect("a signal");
    prints(&b, "working in epoch 2").await;
    prints(&follower, "is primary in epoch 2").await;
    let work = a.log().matches("working").count();
    a.thaw().expect("a signal");
    cluster.settled("cron", 2).await;
    assert_eq!(a.log().matches("working").count(), work);
}

async fn ask(at: SocketAddr, line: &str) -> Option<String> {
    let (mut stream, mut answer) = (TcpStream::connect(at).await.ok()?, String::new());
    stream
        .write_all(format!("{line}\n").as_bytes())
        .await
        .ok()?;
    stream
        .read_to_string(&mut answer)
        .await
        .ok()
        .map(|_| answer)
}

#[tokio::test]
#[ignore = "slow"]
async fn the_replicated_store_loses_no_word_that_it_has_acknowledged() {
    let cluster = start(Options::servers(1).production_timing()).await;
    let Policy::Primary(usual) = Policy::default_for(ServiceKind::Primary) else {
        panic!("a primary's policy")
    };
    let policy = PrimaryPolicy {
        anti_flap_ms: tenure_core::values::Millis(0),
        ..usual
    };
    cluster.add_service("words", Policy::Primary(policy)).await;
    let nodes = [1, 2, 3].map(|number| {
        (
            node_name(number).to_string(),
            HERE.free_address().expect("a port"),
        )
    });
    let mut stores = Vec::new();
    for (node, at) in &nodes {
        stores.push(example(&cluster, "store", "words", &[node, &at.to_string()]).await);
    }
    operator::choose_first_primary(cluster.client(), &name("words"), WAIT)
        .await
        .expect("a primary");
    let (acknowledged, counter) = (std::cell::RefCell::new(Vec::new()), std::cell::Cell::new(0));
    let write = async {
        for (_, at) in nodes.iter().cycle() {
            let word = format!("w{}", counter.replace(counter.get() + 1));
            if ask(*at, &format!("ADD {word}")).await.as_deref() == Some("OK\n") {
                acknowledged.borrow_mut().push(word);
            }
            tokio::time::sleep(std::time::Duration::from_millis(2)).await;
        }
    };
    let faults = async {
        for is_planned in [false, true, false] {
            let (primary, epoch) = cluster.settled("words", 3).await;
            let before = acknowledged.borrow().len();
            WAIT.eventually("writes", async || {
                (acknowledged.borrow().len() > before + 5).then_some(())
            })
            .await;
            let at = nodes.iter().position(|node| node.0 == primary);
            let store = &mut stores[at.expect("a node")];
            if is_planned {
                cluster
                    .client()
                    .admin()
                    .switchover(&name("words"), None, Note::default())
                    .await
                    .expect("it moves");
            } else {
                store.kill().expect("a kill");
                store.start().expect("a restart");
            }
            WAIT.eventually("a successor", async || {
                (cluster.settled("words", 3).await.1 > epoch).then_some(())
            })
            .await;
        }
    };
    tokio::select! { () = write => {}, () = faults => {} }
    let (primary, _) = cluster.settled("words", 3).await;
    let (_, at) = nodes.iter().find(|node| node.0 == primary).expect("a node");
    let kept = ask(*at, "LIST").await.expect("the words");
    for word in acknowledged.take() {
        assert!(
            kept.split_whitespace().any(|other| other == word),
            "{word} is lost"
        );
    }
}

/// Runs a client of `docs/examples` in a secure cluster. `program` is its command.
async fn follow_and_operate(cluster: &mut Cluster, program: &[&str]) {
    let admin = cluster.admin();
    let credentials = admin
        .credentials_for(AccessRole::Operator, "shop", &[])
        .await;
    let credentials = credentials
        .expect("a credentials file")
        .expect("a secure cluster");
    let start = |cluster: &Cluster, words: &[&str]| {
        let (args, credentials) = ([&program[1..], words].concat(), Some(credentials.clone()));
        cluster.spawn(HERE, words[0], credentials, Path::new(program[0]), &args)
    };
    let follower = start(cluster, &["follow", "cron"]);
    let mut a = cluster.run(HERE, "a", "exec sleep 1000").await;
    cluster.settled("cron", 1).await;
    let mut b = cluster.run(HERE, "b", "exec sleep 1000").await;
    prints(&follower, ":9 serves in epoch 1").await;
    cluster.settled("cron", 2).await;

    // A renewal alone does not disturb the follower, and it survives the end of its key too.
    let renew = format!(
        "access renew --credentials {}",
        credentials.path().display()
    );
    says(cluster.tenure(&renew).await, "Replaced the key");
    let operator = start(cluster, &["switchover", "cron", "b"]);
    prints(&operator, "b is the primary in epoch 2").await;
    prints(&follower, ":9 serves in epoch 2").await;
    assert!(!follower.log().contains("unknown"), "{}", follower.log());
    says(
        cluster.tenure(&format!("{renew} --finish")).await,
        "has ended",
    );

    cluster.settled("cron", 2).await;
    cluster
        .process(0)
        .kill()
        .and_then(|()| b.kill())
        .expect("signals");
    prints(&follower, ":9 serves in epoch 3").await;
    a.kill().expect("a signal");
    let has_outage = async || {
        follower
            .log()
            .ends_with("no primary serves\n")
            .then_some(())
    };
    WAIT.eventually("an outage", has_outage).await;
}

#[tokio::test]
#[ignore = "needs python3"]
async fn the_client_in_python_lives_through_a_renewal_and_a_dead_server() {
    let mut cluster = start(Options::default().production_timing()).await;
    let example = testkit::tools::in_repository("docs/examples/client.py");
    follow_and_operate(&mut cluster, &["python3", &example.to_string_lossy()]).await;
}

#[tokio::test]
#[ignore = "needs go"]
async fn the_client_in_go_lives_through_a_renewal_and_a_dead_server() {
    let mut cluster = start(Options::default().production_timing()).await;
    let (program, mut build) = (
        cluster.dir().join("client"),
        std::process::Command::new("go"),
    );
    build.args(["build", "-o"]).arg(&program);
    build.arg(testkit::tools::in_repository("docs/examples/client.go"));
    let built = testkit::process::output(build).await;
    assert!(built.status.success(), "{built:?}");
    follow_and_operate(&mut cluster, &[&program.to_string_lossy()]).await;
}

/// Kills the web servers of the example, which outlive their agents.
struct Workers(Vec<std::path::PathBuf>);

impl Workers {
    fn kill(&self, at: usize) {
        let _may_be_gone = std::process::Command::new("bash")
            .args(["-c", "kill -9 $(< pid) && rm pid"])
            .current_dir(&self.0[at])
            .output();
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        (0..self.0.len()).for_each(|at| self.kill(at));
    }
}

#[tokio::test]
#[ignore = "needs python3"]
async fn the_script_of_the_command_driver_never_runs_twice() {
    let cluster = start(Options::servers(1).production_timing()).await;
    let page = include_str!("../../../docs/guides/command.md");
    let script = cluster.dir().join("web.sh");
    std::fs::write(&script, block(page, "bash")).expect("a file");
    cluster
        .add_service("web", Policy::Primary(PrimaryPolicy::stateless()))
        .await;
    let workers = Workers(
        [1, 2]
            .map(|number| cluster.dir().join(format!("web-{number}")))
            .into(),
    );
    let ports = [(); 2].map(|()| HERE.free_address().expect("a port"));
    let mut agents = Vec::new();
    for (at, port) in ports.iter().enumerate() {
        std::fs::create_dir(&workers.0[at]).expect("a directory");
        let table = block(page, "toml").replace("10.0.0.1:8080", &port.to_string());
        let table = table.replace(
            "\"/etc/tenure/web.sh\", \"/srv/web\"",
            &format!("\"bash\", {script:?}, {:?}", workers.0[at]),
        );
        let config = cluster.agent_config(HERE, at + 1).expect("ports");
        let agent = cluster.start_agent(HERE, &config, &table).await;
        agents.push(agent.expect("an agent"));
    }
    let running = async || {
        [
            TcpStream::connect(ports[0]).await.is_ok(),
            TcpStream::connect(ports[1]).await.is_ok(),
        ]
    };
    cluster.settled("web", 2).await;
    cluster
        .client()
        .admin()
        .switchover(&name("web"), None, Note::default())
        .await
        .expect("it moves");
    let (primary, epoch) = cluster.settled("web", 2).await;
    let at = usize::from(primary == node_name(2).as_str());
    assert_eq!(running().await, [at == 0, at == 1]);

    agents[at].kill().expect("a signal");
    let explained = async || operator::diagnosis(cluster.client(), &name("web")).await;
    WAIT.eventually("a blocker", async || {
        explained().await.contains("NotStopped").then_some(())
    })
    .await;
    assert_eq!(running().await, [at == 0, at == 1]);
    workers.kill(at);
    WAIT.eventually("the successor", async || {
        (running().await == [at == 1, at == 0]).then_some(())
    })
    .await;
    assert_eq!(cluster.settled("web", 1).await.1, epoch + 1);
}
