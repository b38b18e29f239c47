//! Runs a bench until it finishes, is interrupted or exceeds its time limit.

use std::path::Path;
use std::time::Duration;

use testkit::Error;
use tokio::signal::unix::{SignalKind, signal};

/// Runs `bench` on a runtime with two threads. An early end drops `bench`, which kills its
/// processes.
///
/// # Errors
/// The error of `bench`, SIGINT, SIGTERM or the time limit. Running the bench again is safe.
pub fn bounded<E: From<Error>>(
    limit: Duration,
    bench: impl Future<Output = Result<(), E>>,
) -> Result<(), E> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .map_err(Error::failed("starting the runtime"))?;
    runtime.block_on(async {
        let listen = |kind| signal(kind).map_err(Error::failed("listening for signals"));
        let mut interrupt = listen(SignalKind::interrupt())?;
        let mut terminate = listen(SignalKind::terminate())?;
        let reason = tokio::select! {
            done = bench => return done,
            _signal = interrupt.recv() => "interrupted".to_owned(),
            _signal = terminate.recv() => "terminated".to_owned(),
            () = tokio::time::sleep(limit) => format!("not done after {limit:?}; measure less, or raise --limit-s"),
        };
        Err(Error::failed("the bench")(reason).into())
    })
}

/// A program's name and version number, such as `redis-server 7.0.15`.
///
/// # Errors
/// The program cannot be run.
pub fn version_of(program: &Path) -> Result<String, Error> {
    let option = if program.ends_with("haproxy") {
        "-v"
    } else {
        "--version"
    };
    let output = std::process::Command::new(program).arg(option).output();
    let output = output.map_err(Error::file("run", program))?;
    let printed = String::from_utf8_lossy(&output.stdout);
    let is_version = |word: &&str| {
        word.contains('.')
            && word
                .chars()
                .all(|character| character == '.' || character.is_ascii_digit())
    };
    let version = printed.split([' ', '=', '-', 'v', '\n']).find(is_version);
    let name = program.file_name().unwrap_or_default().display();
    Ok(format!(
        "{name} {}",
        version.unwrap_or("of an unknown version")
    ))
}
