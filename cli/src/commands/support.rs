//! `support`: one archive for a bug report.
//!
//! Two rules keep secrets out. The archive has only listed values of the configuration, and never a
//! key file. And every secret that this machine's configuration knows is struck from all texts,
//! because a log or a reason may quote one.

use super::{Context, check};
use crate::{
    exit::{CommandError, Exit},
    home::Home,
};
use clap::Args;
use futures::{StreamExt, stream};
use serde::Serialize;
use std::{
    fs, io,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};
use tenure_client::ops::WhichNodes;
use tenure_client::{Error, ops::Ops};
use tokio::time::timeout;

/// The time for each part. A part that takes longer is left out, with that as its text.
const PART_WITHIN: Duration = Duration::from_secs(8);
/// How many services get an explanation.
const EXPLAINED_MAX: usize = 200;
const WITHHELD: &str = "(withheld)";
/// The keys whose texts go into the archive. Numbers, switches, times and paths of files go in too.
const SHOWN: [&str; 21] = [
    "cluster",
    "servers",
    "node",
    "zone",
    "listen",
    "advertise",
    "publish",
    "raft",
    "api",
    "name",
    "driver",
    "endpoint",
    "service",
    "services",
    "role",
    "events",
    "on_stop",
    "on_restart",
    "on_diverged",
    "credentials",
    "directory",
];

/// Where to write.
#[derive(Debug, Args)]
#[command(after_help = "\
Run this command as root on each machine that had the problem. It works without a quorum, and even
if no server answers.

The archive contains the cluster's health, records, receipts and history, and this machine's checks,
configuration and journal. It contains names and addresses, but no passwords, keys or join tokens,
and none of your data.

Example:
  tenure support db-1.tar.gz")]
pub struct SupportArgs {
    /// The .tar.gz file to create; it must not exist yet
    file: PathBuf,
}

type Part = (String, String);

pub(super) async fn run(args: SupportArgs, context: &Context) -> Result<Exit, CommandError> {
    let (home, mut secrets) = (Home::find(), Vec::new());
    let (mut parts, checks, journal) =
        tokio::join!(of_cluster(context), check::all(context), journal());
    let system = rustix::system::uname();
    let kernel = [
        system.sysname(),
        system.release(),
        system.version(),
        system.machine(),
    ]
    .map(|part| part.to_string_lossy())
    .join(" ");
    parts.extend([
        (
            "version.txt".to_owned(),
            format!("tenure {}\n{kernel}\n", env!("CARGO_PKG_VERSION")),
        ),
        ("check.txt".to_owned(), check::Checked::text(&checks)),
        ("journal.txt".to_owned(), journal),
    ]);
    for (name, file) in [("server.toml", home.server()), ("agent.toml", home.agent())] {
        let Ok(text) = fs::read_to_string(&file) else {
            continue;
        };
        match text.parse() {
            Ok(table) => parts.push((name.to_owned(), without_secrets(table, &mut secrets))),
            // The archive leaves a broken file out. Its lines still tell its secrets.
            Err(_) => text
                .lines()
                .for_each(|line| of_broken_line(line, &mut secrets)),
        }
    }
    // A wrong file may no longer name the passwords that `adopt` has saved.
    let beside = fs::read_dir(&home.config)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    let saved = beside.filter(|path| {
        path.extension()
            .is_some_and(|extension| extension == "password")
    });
    secrets.extend(saved.filter_map(|path| Some(fs::read_to_string(path).ok()?.trim().to_owned())));
    let file = args.file.display();
    parts
        .iter_mut()
        .for_each(|part| part.1 = struck(&part.1, &secrets));
    write(&args.file, &parts).map_err(|why| {
        CommandError::local(format!("cannot write {file}: {why}. Name a file that does not exist yet, in a writable directory"))
    })?;
    context.changed(&format!(
        "Wrote {file} with {}. Look through them before you send the archive.",
        tenure_core::values::grammar::counted(parts.len(), "file")
    ))
}

/// Without a leader, this reads what any server remembers.
async fn of_cluster(context: &Context) -> Vec<Part> {
    let ops = match context.ops().await {
        Ok(ops) => ops,
        Err(why) => return vec![("cluster.txt".to_owned(), why.to_string())],
    };
    let status = timeout(PART_WITHIN, ops.status()).await;
    let leads = matches!(&status, Ok(Ok(status)) if status.leader.is_some());
    let ops: &Ops = &if leads { ops } else { ops.stale() };
    let status = ("status.json".to_owned(), text(status));
    let (nodes, services, cluster, history, versions) = tokio::join!(
        part("nodes", ops.nodes(WhichNodes::PresentAndRemoved)),
        timeout(PART_WITHIN, ops.services()),
        part("cluster", ops.cluster()),
        part("history", ops.history(1_000)),
        part("versions", ops.versions()),
    );
    let names = Vec::from_iter(
        services
            .iter()
            .flatten()
            .flatten()
            .map(|view| view.service.name.clone())
            .take(EXPLAINED_MAX),
    );
    let mut parts = vec![
        status,
        nodes,
        cluster,
        history,
        versions,
        ("services.json".to_owned(), text(services)),
    ];
    let of_service = async |name: &tenure_core::values::ServiceName| {
        let mut parts = vec![part(&format!("services/{name}"), ops.service(name)).await];
        if leads {
            parts.push(part(&format!("explain/{name}"), ops.explain(name)).await);
            parts.push(part(&format!("receipts/{name}"), ops.receipts(Some(name), 20)).await);
        }
        parts
    };
    // One limit for all services. Otherwise a leader that is lost meanwhile would cost a wait for
    // each.
    let each = stream::iter(&names)
        .map(of_service)
        .buffer_unordered(8)
        .take_until(tokio::time::sleep(PART_WITHIN));
    parts.extend(each.concat().await);
    parts
}

async fn part<T: Serialize>(name: &str, answer: impl Future<Output = Result<T, Error>>) -> Part {
    (
        format!("{name}.json"),
        text(timeout(PART_WITHIN, answer).await),
    )
}

fn text<T: Serialize>(answer: Result<Result<T, Error>, tokio::time::error::Elapsed>) -> String {
    let failed = |why: String| serde_json::json!({ "error": why }).to_string();
    match answer {
        Ok(Ok(view)) => {
            serde_json::to_string_pretty(&view).unwrap_or_else(|why| failed(why.to_string()))
        }
        Ok(Err(why)) => failed(why.to_string()),
        Err(why) => failed(why.to_string()),
    }
}

async fn journal() -> String {
    let mut command = tokio::process::Command::new("journalctl");
    command.args([
        "--no-pager",
        "-o",
        "short-iso-precise",
        "-n",
        "20000",
        "-u",
        "tenure-server",
        "-u",
        "tenure-agent",
    ]);
    match timeout(
        PART_WITHIN,
        command.stdin(Stdio::null()).kill_on_drop(true).output(),
    )
    .await
    {
        Ok(Ok(ended)) => {
            String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned()
        }
        Ok(Err(why)) => format!("journalctl: {why}"),
        Err(why) => format!("journalctl: {why}"),
    }
}

/// The text of a configuration, without comments and without any text that is not known to be
/// harmless.
fn without_secrets(table: toml::Table, secrets: &mut Vec<String>) -> String {
    let mut all = toml::Value::Table(table);
    withhold("", &mut all, secrets);
    all.as_table()
        .map(toml::Table::to_string)
        .unwrap_or_default()
}

fn of_broken_line(line: &str, secrets: &mut Vec<String>) {
    match line.parse() {
        Ok(table) => drop(without_secrets(table, secrets)),
        Err(_) => {
            let (key, value) = line.split_once('=').unwrap_or(("", line));
            withhold(
                key.trim(),
                &mut value.trim().trim_matches(['"', '\'']).into(),
                secrets,
            );
        }
    }
}

fn withhold(key: &str, value: &mut toml::Value, secrets: &mut Vec<String>) {
    let is_secret = ["password", "passphrase", "secret", "token", "renamed"]
        .iter()
        .any(|word| key.contains(word));
    let is_path = key.ends_with("_file") || key.ends_with("dir");
    match value {
        toml::Value::Table(table) => {
            let each = table.iter_mut();
            each.for_each(|(inner, value)| {
                withhold(if is_secret { key } else { inner }, value, secrets)
            });
        }
        toml::Value::Array(all) => all
            .iter_mut()
            .for_each(|value| withhold(key, value, secrets)),
        toml::Value::String(path)
            if is_path && (path.starts_with('/') || Path::new(path).exists()) =>
        {
            let inside = is_secret.then(|| fs::read_to_string(path).unwrap_or_default());
            secrets.extend(
                inside
                    .iter()
                    .flat_map(|text| text.lines())
                    .map(|line| line.trim().to_owned()),
            );
        }
        toml::Value::String(text) if is_secret || !is_harmless(key, text) => {
            // A token may be one part of a URL, a header or an argument. Short parts are ordinary
            // words.
            let parts = text
                .split(['/', '?', '&', '=', ':', '@', ' '])
                .filter(|part| part.len() >= 10);
            let of_user = text
                .rsplit_once('@')
                .and_then(|halves| halves.0.rsplit(':').next());
            secrets.extend(parts.chain(of_user).map(str::to_owned));
            let whole = std::mem::replace(text, WITHHELD.to_owned());
            secrets.extend((is_secret || whole.len() >= 10).then_some(whole));
        }
        toml::Value::Integer(_) if is_secret => {
            secrets.push(std::mem::replace(value, WITHHELD.into()).to_string());
        }
        toml::Value::String(_)
        | toml::Value::Integer(_)
        | toml::Value::Float(_)
        | toml::Value::Boolean(_)
        | toml::Value::Datetime(_) => {}
    }
}

/// People run this command when their file is wrong. So a listed key may hold a URL with a
/// password.
fn is_harmless(key: &str, text: &str) -> bool {
    let is_plain = !text.contains(['@', '?', '=', ' ']) && !text.contains("://");
    (SHOWN.contains(&key) && is_plain) || text.parse::<tenure_core::values::Period>().is_ok()
}

/// The text without these secrets, and without invites.
fn struck(text: &str, secrets: &[String]) -> String {
    let escaped = |secret: &String| {
        serde_json::Value::from(secret.as_str())
            .to_string()
            .trim_matches('"')
            .to_owned()
    };
    let mut all = Vec::from_iter(
        secrets
            .iter()
            .flat_map(|secret| [secret.clone(), escaped(secret)])
            .filter(|secret| !secret.is_empty()),
    );
    let words = text
        .split(|character: char| !character.is_ascii_alphanumeric() && !"-_".contains(character));
    all.extend(
        words
            .filter(|word| word.starts_with("tenure1-"))
            .map(str::to_owned),
    );
    // A short secret may be part of a longer one, whose rest would then stay.
    all.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
    all.iter().fold(text.to_owned(), |text, secret| {
        text.replace(secret, WITHHELD)
    })
}

fn write(path: &Path, parts: &[Part]) -> io::Result<()> {
    let file = fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    let mut archive = tar::Builder::new(flate2::write::GzEncoder::new(
        file,
        flate2::Compression::default(),
    ));
    let now = std::time::UNIX_EPOCH
        .elapsed()
        .unwrap_or_default()
        .as_secs();
    for (name, text) in parts {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(now);
        archive.append_data(
            &mut header,
            format!("tenure-support/{name}"),
            text.as_bytes(),
        )?;
    }
    archive.into_inner()?.finish()?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_known_under_any_key_and_in_a_broken_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("password");
        fs::write(&file, "s3cret\n").unwrap();
        for line in [
            "settings.endpoint = 'redis://default:s3cret@h:6379'",
            "settings.renamed = { CONFIG = 's3cret' }",
            "settings.password_file = 's3cret'",
            &format!("settings.password_file = '{}'", file.display()),
            "password = \"s3cret",
            "password = s3cret",
        ] {
            let mut secrets = Vec::new();
            of_broken_line(line, &mut secrets);
            assert_eq!(
                struck("it said s3cret", &secrets),
                "it said (withheld)",
                "{line}"
            );
            let shown = line
                .parse()
                .map(|table| without_secrets(table, &mut secrets));
            assert!(!shown.unwrap_or_default().contains("s3cret"), "{line}");
        }
    }
}
