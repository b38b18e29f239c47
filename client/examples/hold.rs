//! Works while it is the primary of the stateless service `cron`: `hold NODE`.
#![allow(clippy::print_stdout)]

use std::time::Duration;
use tenure_client::{Client, Validity};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let name = std::env::args().nth(1).ok_or("usage: hold NODE")?;
    let client = Client::from_env().await?;
    let node = client.node(&name).instance("cron").join().await?;
    loop {
        let lease = node.next_lease("cron").await?;
        tokio::select! {
            () = lease.lost() => println!("epoch {} is over", lease.epoch()),
            () = work(&lease) => {}
        }
        // The lease is dropped here, and the successor begins.
    }
}

async fn work(lease: &Validity) {
    while lease.is_valid() {
        // Send the epoch with each request, so that the receiver can refuse a former primary.
        println!("working in epoch {}", lease.epoch());
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
