//! Asks a server whether it would admit this machine's standby.
//!
//! `pg_hba.conf` has lines of its own for replication, so an ordinary login shows nothing of them.
//! The server's first answer does, and this goes no further.

use bytes::BytesMut;
use postgres_protocol::message::frontend;
use tenure_agent::driver::net::{ConnectionError, Denial};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::connection::{Connector, Error, Stream, within};
use crate::sql;

/// No first answer is longer.
const ANSWER_BYTES_MAX: u32 = 8_192;
/// The body of the answer of a server that asks for no password.
const LOGGED_IN: [u8; 4] = [0; 4];

/// # Errors
/// A denial has the server's reason. A retry is safe.
pub(crate) async fn check(connector: &Connector) -> Result<(), Error> {
    let (mut stream, _) = connector.stream().await?;
    let asking = async {
        let refusal = ask(&mut stream, &connector.login.username).await;
        match refusal.map_err(|why| ConnectionError::Unreachable(why.to_string()))? {
            Some(why) => Err(ConnectionError::Denied(Denial::Login(why)).into()),
            None => Ok(()),
        }
    };
    within(connector.answer_within, asking).await
}

/// Returns the server's reason if it refuses.
async fn ask(stream: &mut Stream, user: &str) -> std::io::Result<Option<String>> {
    let parameters = [
        ("user", user),
        ("replication", "true"),
        ("application_name", sql::OTHER),
    ];
    let mut message = BytesMut::new();
    frontend::startup_message(parameters, &mut message)?;
    stream.write_all(&message).await?;
    stream.flush().await?;
    let (kind, length) = (stream.read_u8().await?, stream.read_u32().await?);
    let mut body = vec![0; length.saturating_sub(4).min(ANSWER_BYTES_MAX) as usize];
    stream.read_exact(&mut body).await?;
    if kind == b'E' {
        let mut fields = body.split(|byte| *byte == 0);
        let text = fields.find_map(|field| field.strip_prefix(b"M"));
        return Ok(Some(
            String::from_utf8_lossy(text.unwrap_or_default()).into_owned(),
        ));
    }
    // Without this, the server would log the end of a session that it has admitted.
    if body == LOGGED_IN {
        message.clear();
        frontend::terminate(&mut message);
        stream.write_all(&message).await?;
    }
    stream.shutdown().await.map(|()| None)
}
