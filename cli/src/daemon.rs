//! Options and setup that `server` and `agent` share: logging, open files, and what they tell
//! systemd.

mod queue;
mod repeats;

use crate::exit::CommandError;
use clap::Args;
use queue::LogQueue;
use repeats::{Format, RepeatFilter};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use sd_notify::NotifyState;
use std::convert::Infallible;
use std::io::{self, IsTerminal, Write};
use tracing::{Subscriber, level_filters::LevelFilter};
use tracing_subscriber::{
    Layer, filter::Targets, layer::SubscriberExt, registry::LookupSpan, util::SubscriberInitExt,
};

/// The options of a long-running process.
#[derive(Debug, Args)]
pub struct DaemonArgs {
    /// What to log to stderr: off, error, warn, info or debug; also for single modules, as in
    /// warn,audit=info
    #[arg(long, value_name = "LEVEL,MODULE=LEVEL,..", default_value = "info", value_parser = filter)]
    log: Targets,
}

/// The log of this process. Dropping it writes what is still outstanding.
#[must_use]
pub struct Log {
    repeats: RepeatFilter,
    queue: LogQueue,
}

impl Log {
    /// Writes the outstanding counts and lines, and then makes a last write.
    pub fn end_with(&self, write: impl FnOnce() + Send + 'static) {
        self.repeats.report_all();
        self.queue.end_with(write);
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        self.end_with(|| {});
    }
}

impl DaemonArgs {
    /// Applies the options to the whole process. Call it once, before anything else.
    pub fn take_up(&self, json: bool) -> Result<Log, CommandError> {
        let log = self.start_log(json)?;
        allow_more_files();
        Ok(log)
    }

    /// Applies only the log's options.
    pub fn start_log(&self, json: bool) -> Result<Log, CommandError> {
        let no_thread = |why: io::Error| {
            CommandError::local(format!("cannot start a thread for the log: {why}"))
        };
        let format = if json { Format::Json } else { Format::Text };
        let queue = LogQueue::start().map_err(no_thread)?;
        queue.drain_on_panic();
        let lines = queue.clone();
        let repeats = RepeatFilter::new(format, move |line| lines.clone().write_all(line));
        repeats.start_reporting().map_err(no_thread)?;
        tracing_subscriber::registry()
            .with(self.log.clone())
            .with(formatter(format, repeats.clone()))
            .init();
        Ok(Log { repeats, queue })
    }
}

/// The layer that turns events into lines.
fn formatter<S>(format: Format, writer: RepeatFilter) -> Box<dyn Layer<S> + Send + Sync>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
{
    let lines = tracing_subscriber::fmt::layer().with_writer(writer);
    match format {
        Format::Json => lines
            .json()
            .flatten_event(true)
            .with_span_list(false)
            .boxed(),
        Format::Text => lines.with_ansi(io::stderr().is_terminal()).boxed(),
    }
}

/// Tells systemd that the ports are open. Without systemd this does nothing.
pub fn ready() {
    notify(NotifyState::Ready);
}

fn notify(state: NotifyState<'_>) {
    if let Err(why) = sd_notify::notify(&[state]) {
        tracing::warn!(%why, "cannot notify systemd");
    }
}

/// Feeds systemd's watchdog whenever `is_alive` says yes. Never returns.
pub async fn feed_watchdog(is_alive: impl AsyncFn() -> bool) -> Infallible {
    let Some(limit) = sd_notify::watchdog_enabled() else {
        loop {
            std::future::pending::<()>().await;
        }
    };
    loop {
        if is_alive().await {
            notify(NotifyState::Watchdog);
        }
        tokio::time::sleep(limit / 4).await;
    }
}

/// Tells the log and `systemctl status` what a reload has done. Each changed key comes with whether
/// it is in effect.
pub fn reloaded(result: Result<Vec<(&str, bool)>, String>) {
    let said = match &result {
        Err(why) => {
            format!("the reload failed, so the previous configuration stays in effect. {why}")
        }
        Ok(changes) => {
            let keys = |wanted| {
                let keys = Vec::from_iter(
                    changes
                        .iter()
                        .filter(|change| change.1 == wanted)
                        .map(|change| change.0),
                );
                if keys.is_empty() {
                    "nothing".to_owned()
                } else {
                    keys.join("; ")
                }
            };
            format!(
                "reloaded. In effect now: {}. Needs a restart: {}",
                keys(true),
                keys(false)
            )
        }
    };
    match result.is_ok_and(|changes| changes.iter().all(|change| change.1)) {
        true => tracing::info!("{said}"),
        false => tracing::warn!("{said}"),
    }
    notify(NotifyState::Status(&said.replace('\n', " ")));
}

/// Parses `--log`. The parser of [`Targets`] would take a mistyped level for the name of a module,
/// and log nothing.
fn filter(text: &str) -> Result<Targets, String> {
    let (mut all, mut modules) = (LevelFilter::INFO, Vec::new());
    for part in text.split(',') {
        match part.split_once('=') {
            Some((module, word)) => modules.push((module, level(word)?)),
            None => all = level(part)?,
        }
    }
    // At `info`, openraft prints its inner state, in lines of 1,500 characters. A later entry
    // replaces this one.
    let quiet = Targets::new().with_target("openraft", all.min(LevelFilter::WARN));
    Ok(quiet.with_default(all).with_targets(modules))
}

fn level(word: &str) -> Result<LevelFilter, String> {
    match word {
        "off" => Ok(LevelFilter::OFF),
        "error" => Ok(LevelFilter::ERROR),
        "warn" => Ok(LevelFilter::WARN),
        "info" => Ok(LevelFilter::INFO),
        "debug" => Ok(LevelFilter::DEBUG),
        _ => Err(format!(
            "{word:?} is not a log level. Use off, error, warn, info or debug"
        )),
    }
}

/// The most open files that one process needs: connections of agents, clients and watchers.
const FILES_MAX: u64 = 1 << 20;

/// With the usual soft limit of 1,024 open files, a process runs out of connections. Raises the
/// limit to the hard limit, or to [`FILES_MAX`].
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
        tracing::warn!(%why, current, wanted, "cannot raise the limit of open files, so this process may run out of \
            connections. Raise `LimitNOFILE` in its systemd unit");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tracing::Level;

    #[test]
    fn a_module_has_its_own_level_and_openraft_is_quiet_unless_named() {
        for (text, module, level, logs) in [
            ("debug", "openraft::engine", Level::INFO, false),
            ("info", "openraft::engine", Level::WARN, true),
            ("off", "openraft::engine", Level::ERROR, false),
            ("openraft=info", "openraft::engine", Level::INFO, true),
            ("openraft=info", "tenure_server", Level::INFO, true),
            ("audit=info,warn", "audit", Level::INFO, true),
            ("audit=info,warn", "tenure_server", Level::INFO, false),
        ] {
            let found = filter(text).unwrap().would_enable(module, &level);
            assert_eq!(found, logs, "{text}: {module} at {level}");
        }
    }

    #[test]
    fn a_mistyped_level_is_refused() {
        for text in ["inof", "audit=", "info,", "openraft"] {
            assert!(filter(text).is_err(), "{text}");
        }
    }
}
