//! The TLS options of the agent's own connections, and of `mariadb-backup`.

use mysql_async::{ClientIdentity, SslOpts};
use tenure_agent::driver::settings::Tls;

/// The options of the agent's connection to a host.
pub(crate) fn client_options(tls: &Tls, host: &str) -> SslOpts {
    let pem = tls.pem();
    let identity = pem
        .identity
        .map(|(cert, key)| ClientIdentity::new(cert.into(), key.into()));
    let name = tls
        .server_name
        .as_ref()
        .map(|name| name.to_str().into_owned());
    SslOpts::default()
        // Without this, the client would trust every public CA too.
        .with_disable_built_in_roots(true)
        .with_root_certs(vec![pem.cas.into()])
        .with_client_identity(identity)
        // The agent connects by address. The client still verifies the certificate, by this name.
        .with_danger_tls_hostname_override(Some(name.unwrap_or_else(|| host.to_owned())))
}

/// More lines for the option file of `mariadb-backup`.
pub(crate) fn backup_options(tls: &Tls) -> String {
    let files = tls.settings.files();
    let files: String = files
        .map(|(kind, path)| format!("ssl-{kind}={path:?}\n"))
        .collect();
    format!("ssl\nssl-verify-server-cert\n{files}")
}
