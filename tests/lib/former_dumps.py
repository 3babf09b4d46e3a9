"""The dump that releases up to 0.12.0 made of MariaDB and MySQL if root's password was random."""

from swarm_agent.data.backups.methods import methods, recipes
from swarm_agent.data.backups.node.live import databases

_AS_USER = r"""
dump() {
    dumper=$(pick mariadb-dump mysqldump)
    [ "${client##*/}" = mariadb ] || set -- --loose-set-gtid-purged=OFF "$@"
    values=$(query "SHOW GLOBAL VARIABLES WHERE Variable_name REGEXP '^($settings)\$'")
    server=$(query 'SELECT @@version, @@lower_case_table_names, @@innodb_page_size')
    printf '#%s\t%s\n' "$(printf %s "$values" | sed 's/^/--/' | tr '\t\n ' '=,?')" "$server"
    connect "$dumper" --single-transaction --routines --events --hex-blob --no-tablespaces \
        --max-allowed-packet=1G --default-character-set=utf8mb4 "$@"
}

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
cd "$RECIPE_DIRECTORY" || exit $no_access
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
    password=$(sed -n 's/^password=//p' .my-healthcheck.cnf) || exit $no_access
    for host in localhost 127.0.0.1 ::1; do
        printf "CREATE USER healthcheck@'%s' IDENTIFIED BY %s;\n" "$host" "$(quote "$password")"
    done
fi
"""


def dump_as_user(monkeypatch, product):
    """Let the node's backups use that dump. Return the name of its recipe."""
    name, describe = f"{product}-user", databases._describe_database
    script = recipes._PATTERNS + recipes.LOG_IN_MYSQL + _AS_USER
    monkeypatch.setitem(recipes.RECIPES, name, recipes.RECIPES[name]._replace(dump=script))
    monkeypatch.setattr(methods, "_find_obstacle", lambda *_: "")
    monkeypatch.setattr(
        databases, "_describe_database", lambda *given: describe(*given)._replace(recipe=name)
    )
    return name
