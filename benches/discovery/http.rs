//! The least HTTP/1.1 client that both systems answer. A full one would take more of the two cores
//! than the servers do.

use std::io;

use tenure_proto::net::{Security, Wire};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};

pub struct Connection(BufReader<Box<dyn Wire>>);

/// A successful answer.
pub struct Answer {
    /// The header `X-Consul-Index`, or 0.
    pub index: u64,
    pub body: Vec<u8>,
}

impl Connection {
    pub async fn open(security: &Security, to: &str) -> io::Result<Self> {
        Ok(Self(BufReader::new(security.open(to).await?)))
    }

    pub async fn send(&mut self, method: &str, path: &str, body: &str) -> io::Result<()> {
        let length = body.len();
        let request = format!(
            "{method} {path} HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-length: {length}\r\n\r\n{body}"
        );
        self.0.write_all(request.as_bytes()).await?;
        self.0.flush().await
    }

    pub async fn line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        match self.0.read_line(&mut line).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(line.trim_end().to_ascii_lowercase()),
        }
    }

    /// Reads the first line of an answer, and fails unless its status is 200.
    pub async fn success(&mut self) -> io::Result<()> {
        match self.line().await? {
            status if status.starts_with("http/1.1 200") => Ok(()),
            status => Err(io::Error::other(status)),
        }
    }

    pub async fn receive(&mut self) -> io::Result<Answer> {
        self.success().await?;
        let (mut index, mut length) = (0, None);
        while let Some((name, value)) = self.line().await?.split_once(": ") {
            match name {
                "x-consul-index" => index = value.parse().map_err(io::Error::other)?,
                "content-length" => length = Some(value.parse().map_err(io::Error::other)?),
                _ => {}
            }
        }
        let body = match length {
            Some(length) => self.bytes(length).await?,
            None => self.chunks().await?,
        };
        Ok(Answer { index, body })
    }

    pub async fn ask(&mut self, method: &str, path: &str, body: &str) -> io::Result<Answer> {
        self.send(method, path, body).await?;
        self.receive().await
    }

    async fn bytes(&mut self, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        self.0.read_exact(&mut bytes).await?;
        Ok(bytes)
    }

    async fn chunks(&mut self) -> io::Result<Vec<u8>> {
        let mut body = Vec::new();
        loop {
            let length =
                usize::from_str_radix(&self.line().await?, 16).map_err(io::Error::other)?;
            body.extend(self.bytes(length).await?);
            self.line().await?;
            if length == 0 {
                return Ok(body);
            }
        }
    }
}
