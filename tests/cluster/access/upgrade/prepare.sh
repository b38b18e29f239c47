# shellcheck shell=bash
# `source prepare.sh STORE OLD NEW` copies the scripts and the two programs into the home of a machine.

scripts=$(dirname "${BASH_SOURCE[0]}")
cp "$scripts"/{machine,"$1"}.sh ~
export EXAMPLES=$scripts/../../../../docs/examples/cluster
mkdir ~/old ~/new
ln -L "$2" ~/old/tenure 2> /dev/null || cp "$2" ~/old/tenure
ln -L "$3" ~/new/tenure 2> /dev/null || cp "$3" ~/new/tenure
# With one version on both sides, every test of a rollback would pass.
test "$(~/old/tenure --version)" != "$(~/new/tenure --version)"

# PostgreSQL does not run as root, and without systemd its agent needs the same user.
if [ "$1" = postgres ] && [ "$UID" = 0 ]; then
    chown postgres ~
    exec setpriv --reuid postgres --regid postgres --init-groups bash -e
fi
