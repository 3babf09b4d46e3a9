"""The catalogue of databases, and the collection's copy of it.

After a change of the catalogue, run this file with ``SWARM_REWRITE=1`` to generate the copy.
"""

import os
import re
from pathlib import Path

import pytest

from swarm_agent.core.objects.databases import catalogue
from swarm_agent.data.backups.methods import signatures
from swarm_agent.data.node.foreign_data.host_files import read_facts
from swarm_agent.shared.client import project_files

COPY = re.compile(
    r"(?<=# Generated from swarm_agent/core/objects/databases/catalogue.py.\n).*?(?=# End)", re.DOTALL
)


def format_pattern(name, patterns):
    lines = [""]
    for pattern in patterns:
        if len(lines[-1]) + len(pattern) > 100:
            lines.append("")
        lines[-1] += f"|{pattern}" if any(lines) else pattern
    body = "".join(f'    r"{line}"\n' for line in lines)
    return f"{name} = re.compile(\n{body})\n"


def test_collection_has_the_current_copy():
    header = repr(b"|".join(catalogue.list_headers()))[2:-1]
    wanted = (
        "# fmt: off\n"
        + format_pattern("_DATABASE_MARKER", catalogue.list_markers())
        + format_pattern("_DATABASE_FILE", catalogue.list_files())
        + f'_DATABASE_HEADER = re.compile(rb"{header}", re.DOTALL)\n# fmt: on\n'
    )
    file = Path(project_files.__file__).resolve()
    if os.environ.get("SWARM_REWRITE") == "1":
        file.write_text(COPY.sub(lambda _match: wanted, file.read_text()))
    assert COPY.search(file.read_text())[0] == wanted


@pytest.mark.parametrize(
    ("names", "title", "is_exclusive"),
    [
        ("PG_VERSION global", "PostgreSQL", True),
        ("ibdata1 mysql", "MySQL or MariaDB", True),
        ("appendonly.aof", "Redis or Valkey", True),
        ("snap wal", "etcd", False),
        ("node.lock segments_2 write.lock", "Elasticsearch or Lucene", False),
        ("app.sqlite3 wal", "", False),
    ],
)
def test_only_some_databases_refuse_a_container_outside_the_swarm(tmp_path, names, title, is_exclusive):
    for name in names.split():
        (tmp_path / name).touch()
    assert signatures.identify_directory(set().union(*map(signatures.match_name, names.split()))) == title
    assert read_facts(str(tmp_path)).is_database == is_exclusive


def test_forks_count_as_exclusive_servers():
    programs = "postgres mariadbd mysqld redis-server valkey-server mongod rabbitmq-server"
    assert catalogue.list_exclusive_programs() == programs.split()
