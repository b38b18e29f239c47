# tests/kit/src/redis/apps.rs describes the arguments and the output.
import itertools
import sys
import time

import redis

name, key, *ports = sys.argv[1:]
sentinel = redis.Sentinel([("127.0.0.1", int(port)) for port in ports], socket_timeout=0.5)
primary = sentinel.master_for(name)
for number in itertools.count():
    try:
        _, replicas = primary.pipeline(transaction=False).set(f"{key}:{number}", number).wait(1, 100).execute()
        outcome = "ok" if replicas else "unreplicated"
    except redis.RedisError as error:
        outcome = "NOREPLICAS" if "NOREPLICAS" in str(error) else type(error).__name__
    print(time.time_ns() // 1_000_000, number, outcome, flush=True)
    time.sleep(0.01)
