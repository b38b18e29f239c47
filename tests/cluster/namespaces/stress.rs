//! High CPU load and short stalls must not cause a failover.

use std::path::Path;
use std::time::Duration;

use tenure_dice::Dice;
use testkit::failover::moment::Moment;
use testkit::process::Process;
use testkit::seeded::number;

use super::traffic::Traffic;
use super::trial::{NODES, Trial, Wanted, run};

/// The duration in seconds; the long form is 600.
const STRESS: &str = "TENURE_STRESS_S";
const STRESS_S: u64 = 15;
/// Repeats the order of a run that printed this seed.
const SEED: &str = "TENURE_STRESS_SEED";
const STALL: Duration = Duration::from_millis(500);
const BETWEEN_STALLS: Duration = Duration::from_millis(1_500);

#[test]
#[ignore = "disturbs other tests; cargo xtask stress trials runs it"]
fn busy_cores_and_stalls_of_leader_and_agents_move_nothing() {
    run(Wanted::default(), async |trial| {
        let service = trial.service();
        let settled = trial.settled(&service).await;
        let traffic = Traffic::start(&trial, &service).await;
        let seed = number(SEED).unwrap_or(1);
        println!("{SEED}={seed}");
        let mut dice = Dice::new(seed);
        let length = Duration::from_secs(number(STRESS).unwrap_or(STRESS_S));
        let dir = tempfile::tempdir().expect("a directory");
        let busy = occupy(dir.path());
        let begun = Moment::now();
        let mut stalls = 0;
        while Moment::now() < begun.plus(length) {
            stall(&trial, &mut dice).await;
            stalls += 1;
            tokio::time::sleep(BETWEEN_STALLS).await;
            traffic.acknowledged(1).await;
        }
        let ended = Moment::now();
        let now = trial.settled(&service).await;
        drop(busy);
        let seen = traffic.stop(&trial, &service).await;
        println!(
            "{length:?}, {stalls} stalls: {} acknowledged, longest gap {:.0} ms, refused {:?}, {} unknown, {} not replicated in time",
            seen.acks.len(),
            seen.longest_gap_ms(begun, ended),
            seen.refusals_since(begun),
            seen.unknown.len(),
            seen.unreplicated.len()
        );
        assert_eq!(now, settled, "nothing moved");
        trial.stop();
    });
}

/// Stops the leader or one of the agents for half a second.
async fn stall(trial: &Trial, dice: &mut Dice) {
    let leader = trial.leader().await;
    let process = match dice.up_to(NODES) {
        0 => trial.cluster.servers()[leader].process(),
        agent => &trial.nodes[agent - 1].agent,
    };
    process.freeze().expect("stopped");
    tokio::time::sleep(STALL).await;
    process.thaw().expect("continued");
}

/// Starts one spinning process per core.
fn occupy(dir: &Path) -> Vec<Process> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let mut spinning = Vec::new();
    for core in 0..cores {
        let args = ["-c", "while :; do :; done"].map(str::to_owned).to_vec();
        let log = dir.join(format!("spinning-{core}.log"));
        let mut process = Process::new("a busy process", Path::new("sh"), args, log);
        process.start().expect("started");
        spinning.push(process);
    }
    spinning
}
