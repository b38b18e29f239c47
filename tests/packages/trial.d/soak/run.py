"""The soak of tests/packages/trial: two faults every 20 s under load, for SOAK_MINUTES. SOAK_SEED chooses the faults.

It prints one line for each result, as `NAME: ok, FIGURES` if all is well, and plots Tenure's use of resources in
target/soak.png. The samples are in target/soak.csv, which is written after each round.
"""
import os
import queue
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import faults
import health
from load import Files, MariaDb, Peers, Postgres, Program, Redis, Repository
from machines import SPARED, Violation, log, on, post_all, wait_for
from usage import Usage

ROUND_S = 20
# sled fills five segments of 8 MiB, each through a buffer of that size, before it uses the first one again.
FILLING_CHANGES = 30_000


def fill_servers():
    """Brings the servers to their lasting size. The rounds would take hours to do so, which would look like a leak."""
    leader = health.wait_until_whole()

    def pause_and_resume(service):
        pair = [("pause", {"service": service, "reason": "x" * 500, "for": "1h"}), ("resume", {"service": service})]
        post_all(leader, pair * (FILLING_CHANGES // len(pair) // len(faults.UNITS)))

    with ThreadPoolExecutor() as threads:
        list(threads.map(pause_and_resume, faults.UNITS))
    log("the servers are filled")


def start_load():
    loads = [Redis(), MariaDb(), Postgres(), Repository(), Files(), Peers(), Program()]
    for load in loads:
        load.start()
        if not wait_for(lambda: load.count, 30):
            raise Violation(f"{load.service} takes no write")
        threading.Thread(target=health.compare_for_ever, args=[load], daemon=True).start()
    return loads


def run_rounds(minutes, chance, usage):
    # Otherwise a writer or an oracle could die, and the soak would pass without it.
    errors = queue.SimpleQueue()
    threading.excepthook = lambda ended: errors.put(ended.exc_value)
    loads = start_load()
    repository = next(it for it in loads if isinstance(it, Repository))
    began, rounds = time.monotonic(), 0
    while time.monotonic() < began + 60 * minutes:
        faults.inflict(chance, leader=health.wait_until_whole())
        health.wait_until_whole()
        for load in loads:
            load.check()
        usage.sample((time.monotonic() - began) / 60, pushes=repository.count)
        usage.save("target/soak.csv")
        rounds += 1
        log(f"round {rounds} is checked")
        # After a slow recovery, the next rounds follow at once until they are on time again.
        time.sleep(max(began + rounds * ROUND_S - time.monotonic(), 0))
        if not errors.empty():
            raise errors.get()
    health.check_servers()

    print(f"faults: ok, {2 * rounds} in {rounds} rounds")
    for load in loads:
        print(f"{load.service}: ok, {load.count} operations checked, longest gap {load.longest_gap_s:.1f} s")
    print(*usage.trends(), sep="\n")


def main():
    minutes = int(os.environ.get("SOAK_MINUTES", 120))
    seed = int(os.environ.get("SOAK_SEED", time.time()))
    log(f"SOAK_SEED={seed}")
    version, usage = on(SPARED, "tenure --version").strip(), Usage()
    try:
        fill_servers()
        run_rounds(minutes, random.Random(seed), usage)
    except Violation as violation:
        print(f"SOAK_SEED={seed}, after {len(usage.minutes)} rounds: {violation}")
        raise
    finally:
        usage.plot("target/soak.png", f"{version} through {2 * len(usage.minutes)} faults, on a machine where it is never restarted")


main()
