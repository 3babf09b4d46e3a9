"""A site's web server and worker. An order is written durably to each store in turn."""

import contextlib
import json
import os
import socket
import sys
import time
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import psycopg2

ROLE = sys.argv[1]
TIMEOUT_S = 3
LOGIN = f"host=db user=postgres password=shop-password connect_timeout={TIMEOUT_S} tcp_user_timeout=3000"
idle_connections = []


def query(sql):
    try:
        connection = idle_connections.pop()
    except IndexError:
        connection = psycopg2.connect(LOGIN)
        connection.autocommit = True
        connection.cursor().execute("create table if not exists orders(n bigint primary key)")
    try:
        cursor = connection.cursor()
        cursor.execute(sql)
    except psycopg2.Error:
        idle_connections.clear()  # they lead to the same server
        raise
    rows = cursor.fetchall()
    idle_connections.append(connection)
    return [n for (n,) in rows]


def call_redis(command):
    with socket.create_connection(("redis", 6379), TIMEOUT_S) as connection:
        connection.sendall(f"{command}\r\nQUIT\r\n".encode())
        reply = connection.makefile().read()
    if not reply.startswith((":", "*")):
        raise OSError(f"Redis: {reply}")
    return [int(word) for word in reply.split() if word.isdecimal()]


def write_file(name):
    with Path("/uploads", name).open("w") as file:
        file.write(name)
        file.flush()
        os.fsync(file.fileno())


def list_files(suffix):
    return [int(path.stem) for path in Path("/uploads").glob(f"*.{suffix}") if path.read_text() == path.name]


def call_worker(number):
    urllib.request.urlopen(f"http://worker:8000/{number}", b"", TIMEOUT_S).close()


def write_order(number):
    """Return the store, start and end of each write that has succeeded."""
    steps = {
        "uploads": lambda: write_file(f"{number}.upload"),
        "db": lambda: query(f"insert into orders values ({number}) returning n"),
        "redis": lambda: call_redis(f"SADD orders {number}"),
        "thumbnails": lambda: call_worker(number),
    }
    writes = []
    for store, write in steps.items():
        began = time.time()
        try:
            write()
        except (OSError, psycopg2.Error) as error:
            return {"node": os.environ["NODE"], "writes": writes, "error": f"{store}: {error}"}
        writes.append((store, began, time.time()))
    return {"node": os.environ["NODE"], "writes": writes, "error": ""}


def read_stores():
    return {
        "uploads": list_files("upload"),
        "db": query("select n from orders"),
        "redis": call_redis("SMEMBERS orders"),
        "thumbnails": list_files("thumbnail"),
    }


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.respond(read_stores() if self.path == "/stores" else "shop")

    def do_POST(self):
        number = int(self.path[1:])
        self.respond(write_order(number) if ROLE == "web" else write_file(f"{number}.thumbnail"))

    def respond(self, value):
        with contextlib.suppress(ConnectionError):
            self.send_response_only(200)
            self.end_headers()
            self.wfile.write(json.dumps(value).encode())


Path("/proc/self/comm").write_text(f"shop-{ROLE}")  # the test finds writers by this name
with contextlib.suppress(KeyboardInterrupt):
    ThreadingHTTPServer(("", 8000), Handler).serve_forever()
