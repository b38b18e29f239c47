//! What `tenure adopt` sets up on the machine of a PostgreSQL server.

use std::path::Path;

use tenure_agent::driver::helper::HelperOperations;
use tenure_agent::driver::machine::{
    AdoptedServer, AgentAccount, HelperPart, MachinePart, NewAccount, UnitSetup,
};
use tenure_agent::driver::process::program::run_client;
use tenure_agent::driver::process::{UserRights, pid};
use tenure_client::store::StoreError;

use crate::facts::Layout;
use crate::host::{PROGRAMS, prepare_files};

pub(crate) const DRIVER: &str = "postgres";

pub(crate) const MACHINE: MachinePart = MachinePart {
    products: &["PostgreSQL"],
    programs: PROGRAMS,
    users: &["postgres"],
    account: AgentAccount::Created {
        escape,
        create: |account| Box::pin(async { create_account(account).await.is_some() }),
    },
    without_proxy: None,
    durable_settings: "`fsync = on` and `synchronous_commit = on`",
    // A fence is a restart, so a needless one costs more, and a switchover takes longer.
    policy: &["lease=1500ms", "switchover=10s"],
    helper: Some(HelperPart {
        operations: HelperOperations::of::<Layout>(),
        needs_network: true,
        login_file: "pgpass",
        set_up,
        prepare_files: |helper, access| {
            Box::pin(async move { prepare_files(&helper.layout()?, helper.user, access).await })
        },
        // A released standby still needs its password file.
        release_files: |_, _| Ok(Vec::new()),
        guide: "docs/reference/postgres.md",
    }),
};

/// A group without any rights.
const NOGROUP: u32 = 65_534;

/// `pg_stat_statements` shows the text of a statement to every monitoring account. So that has only
/// a verifier, as with `\password` in psql.
pub(crate) fn escape(password: &str) -> String {
    postgres_protocol::password::scram_sha_256(password.as_bytes())
}

/// None if nothing is missing, or if the server's own user cannot log in without a password. On
/// Debian it can. A standby refuses, and gets the account from its primary.
async fn create_account(account: NewAccount<'_>) -> Option<()> {
    let statements = account.statements("CREATE ROLE ", &escape(account.password))?;
    // The commit must not wait for a standby that is away, and no record must get the verifier.
    let script = format!(
        "SET synchronous_commit = local; SET log_statement = none; SET log_min_error_statement = panic; \
         SET log_min_duration_statement = -1; SET pg_stat_statements.track_utility = off;\n{statements}\n\\echo :ERROR\n"
    );
    let port = account.address.port();
    let mut client = tokio::process::Command::new("psql");
    client
        .args([
            "--no-psqlrc",
            "--no-password",
            "--quiet",
            "--host=/var/run/postgresql",
            "--dbname=postgres",
        ])
        .arg(format!("--port={port}"))
        .uid(pid::sockets_at(port).first()?.user)
        .gid(NOGROUP)
        .current_dir("/")
        .env_clear()
        .env("PATH", std::env::var_os("PATH")?);
    let printed = run_client(&mut client, &script).await?;
    // The role may exist already, so only the last statement must succeed.
    (printed.trim() == "false").then_some(())
}

/// A promotion removes `standby.signal`, and the machine may lose power before the agent has made
/// it again. The password file exists only once the agent manages the server.
fn set_up(server: &AdoptedServer<'_>) -> Result<UnitSetup, StoreError> {
    let layout: Layout = server.helper.layout()?;
    // The server has named this path, and it goes into a file that systemd obeys.
    let is_plain = |path: &Path| {
        let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || b"/._-".contains(byte);
        path.is_absolute() && path.as_os_str().as_encoded_bytes().iter().all(is_allowed)
    };
    if !is_plain(&layout.datadir) {
        return Err(StoreError::Blocked(format!(
            "the path of the data directory, {:?}, has characters that cannot stand in a unit's file. Move it",
            layout.datadir
        )));
    }
    let (user, passfile) = (server.helper.user, layout.passfile());
    // Without its group, the user may not reach the files, and the command would do nothing.
    let group = UserRights::of_data(&layout.datadir, user)?.group();
    let drop_in = format!(
        "[Service]\nExecStartPre=-+/usr/bin/setpriv --reuid={user} --regid={group} --clear-groups /bin/sh -c \
         '[ ! -e {passfile} ] || [ ! -e {data}/PG_VERSION ] || touch {data}/standby.signal'\n",
        passfile = passfile.display(),
        data = layout.datadir.display(),
    );
    Ok(UnitSetup {
        copy_port: None,
        login: None,
        drop_in: Some(drop_in),
        remark: "The helper also stops and starts it for the agent.",
    })
}
