"""The oracles that compare Tenure's own word with what happens."""
import time

from machines import MACHINES, Violation, get, on, tenure, wait_for

# MariaDB may need a restart and a full copy.
WHOLE_WITHIN_S = 120


def compare_for_ever(load):
    """The health never calls a service working while its writes fail, or critical while they succeed."""
    claim, claimed_at = None, time.monotonic()
    while True:
        time.sleep(0.5)
        answer = load.health()
        now = time.monotonic()
        silence = now - load.last_success
        says = answer and {"ok": "works", "warning": "works", "critical": "fails", "unknown": None}[answer["status"]]
        if says != claim or (says == "fails" and silence > load.settles_within_s / 5):
            claim, claimed_at = says, now
        if now - claimed_at > load.settles_within_s and (says == "fails" or (says == "works" and silence > load.settles_within_s)):
            raise Violation(f"the last write to {load.service} succeeded {silence:.1f} s ago, but its health is {answer}")


def healthy_status():
    """The status, if nothing is wrong any more. Acknowledging a failover is all that the operator does."""
    status = get("status")
    for finding in status["findings"] if status else []:
        # An old primary may return with writes that it never answered. Whether an answered one is lost, the load checks.
        if finding["runbook"] in ("failover-unreviewed", "writes-lost"):
            tenure("service", "review", finding["subject"]["values"]).wait()
    # This warning is about the past, and lasts until the agent is restarted.
    return status if status and all(it["runbook"] == "data-replaced" for it in status["findings"]) else None


def wait_until_whole():
    """Every service gets its full redundancy back by itself. Returns the machine of the leader."""
    status = wait_for(healthy_status, WHOLE_WITHIN_S, every=0.5)
    if not status:
        raise Violation(f"the health is not OK {WHOLE_WITHIN_S} s after the faults were repaired")
    leader = next(server for server in status["servers"] if server["leader"])
    return int(leader["api"].partition(":")[0][-1])


def check_servers():
    """All servers have the same state, and no process has panicked."""
    if tenure("raft", "digest").wait() != 0:
        raise Violation("the servers' states differ")
    for machine in MACHINES:
        if panic := on(machine, "journalctl --quiet --unit 'tenure-*' --grep 'panicked at' || true"):
            raise Violation(f"on db-{machine}: {panic}")
