#!/usr/bin/env python3
"""Follows and operates a service over Tenure's HTTP API, with only the standard library.

    client.py follow SERVICE
    client.py switchover SERVICE [NODE]

TENURE_CREDENTIALS is the path of a credentials file from `tenure join`.
"""
import base64
import http.client
import itertools
import json
import os
import ssl
import sys
import time

# A server sends `progress` at least once a second, so a longer silence means that it is gone.
SILENCE_MAX = 3
SWITCHOVER_MAX = 120


class Refused(Exception):
    """A server has answered with an error."""


def comments(path, prefix):
    """A credentials file lists its servers and CA certificates in lines such as `# server HOST:PORT`."""
    with open(path) as file:
        return [line[len(prefix):].strip() for line in file if line.startswith(prefix)]


def connect(path, server, timeout):
    """Reads the file anew for each connection, so that a renewed key or a new CA is picked up."""
    cas = b"".join(map(base64.b64decode, comments(path, "# CA ")))
    context = ssl.create_default_context(cadata=cas)
    context.load_cert_chain(path)
    connection = http.client.HTTPSConnection(server, context=context, timeout=SILENCE_MAX)
    connection.connect()
    connection.sock.settimeout(timeout)
    return connection


def request(connection, route, body=None):
    if body is None:
        connection.request("GET", route)
    else:
        connection.request("POST", route, json.dumps(body), {"content-type": "application/json"})
    response = connection.getresponse()
    if response.status != 200:
        raise Refused(f"{response.status} {response.read().decode().strip()}")
    return response


def describe(instances):
    for instance in instances:
        if instance["assigned"] == "primary" and instance["takes_requests"]:
            return f"{instance['endpoint']} serves in epoch {instance['role_epoch']}"
    return "no primary serves"


def watch(events):
    """Yields a description of the primary whenever the records of a watch are complete."""
    instances, name = {}, None
    for line in events:
        field, _, value = line.decode().strip().partition(": ")
        if field == "event":
            name = value
        elif field == "data":
            data = json.loads(value)
            if name == "reset":
                instances.clear()
            elif name == "progress" and data["age_ms"] is not None:
                if data["age_ms"] > SILENCE_MAX * 1000:
                    raise Refused("the server has lost contact with the others")
                yield describe(instances.values())
            elif data.get("kind") == "instance" and data["record"]:
                instances[data["key"]] = data["record"]
            elif data.get("kind") == "instance":
                instances.pop(data["key"], None)
            name = None


def primaries(path, service):
    """Yields a description of the primary whenever it may have changed. Never ends."""
    for turn in itertools.count():
        try:
            servers = comments(path, "# server ")
            server = servers[turn % len(servers)]
            # This read fails at a server without a quorum, whose watch would begin with an old state.
            request(connect(path, server, SILENCE_MAX), f"/v1/services/{service}").read()
            yield from watch(request(connect(path, server, SILENCE_MAX), f"/v1/watch?service={service}"))
        except (OSError, ValueError, Refused, http.client.HTTPException) as why:
            yield f"unknown: {why}"
        time.sleep(0.1)


def follow(path, service):
    for primary, _repeats in itertools.groupby(primaries(path, service)):
        print(primary, flush=True)


def switchover(path, service, to=None):
    for server in comments(path, "# server "):
        try:
            connection = connect(path, server, SWITCHOVER_MAX)
        except OSError as why:
            print(f"{server}: {why}", file=sys.stderr)
            continue
        # Once the request is sent, it may have worked even without an answer. So it is not repeated.
        try:
            moved = json.load(request(connection, f"/v1/switchover/{service}", {"to": to}))
        except Refused as why:
            sys.exit(f"refused: {why}")
        print(f"{moved['primary']} is the primary in epoch {moved['epoch']}")
        return
    sys.exit("no server answers")


if __name__ == "__main__":
    command = {"follow": follow, "switchover": switchover}.get(sys.argv[1] if len(sys.argv) > 2 else "")
    if command is None or "TENURE_CREDENTIALS" not in os.environ:
        sys.exit(__doc__)
    command(os.environ["TENURE_CREDENTIALS"], *sys.argv[2:])
