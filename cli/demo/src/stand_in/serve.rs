//! A running instance: it answers clients, replicas and its node, and pulls data from its primary.

use super::state::{StandInRole, StandInState, Track, number};
use crate::{
    Error,
    line::{Answer, StoreConnection},
};
use std::{collections::BTreeMap, io, net::SocketAddr, sync::Arc, time::Duration};
use tokio::{
    net::TcpListener,
    sync::{Semaphore, watch},
    time::{sleep, timeout},
};

/// Maximum number of open connections.
const CONNECTIONS_MAX: usize = 256;
/// How long the primary holds a `PULL` without new data before it answers.
const NEWS_WITHIN: Duration = Duration::from_millis(100);
/// How much longer than [`NEWS_WITHIN`] a replica waits for the answer to a `PULL`.
const ANSWER_WITHIN: Duration = Duration::from_millis(400);
/// How long `FOLLOW` waits for the link to the primary.
const LINK_WITHIN: Duration = Duration::from_millis(150);
/// Delay before the next try after a failed connection.
const AGAIN_AFTER: Duration = Duration::from_millis(10);
/// The longest `WAIT` of a client, in milliseconds.
const WAIT_MAX: u64 = 60_000;

type Shared = Arc<watch::Sender<StandInState>>;

/// Serves until the process ends. A new instance starts fenced.
pub async fn run(listen: SocketAddr) -> Result<(), Error> {
    let listener = TcpListener::bind(listen).await;
    let listener = listener.map_err(Error::system(format!("listen on {listen}")))?;
    let shared: Shared = Arc::new(watch::Sender::new(StandInState::default()));
    tokio::spawn(follow(shared.clone(), listen.to_string()));
    serve(listener, shared).await;
    Ok(())
}

async fn serve(listener: TcpListener, shared: Shared) {
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    for number in 0..=u64::MAX {
        let accepted = listener.accept().await;
        let (Ok((stream, _)), Ok(place)) = (accepted, places.clone().try_acquire_owned()) else {
            // Connections or files have run out. Some may be free a moment later.
            sleep(AGAIN_AFTER).await;
            continue;
        };
        // Without this option answers are slower, but still correct.
        let _slower = stream.set_nodelay(true);
        let mut connection = Connection {
            number,
            shared: shared.clone(),
            line: stream.into(),
            written: 0,
        };
        tokio::spawn(async move {
            // The connection ends when the other side closes it.
            let _ended = connection.run().await;
            connection.detach();
            drop(place);
        });
    }
}

struct Connection {
    number: u64,
    shared: Shared,
    line: StoreConnection,
    /// The instance's position after the last write of this connection.
    written: u64,
}

impl Connection {
    async fn run(&mut self) -> io::Result<()> {
        loop {
            let mut words = self.line.command().await?;
            if let Some(verb) = words.first_mut() {
                verb.make_ascii_uppercase();
            }
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            let answer = match words.as_slice() {
                ["PING"] => Ok("+PONG".to_owned()),
                ["SET", key, value] => self.set(key, value).await,
                ["GET", key] => self.get(key),
                ["WAIT", replicas, ms] => self.wait(replicas, ms).await,
                ["PULL", replica, history, offset] => self.pull(replica, history, offset).await,
                words => self.obey(words).await,
            };
            let answer = answer.unwrap_or_else(|why| format!("-{why}"));
            self.line.send(&[&answer]).await?;
        }
    }

    async fn set(&mut self, key: &str, value: &str) -> Result<String, String> {
        let paused_for = self.shared.borrow().paused_for();
        until(&self.shared, paused_for, |state| {
            state.paused_for().is_zero()
        })
        .await;
        let mut outcome = Ok(0);
        self.shared.send_if_modified(|state| {
            outcome = state.set(key, value);
            outcome.is_ok()
        });
        self.written = outcome?;
        Ok("+OK".to_owned())
    }

    fn get(&self, key: &str) -> Result<String, String> {
        let state = self.shared.borrow();
        // A killed primary may be back, empty, before the proxy has a new route. The writer would
        // report a loss.
        if state.at.history.is_empty() {
            return Err("LOADING this instance has no data yet".to_owned());
        }
        Ok(match state.values.get(key) {
            Some(value) => format!("${}\r\n{value}", value.len()),
            None => "$-1".to_owned(),
        })
    }

    async fn wait(&mut self, replicas: &str, ms: &str) -> Result<String, String> {
        let within = Duration::from_millis(number(ms)?.min(WAIT_MAX));
        let wanted = usize::try_from(number(replicas)?).unwrap_or(usize::MAX);
        let (written, turn) = (self.written, self.shared.borrow().turn);
        let enough = |state: &StandInState| state.turn != turn || state.have(written) >= wanted;
        until(&self.shared, within, enough).await;
        let state = self.shared.borrow();
        if state.turn != turn {
            return Err("FENCED the write may be lost".to_owned());
        }
        Ok(format!(":{}", state.have(written)))
    }

    /// Answers a replica as soon as there is new data. The position in the request acknowledges all
    /// data up to it.
    async fn pull(&mut self, name: &str, history: &str, offset: &str) -> Result<String, String> {
        let replica = Track::read(history, offset)?;
        let (mut attached, number) = (false, self.number);
        self.shared.send_if_modified(|state| {
            attached = state.may_attach(name);
            let known = matches!(state.compare(&replica), "identical" | "behind");
            let has = (if known { replica.offset } else { 0 }, number);
            attached && state.attached.insert(name.to_owned(), has) != Some(has)
        });
        if attached {
            let news = |state: &StandInState| state.at != replica || !state.may_attach(name);
            until(&self.shared, NEWS_WITHIN, news).await;
        }
        let state = self.shared.borrow();
        if !state.may_attach(name) {
            return Err("REFUSED this is no primary, or the replica is not permitted".to_owned());
        }
        let values = state.values.iter().filter(|_| state.at != replica);
        let values: Vec<String> = values
            .map(|(key, value)| format!("\r\n{key} {value}"))
            .collect();
        let (at, outcome) = (&state.at, state.compare(&replica));
        let (word, offset, count) = (at.word(), at.offset, values.len());
        Ok(format!(
            "+{word} {offset} {outcome} {count}{}",
            values.concat()
        ))
    }

    async fn obey(&mut self, words: &[&str]) -> Result<String, String> {
        let mut done = Ok(());
        self.shared.send_modify(|state| done = state.obey(words));
        done?;
        if matches!(words, ["FOLLOW", _]) {
            until(&self.shared, LINK_WITHIN, |state| state.linked).await;
        }
        Ok(format!("+{}", self.shared.borrow().reply()))
    }

    fn detach(&self) {
        let own = self.number;
        self.shared.send_if_modified(|state| {
            let count = state.attached.len();
            state.attached.retain(|_, (_, number)| *number != own);
            state.attached.len() != count
        });
    }
}

/// Waits until the condition holds, for at most `within`. Does not keep the state locked: `drop`
/// releases the borrow.
async fn until(shared: &Shared, within: Duration, holds: impl FnMut(&StandInState) -> bool) {
    let mut changes = shared.subscribe();
    drop(timeout(within, changes.wait_for(holds)).await);
}

/// Pulls data from the current primary, forever.
async fn follow(shared: Shared, own: String) {
    let mut changes = shared.subscribe();
    loop {
        let (primary, turn) = {
            let state = changes.borrow_and_update();
            match &state.role {
                StandInRole::Follows(primary) => (Some(primary.clone()), state.turn),
                StandInRole::Fenced | StandInRole::HandsOver | StandInRole::Primary => (None, 0),
            }
        };
        let Some(primary) = primary else {
            if changes.changed().await.is_err() {
                return;
            }
            continue;
        };
        tokio::select! {
            _failed = pull_from(&shared, &primary, turn, &own) => {}
            turned = changes.wait_for(|state| state.turn != turn) => drop(turned),
        }
        shared.send_if_modified(|state| {
            state.turn == turn && std::mem::replace(&mut state.linked, false)
        });
        sleep(AGAIN_AFTER).await;
    }
}

async fn pull_from(shared: &Shared, primary: &str, turn: u64, own: &str) -> io::Result<()> {
    let mut line = StoreConnection::connect(primary).await?;
    loop {
        let at = shared.borrow().at.clone();
        let ask = format!("PULL {own} {} {}", at.word(), at.offset);
        let answer = line.ask(&ask, NEWS_WITHIN + ANSWER_WITHIN).await?;
        let senseless = |what: &dyn std::fmt::Debug| io::Error::other(format!("no data: {what:?}"));
        let Answer::Done(head) = answer else {
            return Err(senseless(&answer));
        };
        let words: Vec<&str> = head.split(' ').collect();
        let [history, offset, outcome, count] = words[..] else {
            return Err(senseless(&head));
        };
        let next = Track::read(history, offset).map_err(io::Error::other)?;
        let mut values = BTreeMap::new();
        for _ in 0..number(count).map_err(io::Error::other)? {
            let entry = timeout(ANSWER_WITHIN, line.line()).await??;
            let entry = entry.split_once(' ').ok_or_else(|| senseless(&entry))?;
            values.insert(entry.0.to_owned(), entry.1.to_owned());
        }
        shared.send_if_modified(|state| {
            if state.turn != turn || (state.linked && state.at == next) {
                return false;
            }
            if std::mem::replace(&mut state.was_primary, false) {
                state.rejoin = Some(outcome.to_owned());
            }
            if state.at != next {
                (state.values, state.at) = (values, next);
            }
            state.linked = true;
            true
        });
    }
}

#[cfg(test)]
#[path = "serve_tests.rs"]
mod tests;
