//! `tenure dev` as a person uses it: these tests read its output, and follow it.

use rustix::process::{Pid, Signal, kill_process};
use std::{
    io::{BufRead, BufReader, Write},
    net::TcpStream,
    process::{Child, Command, Stdio},
    sync::mpsc::{Receiver, channel},
    time::{Duration, Instant},
};

/// How long anything may take on a busy machine.
const BOUND: Duration = Duration::from_secs(90);

/// A running `tenure dev`. It is killed when this is dropped.
struct Demo {
    child: Child,
    lines: Receiver<String>,
    /// The lines that were read so far.
    said: Vec<String>,
    temporary: tempfile::TempDir,
}

impl Demo {
    fn start(adjust: impl FnOnce(&mut Command) -> &mut Command) -> Self {
        let temporary = tempfile::tempdir().expect("a directory");
        let mut command = Command::new(testkit::cluster::binary::tenure().expect("the program"));
        for variable in ["TENURE_SERVERS", "TENURE_ACTOR", "TENURE_CREDENTIALS"] {
            command.env_remove(variable);
        }
        command
            .env("TENURE_DIR", "/nonexistent")
            .stdin(Stdio::null());
        adjust(command.args(["dev", "--free-ports"]));
        command.env("TMPDIR", temporary.path());
        let mut child = command.stdout(Stdio::piped()).spawn().expect("it starts");
        let stdout = BufReader::new(child.stdout.take().expect("stdout is piped"));
        let (sender, lines) = channel();
        let read = || stdout.lines().map_while(Result::ok);
        std::thread::spawn(move || read().try_for_each(|line| sender.send(line)));
        Self {
            child,
            lines,
            said: Vec::new(),
            temporary,
        }
    }

    /// Reads on until each of these texts was in a new line, in any order.
    fn wait_for(&mut self, texts: &[&str]) {
        let (until, from) = (Instant::now() + BOUND, self.said.len());
        while !texts
            .iter()
            .all(|text| self.said[from..].concat().contains(text))
        {
            let left = until.saturating_duration_since(Instant::now());
            match self.lines.recv_timeout(left) {
                Ok(line) => self.said.push(line),
                Err(why) => panic!("no {texts:?}: {why}:\n{}", self.said.join("\n")),
            }
        }
    }

    /// The word behind the last occurrence of a text.
    fn word_after(&self, text: &str) -> String {
        let mut rests = self.said.iter().filter_map(|line| line.split_once(text));
        let word = rests
            .next_back()
            .and_then(|halves| halves.1.split_whitespace().next());
        word.unwrap_or_else(|| panic!("no {text:?} in {:#?}", self.said))
            .to_owned()
    }

    /// The processes that have the demo's `TMPDIR`, or work in it. Redis overwrites its
    /// environment.
    fn processes(&self) -> Vec<String> {
        let directory = self.temporary.path().to_string_lossy();
        let is_ours = |process: &std::path::Path| {
            let environment = std::fs::read(process.join("environ")).unwrap_or_default();
            let cwd = std::fs::read_link(process.join("cwd")).unwrap_or_default();
            String::from_utf8_lossy(&environment).contains(&*directory)
                || cwd.starts_with(&*directory)
        };
        let all = std::fs::read_dir("/proc").expect("Linux").flatten();
        let ours = all.filter(|entry| is_ours(&entry.path()));
        ours.map(|entry| entry.file_name().to_string_lossy().into_owned())
            .collect()
    }

    fn is_gone(&self) -> bool {
        let mut files = std::fs::read_dir(self.temporary.path()).expect("a directory");
        self.processes().is_empty() && files.next().is_none()
    }

    fn end_by(&mut self, signal: Signal) -> Option<i32> {
        send(&self.child.id().to_string(), signal);
        self.child.wait().expect("it ends").code()
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ended = self.child.kill();
        let _status = self.child.wait();
    }
}

fn send(pid: &str, signal: Signal) {
    let pid = pid.parse().ok().and_then(Pid::from_raw);
    kill_process(pid.expect("a process id"), signal).expect("the process runs");
}

/// Sends a request, and returns the first lines of the answer.
fn ask(address: &str, request: &str, lines: usize) -> Vec<String> {
    let mut stream = TcpStream::connect(address).expect("the printed address is open");
    stream.set_read_timeout(Some(BOUND)).expect("a timeout");
    stream.write_all(request.as_bytes()).expect("it reads");
    let answer = BufReader::new(stream).lines().take(lines);
    answer.map(|line| line.expect("it answers")).collect()
}

/// Checks the first failover and the printed addresses.
fn shows_a_failover(demo: &mut Demo, service: &str) {
    demo.wait_for(&["Killing the primary, db-1"]);
    demo.wait_for(&[
        "failed over from db-1",
        "exited",
        "writes are there",
        "crash Tenure's leader",
    ]);
    let acknowledged: u64 = demo.word_after("back: all ").parse().expect("a number");
    assert!(acknowledged >= 300, "{acknowledged}");

    let page = demo.word_after("web UI    http://");
    let get = format!("GET / HTTP/1.1\r\nhost: {page}\r\naccept: text/html\r\n\r\n");
    assert_eq!(ask(&page, &get, 1), ["HTTP/1.1 200 OK"]);
    let get = "*2\r\n$3\r\nget\r\n$6\r\nwrites\r\n";
    let counter = ask(&demo.word_after("  proxy "), get, 2);
    assert!(counter[1].parse::<u64>().expect("a number") > acknowledged);
    let which = format!("SENTINEL GET-MASTER-ADDR-BY-NAME {service}\r\n");
    let named = ask(&demo.word_after("  Sentinel "), &which, 5);
    let primary = format!("{}:{}", named[2], named[4]);
    assert_eq!(ask(&primary, "SET mine 1\r\n", 1), ["+OK"]);
}

/// Pastes the suggested commands, and then kills the primary that they leave.
fn can_be_played_with(demo: &mut Demo) {
    let suggested = demo.said.iter().skip_while(|line| !line.starts_with("Try"));
    let commands: Vec<_> = suggested
        .skip(1)
        .filter(|line| !line.contains("kill"))
        .collect();
    assert!(commands.len() >= 4, "{commands:?}");
    for line in commands {
        let mut shell = Command::new("sh");
        shell.args(["-c", line]).current_dir("/");
        let ran = shell
            .env_remove("TENURE_CREDENTIALS")
            .output()
            .expect("a shell");
        assert!(ran.status.success(), "{line}: {ran:?}");
    }
    demo.wait_for(&["epoch 3", "To crash it", "writes are there"]);
    send(&demo.word_after("kill -9 "), Signal::KILL);
    demo.wait_for(&["epoch 4", "To crash it", "writes are there"]);
    assert!(!demo.said.concat().contains("LOST"), "{:#?}", demo.said);
    assert_eq!(demo.end_by(Signal::INT), Some(0));
    assert!(demo.is_gone(), "left: {:?}", demo.processes());
}

#[test]
fn without_redis_a_stand_in_fails_over_and_ctrl_c_leaves_nothing() {
    let mut demo = Demo::start(|command| command.env("PATH", "/nonexistent"));
    demo.wait_for(&["a stand-in for Redis"]);
    let introduction = demo.said.len() + 1;
    shows_a_failover(&mut demo, "stand-in");
    let rest = demo.said[introduction..].concat();
    assert!(!rest.contains("redis"), "{rest}");
    can_be_played_with(&mut demo);
}

#[test]
#[ignore = "needs redis-server"]
fn with_redis_a_real_one_fails_over_and_ctrl_c_leaves_nothing() {
    let mut demo = Demo::start(|command| command);
    demo.wait_for(&["Each database node runs"]);
    assert!(demo.said.concat().contains("a real Redis"), "none on PATH");
    shows_a_failover(&mut demo, "redis-server");
    can_be_played_with(&mut demo);
}

#[test]
#[ignore = "starts processes"]
fn a_killed_demo_leaves_nothing_even_if_a_process_is_frozen() {
    let mut demo = Demo::start(|command| command.arg("--no-redis"));
    demo.wait_for(&["crash Tenure's leader"]);
    // The demo and its janitor, three servers, three stores and seven agents.
    assert!(demo.processes().len() >= 15, "{:?}", demo.processes());
    send(&demo.word_after("kill -9 "), Signal::STOP);
    assert_eq!(demo.end_by(Signal::KILL), None);
    let until = Instant::now() + BOUND;
    while !demo.is_gone() {
        assert!(Instant::now() < until, "left: {:?}", demo.processes());
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
#[ignore = "starts processes"]
fn a_store_that_does_not_start_ends_the_demo_with_its_log() {
    let path = tempfile::tempdir().expect("a directory");
    let source = path.path().join("script.txt");
    std::fs::write(&source, "#!/bin/sh\necho no luck\n").expect("a file");
    // If this process wrote the program, a child of another test could inherit the open file, and
    // `exec` would fail.
    let mut install = std::process::Command::new("install");
    install.arg(source).arg(path.path().join("redis-server"));
    assert!(install.status().expect("install runs").success());
    let mut demo = Demo::start(|command| command.env("PATH", path.path()).stderr(Stdio::piped()));
    let stderr = demo.child.stderr.take().expect("stderr is piped");
    let message = std::io::read_to_string(stderr).expect("a text");
    assert!(
        message.contains("did not start") && message.contains("no luck"),
        "{message}"
    );
    assert_eq!(demo.child.wait().expect("it ends").code(), Some(3));
    assert!(demo.is_gone(), "left: {:?}", demo.processes());
}
