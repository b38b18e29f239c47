//! A cluster inside a test.

use std::net::TcpStream;
use tenure_test_support::TestCluster;

#[tokio::test]
async fn the_only_node_gets_the_lease() -> Result<(), Box<dyn std::error::Error>> {
    let cluster = tenure_test_support::TestCluster::start().await?;
    let settings = "kind=primary stateless=true";
    cluster.add_service("cron", settings).await?;
    let node = cluster.client().node("a").instance("cron").join().await?;
    let lease = node.next_lease("cron").await?;
    let primary = cluster.client().follow("cron").await?.serving().await?;
    assert_eq!(primary.epoch, lease.epoch());
    Ok(())
}

#[test]
fn the_readme_shows_a_test_that_runs() {
    let readme = include_str!("../../README.md");
    let (_, rest) = readme.split_once("```rust,ignore\n#[tokio::test]").unwrap();
    let (example, _) = rest.split_once("```").unwrap();
    assert!(include_str!("cluster.rs").contains(example));
}

#[tokio::test]
async fn clusters_are_separate_and_end_when_stopped_or_dropped() {
    let (one, other) = tokio::try_join!(TestCluster::start(), TestCluster::start()).unwrap();
    one.add_service("db", "kind=primary").await.unwrap();
    one.client().follow("db").await.unwrap();
    assert!(
        !other
            .client()
            .follow("db")
            .await
            .unwrap_err()
            .is_retryable()
    );
    let addresses = [&one, &other].map(|cluster| cluster.address().to_owned());
    one.stop().await;
    drop(other);
    assert!(
        addresses
            .iter()
            .all(|address| TcpStream::connect(address).is_err())
    );
}
