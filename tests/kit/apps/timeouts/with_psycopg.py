"""Writes with psycopg, and cancels each statement that takes too long. tests/databases/stores/timeouts.rs runs it."""

import itertools
import os
import sys
import threading
import time

import psycopg

_, host, port, user, password = sys.argv[1:]
TIMEOUT = 0.3


def cancel(connection):
    try:
        connection.cancel_safe(timeout=1)
    except psycopg.Error:
        pass


def insert(connection, writer, number):
    timer = threading.Timer(TIMEOUT, cancel, [connection])
    timer.start()
    try:
        connection.execute("INSERT INTO writes VALUES (%s, %s) ON CONFLICT DO NOTHING", [writer, number])
    finally:
        timer.cancel()
        timer.join()


def write(writer):
    connection = None
    for number in itertools.count():
        while True:
            time.sleep(0.05)
            try:
                connection = connection or psycopg.connect(
                    host=host, port=port, user=user, password=password, dbname="postgres", autocommit=True
                )
                insert(connection, writer, number)
                break
            except psycopg.Error:
                connection = None
        os.write(1, f"ok {writer} {number}\n".encode())


for thread in range(3):
    threading.Thread(target=write, args=[f"psycopg-{thread}"]).start()
