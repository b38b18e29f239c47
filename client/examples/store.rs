//! A replicated list of words, as the service `words`: `store NODE HOST:PORT`.
//!
//! A client connects, and sends one line: `ADD WORD` or `LIST`. A word is safe once the answer is `OK`.

use std::{io, sync::Arc, time::Duration};
use tenure_client::{Client, Endpoint, Epoch, Facts, Goal, Mode, Store};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

/// How long a primary waits for a replica.
const WITHIN: Duration = Duration::from_millis(100);

#[derive(Default)]
struct State {
    goal: Option<Goal>,
    /// The epoch of the primary whose words these are.
    history: u64,
    words: Vec<String>,
    /// When the primary of the present goal last sent its words.
    copied: Option<Instant>,
}

impl State {
    /// Sends all words to the permitted replicas. Returns how many have them.
    async fn replicate(&self) -> usize {
        let Some(Goal::Primary { replicas, .. } | Goal::Idle { replicas, .. }) = &self.goal else {
            return 0;
        };
        let (line, mut acks) = (
            format!("COPY {} {}\n", self.history, self.words.join(" ")),
            0,
        );
        for replica in replicas {
            let answer = timeout(WITHIN, ask(replica, &line)).await;
            acks += usize::from(matches!(answer, Ok(Ok(it)) if it == "OK\n"));
        }
        acks
    }

    async fn answer(&mut self, line: &str) -> String {
        let request: Vec<&str> = line.split_whitespace().collect();
        match (request.as_slice(), self.goal.clone()) {
            (["LIST"], _) => self.words.join(" "),
            (
                ["ADD", word],
                Some(Goal::Primary {
                    lease,
                    write_acks,
                    paused: false,
                    ..
                }),
            ) if lease.is_valid() => {
                self.words.push((*word).to_owned());
                let is_safe = self.replicate().await >= write_acks;
                if is_safe { "OK" } else { "UNKNOWN" }.to_owned()
            }
            (["COPY", from, words @ ..], Some(Goal::Replica { epoch, .. }))
                if *from == epoch.to_string() =>
            {
                // A copy that comes late must not take words away.
                if self.history != epoch.0 || words.len() > self.words.len() {
                    self.words = words.iter().map(|it| (*it).to_owned()).collect();
                }
                (self.history, self.copied) = (epoch.0, Some(Instant::now()));
                "OK".to_owned()
            }
            _ => "REFUSED".to_owned(),
        }
    }
}

#[derive(Clone, Default)]
struct Words(Arc<Mutex<State>>);

impl Store for Words {
    async fn read(&mut self) -> io::Result<Facts> {
        let state = self.0.lock().await;
        // This is the test write, and it brings new replicas up to date.
        let acks = state.replicate().await;
        let linked = state.copied.is_some_and(|at| at.elapsed() < 5 * WITHIN);
        let mode = match &state.goal {
            Some(Goal::Primary { write_acks, .. }) => Mode::Primary {
                confirms: acks >= *write_acks,
            },
            Some(Goal::Replica { .. }) => Mode::Replica { linked },
            _ => Mode::Idle,
        };
        Ok(match state.history {
            0 => Facts::new(mode).empty(),
            epoch => Facts::new(mode).at(Epoch(epoch), state.words.len() as u64),
        })
    }

    async fn run(&mut self, goal: &Goal) -> io::Result<()> {
        // A write holds this lock. So none is under way when the goal changes.
        let mut state = self.0.lock().await;
        if let Goal::Primary { lease, .. } = goal {
            state.history = lease.epoch().0;
        }
        (state.goal, state.copied) = (Some(goal.clone()), None);
        Ok(())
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
    let (mut stream, mut line) = (BufReader::new(stream), String::new());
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
    let (listener, words) = (TcpListener::bind(address).await?, Words::default());
    let node = Client::from_env().await?.node(name);
    let node = node.store("words", address, words.clone()).join().await?;
    loop {
        tokio::select! {
            accepted = listener.accept() => drop(tokio::spawn(serve(accepted?.0, words.clone()))),
            why = node.ended() => return Err(why.into()),
        }
    }
}
