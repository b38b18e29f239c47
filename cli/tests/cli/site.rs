//! Pastes the commands of `docs/site.md` into three shells. Loopback addresses stand in for the machines.

use crate::launch::poll;
use rustix::process::{Pid, Signal, kill_process_group};
use std::{
    fs::{self, File},
    io::Write,
    os::unix::process::CommandExt,
    path::Path,
    process::{Child, Command, Stdio},
};
use tempfile::TempDir;

const PAGE: &str = include_str!("../../../docs/site.md");

/// A shell with its own home. It exits at the first command that fails.
struct Machine {
    shell: Child,
    home: TempDir,
}

impl Machine {
    fn new(number: u8) -> Self {
        let home = tempfile::tempdir().expect("a home");
        let screen = File::create(home.path().join("screen")).expect("a file");
        let programs = Path::new(env!("CARGO_BIN_EXE_tenure")).with_file_name("");
        let path = std::env::var("PATH").expect("a PATH");
        let shell = Command::new("bash")
            .arg("-e")
            .env("N", number.to_string())
            .env("HOME", home.path())
            .env("PATH", format!("{}:{path}", programs.display()))
            .current_dir(home.path())
            .stdin(Stdio::piped())
            .stdout(screen.try_clone().expect("a second handle"))
            .stderr(screen)
            .process_group(0)
            .spawn()
            .expect("bash starts");
        Self { shell, home }
    }

    fn paste(&mut self, commands: &str) {
        let keyboard = self.shell.stdin.as_mut().expect("stdin is piped");
        writeln!(keyboard, "{commands}\n: > ~/done").expect("the shell reads");
        poll(commands, || {
            let exited = self.shell.try_wait().expect("the shell is our child");
            assert_eq!(exited, None, "a command failed:\n{commands}");
            fs::remove_file(self.home.path().join("done")).is_ok()
        });
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.home.path().join(file)).unwrap_or_default()
    }
}

impl Drop for Machine {
    #[allow(clippy::print_stdout, reason = "a failed test shows this")]
    fn drop(&mut self) {
        let _gone = kill_process_group(Pid::from_child(&self.shell), Signal::KILL);
        let _status = self.shell.wait();
        println!("{}\n{}", self.read("screen"), self.read("tenure/agent.log"));
    }
}

#[test]
fn the_page_leads_from_empty_machines_to_a_failover() {
    // The page has fixed ports. Two runs at once would collide without their own addresses.
    let [low, high, ..] = std::process::id().to_le_bytes();
    let page = PAGE.replace("10.0.0.", &format!("127.{}.{low}.", high.max(1)));
    let mut machines = [1, 2, 3].map(Machine::new);
    for block in page.split("```sh\n").skip(1) {
        let (commands, _) = block.split_once("```").expect("the block ends");
        let count = match commands.lines().next() {
            Some("# On each machine") => 3,
            Some("# On machine 1") => 1,
            other => panic!("a block must say where it runs, not {other:?}"),
        };
        for machine in &mut machines[..count] {
            machine.paste(commands);
        }
    }
    let screen = machines[0].read("screen");
    assert!(screen.contains("nothing acknowledged was lost"));
    assert!(screen.contains("\nhello\n"));
}
