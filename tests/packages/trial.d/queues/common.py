"""What the applications of Celery and RQ share."""
import os
import time
from pathlib import Path

SENTINELS = [(f"10.0.0.{n}", 26379) for n in (1, 2, 3)] if os.environ["SYSTEM"] == "sentinel" else None


def note(name, line):
    with open(name, "a") as file:
        file.write(f"{line}\n")


def produce(name, send):
    while not Path("enough").exists():
        job = f"{Path('phase').read_text().strip()} {time.time()}"
        try:
            send(job)
            note(f"{name}.accepted", job)
        except Exception as error:
            note(f"{name}.refused", f"{job} {error!r}")
        time.sleep(0.2)
