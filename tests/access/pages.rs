//! Pastes the commands of the documentation into three shells.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::TempDir;
use testkit::failover::network::{Host, Network, enter_new, permitted};

use super::identities::{WAIT, says, tenure};

/// A shell with its own home. It exits at the first command that fails.
struct Shell {
    process: Child,
    home: TempDir,
}

impl Shell {
    /// Moves the calling thread into the host's network.
    fn on(host: &Host, number: u8) -> Self {
        host.enter().expect("its network");
        let home = tempfile::tempdir().expect("a home");
        let screen = File::create(home.path().join("screen")).expect("a file");
        let path = std::env::var("PATH").expect("a PATH");
        let process = Command::new("bash")
            .arg("-e")
            .env_clear()
            .env("N", number.to_string())
            .env("HOME", home.path())
            .env(
                "PATH",
                format!("{}:{path}", tenure().with_file_name("").display()),
            )
            .current_dir(home.path())
            .stdin(Stdio::piped())
            .stdout(screen.try_clone().expect("a second handle"))
            .stderr(screen)
            .process_group(0)
            .spawn()
            .expect("bash starts");
        Self { process, home }
    }

    async fn paste(&mut self, commands: &str) {
        let keyboard = self.process.stdin.as_mut().expect("stdin is piped");
        writeln!(keyboard, "{commands}\n: > ~/done").expect("the shell reads");
        let done = async || {
            let exited = self.process.try_wait().expect("the shell is our child");
            assert_eq!(exited, None, "a command failed:\n{commands}");
            fs::remove_file(self.home.path().join("done")).ok()
        };
        WAIT.eventually(commands, done).await;
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.home.path().join(file)).unwrap_or_default()
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        let _gone = kill_process_group(Pid::from_child(&self.process), Signal::KILL);
        let _status = self.process.wait();
        if std::thread::panicking() {
            let all = ["screen", "tenure/agent.log", "tenure/server.log"];
            println!("{}", all.map(|file| self.read(file)).join("\n"));
        }
    }
}

/// Three machines, each with a shell.
pub struct Deployment {
    shells: Vec<Shell>,
    network: String,
}

impl Deployment {
    pub fn on(hosts: &[Host], network: &str) -> Self {
        // This thread must stay in the network of the bridge, or that network would vanish.
        let open = || {
            hosts
                .iter()
                .zip(1..)
                .map(|(host, number)| Shell::on(host, number))
                .collect()
        };
        let shells = std::thread::scope(|scope| scope.spawn(open).join()).expect("shells");
        Self {
            shells,
            network: network.to_owned(),
        }
    }

    /// Pastes each part that begins with `# On`. `TOKEN` stands for the latest invite. Returns the
    /// number of lines.
    pub async fn follow(&mut self, page: &str) -> usize {
        let mut lines = 0;
        for part in page.split("\n# On ").skip(1) {
            let (place, commands) = part.split_once('\n').expect("commands");
            let commands = commands.split("```").next().unwrap_or_default();
            let machines = match place {
                "each machine" => 1..=3,
                "machine 1" => 1..=1,
                "machines 2 and 3" => 2..=3,
                other => panic!("no machine is {other:?}"),
            };
            lines += commands.trim().lines().count();
            self.paste(machines, commands).await;
        }
        lines
    }

    pub async fn paste(&mut self, machines: impl IntoIterator<Item = usize>, commands: &str) {
        let screen = self.read(1, "screen");
        let line = screen.lines().rfind(|line| line.starts_with("tenure1-"));
        let commands = commands
            .replace("10.0.0.", &self.network)
            .replace("TOKEN", line.unwrap_or_default());
        for machine in machines {
            self.shells[machine - 1].paste(&commands).await;
        }
    }

    /// A file in the home of a machine.
    pub fn read(&self, machine: usize, file: &str) -> String {
        self.shells[machine - 1].read(file)
    }
}

/// Follows a page that ends with a failover. Returns the screen of machine 1.
async fn follow(page: &str, hosts: &[Host], network: &str) -> String {
    let (mut deployment, began) = (Deployment::on(hosts, network), Instant::now());
    let lines = deployment.follow(page).await;
    println!("{lines} lines in {:.1?}", began.elapsed());
    deployment
        .paste(
            [1],
            "until [ $(tenure status --json | grep -c '\"voter\": true') = 3 ]; do sleep 1; done",
        )
        .await;
    let screen = deployment.read(1, "screen");
    says(&screen, "No write that a replica had acknowledged was lost");
    screen
}

/// The pages have fixed ports. Two runs at once would collide without their own addresses.
pub fn own_loopback() -> String {
    let [high, low] = testkit::ports::free_ports(1).expect("a unique number")[0].to_be_bytes();
    format!("127.{high}.{low}.")
}

#[tokio::test]
#[ignore = "needs redis-server"]
async fn the_first_deployment_fails_over() {
    let screen = follow(
        include_str!("../../docs/tutorial/first-cluster.md"),
        &[Host::LOOPBACK; 3],
        &own_loopback(),
    )
    .await;
    says(&screen, "\nhello\n");
    says(&screen, "user ann from 127.");
}

#[test]
#[ignore = "needs redis-server"]
fn the_readme_leads_from_three_empty_machines_to_a_failover() {
    const PAGE: &str = include_str!("../../README.md");
    // Use a separate thread, because a thread cannot return from a new network namespace.
    let thread = std::thread::spawn(|| {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime");
        if !matches!(permitted(), Ok(["--net"])) {
            println!("no network namespaces on this machine: loopback addresses stand in");
            return runtime.block_on(follow(PAGE, &[Host::LOOPBACK; 3], &own_loopback()));
        }
        let dir = tempfile::tempdir().expect("a directory");
        enter_new(dir.path()).expect("a namespace");
        let network = Network::namespaces(3, None, dir.path()).expect("three machines");
        runtime.block_on(follow(PAGE, &network.hosts, "10.77.0."))
    });
    thread.join().expect("the page works");
}
