"""The three machines and their cluster, as the soak reaches them."""
import contextlib
import http.client
import json
import os
import ssl
import subprocess
import sys
import time
from pathlib import Path

MACHINES = (1, 2, 3)
# No process of Tenure on this machine is ever restarted, because a restart would hide a leak.
SPARED = 3
TOP = Path(os.environ["top"])
CREDENTIALS = TOP / "soak.pem"

TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
TLS.check_hostname = False
TLS.verify_mode = ssl.CERT_NONE
TLS.load_cert_chain(CREDENTIALS)


class Violation(Exception):
    """Tenure has broken a promise."""


def log(text):
    print(time.strftime("%T"), text, file=sys.stderr, flush=True)


def address(machine):
    return f"10.0.0.{machine}"


def root_of(machine):
    """The machine's root directory, as seen from here."""
    return Path("/proc", (TOP / f"{machine}/pid").read_text().strip(), "root")


def call(function, *arguments, stdout=sys.stderr):
    """Calls a function of machines.sh."""
    command = ["bash", "-ec", 'source tests/packages/trial.d/machines.sh; "$@"', "-", function, *map(str, arguments)]
    return subprocess.run(command, check=True, stdin=subprocess.DEVNULL, stdout=stdout, text=True).stdout


def on(machine, line):
    """Runs a line as root on a machine, and returns its output."""
    return call("on", machine, line, stdout=subprocess.PIPE)


def tenure(*arguments):
    """Starts an operator's command."""
    return subprocess.Popen([os.environ["program"], "--credentials", CREDENTIALS, *arguments], stdout=sys.stderr)


def get(route):
    """The answer of the first server that has one, or None."""
    for machine in reversed(MACHINES):
        connection = http.client.HTTPSConnection(address(machine), 7400, timeout=1, context=TLS)
        try:
            connection.request("GET", f"/v1/{route}")
            response = connection.getresponse()
            if response.status == 200:
                return json.load(response)
        except (OSError, http.client.HTTPException):
            pass
        finally:
            connection.close()
    return None


def post_all(machine, requests):
    """Sends pairs of a route and its parameters to one server, on one connection."""
    with contextlib.closing(http.client.HTTPSConnection(address(machine), 7400, timeout=30, context=TLS)) as connection:
        for route, parameters in requests:
            connection.request("POST", f"/v1/{route}", json.dumps(parameters), {"Content-Type": "application/json"})
            response = connection.getresponse()
            answer = response.read()
            if response.status != 200:
                raise Violation(f"/v1/{route} has failed on db-{machine}: {answer}")


def wait_for(condition, seconds, every=0.2):
    """Returns the first true result of the condition, or None if there is none in time."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        if result := condition():
            return result
        time.sleep(every)
    return None
