"""The scripts that dump each database in its container, and turn the dump into a data directory again.

They are POSIX shell, and use only programs of the official images. None has a pipe whose failure would be
missed, and passwords reach programs only through variables. A backup names its recipe, so each ``load`` must
go on reading the dumps of earlier releases. A ``dump`` that would not restore the data exactly ends with
``NOT_EXACT`` before it writes anything.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from swarm_agent.core.objects.databases.servers import DatabaseServer, find_option


class DatabaseRecipe(NamedTuple):
    dump: str  # runs in the task's container with ``build_variables``; "": only earlier releases made it
    load: str  # runs as the data's owner in an empty working directory, without the service's variables
    marker: str  # a file that every data directory has; "" if there is none
    replaces: tuple[str, ...] = ("/*",)  # what the dump stands for, as exclusions in the data directory
    takes_options: bool = False  # the arguments of ``load`` are the result of ``select_options``


NO_PROGRAM, NO_ACCESS = 69, 77  # exit codes of a script that cannot run in its container
NOT_EXACT = 65  # the error output is the reason

# Engine 29 starts programs with a soft limit of 1,024 files, and mariadb-backup keeps every table open.
_COMMON = f"no_program={NO_PROGRAM} no_access={NO_ACCESS} not_exact={NOT_EXACT}"
_COMMON += r"""
set -eu
ulimit -Sn "$(ulimit -Hn)" 2>/dev/null || :
fail() { printf '%s\n' "$*" >&2; exit 1; }
pick() {
    for name; do command -v "$name" && return; done
    echo "the image lacks the program $1" >&2
    exit $no_program
}
setting() {
    for name; do
        eval "value=\${$name:-} file=\${${name}_FILE:-}"
        if [ -n "$value" ]; then printf %s "$value"; return; fi
        if [ -n "$file" ]; then cat "$file"; return; fi
    done
}
"""

# The server's own file has the port and the socket's directory, which a configuration file may have changed.
LOG_IN_POSTGRESQL = r"""
role=$(setting POSTGRES_USER)
password=$(setting POSTGRES_PASSWORD)
unset PGHOST PGHOSTADDR PGSERVICE
port= host= directory=${RECIPE_DIRECTORY:-}
for folder in "$directory" "${PGDATA:-}"; do
    [ -r "$folder/postmaster.pid" ] || continue
    directory=$folder
    { read -r _ && read -r _ && read -r _ && read -r port && read -r host; } <"$folder/postmaster.pid" || :
    break
done
case $host in /*) export PGHOST="$host" ;; esac
export PGUSER="${role:-postgres}" PGPASSWORD="$password" PGPORT="${port:-${RECIPE_PORT:-${PGPORT:-5432}}}"
"""
# The slot keeps the server from recycling the log before pg_basebackup fetches it at the end.
_POSTGRESQL = r"""
pick pg_basebackup >/dev/null
exec 3>&1
result=$(psql -Xqw -o /dev/null -d replication=true \
    -c "CREATE_REPLICATION_SLOT swarm_agent_$$ TEMPORARY PHYSICAL RESERVE_WAL" \
    -c '\! pg_basebackup -w -D - -Ft -X fetch -c fast >&3 && echo complete')
[ "$result" = complete ]
"""
# PostgreSQL 13 and 14 end the archive within a block, which BusyBox rejects. The padding could hide a
# truncation, so the last file is checked: since PostgreSQL 13, that is the manifest.
_LOAD_POSTGRESQL = r"""
pad() { [ "$1" = 0 ] || { printf '\0\0\0\0\0\0\0\0'; pad $(($1 - 8)); }; }
{ cat; pad 512; } | tar -xf -
[ -s global/pg_control ] || fail "the dump is truncated: it has no global/pg_control"
case $(cat PG_VERSION) in 9.* | 1[012]) exit ;; esac
case $(cat backup_manifest) in *'"Manifest-Checksum": "'*'"}') ;; *)
    fail "the dump is truncated: it has no complete backup_manifest" ;;
esac
"""

# These settings of MySQL and MariaDB shape the loaded files, so the temporary server needs them too.
_SERVER_SETTINGS = (
    *("ft_max_word_len", "ft_min_word_len", "ft_stopword_file", "ngram_token_size"),
    *("innodb_ft_enable_stopword", "innodb_ft_server_stopword_table"),
    *("innodb_ft_max_token_size", "innodb_ft_min_token_size"),
    *("innodb_data_file_path", "innodb_undo_tablespaces"),
)
_OPTION = f"--(loose[-_])?(skip[-_])?({'|'.join(_SERVER_SETTINGS).replace('_', '[-_]')})"
_VALUE = "[A-Za-z0-9_:;./]*"
_PATTERNS = f"settings='{'|'.join(_SERVER_SETTINGS)}' pattern='^{_OPTION}(={_VALUE})?$'"

LOG_IN_MYSQL = r"""
client=$(pick mariadb mysql)
log_in() {
    account=$1
    MYSQL_PWD=$(setting "MARIADB_$2" "MYSQL_$2")
    export MYSQL_PWD
}
connect() {
    program=$1
    shift
    "$program" --host=localhost --protocol=socket ${RECIPE_SOCKET:+"--socket=$RECIPE_SOCKET"} \
        "--user=$account" "$@"
}
query() { connect "$client" --batch --raw --skip-column-names --execute "$1"; }
"""
_REFUSE = r"""
log_in root ROOT_PASSWORD
refuse() {
    reason=$(query "$1 LIMIT 1")
    [ -z "$reason" ] || { printf '%s\n' "$reason" >&2; exit $not_exact; }
}
"""
_MARIADB = r"""
program=$(pick mariadb-backup mariabackup)
[ -z "${RECIPE_DIRECTORY:-}" ] || true <"$RECIPE_DIRECTORY/ibdata1" || exit $no_access
refuse "SELECT 'it uses encryption, and the restore of a dump has no keys' FROM information_schema.plugins
    WHERE plugin_type = 'ENCRYPTION' AND plugin_status = 'ACTIVE'"
connect "$program" --backup --stream=xbstream --target-dir=/tmp
"""
# A FLOAT with a stated number of decimals is printed with all of them. A transaction isolates only InnoDB's
# tables, so other engines need a lock. A restart empties MEMORY tables anyway.
# The dump's first line is a comment with tabs between its fields. Earlier releases ignore the first field.
_MYSQL = r"""
dumper=$(pick mariadb-dump mysqldump)
table="CONCAT(table_schema, '.', table_name)"
own="table_schema NOT IN ('information_schema', 'performance_schema', 'mysql', 'sys')"
tables="information_schema.tables WHERE $own"
refuse "SELECT CONCAT('mysqldump would round the FLOAT column ', $table, '.', column_name)
    FROM information_schema.columns WHERE $own AND data_type = 'float' AND numeric_scale IS NULL"
refuse "SELECT CONCAT('the restore of a dump has no key for the encrypted table ', $table)
    FROM $tables AND LOWER(create_options) REGEXP 'encrypt(ion|ed).?=.?y'"
refuse "SELECT CONCAT('mysqldump would omit the history of the table ', $table)
    FROM $tables AND table_type = 'SYSTEM VERSIONED'"
refuse "SELECT CONCAT('mysqldump would omit the tablespace ', tablespace_name) FROM information_schema.files
    WHERE file_type = 'TABLESPACE' AND tablespace_name NOT REGEXP '/|^innodb_|^mysql\$'"
added="definer NOT REGEXP '^(mysql|mariadb)[.]sys@'"
refuse "SELECT CONCAT('mysqldump would omit sys.', name) FROM (
    SELECT table_name AS name FROM information_schema.tables
        WHERE table_schema = 'sys' AND table_type <> 'VIEW' AND table_name <> 'sys_config'
    UNION SELECT table_name FROM information_schema.views WHERE table_schema = 'sys' AND $added
    UNION SELECT routine_name FROM information_schema.routines WHERE routine_schema = 'sys' AND $added
    UNION SELECT event_name FROM information_schema.events WHERE event_schema = 'sys') AS objects"
refuse "SELECT CONCAT('the restore of a dump lacks the ft_stopword_file for ', $table)
    FROM information_schema.statistics JOIN information_schema.tables USING (table_schema, table_name)
    WHERE @@ft_stopword_file NOT IN ('(built-in)', '') AND index_type = 'FULLTEXT' AND engine <> 'InnoDB'"
others=$(query "SELECT 1 FROM $tables AND engine NOT IN ('InnoDB', 'MEMORY') LIMIT 1")
[ -z "$others" ] && set -- --single-transaction || set -- --lock-all-tables
[ "${client##*/}" = mariadb ] || set -- "$@" --loose-set-gtid-purged=OFF
values=$(query "SHOW GLOBAL VARIABLES WHERE Variable_name REGEXP '^($settings)\$'")
server=$(query 'SELECT @@version, @@lower_case_table_names, @@innodb_page_size')
printf '#%s\t%s\n' "$(printf %s "$values" | sed 's/^/--/' | tr '\t\n ' '=,?')" "$server"
connect "$dumper" "$@" --all-databases --routines --events --hex-blob --no-tablespaces \
    --max-allowed-packet=1G --default-character-set=utf8mb4
"""

_CHECK_VERSION = r"""
server=$(pick mariadbd mysqld)
check_version() {
    series=${1%%-*}
    series=${series%.*}
    case $("$server" --version) in *"Ver $series."*) ;; *)
        fail "the backup is from version $1: deploy the service with an image of version $series" \
            "and 0 replicas, then restore again" ;;
    esac
}
"""
_LOAD_MARIADB = r"""
mbstream -x
version=$(sed -n 's/^server_version = //p' ./*backup_info)
check_version "$version"
program=$(pick mariadb-backup mariabackup)
"$program" --prepare --target-dir="$PWD"
"""
# Later options override earlier ones: the image's configuration, the service's present options, and those
# that the dump has recorded. Checks are off, because the dumped server has already accepted every table.
_TEMPORARY_SERVER = r"""
client=$(pick mariadb mysql)
IFS=$(printf '\t') read -r recorded version lower_case page_size
options=$(printf '%s\n' "$("$server" --print-defaults || :)" "$@" "${recorded#?}" | tr ' ,' '\n\n' |
    sed -nE "\\#$pattern#s/^--(loose.)?/--loose-/p")
work=$(mktemp -d)
trap '[ $? = 0 ] || grep -s ERROR "$work/log" >&2' EXIT
set -- --no-defaults "--datadir=$PWD" "--lower-case-table-names=$lower_case" "--innodb-page-size=$page_size"
set -- "$@" --innodb-strict-mode=OFF --loose-restrict-fk-on-non-standard-key=OFF
stopwords=
for option in $options; do
    case $option in
    *stopword?table=*) stopwords=${option#*=} ;;
    *stopword?file=?* | */*) ;; # files that only the service has
    *) set -- "$@" "$option" ;;
    esac
done
[ "$(id -u)" != 0 ] || set -- "$@" --user=root
execute() { "$client" --no-defaults "--socket=$work/socket" --user=root --max-allowed-packet=1G "$@"; }
start() {
    "$server" "$@" "--socket=$work/socket" "--pid-file=$work/pid" --skip-networking --loose-mysqlx=OFF \
        --skip-log-bin --event-scheduler=OFF --performance-schema=OFF --max-allowed-packet=1G \
        --innodb-flush-log-at-trx-commit=0 --loose-mysql-native-password=ON >"$work/log" 2>&1 &
    until execute --execute 'SELECT 1' >/dev/null 2>&1; do
        kill -0 $! 2>/dev/null || fail "the temporary server has not started"
        sleep 0.2
    done
}
load() {
    execute --binary-mode --comments
    # The table of stopwords is in the dump, so the full-text indexes can use it only now.
    [ -n "$stopwords" ] || return 0
    execute --execute "SET GLOBAL innodb_ft_server_stopword_table = '$stopwords'" || return 0
    execute --default-character-set=utf8mb4 --batch --raw --skip-column-names >"$work/rebuild" <<'END'
SELECT DISTINCT CONCAT('ALTER TABLE `', REPLACE(table_schema, '`', '``'), '`.`',
    REPLACE(table_name, '`', '``'), '` FORCE;')
FROM information_schema.statistics WHERE index_type = 'FULLTEXT'
END
    # A table that cannot be rebuilt still has all its rows.
    execute --force --default-character-set=utf8mb4 --init-command="SET sql_mode = ''" <"$work/rebuild" || :
}
stop() {
    kill $!
    wait $!
    rm -f ./*.pem auto.cnf
}
"""
_INITIALIZE_MYSQL = r"""
"$server" "$@" --initialize-insecure >"$work/log" 2>&1
start "$@"
"""
_INITIALIZE_MARIADB = r"""
program=$(pick mariadb-install-db mysql_install_db)
"$program" "$@" --auth-root-authentication-method=normal --skip-test-db --force >"$work/log" 2>&1
start "$@"
execute --execute "DELETE FROM mysql.global_priv WHERE user = 'root' AND host <> 'localhost'"
"""
_LOAD_ALL = r"""
load
stop
"""
# For a dump that has only the application's account, because root's password was random.
_LOAD_AS_USER = r"""
if program=$(pick mariadb-tzinfo-to-sql mysql_tzinfo_to_sql 2>/dev/null) && [ -d /usr/share/zoneinfo ]; then
    "$program" /usr/share/zoneinfo >"$work/zones" 2>"$work/skipped"
    execute mysql <"$work/zones"
fi
load
random=$(od -An -N24 -tx8 /dev/urandom)
execute <<END
ALTER USER root@localhost IDENTIFIED BY '$random';
END
stop
"""

LOG_IN_REDIS = r"""
program=$(pick valkey-cli redis-cli)
unescape() {
    while [ "$1" != "${1#*\\}" ]; do
        printf %s "${1%%\\*}"
        set -- "${1#*\\}"
        rest=${1#?}
        case $1 in
        x[0-9A-Fa-f][0-9A-Fa-f]*) rest=${1#???} && printf "\\$(printf %o "0${1%"$rest"}")" ;;
        [abnrt]*) printf "\\${1%"$rest"}" ;;
        *) printf %s "${1%"$rest"}" ;;
        esac
        set -- "$rest"
    done
    printf %s "$1"
}
configured() {
    [ -f "$RECIPE_CONFIG" ] || return 0
    text=$(sed -n "s/[[:space:]]*\$//; s/^[[:space:]]*$1[[:space:]]\{1,\}//Ip" "$RECIPE_CONFIG" | tail -n 1)
    inner=${text#?}
    case $text in
    \"*\") unescape "${inner%?}" ;;
    \'*\') printf %s "${inner%?}" | sed "s/\\\\'/'/g" ;;
    *) printf %s "$text" ;;
    esac
}
port=${RECIPE_PORT:-$(configured port)}
call() { "$program" -p "${port:-6379}" "$@"; }
inherited=${REDISCLI_AUTH:-${VALKEYCLI_AUTH:-}}
unset REDISCLI_AUTH VALKEYCLI_AUTH
for password in "$(setting RECIPE_PASSWORD)" "$(configured requirepass)" "$inherited" \
    "$(setting REDIS_PASSWORD VALKEY_PASSWORD)"; do
    [ "$(call ping 2>&1)" != PONG ] || break
    [ -z "$password" ] || export REDISCLI_AUTH="$password"
done
reply=$(call ping)
[ "$reply" = PONG ] || fail "cannot log in ($reply): give the service REDIS_PASSWORD or REDIS_PASSWORD_FILE"
name() {
    value=$(call config get "$1" | sed -n 2p)
    value=${value:-${2:-$(configured "$1")}}
    printf %s "${value:-$3}"
}
"""
# With appendonly, the server ignores a snapshot under its own name, but accepts one as its log.
_REDIS = r"""
directory=$(name dir "$RECIPE_DIR" "$RECIPE_DIRECTORY")
[ "$directory" -ef "$RECIPE_DIRECTORY" ] ||
    fail "the server would not find a restored dump in $RECIPE_DIRECTORY:" \
        "add --dir $directory to its command, or mount the volume there"
snapshot=$(name dbfilename "$RECIPE_DBFILENAME" dump.rdb)
log=$(name appendfilename "$RECIPE_APPENDFILENAME" appendonly.aof)
work=$RECIPE_DIRECTORY/.swarm-agent-dump
rm -rf "$work" && mkdir -m 700 "$work" || exit $no_access
trap 'rm -rf "$work"' EXIT
call --rdb "$work/$snapshot" >&2
ln "$work/$snapshot" "$work/$log"
tar -cf - -C "$work" "./$snapshot" "./$log"
"""
_LOAD_REDIS = r"""
tar -xof -
for file in *; do
    cp -p "./$file" .copy
    mv .copy "./$file"
done
"""

# A dump stands only for the server's own files. Others, such as exports, are backed up as files.
_SQL_FILES = (
    *("/mysql", "/performance_schema", "/sys", "#*", "/.rocksdb"),
    *("*.ibd", "*.ibu", "*.isl", "*.frm", "*.sdi", "*.par", "*.TRG", "*.TRN", "db.opt"),
    *("*.MYD", "*.MYI", "*.MRG", "*.MAD", "*.MAI", "*.ARZ", "*.ARM", "*.CSM"),
    *("/ibdata*", "/ibtmp*", "/ib_*", "/undo???", "/undo_???", "/aria_log*"),
    *("/*.0?????", "/*.index", "/*.idx", "/*.state", "/*master*.info", "/relay-log*.info"),
    *("/grastate.dat", "/gvwstate.dat", "/galera.cache", "/gcache.*", "/xtrabackup_*", "/mariadb_backup_*"),
    *("/*.log", "/*.err", "/*.pid", "/*.sock", "/*.sock.lock"),
)
_REDIS_FILES = ("*.rdb", "*.aof", "*.manifest", "/.swarm-agent-dump")
_REDIS_NAMES = ("dir", "dbfilename", "appendfilename")  # for a server that refuses CONFIG GET
_LOAD_SQL = _CHECK_VERSION + _TEMPORARY_SERVER


def _build_sql_recipe(load: str, dump: str = "") -> DatabaseRecipe:
    return DatabaseRecipe(dump, _PATTERNS + _LOAD_SQL + load, "ibdata1", _SQL_FILES, takes_options=True)


RECIPES = {
    "postgresql": DatabaseRecipe(LOG_IN_POSTGRESQL + _POSTGRESQL, _LOAD_POSTGRESQL, "PG_VERSION"),
    "mariadb": DatabaseRecipe(
        LOG_IN_MYSQL + _REFUSE + _MARIADB, _CHECK_VERSION + _LOAD_MARIADB, "ibdata1", _SQL_FILES
    ),
    "mariadb-user": _build_sql_recipe(_INITIALIZE_MARIADB + _LOAD_AS_USER),
    "mysql": _build_sql_recipe(
        'check_version "$version"' + _INITIALIZE_MYSQL + _LOAD_ALL,
        _PATTERNS + LOG_IN_MYSQL + _REFUSE + _MYSQL,
    ),
    "mysql-user": _build_sql_recipe(_INITIALIZE_MYSQL + _LOAD_AS_USER),
    "redis": DatabaseRecipe(LOG_IN_REDIS + _REDIS, _LOAD_REDIS, "", _REDIS_FILES),
    "valkey": DatabaseRecipe(LOG_IN_REDIS + _REDIS, _LOAD_REDIS, "", _REDIS_FILES),
}
PRINT_OPTIONS = 'server=$(pick mariadbd mysqld); "$server" --print-defaults'  # those of configuration files
_FLAG_VARIABLES = ("REDIS_ARGS", "VALKEY_EXTRA_FLAGS")  # entrypoints append these to the server's arguments
_VARIABLE = re.compile(r"\$(\w+)|\$\{(\w+)(?:(:?[-=?+])((?:\$\{[^}]*\}|[^}])*))?\}")
_FILE = re.compile(r"\$\((?:cat |<) *\"?([^\"]+)\"?\)")


def build_command(script: str, *arguments: str) -> tuple[str, ...]:
    return ("sh", "-c", _COMMON + script, "sh", *arguments)


def select_options(words: Sequence[str]) -> list[str]:
    """Return the options of MySQL or MariaDB that a load needs. A word can be a whole script."""
    pattern = rf"(?<!\S)(?P<name>{_OPTION})(?:(?:=| (?!-))(?P<value>{_VALUE}))?(?!\S)"
    found = re.finditer(pattern, re.sub("[\"']", "", " ".join(words)))
    return [one["name"] if one["value"] is None else f"{one['name']}={one['value']}" for one in found]


def build_variables(server: DatabaseServer, env: Mapping[str, str], directory: str) -> dict[str, str]:
    """Return what a dump needs from the server's arguments. One of the values may be a password."""
    arguments = (*server.arguments, *(word for name in _FLAG_VARIABLES for word in _split(env.get(name, ""))))

    def expand(text: str) -> str:
        return _expand(text, env)

    password = expand(find_option(arguments, "--requirepass"))
    file = _FILE.fullmatch(password)
    return {
        "RECIPE_DIRECTORY": directory,
        "RECIPE_PORT": expand(find_option(arguments, "--port|-p")),
        "RECIPE_SOCKET": expand(find_option(arguments, "--socket")),
        "RECIPE_CONFIG": arguments[0] if arguments and not arguments[0].startswith("-") else "",
        "RECIPE_PASSWORD": "" if file else password,
        "RECIPE_PASSWORD_FILE": file[1] if file else "",
        **{f"RECIPE_{name.upper()}": expand(find_option(arguments, f"--{name}")) for name in _REDIS_NAMES},
    }


def _expand(text: str, env: Mapping[str, str]) -> str:
    """Replace variables as a shell does. An unknown one stays, because the command may have no shell."""

    def substitute(match: re.Match[str]) -> str:
        value, operator = env.get(match[1] or match[2]), match[3] or ""
        is_set = bool(value) if operator.startswith(":") else value is not None
        if operator.endswith("+"):
            return _expand(match[4], env) if is_set else ""
        if operator.endswith(("-", "=")) and not is_set:
            return _expand(match[4], env)
        return match[0] if value is None else value

    return _VARIABLE.sub(substitute, text)


def _split(text: str) -> list[str]:
    try:
        return shlex.split(text)
    except ValueError:
        return text.split()
