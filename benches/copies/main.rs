//! Measures the storage nodes of files and repositories beside plain `git` and plain copies, on one disk.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use tenure_benches::{run::bounded, summary};
use testkit::Error;
use testkit::cluster;
use testkit::deployment::storage_nodes::{Deployment, FILES, GIT, Wanted};
use testkit::launcher::Launcher;
use testkit::tools::in_repository;

/// Measure the drivers `files` and `git`. It needs root, for sshd.
#[derive(Parser)]
struct Options {
    /// The program to measure
    #[arg(long, env = "TENURE_PROGRAM", default_value = "target/release/tenure")]
    tenure: PathBuf,
    /// Measurements of each kind, for each system
    #[arg(long, default_value_t = 7)]
    rounds: usize,
    /// The size of the large file, in megabytes
    #[arg(long, default_value_t = 2_000)]
    large_mb: usize,
    /// How many small files a new disk gets
    #[arg(long, default_value_t = 10_000)]
    items: usize,
    /// Time limit in seconds
    #[arg(long, default_value_t = 1_800)]
    limit_s: u64,
}

fn main() -> ExitCode {
    let options = Options::parse();
    match bounded(Duration::from_secs(options.limit_s), bench(&options)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _closed = writeln!(std::io::stderr(), "copies: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn bench(options: &Options) -> Result<(), Error> {
    let tenure = options
        .tenure
        .canonicalize()
        .map_err(Error::file("find", &options.tenure))?;
    // Open, as plain git and plain copies are.
    let parent = Launcher::new(&std::env::temp_dir(), None);
    let mut deployment = Deployment::start(
        cluster::Options::default()
            .open()
            .measuring(tenure, &parent),
        Wanted {
            services: &[FILES, GIT],
            ..Wanted::THREE
        },
    )
    .await;
    let mut rows = repositories(&deployment, options.rounds).await;
    deployment
        .shell("head -c 256M /dev/urandom > file; sync", 0)
        .await;
    let plain =
        "for n in 1 2 3; do dd if=file of=copy-$n bs=512K conv=fsync status=none & done; wait";
    let put = "tenure copies put file file --service files";
    rows.push(
        compare(
            &deployment,
            "256 MiB, three copies",
            options.rounds,
            "sync",
            [put, plain],
        )
        .await,
    );
    let head = ["job", "tenure, ms", "plain, ms", "times as long"].map(str::to_owned);
    let text = format!(
        "medians of {}\n{}\n{}\n{}",
        options.rounds,
        summary::table(&head, &rows),
        large(&deployment, options.large_mb).await,
        repair(&mut deployment, options.items).await
    );
    writeln!(std::io::stdout(), "{text}").map_err(Error::failed("printing"))
}

/// Runs Tenure's script and the plain one in turn. `before` is not measured.
async fn compare(
    deployment: &Deployment,
    job: &str,
    rounds: usize,
    before: &str,
    scripts: [&str; 2],
) -> Vec<String> {
    let mut times = [Vec::new(), Vec::new()];
    for _ in 0..rounds {
        deployment.shell(before, 0).await;
        for (times, script) in times.iter_mut().zip(scripts) {
            let began = Instant::now();
            deployment.shell(script, 0).await;
            times.push(began.elapsed().as_secs_f64() * 1e3);
        }
    }
    let [ours, plain] = times.map(|it| summary::median(&it).unwrap_or(f64::NAN));
    vec![
        job.to_owned(),
        summary::readable(ours),
        summary::readable(plain),
        format!("{:.2}", ours / plain),
    ]
}

/// Pushes to and clones this project's repository. Over HTTP, plain git is on the same disk, without any server.
async fn repositories(deployment: &Deployment, rounds: usize) -> Vec<Vec<String>> {
    let ((_forced, ours), (_free, plain)) = (
        deployment.sshd("forced", true).await,
        deployment.sshd("free", false).await,
    );
    let (http, bare) = (
        format!("http://{}/tenure", deployment.stores[0].port(GIT)),
        deployment.dir().join("plain.git"),
    );
    let (source, bare) = (in_repository(""), bare.display());
    let first = format!(
        "git clone -q --no-local {source:?} work; git init -q --bare {bare}; git -C {bare} config core.fsync all; cd work; git checkout -qB bench"
    );
    deployment
        .shell(
            &format!("{first}; git push -q {http} bench; git push -q {bare} bench"),
            0,
        )
        .await;
    let ssh = |command: &str| format!("-c core.sshCommand='{command}'");
    let mut rows = Vec::new();
    for (way, remotes) in [
        (
            "SSH",
            [
                (ssh(&ours), "127.0.0.1:tenure".to_owned()),
                (ssh(&plain), format!("127.0.0.1:{bare}")),
            ],
        ),
        (
            "HTTP",
            [
                (String::new(), http.clone()),
                (String::new(), format!("file://{bare}")),
            ],
        ),
    ] {
        let [ours, plain] = remotes
            .each_ref()
            .map(|(how, to)| format!("git {how} -C work push -q {to} bench"));
        let commit = "cd work; date +%N >> README.md; git commit -qam small";
        rows.push(
            compare(
                deployment,
                &format!("small push, {way}"),
                rounds,
                commit,
                [&ours, &plain],
            )
            .await,
        );
        let [ours, plain] = remotes
            .each_ref()
            .map(|(how, from)| format!("git {how} clone -q --bare {from} clones/$$"));
        rows.push(
            compare(
                deployment,
                &format!("clone, {way}"),
                rounds,
                "rm -rf clones",
                [&ours, &plain],
            )
            .await,
        );
    }
    rows
}

/// The highest memory of an agent, after a large file has passed through one of them in both directions.
async fn large(deployment: &Deployment, megabytes: usize) -> String {
    let (to, began) = (
        format!("http://{}/large", deployment.stores[0].port(FILES)),
        Instant::now(),
    );
    deployment.shell(&format!("head -c {megabytes}MB /dev/zero | curl -sf -T - {to}; test $(curl -sf {to} | wc -c) = {megabytes}000000; curl -sf -X DELETE {to}"), 0).await;
    let peak = |pid: u32| {
        let process = procfs::process::Process::new(pid.cast_signed()).ok()?;
        process.status().ok()?.vmhwm
    };
    let most = deployment
        .stores
        .iter()
        .filter_map(|it| peak(it.process.pid()?))
        .max()
        .unwrap_or_default();
    format!(
        "{megabytes} MB up and down in {:.1} s; the largest agent has had {} MB of memory",
        began.elapsed().as_secs_f64(),
        most * 1_024 / 1_000_000
    )
}

async fn repair(deployment: &mut Deployment, items: usize) -> String {
    deployment
        .shell(
            &format!(
                "mkdir many; head -c {} /dev/urandom | split -a 5 -b 4096 - many/",
                items * 4_096
            ),
            0,
        )
        .await;
    let began = Instant::now();
    deployment
        .says(&["copies", "adopt", "many", "--service", FILES], 0)
        .await;
    let adopted = began.elapsed().as_secs_f64();
    let old = deployment.whole(FILES).await.storage_nodes;
    let store = &mut deployment.stores[0];
    store.process.kill().expect("it ran");
    store.new_disk();
    store.process.start().expect("it starts");
    let (began, copies) = (Instant::now(), deployment.copies(FILES));
    deployment
        .wait("the catalog sees the new disk", async || {
            let status = copies
                .status(tenure_client::Consistency::Linearizable)
                .await
                .map_err(|why| why.to_string())?;
            status
                .storage_nodes
                .iter()
                .zip(&old)
                .any(|(now, was)| now.directory != was.directory)
                .then_some(())
                .ok_or_else(String::new)
        })
        .await;
    deployment.whole(FILES).await;
    format!(
        "{items} files of 4 KiB: adopted in {adopted:.1} s; a new disk has them all after {:.1} s",
        began.elapsed().as_secs_f64()
    )
}
