//! The proxy's memory with many connections, and with one that never reads.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use testkit::Error;

/// The client that never reads asks for this many values of 100 kB.
const UNREAD: usize = 2_000;

/// One line for each case. Redis must have the key `large`.
pub fn measure(proxy: SocketAddr, pid: u32, connections: usize) -> Result<String, Error> {
    let resident = || {
        tenure_benches::usage::Usage::of(pid)
            .map(|usage| usage.resident_mb)
            .ok_or_else(|| Error::Refused("the proxy has ended".into()))
    };
    let before = resident()?;
    let mut deaf = TcpStream::connect(proxy).map_err(Error::failed("connecting"))?;
    let asked = deaf.write_all("GET large\r\n".repeat(UNREAD).as_bytes());
    asked.map_err(Error::failed("asking"))?;
    // No condition shows that memory has stopped growing. Loopback carries these answers in a tenth
    // of this time.
    std::thread::sleep(Duration::from_secs(3));
    let unread = resident()?;
    let answered = |_| {
        let mut stream = TcpStream::connect(proxy)?;
        stream.write_all(b"PING\r\n")?;
        stream.read_exact(&mut [0; 7]).map(|()| stream)
    };
    let _open: Vec<_> = (0..connections)
        .map(answered)
        .collect::<Result<_, _>>()
        .map_err(Error::failed(
            "opening connections (see --connections and `ulimit -n`)",
        ))?;
    Ok(format!(
        "the proxy's memory: {before:.1} MB\n  with a client that reads none of {} MB: {unread:.1} MB\n  \
         and with {connections} connections: {:.1} MB",
        UNREAD / 10,
        resident()?
    ))
}
