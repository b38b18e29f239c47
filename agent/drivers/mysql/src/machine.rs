//! What `tenure adopt` sets up on the machine of a MariaDB or MySQL.

use std::path::Path;

use tenure_agent::driver::helper::HelperOperations;
use tenure_agent::driver::machine::{
    AdoptedServer, AgentAccount, HelperPart, MachinePart, NewAccount, UnitSetup, is_installed,
};
use tenure_agent::driver::process::program::run_client;
use tenure_client::store::StoreError;

use crate::facts::dialect::Dialect;
use crate::layout::Layout;
use crate::restart;

pub(crate) const DRIVER: &str = "mysql";

pub(crate) const MACHINE: MachinePart = MachinePart {
    products: &["MariaDB", "MySQL"],
    programs: restart::PROGRAMS,
    users: &["mysql", "mariadb"],
    account: AgentAccount::Created {
        escape,
        create: |account| Box::pin(async { create_account(account).await.is_some() }),
    },
    without_proxy: None,
    durable_settings: "`innodb_flush_log_at_trx_commit = 1`",
    policy: &[],
    helper: Some(HelperPart {
        operations: HelperOperations::with_backups::<Layout>(),
        needs_network: false,
        login_file: "stop.cnf",
        set_up,
        prepare_files: |helper, access| Box::pin(restart::prepare(helper, access)),
        release_files: restart::release,
        guide: "docs/reference/mysql.md",
    }),
};

/// The usual ports of MariaDB, and of its agents' backups. Both move together, so that all nodes
/// agree.
const SQL_PORT: u16 = 3306;
const COPY_PORT: u16 = 7423;

fn escape(password: &str) -> String {
    password.replace('\\', "\\\\").replace('\'', "''")
}

/// None if nothing is missing, or if root cannot log in at this very server. On Debian it can.
async fn create_account(account: NewAccount<'_>) -> Option<()> {
    let statements = account.statements("GRANT ", &escape(account.password))?;
    if as_root("SELECT @@port").await?.trim() != account.address.port().to_string() {
        return None;
    }
    as_root(&statements).await.map(drop)
}

async fn as_root(statements: &str) -> Option<String> {
    let mut client = tokio::process::Command::new(
        ["mariadb", "mysql"]
            .into_iter()
            .find(|program| is_installed(program))?,
    );
    // The server has supplied parts of the statements. It must neither read root's files nor run
    // commands of the client.
    client.args(["--skip-column-names", "--local-infile=0", "--binary-mode"]);
    run_client(&mut client, statements).await
}

fn set_up(server: &AdoptedServer<'_>) -> Result<UnitSetup, StoreError> {
    let dialect = Dialect::of(server.version, "");
    let is_mariadb = dialect == Dialect::MariaDb;
    if is_mariadb && !is_installed("mariadb-backup") {
        return Err(StoreError::Blocked(
            "the agent needs mariadb-backup to rebuild this server after a crash. Install the package of that name".to_owned(),
        ));
    }
    let (ip, port) = (server.address.ip(), server.address.port());
    let login = server.password.map(|password| {
        let password = password.escape_debug();
        format!(
            "[client]\nuser=tenure\npassword=\"{password}\"\nprotocol=tcp\nhost={ip}\nport={port}\n"
        )
    });
    Ok(UnitSetup {
        copy_port: is_mariadb.then(|| port.wrapping_add(COPY_PORT - SQL_PORT)),
        drop_in: login
            .is_some()
            .then(|| stop_command(dialect, server.login_file)),
        remark: match login {
            Some(_) => "It stops without confirming unreplicated commits.",
            None => {
                "Add the stop command of docs/reference/mysql.md to its unit yourself, because you have set its login."
            }
        },
        login,
    })
}

/// While it shuts down, a server can report success for commits that no replica has.
/// `docs/reference/mysql.md` explains both.
fn stop_command(dialect: Dialect, login: &Path) -> String {
    let (client, statements) = match dialect {
        Dialect::MariaDb => ("mariadb", "SET GLOBAL read_only = 1"),
        Dialect::MySql => (
            "mysql",
            "SET GLOBAL offline_mode = 1; SET GLOBAL rpl_semi_sync_source_enabled = 0; SET GLOBAL super_read_only = 1",
        ),
    };
    // Only root can read the login. So the client uses TCP, where no link leads it astray, and
    // sends the server no file.
    format!(
        "[Service]\nExecStop=-+/bin/sh -c '[ -z \"$$MAINPID\" ] || timeout 10 {client} --defaults-file={} --local-infile=0 \
         --execute=\"{statements}\" || [ $$? != 124 ] || kill -9 $$MAINPID'\n",
        login.display()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stop_command_gets_its_login_from_a_file() {
        let helper = tenure_agent::driver::helper::HelperConfig {
            driver: "mysql".to_owned(),
            unit: "mysql.service".to_owned(),
            user: 100,
            socket: "/run/mysqld/mysqld.sock".into(),
            layout: toml::Table::new(),
        };
        let mut server = AdoptedServer {
            helper: &helper,
            version: "8.4.3",
            address: "10.0.0.1:3307".parse().unwrap(),
            password: Some("se\"cret"),
            login_file: "/etc/tenure/sql.stop.cnf".as_ref(),
        };
        let setup = set_up(&server).unwrap();
        assert_eq!(
            setup.login.unwrap(),
            "[client]\nuser=tenure\npassword=\"se\\\"cret\"\nprotocol=tcp\nhost=10.0.0.1\nport=3307\n"
        );
        let drop_in = setup.drop_in.unwrap();
        assert!(drop_in.contains("mysql --defaults-file=/etc/tenure/sql.stop.cnf"));
        assert!(!drop_in.contains("cret") && setup.copy_port.is_none());
        server.password = None;
        assert!(set_up(&server).unwrap().drop_in.is_none());
    }
}
