//! Measures the storage nodes of files and repositories beside plain `git` and plain copies, on one
//! disk.

use std::io::Write as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use tenure_benches::{run::bounded, summary};
use testkit::Error;
use testkit::cluster;
use testkit::deployment::storage_nodes::{Deployment, FILES, GIT, Wanted};
use testkit::failover::network::Host;
use testkit::launcher::Launcher;
use testkit::process::Process;
use testkit::tools::{self, in_repository};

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
    rows.extend(files(&deployment, options.rounds).await);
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

/// Writes a file of 256 MiB under a new name, and over an earlier one.
async fn files(deployment: &Deployment, rounds: usize) -> Vec<Vec<String>> {
    deployment
        .shell("head -c 256M /dev/urandom > file", 0)
        .await;
    let mut rows = Vec::new();
    for (job, name) in [("new file", "new-$$"), ("replaced file", "same")] {
        let ours = format!("tenure copies put {name} file --service files");
        let plain = format!(
            "for n in 1 2 3; do dd if=file of={name}-$n bs=512K conv=fsync status=none & done; wait"
        );
        // Tenure frees a replaced file in the background, which must not slow the plain copies
        // down.
        let settle = "rm -f new-*; sleep 2; sync";
        rows.push(compare(deployment, job, rounds, settle, [&ours, &plain]).await);
    }
    // The later measurement of a repair would copy these files too.
    deployment.shell("for it in $(ls store-*/files/items/* | grep ^new- | sort -u); do tenure copies remove $it --service files; done", 0).await;
    rows
}

/// Serves the repositories in the deployment's directory with `git http-backend`. Returns the
/// server and its address.
async fn plain_http_server(deployment: &Deployment) -> (Process, SocketAddr) {
    let address = Host::LOOPBACK.free_address().expect("a port");
    let programs = deployment.shell("git --exec-path", 0).await;
    let (programs, root) = (programs.trim(), deployment.dir().display());
    let (ip, port) = (address.ip(), address.port());
    let config = format!(
        r#"server.modules = ("mod_setenv", "mod_alias", "mod_cgi")
        server.bind = "{ip}"
        server.port = {port}
        server.document-root = "{root}"
        server.stream-response-body = 2
        alias.url = ("/git" => "{programs}/git-http-backend")
        cgi.assign = ("" => "")
        setenv.add-environment = ("GIT_PROJECT_ROOT" => "{root}", "GIT_HTTP_EXPORT_ALL" => "1", "REMOTE_USER" => "bench")
        "#
    );
    let lighttpd = tools::find("lighttpd").expect("lighttpd is installed");
    let launcher = deployment.cluster.launcher();
    let server = launcher.start(
        &Host::LOOPBACK,
        "lighttpd.conf",
        &lighttpd,
        &["-D", "-f"],
        &config,
    );
    deployment
        .succeeds_soon(&format!("curl -s http://{address}"))
        .await;
    (server.expect("it starts"), address)
}

/// Runs the plain script and Tenure's in turn. `before` is not measured.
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
        for (times, script) in times.iter_mut().zip(scripts).rev() {
            let began = Instant::now();
            deployment.shell(script, 0).await;
            times.push(began.elapsed().as_secs_f64() * 1e3);
        }
    }
    let [ours, plain] = times.map(|times| summary::median(&times).unwrap_or(f64::NAN));
    vec![
        job.to_owned(),
        summary::readable(ours),
        summary::readable(plain),
        format!("{:.2}", ours / plain),
    ]
}

/// Pushes to and clones this project's repository.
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
    let (_lighttpd, plain_http) = plain_http_server(deployment).await;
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
                (String::new(), format!("http://{plain_http}/git/plain.git")),
            ],
        ),
        (
            "HTTP beside no server",
            [
                (String::new(), http.clone()),
                (String::new(), format!("file://{bare}")),
            ],
        ),
    ] {
        rows.extend(push_and_clone(deployment, way, rounds, &remotes).await);
    }
    rows
}

/// `remotes` has the options of git and the URL, for Tenure and for plain git.
async fn push_and_clone(
    deployment: &Deployment,
    way: &str,
    rounds: usize,
    remotes: &[(String, String); 2],
) -> [Vec<String>; 2] {
    let [ours, plain] = remotes
        .each_ref()
        .map(|(how, to)| format!("git {how} -C work push -q {to} bench"));
    let commit = "cd work; date +%N >> README.md; git commit -qam small";
    let job = format!("small push, {way}");
    let push = compare(deployment, &job, rounds, commit, [&ours, &plain]).await;

    let [ours, plain] = remotes
        .each_ref()
        .map(|(how, from)| format!("git {how} clone -q --bare {from} clones/$$"));
    let job = format!("clone, {way}");
    let clone = compare(deployment, &job, rounds, "rm -rf clones", [&ours, &plain]).await;
    [push, clone]
}

/// The highest memory of an agent, after a large file has passed through one of them in both
/// directions.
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
        .filter_map(|store| peak(store.process.pid()?))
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
