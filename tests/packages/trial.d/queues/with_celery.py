from celery import Celery
from common import SENTINELS, note, produce

if SENTINELS:
    app = Celery(broker=";".join(f"sentinel://:change-me@{host}:{port}/1" for host, port in SENTINELS))
    app.conf.broker_transport_options = {"master_name": "mymaster"}
else:
    app = Celery(broker="redis://:change-me@10.0.0.1:6380/1")


@app.task(name="work")
def work(job):
    note("celery.done", job)


if __name__ == "__main__":
    produce("celery", work.delay)
