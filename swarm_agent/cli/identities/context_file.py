"""Writes the archive that ``docker context import`` reads. Its private key is made here and sent nowhere."""

from __future__ import annotations

import argparse
import contextlib
import io
import json
import os
import shlex
import sys
import zipfile
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO
from urllib.parse import urlsplit

from swarm_agent.cli.client import Failed, call
from swarm_agent.core.ca.ca import make_request


def issue_context(path: str, target: str, arguments: argparse.Namespace) -> None:
    host, port = _parse_address(arguments.address)
    key, csr = make_request()
    with _create(arguments.output) as file:  # first, so that no certificate is issued in vain
        answer = call(path, "POST", target, {"CSR": csr.decode(), "Host": host})
        host = f"[{answer['Host']}]" if ":" in answer["Host"] else answer["Host"]
        url = f"tcp://{host}:{port or answer['Port']}"
        meta = {
            "Name": arguments.name,
            "Metadata": {"Description": f"swarm-agent identity {arguments.name}"},
            "Endpoints": {"docker": {"Host": url, "SkipTLSVerify": False}},
        }
        files = {"ca": answer["CA"], "cert": answer["Certificate"], "key": key.decode()}
        file.write(
            _pack({"meta.json": json.dumps(meta)} | {f"tls/docker/{k}.pem": v for k, v in files.items()})
        )
    print(f"issued key {answer['Fingerprint']} for {url}", file=sys.stderr)
    if arguments.output != "-":
        print(
            f"on the client, run: docker context import NAME {shlex.quote(arguments.output)}", file=sys.stderr
        )


def _parse_address(text: str) -> tuple[str, int | None]:
    if not text:
        return "", None
    try:
        parts = urlsplit(f"//{text}")
        if parts.hostname and parts.netloc == text and parts.username is None and parts.port != 0:
            return parts.hostname, parts.port
    except ValueError:
        pass
    raise Failed(
        f"--address {text} is not valid: write it like swarm.example.com, 192.0.2.11:2376 or "
        "[2001:db8::1]:2376"
    )


@contextlib.contextmanager
def _create(name: str) -> Iterator[BinaryIO]:
    if name == "-":
        if sys.stdout.isatty():
            raise Failed("the archive contains a private key: redirect it, or give --output a file")
        yield sys.stdout.buffer
        return
    try:
        descriptor = os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    except OSError as err:
        raise Failed(f"cannot create {name}: {err.strerror}") from err
    try:
        with open(descriptor, "wb") as file:
            yield file
    except BaseException as err:
        Path(name).unlink()
        if isinstance(err, OSError):
            raise Failed(f"cannot write {name}: {err.strerror}") from err
        raise


def _pack(files: dict[str, str]) -> bytes:
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w") as archive:
        for name, text in files.items():
            archive.writestr(name, text)  # with the mode 0600
    return packed.getvalue()
