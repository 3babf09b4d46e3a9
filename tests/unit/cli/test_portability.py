"""swarmctl runs on laptops, so it must not load the daemon's Linux-only parts."""

import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]
PROGRAM = """
import os, select, signal, socket, sys
for module, names in {
    os: "memfd_create pidfd_open eventfd fdatasync posix_fallocate sched_getaffinity setns O_PATH O_TMPFILE",
    select: "epoll",
    signal: "pidfd_send_signal SIGRTMIN",
    socket: "AF_NETLINK AF_PACKET SO_PEERCRED SO_MARK TCP_KEEPIDLE TCP_USER_TIMEOUT",
}.items():
    for name in names.split():
        vars(module).pop(name, None)
from swarm_agent.cli import arguments_parser
arguments_parser().format_help()
print(*sys.modules)
"""


def test_client_imports_only_portable_modules():
    modules = subprocess.check_output([sys.executable, "-c", PROGRAM], cwd=ROOT, text=True).split()

    def list_children(package):
        return {name.rpartition(".")[2] for name in modules if name.rpartition(".")[0] == package}

    assert list_children("swarm_agent") == {"cli", "core", "images", "shared", "stacks"}
    assert list_children("swarm_agent.core") == {"http", "objects", "system"}
    assert list_children("swarm_agent.core.http") == {"multiplexing"}
    assert list_children("swarm_agent.core.system") == {"log_format", "sockets", "waiting"}
    assert list_children("swarm_agent.images") == {"builds"}
    assert list_children("swarm_agent.stacks") == {"compose"}
    assert not {"uvloop", "grpc", "ctypes"} & set(modules)


def test_logs_import_neither_the_domain_model_nor_other_commands():
    program = "import sys; from swarm_agent import cli; cli.arguments_parser('logs'); print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", program], cwd=ROOT, text=True).split()
    assert not {"msgspec", "yaml", "swarm_agent.cli.stacks"} & set(modules)


# Types are resolved from names in a module's globals, which are placeholders until their first use.
DESCRIBE_TYPES = """
import dataclasses, sys
from swarm_agent import cli

def main():
    import msgspec
    cli.arguments_parser().format_all()
    done = set()
    while names := sorted({name for name in sys.modules if name.startswith("swarm_agent.")} - done):
        done.update(names)
        for name in names:
            for key in list(vars(sys.modules[name])):
                value = getattr(sys.modules[name], key)
                if isinstance(value, type) and issubclass(value, msgspec.Struct):
                    print(name, key, [(one.name, one.type) for one in msgspec.structs.fields(value)])
                elif dataclasses.is_dataclass(value):
                    print(name, key, [one.name for one in dataclasses.fields(value)])

cli.main = main
"""


@pytest.mark.slow
def test_lazy_imports_give_the_same_types():
    eager, lazy = (
        subprocess.check_output([sys.executable, "-c", f"{DESCRIBE_TYPES}cli.{entry}()"], cwd=ROOT, text=True)
        for entry in ("main", "run_program")
    )
    assert "PortConfig" in lazy
    assert set(lazy.splitlines()) == set(eager.splitlines())
