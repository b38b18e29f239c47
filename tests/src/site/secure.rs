//! Identities for tests of a secure cluster. [`Launcher::secure`] starts one.

use std::net::SocketAddr;
use std::path::Path;

use tenure_client::access::{Invitation, Place, Terms};
use tenure_client::{Client, Login, Options};
use tenure_proto::identity::LoginFile;
use tenure_proto::net::{Credentials, Security};

use super::{launcher::Launcher, operator};
use crate::Error;
use crate::wait::Wait;

/// The default options of a client, with a login.
#[must_use]
pub fn options(login: Option<Login>) -> Options {
    Options::default().with_login(login)
}

/// Invites a named node or login as `admin`, and joins. Waits for a leader.
pub async fn enrol(admin: &Client, terms: &Terms, file: &Path) -> Result<Login, Error> {
    let invite = async || {
        admin
            .access()
            .invite(terms)
            .await
            .map_err(|it| it.to_string())
    };
    let line = Wait::DEFAULT.until("an invite", invite).await?;
    let invitation = Invitation::parse(&line).map_err(Error::failed("reading the invite"))?;
    let patient = Options::default().with_deadline(Wait::DEFAULT.bound);
    let joined = invitation.join(Place::Invited, file, patient).await;
    Ok(joined.map_err(Error::failed("joining"))?.login)
}

/// The TLS settings for raw calls to servers, with the login's current key. Without a login, the calls use no TLS.
pub fn security(login: Option<&Login>) -> Result<Security, Error> {
    let Some(path) = login.map(Login::path) else {
        return Ok(Security::Plain);
    };
    let credentials = LoginFile::read(path).and_then(Credentials::new);
    Ok(credentials.map_err(Error::file("read", path))?.to_servers())
}

/// Waits until the state has the keys of all servers. Before that, a call that changes something must be retried.
pub async fn wait_for_keys(launcher: &Launcher, servers: &[SocketAddr]) -> Result<(), Error> {
    let client = operator::connect_as(servers, launcher.admin().await?, Wait::DEFAULT).await?;
    let check = async || match client.access().who().await {
        Ok(all) if all.len() >= servers.len() => Ok(()),
        other => Err(format!("{other:?}")),
    };
    Wait::seconds(60)
        .until("the keys of all servers", check)
        .await
}
