"""What the stand-ins for the official PostgreSQL image share.

Like that image's entrypoint, the script creates a database wherever ``PGDATA`` has none, corrects owners only
as root and only within ``PGDATA``, and refuses to start beside misplaced data in the layout of version 18.
"""

from devtools.hosts.images.recipes import POSTGRES

ENVIRONMENT = (
    f"PATH=/usr/local/bin:/usr/sbin:/usr/bin:/bin:{POSTGRES}/bin",
    "PG_MAJOR=15",
    "PGDATA=/var/lib/postgresql/data",
)
START = """\
role=${POSTGRES_USER:-postgres}
mkdir -p "$PGDATA" /var/run/postgresql
busybox chmod 700 "$PGDATA" || true
if [ "$(busybox id -u)" = 0 ]; then
    as_postgres="/usr/bin/setpriv --reuid=postgres --regid=postgres --clear-groups"
    busybox find "$PGDATA" /var/run/postgresql ! -user postgres -exec chown postgres {} +
fi
if [ ! -s "$PGDATA/PG_VERSION" ]; then
    home=/var/lib/postgresql
    for other in $home $home/data $home/*/docker; do
        if [ "$PGDATA" = "$home/$PG_MAJOR/docker" ] && [ -s "$other/PG_VERSION" ]; then
            echo "there is a database in $other, but none in $PGDATA" >&2
            exit 1
        fi
    done
    echo "${POSTGRES_PASSWORD:-$(cat "$POSTGRES_PASSWORD_FILE")}" >/tmp/password
    $as_postgres initdb --no-sync --encoding=UTF8 --username="$role" --pwfile=/tmp/password
    echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
    if [ -d /docker-entrypoint-initdb.d ]; then
        $as_postgres postgres -h '' &
        until pg_isready -q -U "$role"; do sleep 0.2; done
        for script in /docker-entrypoint-initdb.d/*; do
            case $script in
                *.sql) $as_postgres psql -U "$role" -v ON_ERROR_STOP=1 -f "$script" postgres ;;
                *.sh) $as_postgres "$script" ;;
            esac
        done
        kill -INT $!
        wait
    fi
fi
exec $as_postgres postgres -h '*' -c jit=off
"""
CONFIG = {"Cmd": ["sh", "-ec", START], "Env": ENVIRONMENT, "StopSignal": "SIGINT"}
