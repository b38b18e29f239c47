//! Follows the primary as the Redis documentation recommends. The client subscribes to
//! `+switch-master` on every Sentinel, and asks all Sentinels when a write fails.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use redis::RedisResult;
use testkit::failover::follower::{Follower, Named, tell};
use testkit::failover::moment::Moment;
use testkit::redis::link;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

const SWITCHED: &str = "+switch-master";
/// The pause before a reconnect, and between two queries.
const RETRY: Duration = Duration::from_millis(20);

/// Asks one Sentinel for the primary.
pub async fn primary_by(sentinel: SocketAddr, name: &str) -> RedisResult<Option<SocketAddr>> {
    let words = ["SENTINEL", "get-master-addr-by-name", name];
    let answer: Option<(String, u16)> = link::ask(sentinel, &words).await?;
    Ok(answer.and_then(|(ip, port)| Some(SocketAddr::new(ip.parse().ok()?, port))))
}

/// Follows the primary that the Sentinels call `name`, which is at `first` now.
pub async fn follow(sentinels: &[SocketAddr], name: &'static str, first: SocketAddr) -> Follower {
    let (teller, named) = watch::channel(Named {
        address: Some(first),
        at: Moment::now(),
    });
    let teller = Arc::new(teller);
    let suspect = Arc::new(Notify::new());
    let mut tasks = JoinSet::new();
    for sentinel in sentinels {
        tasks.spawn(listen(*sentinel, name, teller.clone()));
    }
    tasks.spawn(ask_when_in_doubt(
        sentinels.to_vec(),
        name,
        suspect.clone(),
        teller,
    ));
    Follower::new(named, suspect, tasks)
}

async fn listen(sentinel: SocketAddr, name: &'static str, teller: Arc<watch::Sender<Named>>) {
    loop {
        // A Sentinel that is down sends no events, but the others do.
        let _lost = hear(sentinel, name, &teller).await;
        tokio::time::sleep(RETRY).await;
    }
}

async fn hear(sentinel: SocketAddr, name: &str, teller: &watch::Sender<Named>) -> RedisResult<()> {
    let client = link::client(sentinel)?;
    let mut events = client.get_async_pubsub().await?;
    events.subscribe(SWITCHED).await?;
    let mut messages = events.into_on_message();
    while let Some(message) = messages.next().await {
        let text: String = message.get_payload()?;
        if let Some(address) = switched_to(&text, name) {
            tell(teller, Some(address));
        }
    }
    Ok(())
}

/// The new address in `NAME OLD-IP OLD-PORT NEW-IP NEW-PORT`.
fn switched_to(text: &str, name: &str) -> Option<SocketAddr> {
    let words: Vec<&str> = text.split_whitespace().collect();
    let [of, _old_ip, _old_port, ip, port] = words[..] else {
        return None;
    };
    let ip: IpAddr = ip.parse().ok()?;
    (of == name).then_some(SocketAddr::new(ip, port.parse().ok()?))
}

async fn ask_when_in_doubt(
    sentinels: Vec<SocketAddr>,
    name: &'static str,
    suspect: Arc<Notify>,
    teller: Arc<watch::Sender<Named>>,
) {
    let mut left = None;
    loop {
        suspect.notified().await;
        let known = teller.borrow().address;
        let questions = sentinels.iter().map(|one| primary_by(*one, name));
        let answers = futures::future::join_all(questions).await;
        let answers: Vec<SocketAddr> = answers.into_iter().flatten().flatten().collect();
        let other = believable(&answers, known, left);
        if other.is_some() && teller.borrow().address == known {
            left = known;
            tell(&teller, other);
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Picks a new primary from the answers. One Sentinel is enough, because it may know first.
/// A return to the previous primary needs a majority, because one Sentinel may lag.
fn believable(
    answers: &[SocketAddr],
    known: Option<SocketAddr>,
    left: Option<SocketAddr>,
) -> Option<SocketAddr> {
    let agree = |one: &SocketAddr| answers.iter().filter(|other| *other == one).count();
    let mut others = answers.iter().filter(|one| Some(**one) != known);
    others
        .find(|one| Some(**one) != left || 2 * agree(one) > answers.len())
        .copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_lagging_sentinel_cannot_restore_the_previous_primary() {
        let [old, new] = ["127.0.0.1:1", "127.0.0.1:2"].map(|text| text.parse().ok());
        let of =
            |answers: &[Option<SocketAddr>]| answers.iter().flatten().copied().collect::<Vec<_>>();
        assert_eq!(believable(&of(&[old, old, new]), old, None), new);
        assert_eq!(believable(&of(&[new, new, old]), new, old), None);
        assert_eq!(believable(&of(&[old, old, new]), new, old), old);
        assert_eq!(believable(&[], old, None), None);
    }

    #[test]
    fn switches_of_other_services_are_ignored() {
        let text = "bench 127.0.0.1 7000 127.0.0.1 7001";
        let wanted = "127.0.0.1:7001".parse().ok();
        assert_eq!(switched_to(text, "bench"), wanted);
        assert_eq!(switched_to(text, "other"), None);
        assert_eq!(switched_to("bench 127.0.0.1", "bench"), None);
    }
}
