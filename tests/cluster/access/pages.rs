//! Pastes the commands of the documentation into a shell on each machine.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::TempDir;
use testkit::failover::network::{Host, Network, enter_new};

use super::identities::{WAIT, says, tenure};
use super::shown::blocks::Book;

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

/// Some machines, each with a shell.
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
            // Such as "machine 1", "machines 2 and 3" or "machines 1 to 3".
            let numbers = Vec::from_iter(place.split(' ').flat_map(str::parse::<usize>));
            let machines = match numbers[..] {
                [] if place == "each machine" => 1..=self.shells.len(),
                [only] => only..=only,
                [first, last] => first..=last,
                _ => panic!("no machine is {place:?}"),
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
        include_str!("../../../docs/tutorial/first-cluster.md"),
        &[Host::LOOPBACK; 3],
        &own_loopback(),
    )
    .await;
    says(&screen, "\nhello\n");
    says(&screen, "user ann from 127.");
}

/// Runs a test on machines with networks of their own. Their addresses begin with `10.77.0.`.
fn in_namespaces(machines: usize, test: impl AsyncFnOnce(&[Host]) + Send + 'static) {
    // Use a separate thread, because a thread cannot return from a new network namespace.
    let thread = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime");
        let dir = tempfile::tempdir().expect("a directory");
        enter_new(dir.path()).expect("a namespace");
        let network = Network::namespaces(machines, None, dir.path()).expect("the machines");
        runtime.block_on(test(&network.hosts));
    });
    thread.join().expect("the page works");
}

#[test]
#[ignore = "needs root for namespaces, mariadbd, redis-server, haproxy, git, python3, curl"]
fn the_whole_cluster_loses_a_machine_and_no_data() {
    const PAGE: &str = include_str!("../../../docs/tutorial/whole-cluster.md");
    const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/examples/cluster");
    in_namespaces(5, async |hosts| {
        let mut deployment = Deployment::on(hosts, "10.77.0.");
        // The page has the reader put in their own addresses.
        let copy =
            format!("cp -r {FILES} ~/cluster; sed -i 's/10[.]0[.]0[.]/10.77.0./g' ~/cluster/*");
        deployment.paste(1..=5, &copy).await;
        let (before, after) = PAGE.split_once("## 6. ").expect("the loss of a machine");
        deployment.follow(before).await;
        deployment.paste([1], "tenure status > ~/status").await;
        let mut book = Book::of_pages(&["docs/tutorial/whole-cluster.md"]);
        for shown in book.of("whole-cluster") {
            let status = deployment.read(1, "status").replace("10.77.0.", "10.0.0.");
            book.settle(&shown, &[status]);
        }
        book.finish();

        deployment.follow(after).await;
        let receipts = deployment.read(2, "screen");
        assert_eq!(
            receipts.matches("had acknowledged was lost").count(),
            2,
            "{receipts}"
        );
        let ran = [4, 5].map(|machine| !deployment.read(machine, "tenure/ticks").is_empty());
        assert_eq!(
            ran,
            [true, false],
            "the job has run on these front machines"
        );
    });
}
