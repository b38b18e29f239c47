//! `helper`: does one task on the files of a database. systemd starts it with the agent's
//! connection as its input.

use crate::{
    drivers::STORES,
    exit::{CommandError, Exit},
    units::Units,
};
use std::{io, os::fd::AsFd as _, os::unix::net::UnixStream};
use tenure_agent::driver::helper::serve_helper;

pub(super) async fn run() -> Result<Exit, CommandError> {
    let serving = async {
        let stream = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
        let config = stream
            .local_addr()?
            .as_pathname()
            .and_then(Units::helper_config);
        stream.set_nonblocking(true)?;
        let config = config.ok_or(io::ErrorKind::NotConnected)?;
        match serve_helper(STORES, &config, stream.try_into()?).await {
            // The agent often needs only the beginning of a file.
            Err(why) if why.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            served => served,
        }
    };
    let failed = |why: io::Error| CommandError::local(format!("cannot talk to the agent: {why}"));
    serving.await.map(|()| Exit::Ok).map_err(failed)
}
