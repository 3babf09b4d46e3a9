"""The programs of a site with five stores of data. Each store gets the numbers from 1 upwards."""

import sqlite3
import sys
import time
import urllib.request
from pathlib import Path
from wsgiref.simple_server import make_server

import pymysql


def query(sql):
    login = {"host": "db", "user": "shop", "password": "shop-password", "database": "shop"}
    with pymysql.connect(**login, autocommit=True) as database, database.cursor() as cursor:
        cursor.execute(sql)
        return cursor.lastrowid or cursor.fetchall()


def respond(request, start):
    if request["REQUEST_METHOD"] == "POST":
        page = str(query("insert into orders values ()"))
        Path("/uploads", page).write_text(page)
    else:
        page = Path("/templates/title").read_text() + " ".join(
            str(n) for (n,) in query("select n from orders")
        )
    start("200 OK", [("Content-Type", "text/plain")])
    return [page.encode()]


def web():
    make_server("", 8000, respond).serve_forever()


def worker():
    while True:
        for upload in Path("/uploads").glob("[0-9]*"):
            if not (thumbnail := Path("/thumbnails", upload.name)).exists():
                thumbnail.write_text(upload.name)
                Path("/uploads/seen").write_text(upload.name)
        time.sleep(1)


def stats():
    database = sqlite3.connect("/stats/stats.db", isolation_level=None)
    database.executescript("pragma journal_mode=wal; create table if not exists hits(n integer primary key)")
    while True:
        number = database.execute("insert into hits default values").lastrowid
        if number % 10 == 1:
            Path("/exports", str(number // 10 + 1)).write_text("exported")
        time.sleep(0.2)


def migrate():
    query("create table if not exists orders(n serial)")


def invoices(url):
    urllib.request.urlopen(url, timeout=5).close()


globals()[sys.argv[1]](*sys.argv[2:])
