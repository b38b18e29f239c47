"""The commands of day.sh, with libgit2."""
import os
import sys

import pygit2


class Callbacks(pygit2.RemoteCallbacks):
    def credentials(self, url, user, allowed):
        key = os.environ["SSH_KEY"]
        return pygit2.Keypair(user, key + ".pub", key, "")

    def certificate_check(self, certificate, valid, host):
        return True

    def push_update_reference(self, name, refusal):
        if refusal:
            raise RuntimeError(f"{name}: {refusal}")


match sys.argv[1:]:
    case ["clone", url, directory]:
        pygit2.clone_repository(url, directory, callbacks=Callbacks())
    case ["fetch", remote]:
        pygit2.Repository(".").remotes[remote].fetch(callbacks=Callbacks())
    case ["push", remote, *refspecs]:
        pygit2.Repository(".").remotes[remote].push(refspecs, callbacks=Callbacks())
    case other:
        sys.exit(f"unknown command: {other}")
