//! Two writers of files and of pushes, five storage nodes in network namespaces, and random faults.
//! After each fault an oracle reads the disks: every copy that counts as fresh has every
//! acknowledged write.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tenure_dice::Dice;
use testkit::cluster::Options;
use testkit::deployment::storage_nodes::{Application, Deployment, FILES, GIT, Wanted};
use testkit::failover::network::{Network, enter_new};
use testkit::seeded::Seeded;
use tokio::sync::RwLock;

use super::oracle;

const ITEMS: usize = 4;
const NODES: usize = 5;

#[derive(Debug, Clone, Copy)]
enum Fault {
    Kill,
    Freeze,
    Cut,
    NewDisk,
    Snapshot,
    Rot,
    Drain,
    Leader,
    Restore,
}

/// One write of a file. It has no end if it was not acknowledged.
struct Put {
    item: String,
    data: Vec<u8>,
    began: Instant,
    ended: Option<Instant>,
}

/// What the writers have done.
#[derive(Default)]
struct Journal {
    /// What the latest push that has failed has printed.
    last_error: String,
    puts: Vec<Put>,
    /// The acknowledged commits of each repository. Nobody deletes a ref or forces a push.
    pushes: BTreeMap<String, Vec<String>>,
}

struct Writer {
    own: usize,
    application: Application,
    dir: PathBuf,
    ports: [Vec<SocketAddr>; 2],
    journal: Arc<Mutex<Journal>>,
    /// The oracle takes this, so that no write is under way.
    turn: Arc<RwLock<()>>,
}

impl Writer {
    async fn run(self) {
        let own = self.own;
        self.shell(&format!("git init -q writer-{own}"))
            .await
            .expect("git runs");
        for round in own..=usize::MAX {
            let _turn = self.turn.read().await;
            let (item, node) = (format!("item-{}", round % ITEMS), round * (own + 1) % NODES);
            let (data, began) = (
                format!("{item} {own} {round}\n")
                    .repeat(1 + round % 7 * 9_000)
                    .into_bytes(),
                Instant::now(),
            );
            let put = tokio::time::timeout(
                Duration::from_secs(5),
                self.application
                    .http(self.ports[0][node], "PUT", &item, &data),
            )
            .await;
            let ended = matches!(put, Ok(Ok((200, _)))).then(Instant::now);
            self.journal.lock().puts.push(Put {
                item: item.clone(),
                data,
                began,
                ended,
            });
            let to = format!("{}/{item}", self.application.url(self.ports[1][node]));
            let script = format!(
                "cd writer-{own}; echo {round} > {item}; git add .; git commit -qm {round}; timeout 5 git push -q {to} HEAD:refs/heads/by-{own}; git rev-parse HEAD"
            );
            if let Some(commit) = self.shell(&script).await {
                self.journal
                    .lock()
                    .pushes
                    .entry(item)
                    .or_default()
                    .push(commit);
            }
        }
    }

    async fn shell(&self, script: &str) -> Option<String> {
        let output = self
            .application
            .program_in(&self.dir, "sh")
            .args(["-ec", script])
            .output()
            .await
            .ok()?;
        if !output.status.success() {
            self.journal.lock().last_error = String::from_utf8_lossy(&output.stderr).into_owned();
        }
        output
            .status
            .success()
            .then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }
}

/// The tips of a version that is durable, but whose commit has not reached this storage node.
fn staged_tips(repository: &std::path::Path, version: u64) -> Vec<String> {
    let files = repository
        .join("tenure")
        .read_dir()
        .into_iter()
        .flatten()
        .flatten();
    let is_it = |name: &str| name.starts_with(&format!("{version}-")) && name.ends_with(".staged");
    let staged = files.filter(|entry| is_it(&entry.file_name().to_string_lossy()));
    let text: String = staged
        .flat_map(|entry| std::fs::read_to_string(entry.path()))
        .collect();
    text.lines()
        .filter_map(|line| Some(line.split_once(" refs/")?.0.to_owned()))
        .filter(|target| target != "ref:")
        .collect()
}

/// The first fresh copy that lacks an acknowledged write, except on the node `spared`. Also fails
/// with fewer copies than `least`.
async fn judge(
    deployment: &Deployment,
    journal: &Mutex<Journal>,
    spared: Option<usize>,
    least: usize,
) -> Result<(), String> {
    for item in (0..ITEMS).map(|number| format!("item-{number}")) {
        let files = oracle::contents(deployment, &item).await;
        let (version, repositories) = oracle::fresh(deployment, GIT, &item).await;
        let (mut files_left, mut repositories_left) = (files.len(), repositories.len());
        for (at, data) in files.into_iter().filter(|copy| Some(copy.0) != spared) {
            if data.is_none() && oracle::was_dropped(deployment, FILES, &item, at).await {
                files_left -= 1;
                continue;
            }
            let journal = journal.lock();
            let puts = || journal.puts.iter().filter(|put| put.item == item);
            let found = puts()
                .find(|put| Some(&put.data) == data.as_ref())
                .ok_or(format!("file {item} on node {at} has no write"))?;
            if puts().any(|later| {
                later.ended.is_some() && found.ended.is_some_and(|ended| ended < later.began)
            }) {
                return Err(format!(
                    "file {item} on node {at} lacks an acknowledged write"
                ));
            }
        }
        for (at, directory) in repositories
            .into_iter()
            .filter(|copy| Some(copy.0) != spared)
        {
            let (mut git, directory) = (deployment.program("git"), directory.unwrap_or_default());
            git.arg("--git-dir").arg(&directory).args([
                "rev-list",
                "--all",
                "--objects",
                "--verify-objects",
            ]);
            let output = git
                .args(staged_tips(&directory, version))
                .output()
                .await
                .expect("git runs");
            if oracle::was_dropped(deployment, GIT, &item, at).await {
                repositories_left -= 1;
                continue;
            }
            let (has, journal) = (String::from_utf8_lossy(&output.stdout), journal.lock());
            let has = std::collections::BTreeSet::from_iter(has.lines());
            if !output.status.success()
                || journal.pushes[&item]
                    .iter()
                    .any(|commit| !has.contains(commit.as_str()))
            {
                return Err(format!(
                    "repository {item} on node {at} lacks an acknowledged push: {}",
                    String::from_utf8_lossy(&output.stderr)
                ));
            }
        }
        if files_left.min(repositories_left) < least {
            return Err(format!(
                "{item} has {files_left} and {repositories_left} fresh copies"
            ));
        }
    }
    Ok(())
}

/// Waits until the writers have had this many more pushes acknowledged.
async fn goes_on(deployment: &Deployment, journal: &Mutex<Journal>, more: usize) {
    let count = || journal.lock().pushes.values().map(Vec::len).sum::<usize>();
    let goal = count() + more;
    deployment
        .wait("pushes succeed", async || {
            let last_error = || journal.lock().last_error.clone();
            (count() >= goal).then_some(()).ok_or_else(last_error)
        })
        .await;
}

async fn strike(deployment: &mut Deployment, journal: &Mutex<Journal>, fault: Fault, at: usize) {
    let (name, disk) = (
        deployment.stores[at].name.clone(),
        deployment.stores[at].disk.clone(),
    );
    let restart = async |deployment: &mut Deployment, meanwhile: String| {
        deployment.stores[at].process.kill().expect("it ran");
        // A `git` of the dead agent may still write for a moment.
        deployment
            .wait("the disk is changed", async || {
                let output = deployment
                    .program("sh")
                    .args(["-ec", &meanwhile])
                    .output()
                    .await
                    .expect("a shell");
                output
                    .status
                    .success()
                    .then_some(())
                    .ok_or(format!("{output:?}"))
            })
            .await;
        goes_on(deployment, journal, 2).await;
        deployment.stores[at].process.start().expect("it starts");
    };
    match fault {
        Fault::Kill => restart(deployment, "true".to_owned()).await,
        Fault::NewDisk => {
            restart(
                deployment,
                format!("rm -rf {disk:?}; mkdir -p {disk:?}/files {disk:?}/git"),
            )
            .await
        }
        Fault::Snapshot => {
            restart(
                deployment,
                format!("rm -rf snapshot; cp -a {disk:?} snapshot"),
            )
            .await;
            goes_on(deployment, journal, 2 * ITEMS).await;
            restart(deployment, format!("rm -rf {disk:?}; mv snapshot {disk:?}")).await;
        }
        Fault::Freeze => {
            deployment.stores[at].process.freeze().expect("it runs");
            goes_on(deployment, journal, 3).await;
            deployment.stores[at].process.thaw().expect("it runs");
        }
        Fault::Cut => {
            deployment.network.cut(at).expect("a cut");
            goes_on(deployment, journal, 3).await;
            deployment.network.heal(at).expect("it heals");
        }
        Fault::Rot => {
            for item in (0..ITEMS).map(|number| format!("item-{number}")) {
                deployment.stores[at].rot(FILES, &item);
                deployment.stores[at].rot(GIT, &item);
            }
        }
        Fault::Drain => {
            deployment.says(&["node", "drain", &name], 0).await;
            deployment.says(&["node", "activate", &name], 0).await;
        }
        Fault::Leader => deployment.lose_leader().await,
        Fault::Restore => restore_an_old_backup(deployment, journal).await,
    }
    goes_on(deployment, journal, 2).await;
}

/// Judges the disks after a fault, and again once the repair has had its time.
async fn settle(
    deployment: &Deployment,
    journal: &Mutex<Journal>,
    (step, fault, at): (usize, Fault, usize),
) {
    use Fault::{NewDisk, Rot, Snapshot};
    // Nobody can know at once what has happened to a disk. All other copies must be right at the
    // first look.
    let spared = matches!(fault, NewDisk | Snapshot | Rot).then_some(at);
    if let Err(why) = judge(deployment, journal, spared, 0).await {
        panic!(
            "step {step}, {fault:?} at node {at}: {why}\n{}",
            deployment.story()
        );
    }
    deployment.joined(NODES).await;
    deployment.wait(&format!("step {step}, {fault:?} at node {at}: three right copies"), async || {
            // Only the schedule finds rot that nobody reads.
            if matches!(fault, Rot) {
                deployment.shell("tenure copies verify --service files || true; tenure copies verify --service git || true", 0).await;
            }
            judge(deployment, journal, None, 3).await
        })
        .await;
}

async fn trial(run: &Seeded) {
    use Fault::{Cut, Drain, Freeze, Kill, Leader, NewDisk, Restore, Rot, Snapshot};
    let wanted = Wanted {
        services: &[FILES, GIT],
        // The only node of a zone could not drain.
        zones: &["a", "b", "c", "d", "e"],
    };
    let dir = tempfile::tempdir().expect("a directory");
    let network = Network::namespaces(NODES, None, dir.path()).expect("a network");
    let options = Options::on(&vec![network.hub.clone(); 3]).production_timing();
    let mut deployment = Deployment::start_in(network, options, wanted).await;
    let (journal, turn, mut writers) = (
        Arc::<Mutex<Journal>>::default(),
        Arc::<RwLock<()>>::default(),
        tokio::task::JoinSet::new(),
    );
    for own in 0..2 {
        let (dir, ports) = (
            deployment.dir().to_owned(),
            [deployment.ports(FILES), deployment.ports(GIT)],
        );
        writers.spawn(
            Writer {
                own,
                application: deployment.application.clone(),
                dir,
                ports,
                journal: journal.clone(),
                turn: turn.clone(),
            }
            .run(),
        );
    }
    goes_on(&deployment, &journal, 4 * ITEMS).await;
    let (kinds, mut dice) = (
        [Kill, Freeze, Cut, NewDisk, Snapshot, Rot, Drain, Leader],
        Dice::new(run.seed),
    );
    for step in 0..run.steps as usize {
        // A restore leaves one server, so it comes late. The first steps have each other kind once.
        let usual = kinds
            .get(step)
            .copied()
            .unwrap_or(kinds[dice.up_to(kinds.len() - 1)]);
        let is_late = step >= run.steps as usize * 9 / 10;
        let (fault, at) = (
            if is_late && (step + 1 == run.steps as usize || step % 10 == 0) {
                Restore
            } else {
                usual
            },
            dice.up_to(NODES - 1),
        );
        println!("step {step}: {fault:?} at node {at}");
        strike(&mut deployment, &journal, fault, at).await;
        let _still = turn.write().await;
        settle(&deployment, &journal, (step, fault, at)).await;
    }
    writers.shutdown().await;
    print_totals(run, &journal.lock());
}

fn print_totals(run: &Seeded, journal: &Journal) {
    let (files, pushes) = (
        journal
            .puts
            .iter()
            .filter(|put| put.ended.is_some())
            .count(),
        journal.pushes.values().map(Vec::len).sum::<usize>(),
    );
    println!(
        "{} faults; {files} of {} files and {pushes} pushes acknowledged; none lost",
        run.steps,
        journal.puts.len()
    );
}

#[test]
#[ignore = "needs root for namespaces, git"]
fn every_fresh_copy_has_every_acknowledged_write() {
    let run = Seeded::from_env(
        "TENURE_STORAGE_NODES",
        9,
        "cargo xtask stress copies faults",
    );
    let dir = tempfile::tempdir().expect("a directory");
    // The runtime's threads must inherit the namespace, and the other tests must not.
    let inside = || {
        enter_new(dir.path()).expect("a namespace for the test");
        tokio::runtime::Runtime::new()
            .expect("a runtime")
            .block_on(trial(&run));
    };
    std::thread::scope(|scope| scope.spawn(inside).join())
        .unwrap_or_else(|why| std::panic::resume_unwind(why));
}

async fn restore_an_old_backup(deployment: &mut Deployment, journal: &Mutex<Journal>) {
    deployment.shell("rm -f old; tenure backup old", 0).await;
    goes_on(deployment, journal, 2 * ITEMS).await;
    deployment.restore("old").await;
    for service in [FILES, GIT] {
        deployment
            .says(&["copies", "rebuild", "--service", service], 0)
            .await;
    }
}
