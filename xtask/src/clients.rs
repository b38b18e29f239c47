//! Tests the clients that the full tier leaves out: Go, Ruby, PHP, Envoy, systemd-resolved and the
//! Redis exporter.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::debian::{self, run, unstable};
use crate::long::tests_of;
use crate::stage::{Failure, root};
use crate::tools::{self, Need};

/// Debian packages that are only unpacked. Installing systemd-resolved would change the machine's
/// name servers.
const PROGRAMS: &[&str] = &[
    "systemd-resolved",
    "libsystemd-shared",
    "prometheus-redis-exporter",
    "ruby-connection-pool",
];
/// Source code from Debian's unstable release, because the stable one has old versions or none.
const LIBRARIES: &[&str] = &[
    "golang-github-redis-go-redis-dev",
    "golang-github-cespare-xxhash-v2-dev",
    "golang-github-dgryski-go-rendezvous-dev",
    "ruby-redis-client",
    "php-predis",
];

/// Installs the clients, and runs each through a switchover and a failover.
///
/// # Errors
/// A client cannot be installed, does not follow the primary, or loses a write.
pub fn check() -> Result<(), Failure> {
    tools::ensure(Need::Tests)?;
    tools::ensure(Need::Clients)?;
    prepare(&root().join("target/tools")).map_err(|what| Failure {
        what,
        repeat: "cargo xtask verify clients".to_owned(),
    })?;
    tests_of("ports::clients")
        .env("TENURE_ALL_CLIENTS", "1")
        .stage("clients")
}

fn prepare(tools: &Path) -> Result<(), String> {
    if !tools.join("debian").exists() {
        unpack(tools)?;
    }
    let mut go = Command::new(tools.join("conda/bin/go"));
    go.env("GOPATH", tools.join("debian/usr/share/gocode"));
    go.env("GO111MODULE", "off").env("CGO_ENABLED", "0");
    go.args(["build", "-o"]).arg(tools.join("go-redis"));
    run(go.arg(root().join("tests/kit/apps/go_redis.go"))).map(drop)
}

fn unpack(tools: &Path) -> Result<(), String> {
    let failed = |error: std::io::Error| format!("{}: {error}", tools.display());
    let begun = tempfile::tempdir_in(tools).map_err(failed)?;
    let [apt, unpacked] = ["apt", "debian"].map(|name| begun.path().join(name));
    debian::unpack(Command::new("apt-get"), PROGRAMS, &unpacked)?;
    debian::unpack(unstable(&apt)?, LIBRARIES, &unpacked)?;
    // Without modules, Go treats the `v9` in an import path as a directory. A symlink provides that
    // directory.
    let version = unpacked.join("usr/share/gocode/src/github.com/redis/go-redis/v9");
    std::os::unix::fs::symlink(".", version).map_err(failed)?;
    fs::rename(unpacked, tools.join("debian")).map_err(failed)
}
