//! Measures failovers as seen by a client that knows only the proxy's address.

use std::net::SocketAddr;
use std::time::Duration;

use tenure_benches::summary::{median, quantile, readable, table};
use tenure_core::Note;
use testkit::Error;
use testkit::failover::follower::Follower;
use testkit::failover::moment::Moment;
use testkit::failover::writer::Protocol as _;
use testkit::failover::writers::Writers;
use testkit::redis::Redis;
use testkit::redis::writer::Set;
use testkit::site::processes::Site;
use testkit::store::Store as _;

const BOUND: Duration = Duration::from_secs(60);

pub async fn measure(
    site: &mut Site<Redis>,
    proxy: SocketAddr,
    rounds: usize,
) -> Result<String, Error> {
    let mut rows = Vec::new();
    for fault in ["killed", "stopped", "switched over"]
        .into_iter()
        .filter(|_| rounds > 0)
    {
        let (protocol, pace) = (Set::replicated(60_000), Duration::from_millis(1));
        let mut writers = Writers::start(protocol, Follower::fixed(proxy), [fault], pace);
        let mut spans = Vec::new();
        for _ in 0..rounds {
            let old = site.replicating().await?;
            writers.acknowledged(100, BOUND).await?;
            let before = Moment::now();
            inflict(site, old, fault).await?;
            writers.acknowledged(50, BOUND).await?;
            spans.push((before, Moment::now()));
            site.store(old).start()?;
            site.store(old).thaw()?;
            site.nodes[old].agent.thaw()?;
        }
        let (_, trace) = writers.stop().await.remove(0);
        let gaps = Vec::from_iter(
            spans
                .into_iter()
                .map(|(from, to)| trace.longest_gap_ms(from, to)),
        );
        let lost = Set::missing(proxy, fault, &trace.numbers()).await?.len();
        let errors = trace.refused.len() + trace.unreplicated.len();
        let mut row = vec![fault.to_owned()];
        row.extend(
            [median(&gaps), quantile(&gaps, 1.0)]
                .into_iter()
                .flatten()
                .map(readable),
        );
        row.extend([trace.unknown.len(), errors, trace.acks.len(), lost].map(|it| it.to_string()));
        rows.push(row);
    }
    let head = [
        "",
        "median gap ms",
        "longest",
        "resets",
        "other errors",
        "acknowledged",
        "lost",
    ];
    Ok(table(&head.map(str::to_owned), &rows))
}

async fn inflict(site: &mut Site<Redis>, primary: usize, fault: &str) -> Result<(), Error> {
    match fault {
        "killed" => Ok(site.store(primary).kill()?),
        "stopped" => {
            site.nodes[primary].agent.freeze()?;
            Ok(site.store(primary).freeze()?)
        }
        _ => {
            let admin = site.client.admin();
            let moved = admin
                .switchover(&site.service(), None, Note::default())
                .await;
            moved.map(drop).map_err(Error::failed("the switchover"))
        }
    }
}
