//! Tests what the agent sends and how it reads the answers, with a server that answers from a
//! script.

use std::net::SocketAddr;
use std::time::Duration;

use mysql_async::{Conn, OptsBuilder};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::connections::end_connections;
use super::{Change, Connection, ConnectionError, Dialect, Request, ResultSets};

const WITHIN: Duration = Duration::from_secs(5);
/// States of a server: autocommit, and that another answer follows.
const LAST: u8 = 2;
const MORE: u8 = 2 + 8;

/// What the server answers to one statement.
#[derive(Clone, Copy)]
enum Answer {
    Done,
    /// One row with one column: the column's name, and the value.
    Row(&'static str, &'static str),
    Failed(u16, &'static str),
}

async fn send(stream: &mut TcpStream, number: &mut u8, body: &[u8]) {
    let length = u32::try_from(body.len()).expect("short").to_le_bytes();
    let mut packet = vec![length[0], length[1], length[2], *number];
    packet.extend(body);
    stream.write_all(&packet).await.expect("sent");
    *number = number.wrapping_add(1);
}

/// The body of the next packet. None if the client has gone.
async fn receive(stream: &mut TcpStream) -> Option<Vec<u8>> {
    let mut head = [0; 4];
    stream.read_exact(&mut head).await.ok()?;
    let length = u32::from_le_bytes([head[0], head[1], head[2], 0]);
    let mut body = vec![0; usize::try_from(length).expect("short")];
    stream.read_exact(&mut body).await.ok()?;
    Some(body)
}

fn greeting() -> Vec<u8> {
    let mut body = b"\x0a8.0.0\0\x01\0\0\0abcdefgh\0".to_vec();
    // The protocol of 4.1, transactions, long passwords; several statements, several results,
    // plug-ins.
    body.extend([0x01, 0xa2, 33, LAST, 0, 0x0b, 0x00, 21]);
    body.extend([0; 10]);
    body.extend(b"ijklmnopqrst\0mysql_native_password\0");
    body
}

/// The packets of an answer. `state` says whether another answer follows.
fn packets(answer: Answer, state: u8) -> Vec<Vec<u8>> {
    let end = vec![0xfe, 0, 0, state, 0];
    match answer {
        Answer::Done => vec![vec![0, 0, 0, state, 0, 0, 0]],
        Answer::Failed(code, message) => {
            let mut body = vec![0xff];
            body.extend(code.to_le_bytes());
            body.extend(b"#HY000");
            body.extend(message.as_bytes());
            vec![body]
        }
        Answer::Row(name, value) => {
            let mut column = b"\x03def\0\0\0".to_vec();
            column.extend(with_length(name));
            column.extend([0, 12, 33, 0, 255, 0, 0, 0, 253, 0, 0, 0, 0, 0]);
            vec![vec![1], column, end.clone(), with_length(value), end]
        }
    }
}

fn with_length(text: &str) -> Vec<u8> {
    let length = u8::try_from(text.len()).expect("short");
    [&[length], text.as_bytes()].concat()
}

/// Serves one connection: each request gets its answers from the script. Returns the requests.
async fn serve(listener: TcpListener, script: Vec<Vec<Answer>>) -> Vec<String> {
    let (mut stream, _) = listener.accept().await.expect("a client");
    let mut number = 0;
    send(&mut stream, &mut number, &greeting()).await;
    receive(&mut stream).await.expect("a login");
    send(&mut stream, &mut 2, &packets(Answer::Done, LAST)[0]).await;
    let mut questions = Vec::new();
    for answers in script {
        let Some(question) = receive(&mut stream).await else {
            break;
        };
        questions.push(String::from_utf8_lossy(&question[1..]).into_owned());
        let mut number = 1;
        for (at, answer) in answers.iter().enumerate() {
            let state = if at + 1 == answers.len() { LAST } else { MORE };
            for packet in packets(*answer, state) {
                send(&mut stream, &mut number, &packet).await;
            }
        }
    }
    questions
}

async fn connected(script: Vec<Vec<Answer>>) -> (Conn, JoinHandle<Vec<String>>) {
    let listener = TcpListener::bind(SocketAddr::from(([127, 0, 0, 1], 0)));
    let listener = listener.await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let server = tokio::spawn(serve(listener, script));
    let opts = OptsBuilder::default()
        .ip_or_hostname(address.ip().to_string())
        .tcp_port(address.port())
        .prefer_socket(false)
        .max_allowed_packet(Some(1 << 20))
        .wait_timeout(Some(60));
    (Conn::new(opts).await.expect("connected"), server)
}

async fn ask_on(
    conn: &mut Conn,
    text: &str,
    within: Duration,
) -> Result<ResultSets, ConnectionError> {
    super::send(conn, Request::Change(&Change::for_test(text)), within).await
}

#[tokio::test]
async fn an_error_of_a_later_statement_fails_its_own_request() {
    let failed = Answer::Failed(1396, "ALTER USER failed");
    for before in [Answer::Done, Answer::Row("a", "a")] {
        let script = vec![vec![before, failed], vec![Answer::Row("a", "next")]];
        let (mut conn, _server) = connected(script).await;
        let answered = ask_on(&mut conn, "DO 1; ALTER USER x; DO 2", WITHIN).await;
        let Err(ConnectionError::Server { code, .. }) = answered else {
            panic!("the second statement failed: {answered:?}");
        };
        assert_eq!(code, 1396);
        let next = ask_on(&mut conn, "SELECT 'next' AS a", WITHIN).await;
        assert_eq!(next.expect("it did not fail")[0][0].text("a"), "next");
    }
}

#[tokio::test]
async fn each_statement_has_a_result_even_without_rows() {
    let script = vec![vec![Answer::Done, Answer::Row("a", "a"), Answer::Done]];
    let (mut conn, _server) = connected(script).await;
    let answers = ask_on(&mut conn, "DO 1; SELECT 'a' AS a; DO 2", WITHIN).await;
    let counts: Vec<usize> = answers.expect("done").iter().map(Vec::len).collect();
    assert_eq!(counts, [0, 1, 0]);
}

#[tokio::test]
async fn a_connection_logs_again_after_an_unlogged_statement_failed() {
    let failed = Answer::Failed(1396, "ALTER USER failed");
    let script = vec![vec![Answer::Done, failed], vec![Answer::Done]];
    let (mut conn, server) = connected(script).await;
    let text = "SET SESSION sql_log_bin = 0; ALTER USER x; SET SESSION sql_log_bin = 1";
    let answered = ask_on(&mut conn, text, WITHIN).await;
    assert!(
        matches!(answered, Err(ConnectionError::Server { code: 1396, .. })),
        "{answered:?}"
    );
    let questions = server.await.expect("a server");
    assert_eq!(questions, [text, "SET SESSION sql_log_bin = 1"]);
}

/// Otherwise the server refuses to stop replication on this connection, and no promotion succeeds.
#[tokio::test]
async fn a_connection_has_no_open_transaction_after_a_statement_failed() {
    let failed = Answer::Failed(1213, "Deadlock found");
    let script = vec![vec![Answer::Done, failed], vec![Answer::Done]];
    let (mut conn, server) = connected(script).await;
    let text = "BEGIN; INSERT INTO t VALUES (1); COMMIT";
    let answered = ask_on(&mut conn, text, WITHIN).await;
    assert!(
        matches!(answered, Err(ConnectionError::Server { code: 1213, .. })),
        "{answered:?}"
    );
    let questions = server.await.expect("a server");
    assert_eq!(questions, [text, "ROLLBACK"]);
}

/// Otherwise MariaDB would tell client 7 that its commit succeeded, although no replica has it.
#[tokio::test]
async fn clients_that_commit_behind_an_abandoned_statement_are_ended_before_it() {
    let script = [
        Answer::Row("id", "7"),
        Answer::Done,
        Answer::Done,
        Answer::Row("count", "0"),
    ];
    let (conn, server) = connected(script.map(|answer| vec![answer]).to_vec()).await;
    let mut conn = Connection {
        conn,
        dialect: Dialect::MariaDb,
        run: String::new(),
        pid_file: String::new(),
        process: None,
        id: None,
    };
    let ended = end_connections(&mut conn, &[5], Instant::now() + WITHIN).await;
    ended.expect("both are ended");
    let questions = server.await.expect("a server");
    assert_eq!(questions[1..3], ["KILL CONNECTION 7", "KILL CONNECTION 5"]);
}
