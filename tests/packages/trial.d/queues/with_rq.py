import sys

import redis
import rq
from common import SENTINELS, note, produce

if SENTINELS:
    connection = redis.Sentinel(SENTINELS).master_for("mymaster", password="change-me", db=2)
else:
    connection = redis.Redis.from_url("redis://:change-me@10.0.0.1:6380/2")
queue = rq.Queue(connection=connection)

if "work" in sys.argv:
    rq.Worker([queue], connection=connection).work()
else:
    produce("rq", lambda job: queue.enqueue(note, "rq.done", job))
