//! TLS for each kind of connection: the agent's own, a replica's, and that of a copy.

use mysql_async::{ClientIdentity, SslOpts};

use super::dialect::Dialect;
use tenure_agent::driver::store::Tls;

/// The query for the expiry date of the server's certificate on this connection.
pub(crate) const EXPIRY: &str = "SHOW STATUS LIKE 'Ssl_server_not_after'";

/// The query for the number of whole days until `date`, which is an answer to [`EXPIRY`].
pub(crate) fn days_until(date: &str) -> String {
    let date = literal(date);
    format!(
        "SELECT TIMESTAMPDIFF(DAY, UTC_TIMESTAMP(), STR_TO_DATE({date}, '%b %e %T %Y GMT')) AS days"
    )
}

/// A text in quotes. The statements here accept no expression.
fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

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

/// More options for the statement that names a replica's primary.
pub(crate) fn replication_options(tls: &Tls, dialect: Dialect) -> String {
    let ssl = match dialect {
        Dialect::MariaDb => "MASTER_SSL",
        Dialect::MySql => "SOURCE_SSL",
    };
    let files = tls.settings.files();
    let files: String = files
        .map(|(kind, path)| format!(", {ssl}_{kind} = {}", literal(&path)))
        .collect();
    format!(", {ssl} = 1, {ssl}_VERIFY_SERVER_CERT = 1{files}")
}

/// The statements that tell MySQL's clone plug-in the paths of the TLS files.
pub(crate) fn clone_settings(tls: &Tls) -> String {
    let files = tls.settings.files();
    files
        .map(|(kind, path)| format!("SET GLOBAL clone_ssl_{kind} = {}; ", literal(&path)))
        .collect()
}

/// More lines for the option file of `mariadb-backup`.
pub(crate) fn backup_options(tls: &Tls) -> String {
    let files = tls.settings.files();
    let files: String = files
        .map(|(kind, path)| format!("ssl-{kind}={path:?}\n"))
        .collect();
    format!("ssl\nssl-verify-server-cert\n{files}")
}
