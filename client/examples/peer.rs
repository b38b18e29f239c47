//! Answers requests as a peer of the service `web`: `peer NODE HOST:PORT`.

use tenure_client::Client;
use tokio::{io::AsyncWriteExt, net::TcpListener};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let given = arguments.next().zip(arguments.next());
    let (name, address) = given.ok_or("usage: peer NODE HOST:PORT")?;
    // Listen first, because requests may come as soon as the node has joined.
    let listener = TcpListener::bind(&address).await?;
    let client = Client::from_env().await?;
    let node = client.node(&name).instance_at("web", &address);
    let node = node.join().await?;
    loop {
        let (mut stream, _) = tokio::select! {
            accepted = listener.accept() => accepted?,
            why = node.ended() => return Err(why.into()),
        };
        tokio::spawn(async move { stream.write_all(b"hello\n").await });
    }
}
