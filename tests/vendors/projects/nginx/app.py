"""Serves its time zone and its stored words. A query stores a word."""

import os
import sys
from pathlib import Path
from wsgiref.simple_server import make_server

WORDS = Path("/var/lib/app/words")


def respond(request, start):
    with WORDS.open("a") as words:
        words.write(f"{request['QUERY_STRING']} ")
    start("200 OK", [("Content-Type", "text/plain")])
    return [" ".join([os.environ["TZ"], *WORDS.read_text().split()]).encode()]


if "--crash" in sys.argv:
    sys.exit("this release is broken")
make_server("", 8000, respond).serve_forever()
