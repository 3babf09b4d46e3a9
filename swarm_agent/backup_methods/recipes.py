"""The scripts that dump each database in its container, and turn the dump into a data directory again.

They are POSIX shell, and use only programs of the official images. None has a pipe whose failure would be
missed, and passwords reach programs only through variables. A backup names its recipe, so each ``load`` must
go on reading the dumps of earlier releases.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping
from typing import NamedTuple

from swarm_agent.backup_methods.servers import DatabaseServer, find_option


class DatabaseRecipe(NamedTuple):
    dump: str  # runs in the task's container, with the variables of ``build_variables``
    load: str  # runs as the data's owner in an empty working directory, without the service's variables
    marker: str  # a file that every data directory has; "" if there is none
    replaces: tuple[str, ...] = ("/*",)  # what the dump stands for, as exclusions in the data directory
    keeps: tuple[str, ...] = ()  # exceptions, which are backed up as files


_COMMON = r"""
set -eu
fail() { printf '%s\n' "$*" >&2; exit 1; }
pick() {
    for name; do command -v "$name" && return; done
    fail "the image lacks the program $1"
}
setting() {
    for name; do
        eval "value=\${$name:-} file=\${${name}_FILE:-}"
        if [ -n "$value" ]; then printf %s "$value"; return; fi
        if [ -n "$file" ]; then cat "$file"; return; fi
    done
}
"""

# The slot keeps the server from recycling the log before pg_basebackup fetches it at the end.
_POSTGRESQL = r"""
role=$(setting POSTGRES_USER)
password=$(setting POSTGRES_PASSWORD)
unset PGHOST PGHOSTADDR PGSERVICE
export PGUSER="${role:-postgres}" PGPASSWORD="$password" PGPORT="${RECIPE_PORT:-${PGPORT:-5432}}"
exec 3>&1
result=$(psql -Xqw -o /dev/null -d replication=true \
    -c "CREATE_REPLICATION_SLOT swarm_agent_$$ TEMPORARY PHYSICAL RESERVE_WAL" \
    -c '\! pg_basebackup -w -D - -Ft -X fetch -c fast >&3 && echo complete')
[ "$result" = complete ]
"""

_LOG_IN = r"""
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
dump() {
    dumper=$(pick mariadb-dump mysqldump)
    [ "${client##*/}" = mariadb ] || set -- --loose-set-gtid-purged=OFF "$@"
    query "SELECT '--', @@version, @@lower_case_table_names, @@innodb_page_size"
    connect "$dumper" --single-transaction --routines --events --hex-blob --no-tablespaces \
        --max-allowed-packet=1G --default-character-set=utf8mb4 "$@"
}
"""
_MARIADB = r"""
log_in root ROOT_PASSWORD
program=$(pick mariadb-backup mariabackup)
connect "$program" --backup --stream=xbstream --target-dir=/tmp
"""
_MYSQL = r"""
log_in root ROOT_PASSWORD
dump --all-databases
"""
# Nobody knows a random root password, so only the scripts of the first start can have created more accounts.
_AS_USER = r"""
user=$(setting MARIADB_USER MYSQL_USER)
log_in "$user" PASSWORD
advice="give the service a root password that the database also has"
if grep -Eiqs 'CREATE[[:space:]]+(USER|ROLE)' /docker-entrypoint-initdb.d/*; then
    fail "a script in /docker-entrypoint-initdb.d creates accounts that only root can dump: $advice"
fi
names=$(query "SELECT schema_name FROM information_schema.schemata
    WHERE schema_name NOT IN ('information_schema', 'performance_schema', 'mysql', 'sys')")
set --
while IFS= read -r name; do [ -z "$name" ] || set -- "$@" "$name"; done <<END
$names
END
cd "$RECIPE_DIRECTORY"
count=0
for folder in */; do
    case $folder in mysql/ | sys/ | performance_schema/ | lost+found/ | '#'*) continue ;; esac
    count=$((count + 1))
done
[ "$count" -le $# ] || fail "account $user can read only $# of $count databases: $advice"
dump --databases -- "$@"
quote() { printf "'%s'" "$(printf %s "$1" | sed "s/[\\\\']/\\\\&/g")"; }
create=$(query 'SHOW CREATE USER CURRENT_USER')
case $create in *'<secret>'*)
    rest=${create#*'<secret>'}
    create="${create%%" AS "*} BY $(quote "$MYSQL_PWD") ${rest#\'}" ;;
esac
grants=$(query 'SHOW GRANTS')
printf "SET sql_mode = '';\n%s;\n" "$create"
printf '%s\n' "$grants" | sed 's/$/;/'
if [ -f .my-healthcheck.cnf ]; then
    password=$(sed -n 's/^password=//p' .my-healthcheck.cnf)
    for host in localhost 127.0.0.1 ::1; do
        printf "CREATE USER healthcheck@'%s' IDENTIFIED BY %s;\n" "$host" "$(quote "$password")"
    done
fi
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
_TEMPORARY_SERVER = r"""
client=$(pick mariadb mysql)
read -r _ version lower_case page_size
work=$(mktemp -d)
trap '[ $? = 0 ] || grep -s ERROR "$work/log" >&2' EXIT
set -- --no-defaults "--datadir=$PWD" "--lower-case-table-names=$lower_case" "--innodb-page-size=$page_size"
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
execute --binary-mode --comments
stop
"""
_LOAD_AS_USER = r"""
if program=$(pick mariadb-tzinfo-to-sql mysql_tzinfo_to_sql 2>/dev/null) && [ -d /usr/share/zoneinfo ]; then
    "$program" /usr/share/zoneinfo >"$work/zones" 2>"$work/skipped"
    execute mysql <"$work/zones"
fi
execute --binary-mode --comments
random=$(od -An -N24 -tx8 /dev/urandom)
execute <<END
ALTER USER root@localhost IDENTIFIED BY '$random';
END
stop
"""

# With appendonly, the server ignores a snapshot under its own name, but accepts one as its log.
_REDIS = r"""
program=$(pick valkey-cli redis-cli)
configured() {
    [ ! -f "$RECIPE_CONFIG" ] ||
        sed -n "s/^[[:space:]]*$1[[:space:]]*[\"']\{0,1\}\(.*[^\"'[:space:]]\).*/\1/p" "$RECIPE_CONFIG" |
        tail -n 1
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
directory=$(name dir "$RECIPE_DIR" "$RECIPE_DIRECTORY")
[ "$directory" -ef "$RECIPE_DIRECTORY" ] ||
    fail "the server would not find a restored dump in $RECIPE_DIRECTORY:" \
        "add --dir $directory to its command, or mount the volume there"
snapshot=$(name dbfilename "$RECIPE_DBFILENAME" dump.rdb)
log=$(name appendfilename "$RECIPE_APPENDFILENAME" appendonly.aof)
work=$RECIPE_DIRECTORY/.swarm-agent-dump
rm -rf "$work"
trap 'rm -rf "$work"' EXIT
mkdir -m 700 "$work"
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

_SETTINGS = ("/*.cnf", "/*.pem", "/*_upgrade_info", "/*.sql", "/*.sql.*")
_REDIS_FILES = ("*.rdb", "*.aof", "*.manifest", "/.swarm-agent-dump")
_REDIS_NAMES = ("dir", "dbfilename", "appendfilename")  # for a server that refuses CONFIG GET
_LOAD_SQL = _CHECK_VERSION + _TEMPORARY_SERVER
RECIPES = {
    "postgresql": DatabaseRecipe(_POSTGRESQL, "tar -xf -", "PG_VERSION"),
    "mariadb": DatabaseRecipe(_LOG_IN + _MARIADB, _CHECK_VERSION + _LOAD_MARIADB, "ibdata1", keeps=_SETTINGS),
    "mariadb-user": DatabaseRecipe(
        _LOG_IN + _AS_USER, _LOAD_SQL + _INITIALIZE_MARIADB + _LOAD_AS_USER, "ibdata1", keeps=_SETTINGS
    ),
    "mysql": DatabaseRecipe(
        _LOG_IN + _MYSQL,
        _LOAD_SQL + 'check_version "$version"' + _INITIALIZE_MYSQL + _LOAD_ALL,
        "ibdata1",
        keeps=_SETTINGS,
    ),
    "mysql-user": DatabaseRecipe(
        _LOG_IN + _AS_USER, _LOAD_SQL + _INITIALIZE_MYSQL + _LOAD_AS_USER, "ibdata1", keeps=_SETTINGS
    ),
    "redis": DatabaseRecipe(_REDIS, _LOAD_REDIS, "", _REDIS_FILES),
    "valkey": DatabaseRecipe(_REDIS, _LOAD_REDIS, "", _REDIS_FILES),
}
_FLAG_VARIABLES = ("REDIS_ARGS", "VALKEY_EXTRA_FLAGS")  # entrypoints append these to the server's arguments
_VARIABLE = re.compile(r"\$\{?(\w+)(?::?\?[^}]*)?\}?")
_FILE = re.compile(r"\$\((?:cat |<) *\"?([^\"]+)\"?\)")


def build_command(script: str) -> tuple[str, ...]:
    return ("sh", "-c", _COMMON + script)


def build_variables(server: DatabaseServer, env: Mapping[str, str], directory: str) -> dict[str, str]:
    """Return what a dump needs from the server's arguments. One of the values may be a password."""
    arguments = (*server.arguments, *(word for name in _FLAG_VARIABLES for word in _split(env.get(name, ""))))

    def expand(text: str) -> str:
        return _VARIABLE.sub(lambda match: env.get(match[1], match[0]), text)

    password = find_option(arguments, "--requirepass")
    file = _FILE.fullmatch(password)
    return {
        "RECIPE_DIRECTORY": directory,
        "RECIPE_PORT": expand(find_option(arguments, "--port|-p")),
        "RECIPE_SOCKET": expand(find_option(arguments, "--socket")),
        "RECIPE_CONFIG": arguments[0] if arguments and not arguments[0].startswith("-") else "",
        "RECIPE_PASSWORD": "" if file else expand(password),
        "RECIPE_PASSWORD_FILE": expand(file[1]) if file else "",
        **{f"RECIPE_{name.upper()}": expand(find_option(arguments, f"--{name}")) for name in _REDIS_NAMES},
    }


def _split(text: str) -> list[str]:
    try:
        return shlex.split(text)
    except ValueError:
        return text.split()
