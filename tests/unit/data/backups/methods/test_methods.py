"""The method for each volume. The images' settings are those of the official Dockerfiles."""

import shlex

import pytest

from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.labels.volume_options import PREFIX
from swarm_agent.core.objects.spec.specs import ContainerSpec, Mount
from swarm_agent.data.backups.methods.methods import choose_method, needs_stop

HOME, DATA, MYSQL = "/var/lib/postgresql", "/var/lib/postgresql/data", "/var/lib/mysql"


def describe(program, volume, *env, **more):
    return {
        "Entrypoint": ["docker-entrypoint.sh"],
        "Cmd": [program],
        "Volumes": {volume: {}},
        "Env": env,
    } | more


IMAGES = {
    "postgres:17": describe("postgres", DATA, f"PGDATA={DATA}"),
    "postgres:18": describe("postgres", HOME, f"PGDATA={HOME}/18/docker"),
    "example/derived": describe("postgres", DATA, f"PGDATA={DATA}"),
    "bitnami/postgresql": describe("/opt/bitnami/scripts/postgresql/run.sh", "/bitnami/postgresql"),
    "mariadb:11": describe("mariadbd", MYSQL, "MARIADB_VERSION=11"),
    "example/maria": describe("mysqld", MYSQL, "MARIADB_VERSION=10.5"),
    "mysql:8": describe("mysqld", MYSQL),
    "redis:7": describe("redis-server", "/data", WorkingDir="/data"),
    "valkey/valkey": describe("valkey-server", "/data", WorkingDir="/data", Entrypoint=["tini", "--"]),
    "mongo": describe("mongod", "/data/db", Volumes={"/data/db": {}, "/data/configdb": {}}),
    "neo4j": describe("neo4j", "/data", Volumes={"/data": {}, "/logs": {}}),
    "example/metrics": {"Entrypoint": ["/bin/prometheus"], "Volumes": {"/prometheus": {}}},
    "elasticsearch": {"Entrypoint": ["/bin/tini", "--", "docker-entrypoint.sh"], "Cmd": ["eswrapper"]},
    "example/app": describe("node", "/data"),
}


def build_labels(**labels):
    labels = {"repository": "/backups", "secret": "restic", **labels}
    return {f"{PREFIX}backup.{key}": value for key, value in labels.items()}


def choose(image, target, command="", env="", other="", **labels):
    mounts = [
        Mount(type="volume", source=name, target=at) for name, at in (("v", target), ("w", other)) if at
    ]
    spec = ContainerSpec(image=image, args=tuple(shlex.split(command)), env=env.split(), mounts=mounts)
    return choose_method(options(build_labels(**labels)).volume.backup, "v", spec, IMAGES.get(image))


@pytest.mark.parametrize(
    ("service", "recipe", "place"),
    [
        (("postgres:17", DATA), "postgresql", "."),
        (("postgres:17", DATA, "", f"PGDATA={DATA}/pgdata"), "postgresql", "pgdata"),
        (("postgres:17", "/srv", "postgres -c data_directory=/srv/a"), "postgresql", "a"),
        (("postgres:17", "/srv", "-D/srv/b"), "postgresql", "b"),
        (("postgres:18", HOME), "postgresql", "18/docker"),
        (("example/derived", DATA, "-c max_connections=9"), "postgresql", "."),
        (("registry.test:5000/postgis/postgis:16@sha256:00", DATA), "postgresql", "."),
        (("mariadb:11", MYSQL, "--transaction-isolation=READ-COMMITTED"), "mariadb", "."),
        (("example/maria", MYSQL), "mariadb", "."),
        (("mysql:8", "/srv", "--datadir=/srv/db"), "mysql", "db"),
        (("redis:7", "/data", "/etc/redis.conf"), "redis", "."),
        (("redis:7", "/data", "sh -c 'umask 077 && exec redis-server --dir /data/a'"), "redis", "a"),
        (("valkey/valkey", "/data"), "valkey", "."),
    ],
)
def test_database_gets_its_recipe(service, recipe, place):
    method = choose(*service)
    assert (method.kind, method.recipe, str(method.place)) == ("recipe", recipe, place)


@pytest.mark.parametrize(
    "service",
    [
        ("example/app", "/data", "wait-for postgres", "POSTGRES_PASSWORD=a PGDATA=/data"),
        ("mongo-express", "/data"),
        ("postgres:17", "/exports", "", "", DATA),
        ("postgres:17", HOME),  # the image's anonymous volume has the data
        ("postgres:17", DATA, "sleep infinity"),
        ("redis:7", "/data", "redis-server /data/sentinel.conf --sentinel"),
        ("mongo", "/exports", "", "", "/data/db"),
        ("mongo", "/data/configdb", "", "", "/data/db"),
        ("mongo:8", "/data/configdb", "", "", "/data/db"),  # the image is unknown
        ("neo4j", "/logs", "", "", "/data"),
        ("elasticsearch", "/snapshots", "", "", "/usr/share/elasticsearch/data"),
    ],
)
def test_other_volume_is_copied_live(service):
    assert choose(*service).kind == "live"


@pytest.mark.parametrize(
    ("service", "reason"),
    [
        (("mongo", "/data/db", "--auth"), "MongoDB"),
        (("mongo", "/data/configdb", "--configsvr"), "MongoDB"),
        (("mongo", "/data"), "MongoDB"),
        (("example/metrics", "/prometheus", "--config.file=/a"), "Prometheus"),
        (("quay.io/coreos/etcd:v3", "/etcd"), "etcd"),
        (("bitnami/postgresql", "/bitnami/postgresql"), "PostgreSQL in this image"),
        (("postgres:17", DATA, "-c wal_level=minimal"), "wal_level"),
        (("mariadb:11", MYSQL, "", "MARIADB_RANDOM_ROOT_PASSWORD=1"), "no password"),
        (("mysql:8", MYSQL, "", "MYSQL_RANDOM_ROOT_PASSWORD=1 MYSQL_USER=a MYSQL_PASSWORD=b"), "no password"),
    ],
)
def test_server_without_a_recipe_gets_a_copy_of_one_instant(service, reason):
    method = choose(*service)
    assert method.kind == "instant"
    assert reason in method.reason
    assert choose(*service, consistency="stop").kind == "labels"


@pytest.mark.parametrize(
    ("service", "reason"),
    [
        (("neo4j", "/data"), "documentation of Neo4j"),
        (("elasticsearch", "/usr/share/elasticsearch/data", "", "", "/snapshots"), "of Elasticsearch"),
        (("elasticsearch", "/srv", "", "path.data=/srv"), "of Elasticsearch"),
        (("postgres:17", DATA, "", "", f"{DATA}/pg_wal"), "several mounts"),
        (("postgres:17", "/wal", "", "POSTGRES_INITDB_WALDIR=/wal", DATA), "several mounts"),
    ],
)
def test_volume_without_a_safe_method_needs_stop(service, reason):
    method = choose(*service)
    assert method.kind == "unsafe"
    assert reason in method.reason
    assert "consistency to stop" in method.text
    assert choose(*service, consistency="stop").kind == "labels"


@pytest.mark.parametrize(
    ("image", "target", "command", "expected"),
    [
        ("rabbitmq:4-management", "/var/lib/rabbitmq", "", True),
        ("rabbitmq:4", "/var/log/rabbitmq", "", False),
        ("example/broker", "/var/lib/rabbitmq/mnesia", "", True),
        ("example/tools", "/var/lib/rabbitmq", "sleep infinity", False),
        ("mcr.microsoft.com/mssql/server:2022-latest", "/var/opt/mssql", "", True),
        ("docker.gitea.com/gitea:1-rootless", "/var/lib/gitea", "", True),
        ("gitea/act_runner", "/data", "", False),
        ("neo4j:5", "/data", "", True),
        ("mongo", "/data/db", "", False),
    ],
)
def test_spec_shows_the_programs_that_a_backup_stops(image, target, command, expected):
    mounts = (Mount(type="volume", source="v", target=target),)
    assert needs_stop("v", ContainerSpec(image=image, args=tuple(command.split()), mounts=mounts)) == expected


def test_labels_win():
    assert choose("postgres:17", DATA, consistency="live").kind == "live"
    assert choose("mongo", "/data/db", database="none").kind == "live"
    labelled = choose("example/app", "/srv", database="mariadb")
    assert (labelled.recipe, labelled.place) == ("mariadb", None)
    assert options(build_labels(command="pg_dump")).volume.backup.consistency == "dump"


def test_exclusions_with_a_slash_begin_at_the_root():
    backup = options(build_labels(exclude="*.tmp, cache/, ./a, b/c, /d")).volume.backup
    assert backup.exclude == ("*.tmp", "cache", "/a", "/b/c", "/d")


@pytest.mark.parametrize(
    "labels",
    [
        *({"exclude": pattern} for pattern in ("../a", "a,,b", "/**", "!a", "[ab]", "a\nb")),
        {"exclude": "a", "command": "dump"},
        {"database": "mysql", "consistency": "stop"},
        {"database": "mysql", "consistency": "live"},
        {"database": "oracle"},
    ],
)
def test_invalid_labels_are_rejected(labels):
    with pytest.raises(InvalidSpec, match=f"backup.{next(iter(labels))}"):
        options(build_labels(**labels))
