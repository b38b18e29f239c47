//! A replicated list of words, as the service `words`: `store NODE HOST:PORT`.
//!
//! A client connects, and sends one line: `ADD WORD` or `LIST`. A word is safe once the answer is
//! `OK`.

use std::{io, sync::Arc, time::Duration};
use tenure_client::store::{
    Attempt, Facts, FenceKind, FenceResult, Goal, InstanceMode, Next, Observation, Purpose, Store,
    StoreError, Validity, WriteAccess,
};
use tenure_client::{Client, Endpoint, Epoch};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

/// How long a primary waits for a replica.
const WITHIN: Duration = Duration::from_millis(100);
/// How often a primary sends its words, also without a new one.
const SEND_EVERY: Duration = Duration::from_millis(50);

#[derive(Default)]
enum Role {
    #[default]
    Idle,
    Primary {
        lease: Validity,
        write_acks: usize,
        /// It refuses writes until then.
        paused_until: Instant,
    },
    Replica {
        epoch: Epoch,
        /// When the primary last sent its words.
        copied: Option<Instant>,
    },
}

#[derive(Default)]
struct State {
    role: Role,
    /// The only instances that may receive the words, and confirm them.
    replicas: Vec<Endpoint>,
    /// How many of them confirmed the words last time.
    acks: usize,
    /// The epoch of the primary whose words these are.
    history: u64,
    words: Vec<String>,
}

impl State {
    /// Sends all words to the replicas.
    async fn replicate(&mut self) {
        let line = format!("COPY {} {}\n", self.history, self.words.join(" "));
        self.acks = 0;
        for replica in &self.replicas {
            let answer = timeout(WITHIN, ask(replica, &line)).await;
            self.acks += usize::from(matches!(answer, Ok(Ok(reply)) if reply == "OK\n"));
        }
    }

    async fn answer(&mut self, line: &str) -> String {
        let request: Vec<&str> = line.split_whitespace().collect();
        match (request.as_slice(), &mut self.role) {
            (["LIST"], _) => self.words.join(" "),
            (
                ["ADD", word],
                Role::Primary {
                    lease,
                    write_acks,
                    paused_until,
                },
            ) if lease.is_valid() && *paused_until <= Instant::now() => {
                let needed = *write_acks;
                self.words.push((*word).to_owned());
                self.replicate().await;
                if self.acks >= needed { "OK" } else { "UNKNOWN" }.to_owned()
            }
            (["COPY", from, words @ ..], Role::Replica { epoch, copied })
                if *from == epoch.to_string() =>
            {
                // A copy that comes late must not take words away.
                if self.history != epoch.0 || words.len() > self.words.len() {
                    self.words = words.iter().map(|word| (*word).to_owned()).collect();
                }
                self.history = epoch.0;
                *copied = Some(Instant::now());
                "OK".to_owned()
            }
            _ => "REFUSED".to_owned(),
        }
    }
}

/// A write holds this lock. So none is under way when the role changes.
#[derive(Clone, Default)]
struct Words(Arc<Mutex<State>>);

impl Store for Words {
    type Facts = Facts;
    type Step = Goal;

    async fn read(&mut self, _: Purpose<'_>) -> Result<Facts, StoreError> {
        let state = self.0.lock().await;
        let mode = match state.role {
            Role::Primary { write_acks, .. } => InstanceMode::Primary {
                confirms: state.acks >= write_acks,
            },
            Role::Replica { copied, .. } => InstanceMode::Replica {
                linked: copied.is_some_and(|at| at.elapsed() < 5 * WITHIN),
            },
            Role::Idle => InstanceMode::Idle,
        };
        Ok(match state.history {
            0 => Facts::new(mode).empty(),
            epoch => Facts::new(mode).at(Epoch(epoch), state.words.len() as u64),
        })
    }

    fn plan(facts: &Facts, goal: &Goal, attempt: &Attempt<Goal>) -> Next<Goal> {
        facts.plan(goal, attempt)
    }

    async fn run(
        &mut self,
        goal: &Goal,
        _: &Facts,
        access: &WriteAccess,
    ) -> Result<(), StoreError> {
        let mut state = self.0.lock().await;
        state.replicas.clear();
        state.role = match (goal, access.lease()) {
            (Goal::Primary(goal), Some(lease)) => {
                state.history = goal.epoch.0;
                state.replicas.extend(goal.members.values().cloned());
                let pause = Duration::from_millis(goal.pause.map_or(0, |pause| pause.0));
                Role::Primary {
                    lease: lease.clone(),
                    write_acks: goal.acks.replicas() as usize,
                    paused_until: Instant::now() + pause,
                }
            }
            (Goal::Replica { epoch, .. }, _) => Role::Replica {
                epoch: *epoch,
                copied: None,
            },
            (Goal::Primary(_), None) | (Goal::Idle, _) => Role::Idle,
        };
        state.replicate().await;
        Ok(())
    }

    async fn fence(&mut self, kind: FenceKind, _: &WriteAccess) -> Result<FenceResult, StoreError> {
        let mut state = self.0.lock().await;
        state.role = Role::Idle;
        // In a switchover, the successor may still lack the last words.
        if kind == FenceKind::Full {
            state.replicas.clear();
        }
        Ok(FenceResult::ReadBack)
    }

    fn run_number(&self, facts: &Facts) -> u64 {
        facts.run_number()
    }

    fn report(&mut self, facts: Facts) -> Observation {
        facts.report()
    }
}

/// This is the test write, and it brings new replicas up to date.
async fn keep_replicating(words: Words) {
    loop {
        words.0.lock().await.replicate().await;
        sleep(SEND_EVERY).await;
    }
}

async fn ask(to: &Endpoint, line: &str) -> io::Result<String> {
    let mut stream = BufReader::new(TcpStream::connect(to.as_str()).await?);
    stream.write_all(line.as_bytes()).await?;
    let mut answer = String::new();
    stream.read_line(&mut answer).await?;
    Ok(answer)
}

async fn serve(stream: TcpStream, words: Words) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut line = String::new();
    stream.read_line(&mut line).await?;
    let answer = words.0.lock().await.answer(&line).await + "\n";
    stream.write_all(answer.as_bytes()).await
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let args: Vec<String> = std::env::args().collect();
    let [_, name, address] = args.as_slice() else {
        return Err("usage: store NODE HOST:PORT".into());
    };
    let listener = TcpListener::bind(address).await?;
    let words = Words::default();
    tokio::spawn(keep_replicating(words.clone()));
    let node = Client::from_env().await?.node(name);
    let node = node.store("words", address, words.clone()).join().await?;
    loop {
        tokio::select! {
            accepted = listener.accept() => drop(tokio::spawn(serve(accepted?.0, words.clone()))),
            why = node.ended() => return Err(why.into()),
        }
    }
}
