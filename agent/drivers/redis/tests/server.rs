//! A `redis-server` process that belongs to one test.

use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Resource, Rlimit, Signal, kill_process, prlimit};
use tempfile::TempDir;
use tenure_free_ports::free_port;

use super::client::{Client, Reply};

const UP_WITHIN: Duration = Duration::from_secs(20);
/// The state of a socket that listens, in `/proc/net/tcp`.
const LISTENS: &str = "0A";

pub struct Server {
    pub port: u16,
    pub directory: TempDir,
    arguments: Vec<String>,
    password: Option<String>,
    file: Option<String>,
    /// What precedes the command line.
    wrapper: &'static [&'static str],
    child: Option<Child>,
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}

impl Server {
    /// A server without persistence.
    pub fn start() -> Self {
        Self::with(&["--save", ""])
    }

    pub fn with(arguments: &[&str]) -> Self {
        let mut server = Self::stopped(arguments);
        server.launch();
        server
    }

    /// A server that is not running yet.
    pub fn stopped(arguments: &[&str]) -> Self {
        Self {
            port: free_port(),
            directory: tempfile::tempdir().unwrap(),
            arguments: arguments
                .iter()
                .map(|argument| (*argument).to_owned())
                .collect(),
            password: None,
            file: None,
            wrapper: &[],
            child: None,
        }
    }

    pub fn secured(arguments: &[&str], password: &str) -> Self {
        let mut server = Self::stopped(arguments);
        server.password = Some(password.to_owned());
        server
            .arguments
            .extend(["--requirepass".to_owned(), password.to_owned()]);
        server.launch();
        server
    }

    /// A server that outlives the signal with which Linux enforces [`Self::limit_files`].
    pub fn with_small_disk(arguments: &[&str]) -> Self {
        let mut server = Self::stopped(arguments);
        server.wrapper = &["sh", "-c", "trap '' XFSZ; exec \"$@\"", "sh"];
        server.launch();
        server
    }

    /// Makes this process's writes beyond a size fail, as on a full disk. A mount would need root.
    pub fn limit_files(&self, bytes: u64) {
        let limit = Rlimit {
            current: Some(bytes),
            maximum: Some(bytes),
        };
        prlimit(Some(self.pid()), Resource::Fsize, limit).unwrap();
    }

    /// Uses this configuration file from the next start on.
    pub fn configured_by(&mut self, file: &Path) {
        self.file = Some(file.display().to_string());
    }

    /// The command line, with the program first.
    pub fn command(&self) -> Vec<String> {
        let program = ["redis-server".to_owned()]
            .into_iter()
            .chain(self.file.clone());
        let fixed = [
            "--port",
            &self.port.to_string(),
            "--bind",
            "127.0.0.1",
            "--dir",
            &self.directory.path().display().to_string(),
            "--logfile",
            "log",
            "--repl-diskless-sync-delay",
            "0",
        ];
        let fixed = fixed.iter().map(|argument| (*argument).to_owned());
        program
            .chain(fixed)
            .chain(self.arguments.iter().cloned())
            .collect()
    }

    /// More arguments for the next start.
    pub fn add(&mut self, arguments: &[&str]) {
        self.arguments
            .extend(arguments.iter().map(|argument| (*argument).to_owned()));
    }

    pub fn launch(&mut self) {
        self.spawn();
        self.wait_until_up();
    }

    pub fn spawn(&mut self) {
        // A child of the previous process may hold the port a moment longer.
        let until = Instant::now() + UP_WITHIN;
        while TcpListener::bind((Ipv4Addr::LOCALHOST, self.port)).is_err() {
            assert!(Instant::now() < until, "port {} is not free", self.port);
            std::thread::sleep(Duration::from_millis(1));
        }
        let wrapper = self.wrapper.iter().map(|word| (*word).to_owned());
        let words = Vec::from_iter(wrapper.chain(self.command()));
        let child = Command::new(&words[0])
            .args(&words[1..])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap_or_else(|error| {
                panic!("redis-server cannot be started ({error}): install the package redis-server")
            });
        self.child = Some(child);
    }

    pub fn wait_until_up(&self) {
        let until = Instant::now() + UP_WITHIN;
        while Instant::now() < until {
            if let Some(mut client) = Client::open(self.port)
                && self
                    .password
                    .as_ref()
                    .is_none_or(|password| client.ask(&["AUTH", password]).is("OK"))
                && client.ask(&["PING"]).is("PONG")
            {
                return;
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        panic!(
            "redis-server is not up within {UP_WITHIN:?}; its log:\n{}",
            self.log()
        );
    }

    /// The number of unread bytes in the server's sockets. It cannot fall while the server is
    /// frozen.
    pub fn unread(&self) -> u64 {
        let text = std::fs::read_to_string("/proc/net/tcp").unwrap();
        let own = format!(":{:04X}", self.port);
        let sockets = text.lines().skip(1).map(|line| {
            let mut words = line.split_whitespace().skip(1);
            let mut next = || words.next().expect("proc(5) says so");
            (next(), next(), next(), next())
        });
        let own = sockets.filter(|(local, _, state, _)| local.ends_with(&own) && *state != LISTENS);
        let unread = own.map(|(_, _, _, queues)| {
            let (_, unread) = queues.split_once(':').expect("proc(5) says so");
            u64::from_str_radix(unread, 16).unwrap()
        });
        unread.sum()
    }

    /// The log, with Redis's word for a primary where Valkey has its own.
    pub fn log(&self) -> String {
        let log = std::fs::read_to_string(self.directory.path().join("log")).unwrap_or_default();
        log.replace("PRIMARY", "MASTER")
            .replace("primary", "master")
    }

    pub fn client(&self) -> Client {
        let mut client = Client::open(self.port).expect("the server listens");
        if let Some(password) = &self.password {
            assert!(client.ask(&["AUTH", password]).is("OK"));
        }
        client
    }

    /// The value of a parameter.
    pub fn setting(&self, name: &str) -> String {
        let Reply::Many(pair) = self.client().ask(&["CONFIG", "GET", name]) else {
            panic!("a parameter");
        };
        pair[1].text().to_owned()
    }

    pub fn endpoint(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    fn pid(&self) -> Pid {
        let child = self.child.as_ref().expect("the server was started");
        Pid::from_raw(i32::try_from(child.id()).unwrap()).unwrap()
    }

    fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).unwrap();
    }

    /// Waits for the process to exit, and returns its status.
    pub fn exit_code(&mut self) -> Option<i32> {
        assert!(self.ends_within(UP_WITHIN), "{}", self.log());
        self.child.as_mut().unwrap().wait().unwrap().code()
    }

    /// Freezes the server's process, and waits until it is frozen.
    pub fn freeze(&self) {
        self.signal(Signal::STOP);
        let stat = format!("/proc/{}/stat", self.child.as_ref().unwrap().id());
        while !std::fs::read_to_string(&stat).unwrap().contains(") T ") {
            std::thread::yield_now();
        }
    }

    pub fn thaw(&self) {
        self.signal(Signal::CONT);
    }

    /// Sends SIGKILL, and does not wait.
    pub fn shoot(&self) {
        self.signal(Signal::KILL);
    }

    /// Kills the server's process, and waits until it is gone.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // The process may have exited already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Kills the server's process, and the children that save its data.
    pub fn kill_with_children(&mut self) {
        let own = self.pid().as_raw_nonzero();
        let children = std::fs::read_to_string(format!("/proc/{own}/task/{own}/children")).unwrap();
        self.kill();
        for child in children.split_whitespace() {
            kill_process(Pid::from_raw(child.parse().unwrap()).unwrap(), Signal::KILL).unwrap();
        }
    }

    /// Waits up to `bound` for the process to exit, and returns whether it did.
    pub fn ends_within(&mut self, bound: Duration) -> bool {
        let until = Instant::now() + bound;
        while Instant::now() < until {
            if self.child.as_mut().unwrap().try_wait().unwrap().is_some() {
                return true;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        false
    }
}
