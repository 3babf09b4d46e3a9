"""The scripts that start a server on a restored data directory, and read its data. Pure.

Each runs as the data's owner in the data directory, with the service's options as its arguments. Its own
options come last and override those: the server listens only on a private socket, and has small buffers.
It prints what it has read. The exit code ``UNDECIDED`` means that the data may be fine.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import PurePosixPath
from typing import NamedTuple

from swarm_agent.data.backups.methods import recipes

UNDECIDED = 75


class DatabaseQuery(NamedTuple):
    script: str
    omitted: str  # a pattern for the options that only production needs, or that have a password


class ServerOptions(NamedTuple):
    words: tuple[str, ...]
    unknown: tuple[
        str, ...
    ]  # the names of those that are left out because their values are not available here


# The agent keeps the standard input open, so the container ends with the agent.
_FRAME = r"""
undecided() { printf '%s\n' "$*" >&2; exit UNDECIDED; }
is_alive() { kill -0 "$started" 2>/dev/null; }
exec 3<&0
(
work=$(mktemp -d 2>/dev/null) || work=/tmp
[ -w "$work" ] || undecided "it cannot write to $work"
SCRIPT
) </dev/null &
main=$!
(read -r line <&3 || kill $main) >/dev/null 2>&1 &
wait $main && exit || code=$?
[ $code != 127 ] || undecided "the image lacks a program"
exit $code
""".replace("UNDECIDED", str(UNDECIDED))

# The single-user mode replays the log, and needs no role. The service's roles are unknown here.
# Without workers, no extension drops a table while the rows are counted, as TimescaleDB's retention would.
_POSTGRESQL = r"""
PATH=$PATH:/usr/lib/postgresql/$(cat PG_VERSION)/bin
server=$(pick postgres) && client=$(pick psql) || undecided
stopped() {
    cat "$work/log" >&2
    case $(cat "$work/log") in *'open configuration '*) undecided "it lacks a configuration file" ;; esac
    exit 1
}
[ -e postgresql.conf ] || : >postgresql.conf # some images keep it elsewhere
for file in standby.signal recovery.signal; do [ ! -e $file ] || rm $file; done
echo 'local all all trust' >"$work/hba"
set -- -D "$PWD" "$@"
for setting in "data_directory=$PWD" "hba_file=$work/hba" "external_pid_file=$work/pid" listen_addresses= \
    "unix_socket_directories=$work" unix_socket_group= port=5432 ssl=off archive_mode=off autovacuum=off \
    synchronous_standby_names= cron.launch_active_jobs=off shared_buffers=32MB huge_pages=off fsync=off \
    logging_collector=off log_destination=stderr log_line_prefix= log_min_messages=warning lc_messages=C \
    default_transaction_read_only=off max_worker_processes=0; do
    set -- "$@" -c "$setting"
done
echo 'CREATE ROLE swarm_agent_load SUPERUSER LOGIN' |
    "$server" --single "$@" template1 >/dev/null 2>"$work/log" || stopped
"$server" "$@" >"$work/log" 2>&1 &
started=$!
unset PGHOSTADDR PGSERVICE
export PGHOST="$work" PGPORT=5432 PGUSER=swarm_agent_load PGDATABASE=template1
export PGOPTIONS='-c statement_timeout=0 -c max_parallel_workers_per_gather=0'
query() { "$client" -XqAtw -v ON_ERROR_STOP=1 "$@"; }
until query -c 'SELECT 1' >/dev/null 2>&1; do
    is_alive || stopped
    case $(cat "$work/log") in *'ready to accept'*)
        query -c 'SELECT 1' >/dev/null || undecided "cannot log in" ;;
    esac
    sleep 0.2
done
query -c "SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2 AND datname !~ '\n'" \
    >"$work/databases"
while IFS= read -r PGDATABASE; do
    query >>"$work/counts" <<'END'
SELECT format('SELECT count(*) FROM ONLY %s', oid::regclass) FROM pg_class
WHERE relkind = 'r' AND relpersistence <> 't' AND oid >= 16384 \gexec
END
done <"$work/databases"
"""

# The account exists only in the scratch data. Its password satisfies the plugins that validate passwords.
_MYSQL = r"""
server=$(pick mariadbd mysqld) && client=$(pick mariadb mysql) || undecided
export MYSQL_PWD='Scratch-data-0f-a-dump'
cat >"$work/init" <<END
CREATE USER swarm_agent_load@localhost IDENTIFIED BY '$MYSQL_PWD';
GRANT ALL ON *.* TO swarm_agent_load@localhost;
END
[ "$(id -u)" != 0 ] || set -- "$@" --user=root
"$server" "$@" "--datadir=$PWD" "--socket=$work/socket" "--pid-file=$work/pid" "--log-error=$work/log.err" \
    "--init-file=$work/init" --skip-networking --loose-mysqlx=OFF --skip-log-bin --event-scheduler=OFF \
    --loose-skip-slave-start --loose-wsrep-on=OFF --read-only=OFF --loose-super-read-only=OFF \
    --general-log=OFF --slow-query-log=OFF --performance-schema=OFF --innodb-buffer-pool-size=64M \
    --loose-innodb-dedicated-server=OFF --innodb-flush-log-at-trx-commit=0 \
    --loose-max-statement-time=0 --loose-max-execution-time=0 >"$work/log" 2>&1 &
started=$!
query() {
    "$client" --no-defaults "--socket=$work/socket" --user=swarm_agent_load --batch --raw \
        --skip-column-names --default-character-set=utf8mb4 "$@"
}
until reply=$(query --execute 'SELECT 1' 2>&1); do
    if ! is_alive; then
        grep -hs ERROR "$work/log" "$work/log.err" >&2 || tail -n 5 "$work/log" >&2
        exit 1
    fi
    case $reply in *'Access denied'*) undecided "cannot log in" ;; esac
    sleep 0.2
done
table="CONCAT('\`', REPLACE(table_schema, '\`', '\`\`'), '\`.\`', REPLACE(table_name, '\`', '\`\`'), '\`')"
own="table_schema NOT IN ('information_schema', 'performance_schema', 'mysql', 'sys')"
query >"$work/statements" <<END
SELECT CONCAT('SELECT COUNT(*) FROM ', $table, ';') FROM information_schema.tables
WHERE $own AND table_type IN ('BASE TABLE', 'SYSTEM VERSIONED')
    AND (engine IS NULL OR engine IN ('InnoDB', 'MyISAM', 'Aria', 'ROCKSDB'))
END
query <"$work/statements" >"$work/counts"
"""
# A load rebuilds the full-text indexes. With other settings than the server's, searches miss rows without
# any error. So the server indexes some rows again, and the restored index must have their shortest words.
_SEARCH = r"""
query >"$work/indexes" <<END
SELECT $table, GROUP_CONCAT(CONCAT('\`', REPLACE(column_name, '\`', '\`\`'), '\`') ORDER BY seq_in_index)
FROM information_schema.statistics WHERE $own AND index_type = 'FULLTEXT'
GROUP BY table_schema, table_name, index_name LIMIT 20
END
while IFS=$(printf '\t') read -r name columns; do
    definition=$(query --execute "SHOW CREATE TABLE $name" </dev/null) || continue
    case $definition in *'WITH PARSER'*) continue ;; *ENGINE=InnoDB*) ;; *) continue ;; esac
    query >"$work/words" 2>/dev/null <<END || continue
DROP DATABASE IF EXISTS swarm_agent_load;
CREATE DATABASE swarm_agent_load;
CREATE TABLE swarm_agent_load.sample (FULLTEXT ($columns)) ENGINE=InnoDB SELECT $columns FROM $name LIMIT 0;
INSERT INTO swarm_agent_load.sample SELECT $columns FROM $name LIMIT 200;
SET GLOBAL innodb_ft_aux_table = 'swarm_agent_load/sample';
SELECT DISTINCT word, LENGTH(word) AS size FROM information_schema.innodb_ft_index_cache
WHERE HEX(word) REGEXP '^(6[1-9A-F]|7[0-9A])+\$' ORDER BY size, word LIMIT 20;
END
    while read -r word size; do
        search="SELECT 1 FROM $name WHERE MATCH ($columns) AGAINST ('$word' IN BOOLEAN MODE) LIMIT 1"
        found=$(query --execute "$search" </dev/null)
        [ -n "$found" ] || fail "the full-text index of $name lacks a word of $size letters," \
            "so it was not built with the server's options"
    done <"$work/words"
done <"$work/indexes"
"""
_SUM = r"""
tables=0 rows=0
while read -r count; do tables=$((tables + 1)) rows=$((rows + count)); done <"$work/counts"
[ "$tables" = 1 ] && tables="1 table" || tables="$tables tables"
[ "$rows" = 1 ] && rows="1 row" || rows="$rows rows"
echo "read $rows in $tables"
"""

# The entrypoint of Redis 8 loads the modules of that folder.
_REDIS = r"""
server=$(pick valkey-server redis-server) && client=$(pick valkey-cli redis-cli) || undecided
for module in /usr/local/lib/redis/modules/*.so; do
    case $* in *"$module"*) ;; *) [ ! -f "$module" ] || set -- "$@" --loadmodule "$module" ;; esac
done
"$server" "$@" --dir "$PWD" --port 0 --unixsocket "$work/socket" --requirepass '' --daemonize no \
    --cluster-enabled no --logfile '' --loglevel notice >"$work/log" 2>&1 &
started=$!
unset REDISCLI_AUTH VALKEYCLI_AUTH
query() { "$client" -s "$work/socket" "$@"; }
until reply=$(query ping 2>&1) && [ "$reply" = PONG ]; do
    if ! is_alive; then
        sed '/^>>>/d; /^$/d' "$work/log" | tail -n 5 >&2
        ! grep -Eiq "module (type|data)|unknown command|(open|fatal) config file" "$work/log" || undecided
        exit 1
    fi
    case $reply in *NOAUTH* | *NOPERM* | *MASTERDOWN* | *unknown*) undecided "cannot query it: $reply" ;; esac
    sleep 0.2
done
grep -q 'DB loaded from' "$work/log" || undecided "with the options of its command, it reads no data file"
query info keyspace >"$work/counts"
keys=0
for count in $(sed -n 's/^db[0-9]*:keys=\([0-9]*\).*/\1/p' "$work/counts"); do keys=$((keys + count)); done
[ "$keys" = 1 ] && echo "read 1 key" || echo "read $keys keys"
"""

_MYSQL_OMITTED = r"(ssl|tls|admin|wsrep|init).*|require-secure-transport|user|u|log-bin.*|skip-grant-tables"
_REDIS_OMITTED = r"tls.*|requirepass|(master|primary)(auth|user)|user|aclfile|replicaof|slaveof|port|bind"
_LOADED_SQL = DatabaseQuery(_MYSQL + _SEARCH + _SUM, _MYSQL_OMITTED)
QUERIES = {
    "postgresql": DatabaseQuery(_POSTGRESQL + _SUM, r"(ssl|archive|primary).*|restore-command|[hiklp]|port"),
    "mariadb": DatabaseQuery(_MYSQL + _SUM, _MYSQL_OMITTED),
    "mariadb-user": _LOADED_SQL,
    "mysql": _LOADED_SQL,
    "mysql-user": _LOADED_SQL,
    "redis": DatabaseQuery(_REDIS, _REDIS_OMITTED),
    "valkey": DatabaseQuery(_REDIS, _REDIS_OMITTED),
}
_NAME = re.compile(r"(?:-c ?|--(?:loose[-_])?|-)([\w.-]*)")
_POSTGRESQL_FILE = re.compile(r"(?:-c ?|--)(?:config|ident)[-_]file=(.+)")
_SHELL = re.compile(r"[$`]|^\d?[<>]")
_FIRST = re.compile(r"--(no-)?defaults.*")  # MySQL accepts these only before all others


def build_command(query: DatabaseQuery, options: Sequence[str]) -> tuple[str, ...]:
    return recipes.build_command(_FRAME.replace("SCRIPT", query.script), *options)


def select_options(
    query: DatabaseQuery, arguments: Sequence[str], recorded: Sequence[str], absent: Sequence[str] = ()
) -> ServerOptions:
    """Return the scratch server's options: the service's ``arguments``, which override the ``recorded``.

    PostgreSQL starts with its default settings if its own are below one of the ``absent`` paths.
    """
    groups: list[list[str]] = []
    for word in arguments:
        if not groups or re.match("-[^0-9]", word):
            groups.append([])
        groups[-1].append(word)
    first: list[str] = []
    words, unknown = list(recorded), []
    for group in groups:
        named = _NAME.match(" ".join(group))
        if named and re.fullmatch(query.omitted, named[1].replace("_", "-").lower()):
            continue
        settings = _POSTGRESQL_FILE.fullmatch(" ".join(group))
        is_absent = settings and any(map(PurePosixPath(settings[1]).is_relative_to, absent))
        if is_absent or any(map(_SHELL.search, group)):
            unknown.append(named[1] if named else "the configuration file")
        else:
            (first if _FIRST.fullmatch(group[0]) else words).extend(group)
    return ServerOptions((*first, *words), tuple(unknown))


def list_recorded(header: str, present: Sequence[str]) -> list[str]:
    """Return the settings in the first line of an SQL dump, then the ``present`` ones of the running server.

    They stand for the configuration files that a scratch container lacks.
    """
    fields = header.split("\t")
    options = [*recipes.select_options(fields[0][1:].split(",")), *present]
    usable = (one for one in options if not re.search("stopword.(table=$|file=.)", one))
    sizes = zip(("--lower-case-table-names", "--innodb-page-size"), fields[2:], strict=False)
    return [
        *(f"{name}={value}" for name, value in sizes if value.isdecimal()),
        *(re.sub("^--(loose.)?", "--loose-", one) for one in usable),
    ]
