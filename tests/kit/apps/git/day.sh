# A day of work with one Git client: sh day.sh CLIENT URL. The repository at URL is empty, or does not exist yet.
# Stock git makes the commits and checks the results, and CLIENT does everything else.
set -eux
here=$(dirname "$0") name=$1 url=$2

# Runs `clone URL DIRECTORY`, `fetch origin` or `push origin REFSPEC...`. A client that hangs ends with code 124.
client() {
    case $name in
    git | jgit) timeout 60 "$name" "$@" ;;
    # Only the distribution's own Python sees the distribution's modules.
    *) timeout 60 /usr/bin/python3 "$here/with_$name.py" "$@" ;;
    esac
}

# Checks that the remote has exactly the local branches and tags.
remote_is_equal() {
    git ls-remote --refs origin > ../remote.refs
    git ls-remote --refs --heads --tags . | diff - ../remote.refs
}

# Debian's launcher of JGit leaves out these libraries.
JGIT_CLASSPATH=$(printf '/usr/share/java/%s.jar:' org.eclipse.jgit.lfs org.eclipse.jgit.http.apache \
    httpclient httpcore commons-logging commons-codec jsch javaewah slf4j-api slf4j-nop)
# JGit and Dulwich take a program for SSH, but no command line.
printf '#!/bin/sh\nexec %s "$@"\n' "${SSH_COMMAND:-false}" > ssh
chmod +x ssh
export JGIT_CLASSPATH GIT_SSH="$PWD/ssh" HOME="$PWD"
main=refs/heads/main:refs/heads/main

# A new repository. With this many branches, JGit compresses its push, and git its request for the clone.
git init -q -b main work
cd work
git remote add origin "$url"
seq 5000 > text
git add .
git commit -qm one
git tag -a v1 -m v1
for n in $(seq 30); do git branch "topic-$n" "$(git commit-tree -p main -m "$n" 'main^{tree}')"; done
client push origin $(git for-each-ref --format='%(refname):%(refname)')
remote_is_equal
client clone "$url" "$HOME/other"
cmp text ../other/text
test "$(git -C ../other rev-parse HEAD v1 origin/topic-30)" = "$(git rev-parse main v1 topic-30)"

# A small update, and then one that exceeds the clients' buffers of 1 MiB, so that it is sent in chunks.
echo more >> text
git commit -qam two
client push origin $main
remote_is_equal
head -c 3000000 /dev/urandom > big
git add .
git commit -qm three
client push origin $main
remote_is_equal

# A deletion has no pack, and a new branch at a known commit has an empty one.
git branch -qD topic-1
client push origin :refs/heads/topic-1
remote_is_equal
git branch known main~1
client push origin refs/heads/known:refs/heads/known
remote_is_equal

# A fetch into a clone that has a commit of its own.
cd ../other
git commit -q --allow-empty -m rival
client fetch origin
git cat-file blob origin/main:big | cmp - ../work/big
git fsck --no-dangling

# That commit is no fast-forward, so it takes force. JGit's exit code does not show a refusal.
client push origin $main > ../refusal 2>&1 || test $? != 124
grep -E 'non-fast.?forward|DivergedBranches' ../refusal || { cat ../refusal; exit 1; }
(cd ../work; remote_is_equal)
client push origin +$main
test "$(git ls-remote origin refs/heads/main | cut -f1)" = "$(git rev-parse main)"
