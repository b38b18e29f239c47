//! Options and setup that `server` and `agent` share: logging and open files.

use clap::{Args, ValueEnum};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tracing::level_filters::LevelFilter;

/// The options of a long-running process.
#[derive(Debug, Args)]
pub struct DaemonArgs {
    /// Log level; logs go to stderr
    #[arg(long, value_enum, default_value_t = LogLevel::Info)]
    log: LogLevel,
}

/// The log level.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum LogLevel {
    Off,
    Error,
    Warn,
    Info,
    Debug,
}

impl From<LogLevel> for LevelFilter {
    fn from(level: LogLevel) -> Self {
        match level {
            LogLevel::Off => Self::OFF,
            LogLevel::Error => Self::ERROR,
            LogLevel::Warn => Self::WARN,
            LogLevel::Info => Self::INFO,
            LogLevel::Debug => Self::DEBUG,
        }
    }
}

impl DaemonArgs {
    /// Applies the options to the whole process. Call it once, before anything else.
    pub fn take_up(&self) {
        log_to_stderr(self.log);
        allow_more_files();
    }
}

fn log_to_stderr(level: LogLevel) {
    let colours = std::io::IsTerminal::is_terminal(&std::io::stderr());
    tracing_subscriber::fmt()
        .with_max_level(LevelFilter::from(level))
        .with_writer(std::io::stderr)
        .with_ansi(colours)
        .init();
}

/// The most open files that one process needs: connections of agents, clients and watchers.
const FILES_MAX: u64 = 1 << 20;

/// With the usual soft limit of 1,024 open files, a process runs out of connections. Raises the limit to the
/// hard limit, or to [`FILES_MAX`].
fn allow_more_files() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let wanted = maximum.unwrap_or(FILES_MAX).min(FILES_MAX);
    if current.is_none_or(|current| current >= wanted) {
        return;
    }
    let limit = Rlimit {
        current: Some(wanted),
        maximum,
    };
    if let Err(why) = setrlimit(Resource::Nofile, limit) {
        tracing::warn!(%why, ?current, wanted, "cannot raise the limit of open files");
    }
}
