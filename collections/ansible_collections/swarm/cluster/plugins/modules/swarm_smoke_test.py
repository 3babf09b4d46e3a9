#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""Check that a container on an overlay network starts and resolves a name."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_smoke_test
short_description: Check that a container on an overlay network starts and resolves a name
version_added: 0.1.0
description:
  - Starts a temporary container on this host, which looks up its own alias in the swarm's DNS.
    The agent connects it as it connects a task. The host may be a worker, and may be drained.
  - The image is made of the host's C(getent) and C library, so no registry is needed.
    Container and image are removed afterwards.
  - Simultaneous tests of one host wait for each other.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
attributes:
  check_mode:
    support: none
  diff_mode:
    support: none
  idempotent:
    support: full
options:
  network:
    description:
      - The name of an attachable overlay network.
    type: str
    required: true
  wait_timeout:
    description:
      - Timeout in seconds for reaching a manager, and again for the DNS lookup.
    type: int
    default: 30
  record:
    description:
      - A file on the host that gets O(fingerprint) if the test passes.
    type: path
    version_added: 0.13.0
  fingerprint:
    description:
      - Text that identifies the tested processes. By default it is computed after the test.
        M(swarm.cluster.swarm_host_info) returns it and compares it with the record.
    type: str
    version_added: 0.13.0
  advice:
    description:
      - Text to add to the error if the test fails.
    type: str
    version_added: 0.14.0
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Check that this host can run tasks
  swarm.cluster.swarm_smoke_test:
    network: backend
"""

RETURN = r"""
address:
  description: The container's address on the network, which the name resolved to.
  returned: success
  type: str
  sample: 10.0.1.2
"""

import contextlib
import errno
import io
import re
import shutil
import socket
import tarfile
import time
from collections.abc import Iterator
from http import HTTPStatus
from pathlib import Path
from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils import _client, _commands, _process, _smoke_record
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule

# The name is fixed, so that a run finds what an interrupted one left.
NAME = "swarm-agent-smoke-test"
CONTAINER = f"/containers/{NAME}"
# The engine resolves container names itself. Only the swarm's DNS server has aliases.
ALIAS = "swarm-agent-smoke-test-alias"
# Before 2.34, glibc loads these at run time, so ldd does not list them.
DNS_LIBRARIES = ("libnss_dns.so.2", "libresolv.so.2")
POLL_INTERVAL_S = 0.5
LOCK_TIMEOUT_S = 180


@contextlib.contextmanager
def exclude_other_tests() -> Iterator[None]:
    """Hold this host's lock. An abstract socket needs no permission, and ends with the process."""
    deadline = time.monotonic() + LOCK_TIMEOUT_S
    with socket.socket(socket.AF_UNIX) as lock:
        while True:
            try:
                lock.bind(f"\0{NAME}")
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise
                if time.monotonic() >= deadline:
                    raise OSError(
                        f"the test of another run is still active after {LOCK_TIMEOUT_S} s"
                    ) from None
                time.sleep(POLL_INTERVAL_S)
            else:
                break
        yield


def build_rootfs(getent: str, ldd_output: str) -> bytes:
    """A tar archive with ``getent`` and its libraries, at the paths that they have on the host."""
    libraries = {Path(path) for path in re.findall(r"(/\S+) \(0x", ldd_output)}
    libraries |= {library.with_name(name) for library in libraries for name in DNS_LIBRARIES}
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w", dereference=True) as tar:
        for path in sorted({Path(getent), *libraries}):
            if path.exists():
                tar.add(path)
    return archive.getvalue()


def create_container(client: _client.Client, getent: str, network: str, timeout: float) -> None:
    body = {
        "Image": NAME,
        "Cmd": [getent, "--service=dns", "ahostsv4", ALIAS],
        "Labels": {NAME: ""},  # the agent then gives it the network settings of a task
        "Tty": True,  # its log is then plain text
        "HostConfig": {"NetworkMode": network, "LogConfig": {"Type": "json-file"}},
        "NetworkingConfig": {"EndpointsConfig": {network: {"Aliases": [ALIAS]}}},
    }
    deadline = time.monotonic() + timeout
    while True:
        try:
            client.call("POST", "/containers/create", {"name": NAME}, body)
        except ApiError as error:
            # An agent that has just started may have no session with a manager yet.
            if error.status != HTTPStatus.SERVICE_UNAVAILABLE or time.monotonic() >= deadline:
                raise
            time.sleep(POLL_INTERVAL_S)
        else:
            return


def resolve_alias(client: _client.Client, network: str, timeout: float) -> str:
    """Run the container until its alias resolves to its address: the DNS record may arrive after it."""
    endpoint = client.get(f"{CONTAINER}/json")["NetworkSettings"]["Networks"].get(network) or {}
    address: str = (endpoint.get("IPAMConfig") or {}).get("IPv4Address", "")
    if not address:
        raise ApiError(f"the container has no address on network {network}")
    deadline = time.monotonic() + timeout
    while True:
        client.call("POST", f"{CONTAINER}/start")
        code = client.call("POST", f"{CONTAINER}/wait")["StatusCode"]
        output = client.call("GET", f"{CONTAINER}/logs", {"stdout": "1"}, raw=True)
        words = output.decode(errors="replace").split()
        if address in words:
            return address
        if time.monotonic() >= deadline:
            raise ApiError(
                f"the container started, but {ALIAS} did not resolve to {address} "
                f"(getent exited with {code}: {' '.join(words)[-200:] or 'no output'})"
            )
        time.sleep(POLL_INTERVAL_S)


def clean_up(client: _client.Client, network: str) -> None:
    # This releases the address at once. If it fails, the agent does so some seconds after the removal.
    with contextlib.suppress(ApiError):
        client.call("POST", f"/networks/{network}/disconnect", body={"Container": NAME, "Force": True})
    for path in (CONTAINER, f"/images/{NAME}"):
        try:
            client.call("DELETE", path, {"force": "1"})
        except ApiError as error:
            if error.status != HTTPStatus.NOT_FOUND:
                raise


def find_program(name: str) -> str:
    if found := shutil.which(name):
        return found
    raise OSError(f"the host lacks the command {name}")


def identify_processes(client: _client.Client) -> str:
    components = {
        part["Name"]: part.get("Version") for part in client.get("/version").get("Components") or ()
    }
    return _smoke_record.compute_fingerprint(components, _process.units(_smoke_record.UNITS))


def run(module: PrivateOptionsModule) -> dict[str, Any]:
    client = _client.Client.of(module)
    network, timeout = module.params["network"], module.params["wait_timeout"]
    getent = find_program("getent")
    ldd = _commands.run([find_program("ldd"), getent])
    if ldd.returncode:
        raise OSError(f"ldd {getent} failed: {ldd.stderr.strip()}")
    rootfs = build_rootfs(getent, ldd.stdout)
    clean_up(client, network)
    try:
        progress = client.call("POST", "/images/create", {"fromSrc": "-", "repo": NAME}, rootfs, raw=True)
        if b'"errorDetail"' in progress:
            raise ApiError(f"the engine could not import the image: {progress.decode(errors='replace')}")
        create_container(client, getent, network, timeout)
        return {"changed": False, "address": resolve_alias(client, network, timeout)}
    finally:
        clean_up(client, network)


def main() -> None:
    spec = {
        **_client.ARGUMENTS,
        "network": {"type": "str", "required": True},
        "wait_timeout": {"type": "int", "default": 30},
        "record": {"type": "path"},
        "fingerprint": {"type": "str"},
        "advice": {"type": "str"},
    }
    module = PrivateOptionsModule(argument_spec=spec, required_by={"fingerprint": "record"})
    try:
        with exclude_other_tests():
            result = run(module)
            if module.params["record"]:
                fingerprint = module.params["fingerprint"] or identify_processes(_client.Client.of(module))
                Path(module.params["record"]).write_text(fingerprint, encoding="utf-8")
        module.exit_json(**result)
    except (ApiError, OSError) as error:
        module.fail_json(msg=". ".join(filter(None, (f"swarm_smoke_test: {error}", module.params["advice"]))))


if __name__ == "__main__":
    main()
