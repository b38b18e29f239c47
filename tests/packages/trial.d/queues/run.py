"""Runs a producer and a worker of four job queues: `run.py tenure|sentinel DIRECTORY`.

The libraries get only an address and a password: that of the proxy on db-1, or those of the Sentinels. A job is a line
that its producer adds to NAME.accepted, and its worker to NAME.done. It begins with the text of the file `phase`.
This program prints a first line once all queues work, and their counts on SIGTERM.
"""
import collections
import os
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
# The producer and the worker of each queue.
QUEUES = {
    "sidekiq": (["ruby", HERE / "with_sidekiq.rb"], ["sidekiq", "-r", HERE / "with_sidekiq.rb"]),
    "celery": ([sys.executable, "-m", "with_celery"], [sys.executable, "-m", "celery", "-A", "with_celery", "worker"]),
    "rq": ([sys.executable, "-m", "with_rq"], [sys.executable, "-m", "with_rq", "work"]),
    "bullmq": (["node", HERE / "with_bullmq.js"], ["node", HERE / "with_bullmq.js", "work"]),
}
# A job counts as lost once no worker has done anything for this many seconds.
IDLE = 30


def lines(name, kind):
    file = Path(f"{name}.{kind}")
    return file.read_text().splitlines() if file.exists() else []


def start(name, command):
    with open(f"{name}.log", "a") as log:
        return subprocess.Popen(command, stdout=log, stderr=log)


def supervise(name, command):
    """Starts a worker again whenever it ends, as systemd would."""
    while True:
        start(name, command).wait()
        with open(f"{name}.ended", "a") as file:
            file.write(Path("phase").read_text())
        print(time.strftime("%T"), f"The worker of {name} has ended:", *lines(name, "log")[-8:], sep="\n", file=sys.stderr)
        time.sleep(0.1)


def missing(name):
    return set(lines(name, "accepted")) - set(lines(name, "done"))


def counted(items, what):
    phases = ", ".join(f"{n} in {phase}" for phase, n in collections.Counter(it.split()[0] for it in items).items())
    return f"{len(items)} {what}" + (f" ({phases})" if phases else "")


def main():
    os.mkdir(sys.argv[2])
    os.chdir(sys.argv[2])
    os.environ.update(SYSTEM=sys.argv[1], PYTHONPATH=str(HERE), PYTHONDONTWRITEBYTECODE="1", C_FORCE_ROOT="1")
    Path("phase").write_text("start\n")
    producers = [start(name, producer) for name, (producer, _) in QUEUES.items()]
    for name, (_, worker) in QUEUES.items():
        threading.Thread(target=supervise, args=(name, worker), daemon=True).start()
    while not all(lines(name, "done") for name in QUEUES):
        time.sleep(0.2)
    signal.signal(signal.SIGTERM, lambda *_: Path("enough").touch())
    print("working", flush=True)
    while not Path("enough").exists():
        time.sleep(0.2)
    if any(it.wait(IDLE) for it in producers):
        sys.exit("a producer has failed")
    while any(map(missing, QUEUES)) and time.time() < max(os.path.getmtime(f"{it}.done") for it in QUEUES) + IDLE:
        time.sleep(0.2)
    for name in QUEUES:
        twice = [job for job, n in collections.Counter(lines(name, "done")).items() if n > 1]
        figures = {"refused": lines(name, "refused"), "lost": missing(name), "duplicated": twice, "workers ended": lines(name, "ended")}
        print(name, {what: sorted(items)[:20] for what, items in figures.items()}, file=sys.stderr)
        print(f"{name} {len(lines(name, 'accepted'))} jobs accepted", *(counted(it, what) for what, it in figures.items()), sep=", ")


main()
