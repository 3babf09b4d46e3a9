"""A list of notes in PostgreSQL. Usage: notes.py serve|work|report|migrate"""

import sys
import time
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import psycopg2

MAX_NOTE_BYTES = 1000


def query(sql: str, *values: str) -> list[Any]:
    with closing(psycopg2.connect(connect_timeout=5)) as db, db, db.cursor() as cursor:
        cursor.execute(sql, values)
        return cursor.fetchall() if cursor.description else []


class Page(BaseHTTPRequestHandler):
    title = ""

    def do_GET(self) -> None:
        notes = query("SELECT text, coalesce(words::text, '?') FROM notes ORDER BY id DESC LIMIT 100")
        body = (self.title + "".join(f"- {text} ({words} words)\n" for text, words in notes)).encode()
        self.send_response(200)
        self.send_header("Content-Type", "text/plain; charset=utf-8")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self) -> None:
        size = int(self.headers.get("Content-Length", 0))
        if not 0 < size <= MAX_NOTE_BYTES:
            self.send_error(400, f"A note has 1 to {MAX_NOTE_BYTES} bytes")
            return
        query("INSERT INTO notes (text) VALUES (%s)", self.rfile.read(size).decode(errors="replace"))
        self.do_GET()


def serve() -> None:
    Page.title = Path("title.txt").read_text(encoding="utf-8")
    ThreadingHTTPServer(("", 8000), Page).serve_forever()


def work() -> None:
    """Count the words of new notes."""
    while True:
        try:
            query("UPDATE notes SET words = cardinality(string_to_array(text, ' ')) WHERE words IS NULL")
        except psycopg2.OperationalError as error:
            print(error, file=sys.stderr)
        time.sleep(2)


def report() -> None:
    print("notes:", query("SELECT count(*) FROM notes")[0][0])


def migrate() -> None:
    query("CREATE TABLE IF NOT EXISTS notes (id serial PRIMARY KEY, text text NOT NULL, words integer)")


if __name__ == "__main__":
    {"serve": serve, "work": work, "report": report, "migrate": migrate}[sys.argv[1]]()
