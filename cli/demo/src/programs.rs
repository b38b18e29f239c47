//! The programs that the demo runs under `tenure run`. They know nothing of Tenure.

use crate::Error;
use std::{fs::File, io::Write as _, net::SocketAddr, path::Path, time::Duration};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

/// The pause between two ticks of the job.
const TICK_EVERY: Duration = Duration::from_millis(20);

/// Answers every HTTP request with the name of the machine.
pub async fn web(address: SocketAddr, machine: &str) -> Result<(), Error> {
    let listener = TcpListener::bind(address).await;
    let listener = listener.map_err(Error::system(format!("listen on {address}")))?;
    let length = machine.len() + 1;
    let response = format!(
        "HTTP/1.1 200 OK\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n{machine}\n"
    );
    loop {
        let accepted = listener.accept().await;
        let (stream, _) = accepted.map_err(Error::system("accept a connection"))?;
        tokio::spawn(answer(stream, response.clone()));
    }
}

async fn answer(mut stream: TcpStream, response: String) -> std::io::Result<()> {
    let mut head = BufReader::new((&mut stream).take(64 * 1024)).lines();
    while head.next_line().await?.is_some_and(|line| !line.is_empty()) {}
    stream.write_all(response.as_bytes()).await
}

/// Keeps appending a line with its epoch to `ticks`, which all machines share. If two jobs ever ran
/// at once, a lower epoch would follow a higher one there.
pub async fn job(address: SocketAddr, ticks: &Path) -> Result<(), Error> {
    let line = format!("{}\n", std::env::var("TENURE_EPOCH").unwrap_or_default());
    let tick = async {
        let mut file = File::options().create(true).append(true).open(ticks)?;
        loop {
            file.write_all(line.as_bytes())?;
            tokio::time::sleep(TICK_EVERY).await;
        }
    };
    tokio::select! {
        served = web(address, "job") => served,
        failed = tick => {
            let failed: std::io::Result<()> = failed;
            failed.map_err(Error::system(format!("write {}", ticks.display())))
        }
    }
}
