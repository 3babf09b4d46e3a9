"""The catalogue's faults of services, each with its finding and the words that name its cause.

Scripts run on a manager, where ``create`` makes the service ``$NAME`` on that host, ``update`` changes it,
and ``$IMAGES`` is the registry.
"""

from tests.faults.alerts import Alert
from tests.faults.catalogue import Fault

PRELUDE = """
export DOCKER_HOST=unix:///run/swarm-agent/docker.sock
create() {
    docker service create -d --name $NAME --constraint node.hostname==$HOST --stop-grace-period 1s "$@"
}
update() { docker service update -d "$@" $NAME; }
running() { until docker service ps $NAME --format '{{.CurrentState}}' | grep -q ^Running; do sleep 1; done; }
stop() {
    docker service scale -d $NAME=0
    while docker ps -q -f name=$NAME | grep -q .; do sleep 1; done
    docker ps -aq -f name=$NAME | xargs -r docker rm -f
}
listen() { systemd-run -u $NAME python3 -m http.server -d /var/empty $1; sleep 2; }
"""


def declare(name, codes, words, *steps):
    """``steps``: the scripts that inject, repair and optionally prepare the fault."""
    return Fault(name, 0, *steps, alert=Alert(codes, words))


ECHO = "$IMAGES/echo"
SHORT = "SERVICE_SHORT"
USE_ECHO = f"update --image {ECHO}"
DATA = "--mount source=$NAME,target=/data"
BACKUP = "-l swarm-agent.volume.backup"
SERVICE_FAULTS = (
    # Registries and images
    declare("tag_unknown", SHORT, "not found|manifest unknown", "create $IMAGES/web:v9", USE_ECHO),
    declare(
        "login_missing",
        SHORT,
        "credentials|login|unauthorized",
        "create $LOCKED/private/echo",
        "echo $PASSWORD | swarmctl registry login -u $USER --password-stdin $LOCKED",
    ),
    declare("registry_refusing", SHORT, "refused", "create $REGISTRY:5999/echo", USE_ECHO),
    declare(
        "registry_certificate_untrusted",
        SHORT,
        "x509|certificate",
        "create $REGISTRY:5000/echo",
        USE_ECHO,
    ),
    declare(
        "entrypoint_missing",
        SHORT,
        "/app/start.sh.*no such file",
        f"create --entrypoint /app/start.sh {ECHO}",
        "update --entrypoint /server --args 'echo 8080'",
    ),
    # Specs
    declare(
        "constraint_unmet",
        SHORT,
        "constraint",
        f"create --constraint node.labels.disk==sdd {ECHO}",
        "update --constraint-rm node.labels.disk==sdd",
    ),
    declare(
        "reservation_too_large",
        SHORT,
        "memory|resources",
        f"create --reserve-memory 5000G {ECHO}",
        "update --reserve-memory 8M",
    ),
    declare(
        "bind_path_missing",
        SHORT,
        "does not exist.*/srv/missing",
        f"create --mount type=bind,src=/srv/missing,dst=/data {ECHO}",
        "mkdir /srv/missing; swarmctl retry $NAME",
    ),
    declare(
        "user_unknown", SHORT, "user nobody-here", f"create --user nobody-here {ECHO}", "update --user 0"
    ),
    declare(
        "label_misplaced",
        "LABEL_IGNORED",
        "swarm-agent.singleton",
        f"create --container-label swarm-agent.singleton=strict {ECHO}",
        "update --container-label-rm swarm-agent.singleton",
    ),
    # Ports and networks
    declare(
        "host_port_taken",
        f"{SHORT} PORT_HELD",
        "8101",
        f"listen 8101; create -p mode=host,published=8101,target=8080 {ECHO}",
        "systemctl stop $NAME; swarmctl retry $NAME",
    ),
    declare(
        "published_port_taken",
        "PORT_HELD",
        "8102.*python|python.*8102",
        f"listen 8102; create -p 8102:8080 {ECHO}",
        "systemctl stop $NAME",
    ),
    declare(
        "target_port_wrong",
        "PORT_NOT_LISTENING",
        "8080",
        f"create -p 8103:80 {ECHO}",
        "update --publish-rm 80 --publish-add 8103:8080",
    ),
    declare(
        "listens_on_loopback",
        "PORT_NOT_LISTENING",
        "127.0.0.1",
        f"create -p 8104:8080 --entrypoint busybox {ECHO} httpd -f -p 127.0.0.1:8080",
        "update --args 'httpd -f -p 8080'",
    ),
    declare(
        "subnet_exhausted",
        f"{SHORT} NETWORK_FULL",
        "address",
        "docker network create -d overlay --subnet 10.77.0.0/29 $NAME; "
        f"create --replicas 7 --network $NAME {ECHO}",
        "docker service scale -d $NAME=1",
    ),
    # Applications
    declare("crash_loop", SHORT, r"exit.*3", "create $IMAGES/crash", USE_ECHO),
    declare("health_check_failing", SHORT, "health", "create $IMAGES/sick", "update --image $IMAGES/web:v1"),
    declare(
        "out_of_memory",
        f"{SHORT} OOM_KILLED",
        "memory",
        f"create --limit-memory 8M --entrypoint sh {ECHO} -c 'x=aaaaaaaa; while :; do x=$x$x; done'",
        "update --limit-memory 32M --entrypoint /server --args 'echo 8080'",
    ),
    declare(
        "restart_attempts_exhausted",
        "SERVICE_FAILED",
        r"exit.*3",
        "create --restart-max-attempts 2 --restart-delay 1s $IMAGES/crash",
        USE_ECHO,
    ),
    declare(
        "job_failed",
        "JOB_FAILED",
        r"exit.*7",
        f"create --mode replicated-job --restart-condition none {ECHO} exit 7",
        "update --args 'exit 0'",
    ),
    declare(
        "init_container_failing",
        SHORT,
        "pre-start.*5",
        f"create -l 'swarm-agent.pre-start=/server exit 5' {ECHO}",
        "update --label-rm swarm-agent.pre-start",
    ),
    declare(
        "update_paused",
        "UPDATE_PAUSED",
        r"exit.*3",
        "update --image $IMAGES/crash",
        "docker service rollback -d $NAME",
        f"create --update-order start-first {ECHO}; running",
    ),
    declare(
        "update_rolled_back",
        "UPDATE_ROLLED_BACK",
        "not found|manifest unknown",
        "update --image $IMAGES/web:v9",
        "update --image $IMAGES/web:v2",
        "create --update-failure-action rollback $IMAGES/web:v1; running",
    ),
    declare(
        "update_without_progress",
        "UPDATE_STUCK",
        "not found|manifest unknown",
        "update --image $IMAGES/web:v9",
        USE_ECHO,
        f"create --replicas 2 --update-failure-action continue --update-delay 1h {ECHO}; running; sleep 5",
    ),
    declare(
        "job_overdue",
        "JOB_OVERDUE",
        "constraint",
        f"create --mode replicated-job --constraint node.labels.disk==sdd {ECHO} exit 0",
        "update --constraint-rm node.labels.disk==sdd",
    ),
    declare(
        "dependency_missing",
        SHORT,
        "waits for.*absent",
        f"create -l swarm-agent.depends-on=absent:healthy {ECHO}",
        "update --label-rm swarm-agent.depends-on",
    ),
    # Volumes
    declare(
        "volume_deleted",
        "VOLUME_MOVED",
        "empty|deleted",
        "stop; docker volume rm $NAME; sleep 5; docker service scale -d $NAME=1",
        "swarmctl volume accept $NAME",
        f"create {DATA} -l swarm-agent.volume-affinity=prefer {ECHO}; running; sleep 5",
    ),
    declare(
        "managed_volume_deleted",
        "VOLUME_UNAVAILABLE",
        "missing|deleted|lost|no longer",
        "stop; docker volume rm $NAME; sleep 5; docker service scale -d $NAME=1",
        "swarmctl volume use $NAME $HOST --allow-empty",
        f"create {DATA} -l swarm-agent.volume.on-drain=wait {ECHO}; running; sleep 5",
    ),
    declare(
        "backup_directory_missing",
        "VOLUME_BACKUP_FAILED",
        "/srv/backups",
        "mv /srv/backups /srv/unmounted; swarmctl volume backup $NAME || true",
        "mv /srv/unmounted /srv/backups; swarmctl volume backup $NAME",
        "mkdir /srv/backups; echo password | docker secret create $NAME -; "
        f"create {DATA} {BACKUP}.repository=/srv/backups "
        f"{BACKUP}.secret=$NAME {BACKUP}.consistency=stop {ECHO}; running; "
        "until swarmctl volume backup $NAME; do sleep 3; done",
    ),
    declare(
        "standby_missing",
        "VOLUME_REPLICATION_DEGRADED",
        "standby",
        f"create {DATA} -l swarm-agent.volume.standbys=1 {ECHO}",
        "update --label-rm swarm-agent.volume.standbys",
    ),
)
