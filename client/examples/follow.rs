//! Prints the primary of a service at each change: `follow SERVICE`.
#![allow(clippy::print_stdout)]
#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let service = std::env::args().nth(1).ok_or("usage: follow SERVICE")?;
    let client = tenure_client::Client::from_env().await?;
    let mut primary = client.follow(&service).await?;
    loop {
        match primary.current() {
            Some(now) => println!("{} is primary in epoch {}", now.endpoint, now.epoch),
            None => println!("there is no primary"),
        }
        primary.changed().await?;
    }
}
