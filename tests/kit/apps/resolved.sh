#!/bin/sh
# Runs systemd-resolved with the configuration $1. Start this script with `unshare --mount --map-root-user`.
set -eu
debian=$(dirname "$0")/../../../target/tools/debian
mount -t tmpfs tmpfs /run
mkdir -p /run/systemd/resolve /run/systemd/resolved.conf.d
cp "$1" /run/systemd/resolved.conf.d/tenure.conf
LD_LIBRARY_PATH=$(echo "$debian"/usr/lib/*/systemd)
export LD_LIBRARY_PATH SYSTEMD_LOG_TARGET=console
# As root, the program would need an account of its own.
exec unshare --map-user=1 --map-group=1 --keep-caps "$(find "$debian/" -path '*/lib/systemd/systemd-resolved')"
