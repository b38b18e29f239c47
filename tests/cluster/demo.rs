//! `tenure dev` as a person uses it: these tests read its output, and follow it.

use rustix::process::{Pid, Signal, kill_process};
use std::{
    io::{BufRead, BufReader},
    process::{Child, Command, Stdio},
    sync::mpsc::{Receiver, channel},
    time::{Duration, Instant, SystemTime},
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
        adjust(command.arg("dev"));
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

    /// When a file was last made or removed directly in the demo's `TMPDIR`.
    fn temporary_changed_at(&self) -> SystemTime {
        let metadata = self.temporary.path().metadata().expect("a directory");
        metadata.modified().expect("Linux")
    }

    /// The ids of the demo's processes, and the names of its files.
    fn remains(&self) -> Vec<String> {
        let files = std::fs::read_dir(self.temporary.path()).expect("a directory");
        let names = files
            .flatten()
            .map(|file| file.path().display().to_string());
        self.processes().into_iter().chain(names).collect()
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

/// The last line that the demo prints by itself.
const READY: &str = "the web UI";

/// Checks that the table has a row for each of these services, in which it has lost and regained a
/// third of its redundancy.
fn shows_the_loss_of_a_machine(demo: &mut Demo, services: &[&str]) {
    demo.wait_for(&["Killing m1"]);
    let before = demo.temporary_changed_at();
    demo.wait_for(&[READY]);
    assert_eq!(
        demo.temporary_changed_at(),
        before,
        "a process has made a file beside the demo's directory, which a kill could leave behind"
    );
    let table = demo
        .said
        .iter()
        .skip_while(|line| !line.starts_with("SERVICE"));
    let rows = Vec::from_iter(table.skip(1).take_while(|line| !line.is_empty()));
    let names = Vec::from_iter(rows.iter().filter_map(|row| row.split(' ').next()));
    assert_eq!(names, services, "{:#?}", demo.said);
    for row in rows {
        let cells = Vec::from_iter(
            row.split("  ")
                .map(str::trim)
                .filter(|cell| !cell.is_empty()),
        );
        let [_, what, _, read_back, during, now] = cells[..] else {
            panic!("{row}");
        };
        assert!(
            !what.contains("m1") && !read_back.contains("all 0 "),
            "{row}"
        );
        assert!(
            during != now && (now.starts_with("3 of 3") || now.starts_with("2 of 2")),
            "{row}"
        );
    }
}

/// Pastes the suggested commands, one of which kills the primary of `database`.
fn can_be_played_with(demo: &mut Demo, database: &str) {
    let suggested = demo.said.iter().skip_while(|line| !line.starts_with("Try"));
    // The web UI would not end, and a machine need not have `curl`.
    let ends = |line: &&String| !line.contains(READY) && !line.contains("curl");
    let mut script = Vec::from_iter(suggested.skip(1).filter(ends).cloned()).join("\n");
    let tenure = testkit::cluster::binary::tenure().expect("the program");
    let tenure = tenure.display();
    // The cluster may need a moment after the return of the machine.
    script = script.replace(" status", " status --wait");
    script +=
        &format!("\n{tenure} receipts {database} --epoch 3\n{tenure} service review {database}");
    script += &format!("\n{tenure} status --wait");
    let ran = Command::new("sh")
        .args(["-ec", &script])
        .current_dir("/")
        .env("TENURE_DIR", "/nonexistent")
        .output()
        .expect("a shell");
    assert!(ran.status.success(), "{script}: {ran:?}");
    assert_eq!(demo.end_by(Signal::INT), Some(0));
    assert_eq!(demo.remains(), [""; 0]);
}

#[test]
fn with_nothing_installed_a_machine_is_lost_and_ctrl_c_leaves_nothing() {
    let mut demo = Demo::start(|command| command.env("PATH", "/nonexistent"));
    shows_the_loss_of_a_machine(&mut demo, &["web", "job", "stand-in", "files"]);
    can_be_played_with(&mut demo, "stand-in");
}

#[test]
#[ignore = "needs redis-server, mariadbd, postgres, git"]
fn with_real_stores_a_machine_is_lost_and_ctrl_c_leaves_nothing() {
    let mut demo = Demo::start(|command| command);
    shows_the_loss_of_a_machine(
        &mut demo,
        &["web", "job", "redis", "mariadb", "postgres", "git"],
    );
    can_be_played_with(&mut demo, "redis");
}

#[test]
#[ignore = "starts processes"]
fn a_killed_demo_leaves_nothing_even_if_a_process_is_frozen() {
    let mut demo =
        Demo::start(|command| command.args(["--no-redis", "--no-mariadb", "--no-postgres"]));
    demo.wait_for(&[READY]);
    // Each machine has a server, an agent, a store with its node, and two `tenure run`.
    assert!(demo.processes().len() >= 30, "{:?}", demo.processes());
    send(&demo.word_after("kill -9 "), Signal::STOP);
    assert_eq!(demo.end_by(Signal::KILL), None);
    let until = Instant::now() + BOUND;
    while !demo.remains().is_empty() {
        assert!(Instant::now() < until, "left: {:?}", demo.remains());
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
    assert_eq!(demo.remains(), [""; 0]);
}
