"""One round: a fault of a primary, and a second fault at the moment when its successor is named.

The second fault crashes no second database, because the failover could then rightly wait for an operator.
"""
import contextlib
import time

from machines import SPARED, Violation, call, get, log, on, tenure, wait_for

UNITS = {"redis-server": "redis-server", "mysql-server": "mariadb", "postgres-server": "postgresql@$PG-main", "cron": "tenure-run"}
# The default `agent_grace`, and the time for a failover.
REPLACED_WITHIN_S = 20
# Longer than a lease, and shorter than the time after which systemd kills an agent that hangs.
SECOND_FAULT_S = 2


def signal(machine, unit, name):
    # The unit may have no process just now. If a primary's fault misses in this way, the round fails for lack of a successor.
    on(machine, f"systemctl kill --signal={name} {unit} || true")


@contextlib.contextmanager
def kill(machine, unit):
    signal(machine, unit, "KILL")
    yield
    on(machine, f"systemctl start --no-block {unit}")


@contextlib.contextmanager
def freeze(machine, unit):
    signal(machine, unit, "STOP")
    yield
    signal(machine, unit, "CONT")


@contextlib.contextmanager
def cut_off(machine, _unit):
    call("cut_off", machine)
    yield
    call("reconnect", machine)


@contextlib.contextmanager
def power_off(machine, _unit):
    call("power_off", machine)
    yield
    call("boot", machine)


@contextlib.contextmanager
def switch_over(_machine, unit):
    command = tenure("switchover", next(service for service in UNITS if UNITS[service] == unit))
    yield
    command.wait()


def is_allowed(fault, machine, unit):
    restarts_tenure = fault is power_off or (fault is kill and unit.startswith("tenure-"))
    # The kernel kills the program of a frozen `tenure run`, which then exits too.
    restarts_tenure |= fault is freeze and unit == "tenure-run"
    return not (machine == SPARED and restarts_tenure)


def primary_of(service, after_epoch=0):
    """The machine and the epoch of the primary, or None."""
    answer = get(f"primary/{service}")
    if answer and answer["primary"] and answer["epoch"] > after_epoch:
        return int(answer["primary"]["node"][-1]), answer["epoch"]
    return None


def inflict(chance, leader):
    """Inflicts two faults on a healthy cluster, and repairs them. `leader` is the machine of the Raft leader."""
    service, unit = chance.choice(sorted(UNITS.items()))
    old, epoch = wait_for(lambda: primary_of(service), REPLACED_WITHIN_S)
    first = chance.choice([it for it in (kill, freeze, cut_off, power_off, switch_over) if is_allowed(it, old, unit)])
    log(f"first fault: {first.__name__} of {unit} on db-{old}")
    with first(old, unit):
        successor = wait_for(lambda: primary_of(service, after_epoch=epoch), REPLACED_WITHIN_S, every=0.01)
        if not successor:
            raise Violation(f"{service} has no new primary {REPLACED_WITHIN_S} s after {first.__name__} on db-{old}")
        new, _ = successor
        targets = [(new, "tenure-agent"), (new, "tenure-proxy"), (new if leader == old else leader, "tenure-server")]
        choices = [(fault, *target) for fault in (kill, freeze) for target in targets]
        choices += [(freeze, new, unit), (cut_off, new, unit)]
        second, machine, victim = chance.choice([it for it in choices if is_allowed(*it)])
        log(f"second fault: {second.__name__} of {victim} on db-{machine}")
        with second(machine, victim):
            time.sleep(SECOND_FAULT_S)
