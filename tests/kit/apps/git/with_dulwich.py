"""The commands of day.sh, with Dulwich."""
import sys

from dulwich import porcelain

match sys.argv[1:]:
    case ["clone", url, directory]:
        porcelain.clone(url, directory)
    case ["fetch", remote]:
        porcelain.fetch(".", remote)
    case ["push", remote, *refspecs]:
        porcelain.push(".", remote, [it.encode() for it in refspecs])
    case other:
        sys.exit(f"unknown command: {other}")
