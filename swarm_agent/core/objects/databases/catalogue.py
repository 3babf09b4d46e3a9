"""The databases that the swarm recognizes, by their servers and by their files.

Each field serves the decisions that its comment names. Most of them can refuse a deployment or a backup, so
a new value needs an upgrade note. ``shared/client/project_files.py`` has a generated copy of
``list_markers``, ``list_files`` and ``list_headers``: see
``tests/unit/data/backups/methods/test_catalogue.py``.
"""

from __future__ import annotations

from typing import Final, NamedTuple


class DatabaseProduct(NamedTuple):
    """Lists are separated by spaces. The names of files are regular expressions."""

    title: str
    fork_of: str = ""  # the product whose files it opens

    # A container is its server: this selects backup methods, and refuses a second writer in the swarm.
    programs: str = ""
    images: str = ""  # last parts of image names
    directory: str = ""  # in the official image; "": the working directory, unknown, or locked by the server
    option: str = ""  # a pattern for the server's options that name another directory
    paths: str = ""  # a mount there has its data, whatever the image
    needs_stop: bool = False  # a backup stops it, because its vendor rules out a point-in-time copy
    early_sockets: str = ""  # a pattern for ports and paths that open before it is ready

    # A backup does not copy these files while they can change.
    signatures: tuple[str, ...] = ()  # a directory has all names of one of these lists
    magic: tuple[int, bytes] | None = None  # a file has these bytes at this offset
    files_title: str = ""  # if other products have the same files

    # A project's folder is sent without these.
    markers: str = ""  # a directory has one of these names
    files: str = ""
    header: bytes = b""  # a pattern for the start of a file

    # A container outside the swarm must not share a directory that has one of these names.
    # SQLite has none on purpose: its locks work across containers.
    exclusive: str = ""


SQLITE: Final = b"SQLite format 3\0"
_BOLT: Final = b"\xed\xda\x0c\xed"

PRODUCTS: Final = {
    "postgresql": DatabaseProduct(
        "PostgreSQL",
        programs="postgres",
        images="postgres postgresql postgis pgvector timescaledb timescaledb-ha",
        directory="/var/lib/postgresql/data",
        option="-D|--data[-_]directory",
        paths="/var/lib/postgresql /var/lib/pgsql /bitnami/postgresql",
        signatures=("PG_VERSION global", "archive_status [0-9A-F]{24}"),
        markers="PG_VERSION",
        exclusive="PG_VERSION",
    ),
    "mariadb": DatabaseProduct(
        "MariaDB",
        fork_of="mysql",
        programs="mariadbd",
        images="mariadb",
        directory="/var/lib/mysql",
        option="--datadir",
        paths="/bitnami/mariadb",
        markers="aria_log_control",
        exclusive="aria_log_control",
    ),
    "mysql": DatabaseProduct(
        "MySQL",
        programs="mysqld",
        images="mysql mysql-server",
        directory="/var/lib/mysql",
        option="--datadir",
        paths="/var/lib/mysql /bitnami/mysql",
        early_sockets=r"33060|.*/mysqlx\.sock",  # the X plugin starts before an upgrade
        signatures=(r"ibdata1 mysql|mysql\.ibd",),
        files_title="MySQL or MariaDB",
        markers=r"ibdata1 mysql\.ibd",
        exclusive=r"ibdata1 mysql\.ibd",
    ),
    "redis": DatabaseProduct(
        "Redis",
        programs="redis-server",
        images="redis",
        option="--dir",
        signatures=(r"appendonly\.aof|.+\.aof\.manifest",),
        files_title="Redis or Valkey",
        markers=r".*\.aof\.manifest",
        files=r".*\.rdb .*\.aof",
        header=b"REDIS00[0-9]{2}",
        exclusive=r"dump\.rdb appendonly.*",
    ),
    "valkey": DatabaseProduct(
        "Valkey", fork_of="redis", programs="valkey-server", images="valkey", option="--dir"
    ),
    "cassandra": DatabaseProduct(
        "Cassandra",
        programs="cassandra",
        images="cassandra scylla",
        paths="/var/lib/cassandra /var/lib/scylla",
        signatures=(r".+-Data\.db .+-TOC\.txt",),
    ),
    "clickhouse": DatabaseProduct(
        "ClickHouse",
        programs="clickhouse-server",
        images="clickhouse clickhouse-server",
        paths="/var/lib/clickhouse",
        signatures=(r"checksums\.txt columns\.txt count\.txt",),
        markers="preprocessed_configs",
    ),
    "cockroachdb": DatabaseProduct(
        "CockroachDB",
        programs="cockroach",
        images="cockroach",
        paths="/var/lib/cockroach /cockroach/cockroach-data",
    ),
    "couchdb": DatabaseProduct(
        "CouchDB",
        programs="couchdb",
        images="couchdb",
        paths="/opt/couchdb/data",
        signatures=(r"_(dbs|nodes)\.couch",),
        markers=r"_dbs\.couch",
    ),
    "elasticsearch": DatabaseProduct(
        "Elasticsearch",
        programs="elasticsearch",
        images="elasticsearch",
        paths="/usr/share/elasticsearch/data",
        needs_stop=True,
        signatures=(r"segments_[0-9a-z]+ write\.lock",),
        files_title="Elasticsearch or Lucene",
        markers=r"node\.lock",
    ),
    "etcd": DatabaseProduct("etcd", programs="etcd", images="etcd", signatures=("snap wal",)),
    "influxdb": DatabaseProduct(
        "InfluxDB",
        programs="influxd influxdb3",
        images="influxdb",
        paths="/var/lib/influxdb /var/lib/influxdb2",
        early_sockets="9999",  # the image's temporary server
        signatures=(r"\d{9}-\d{9}\.tsm|_\d{5}\.wal",),
        markers=r"influxd\.bolt",
    ),
    "kafka": DatabaseProduct(
        "Kafka",
        programs="kafka-server-start.sh",
        images="kafka cp-kafka",
        signatures=(r"meta\.properties recovery-point-offset-checkpoint",),
        markers="recovery-point-offset-checkpoint",
    ),
    "meilisearch": DatabaseProduct(
        "Meilisearch", programs="meilisearch", images="meilisearch", directory="/meili_data"
    ),
    "mongodb": DatabaseProduct(
        "MongoDB",
        programs="mongod",
        images="mongo mongodb mongodb-community-server",
        paths="/data/db /var/lib/mongodb /bitnami/mongodb",
        signatures=(r"WiredTiger WiredTiger\.wt",),
        markers=r"WiredTiger mongod\.lock",
        exclusive="WiredTiger",
    ),
    "neo4j": DatabaseProduct(
        "Neo4j",
        programs="neo4j",
        images="neo4j",
        needs_stop=True,
        signatures=(r"neostore neostore\..+\.db",),
        markers="neostore",
    ),
    "opensearch": DatabaseProduct(
        "OpenSearch",
        programs="opensearch",
        images="opensearch",
        paths="/usr/share/opensearch/data",
        needs_stop=True,
    ),
    "prometheus": DatabaseProduct(
        "Prometheus",
        programs="prometheus",
        images="prometheus",
        signatures=("chunks_head wal",),
        markers="chunks_head",
    ),
    "rabbitmq": DatabaseProduct(
        "RabbitMQ",
        programs="rabbitmq-server",
        images="rabbitmq",
        directory="/var/lib/rabbitmq/mnesia",
        needs_stop=True,
        signatures=(r"msg_stores schema\.DAT|coordination|quorum",),
        markers="mnesia",
        exclusive="mnesia",
    ),
    "sqlserver": DatabaseProduct(
        "SQL Server",
        programs="sqlservr",
        paths="/var/opt/mssql",
        needs_stop=True,
        signatures=(r"master\.mdf mastlog\.ldf",),
        markers=r"master\.mdf",
    ),
    "victoriametrics": DatabaseProduct(
        "VictoriaMetrics", programs="victoria-metrics-prod", images="victoria-metrics"
    ),
    # These are recognized only by their files.
    "badger": DatabaseProduct("Badger", signatures=("MANIFEST KEYREGISTRY",)),
    "bbolt": DatabaseProduct("bbolt", magic=(16, _BOLT), header=b".{16}" + _BOLT),
    "duckdb": DatabaseProduct("DuckDB", magic=(8, b"DUCK"), files=r".*\.duckdb"),
    "h2": DatabaseProduct("H2", magic=(0, b"H:2,block"), files=r".*\.mv\.db"),
    "leveldb": DatabaseProduct(
        "LevelDB or RocksDB", signatures=(r"CURRENT MANIFEST-\d+",), markers="MANIFEST-[0-9]{6}"
    ),
    "lmdb": DatabaseProduct("LMDB", magic=(16, b"\xde\xc0\xef\xbe"), markers=r"data\.mdb"),
    "minio": DatabaseProduct("MinIO", markers=r"\.minio\.sys"),
    "qdrant": DatabaseProduct("Qdrant", markers=r"raft_state\.json"),
    "sqlite": DatabaseProduct(
        "SQLite", files=r".*\.sqlite3? .*\.(db|sqlite3?)-(wal|shm|journal)", header=SQLITE
    ),
}
BY_PROGRAM: Final = {word: name for name, one in PRODUCTS.items() for word in one.programs.split()}
BY_IMAGE: Final = {word: name for name, one in PRODUCTS.items() for word in one.images.split()}


def get_origin(name: str) -> str:
    """Return the product that has this name, or the one that it is a fork of."""
    return PRODUCTS[name].fork_of or name


def list_paths() -> list[str]:
    return [path for one in PRODUCTS.values() for path in one.paths.split()]


def list_markers() -> list[str]:
    return [name for one in PRODUCTS.values() for name in one.markers.split()]


def list_files() -> list[str]:
    return [name for one in PRODUCTS.values() for name in one.files.split()]


def list_headers() -> list[bytes]:
    return [one.header for one in PRODUCTS.values() if one.header]


def list_exclusive_names() -> list[str]:
    return [name for one in PRODUCTS.values() for name in one.exclusive.split()]


def list_exclusive_programs() -> list[str]:
    return [program for program, name in BY_PROGRAM.items() if PRODUCTS[get_origin(name)].exclusive]
