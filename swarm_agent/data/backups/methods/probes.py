"""The scripts that ask a running server where its data is, and whether it can be dumped.

A configuration file can override the arguments and variables from which ``servers`` guesses. A script runs
like a recipe's dump, and prints lines of the form ``name=value``. A server that is not ready gives none.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import PurePosixPath
from typing import Final, NamedTuple
from urllib.parse import quote, unquote

from swarm_agent.core.objects.databases.servers import normalize
from swarm_agent.data.backups.methods import recipes


class ServerReport(NamedTuple):
    directory: PurePosixPath | None = None  # in the container; None: the guess is right, or is unconfirmed
    refusal: str = ""  # why the recipe cannot dump this server
    parts: tuple[PurePosixPath, ...] = ()  # the directories that links in the data directory lead to


_REPORT = r"""
[ ! -d "$directory" ] || [ "$directory" -ef "$RECIPE_DIRECTORY" ] ||
    printf 'directory=%s\n' "$(cd "$directory" && pwd -P)"
"""
_POSTGRESQL = r"""
pg_isready -q || exit 0
ask() { psql -XAtqw -d "$1" -c "$2"; }
reported=$(ask replication=true 'SHOW data_directory' || ask postgres 'SHOW data_directory') || :
directory=${reported:-$directory}
if ! ask replication=true "CREATE_REPLICATION_SLOT swarm_agent_$$ TEMPORARY PHYSICAL" >/dev/null; then
    ask postgres 'SELECT 1' >/dev/null && echo 'refusal=it refuses replication, which pg_basebackup needs' ||
        echo 'refusal=it refuses the login with POSTGRES_USER and POSTGRES_PASSWORD'
fi
for link in "$directory/pg_wal" "$directory"/pg_tblspc/*; do
    [ -L "$link" ] || continue
    printf 'part=%s\n' "$(cd "$link" && pwd -P)"
    [ "$link" = "$directory/pg_wal" ] || echo 'refusal=it has tablespaces'
done
"""
_MYSQL = r"""
directory=$(log_in root ROOT_PASSWORD && query 'SELECT @@datadir') ||
    directory=$(log_in "$(setting MARIADB_USER MYSQL_USER)" PASSWORD && query 'SELECT @@datadir')
"""
_REDIS = r"""
directory=$(name dir "$RECIPE_DIR" "$RECIPE_DIRECTORY")
"""

PROBES: Final = {
    "postgresql": recipes.LOG_IN_POSTGRESQL + _POSTGRESQL + _REPORT,
    **dict.fromkeys(("mariadb", "mysql"), recipes.LOG_IN_MYSQL + _MYSQL + _REPORT),
    **dict.fromkeys(("redis", "valkey"), recipes.LOG_IN_REDIS + _REDIS + _REPORT),
}


def parse_report(output: str) -> ServerReport:
    lines = [line.partition("=")[::2] for line in output.split("\n")]
    values = dict(reversed(lines))
    return ServerReport(
        normalize(values["directory"]) if values.get("directory") else None,
        values.get("refusal", ""),
        tuple(normalize(value) for name, value in lines if name == "part"),
    )


def build_tags(report: ServerReport, guessed: PurePosixPath) -> dict[str, str]:
    """Record a wrong guess in the backup, because a restore has no server to ask."""
    if report.directory is None:
        return {}
    return {"directory": quote(str(report.directory)), "guessed-directory": quote(str(guessed))}


def read_directory(tags: Mapping[str, str], guessed: PurePosixPath | None) -> PurePosixPath | None:
    """Return the directory that the server reported, unless the settings behind the guess have changed."""
    is_unchanged = "directory" in tags and unquote(tags.get("guessed-directory", "")) == str(guessed)
    return normalize(unquote(tags["directory"])) if is_unchanged else None
