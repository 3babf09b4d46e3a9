"""Recognizes the files of databases, of which a copy is inconsistent if they change meanwhile."""

from __future__ import annotations

import re

HEADER_SIZE = 20
SQLITE = b"SQLite format 3\0"
# A directory belongs to a database if it has a name for each of these patterns.
_DIRECTORIES = (
    ("PostgreSQL", "PG_VERSION", "global"),
    ("PostgreSQL", "archive_status", "[0-9A-F]{24}"),
    ("MySQL or MariaDB", "ibdata1", r"mysql|mysql\.ibd"),
    ("Redis or Valkey", r"appendonly\.aof|.+\.aof\.manifest"),
    ("MongoDB", "WiredTiger", r"WiredTiger\.wt"),
    ("etcd", "snap", "wal"),
    ("Prometheus", "chunks_head", "wal"),
    ("InfluxDB", r"\d{9}-\d{9}\.tsm|_\d{5}\.wal"),
    ("Elasticsearch or Lucene", r"segments_[0-9a-z]+", r"write\.lock"),
    ("ClickHouse", r"checksums\.txt", r"columns\.txt", r"count\.txt"),
    ("RabbitMQ", "msg_stores", r"schema\.DAT|coordination|quorum"),
    ("LevelDB or RocksDB", "CURRENT", r"MANIFEST-\d+"),
    ("Badger", "MANIFEST", "KEYREGISTRY"),
    ("Kafka", r"meta\.properties", "recovery-point-offset-checkpoint"),
    ("Cassandra", r".+-Data\.db", r".+-TOC\.txt"),
    ("CouchDB", r"_(dbs|nodes)\.couch"),
    ("Neo4j", "neostore", r"neostore\..+\.db"),
    ("SQL Server", r"master\.mdf", r"mastlog\.ldf"),
)
_HEADERS = (
    ("bbolt", 16, b"\xed\xda\x0c\xed"),
    ("LMDB", 16, b"\xde\xc0\xef\xbe"),
    ("DuckDB", 8, b"DUCK"),
    ("H2", 0, b"H:2,block"),
)
_PATTERNS = {pattern: re.compile(pattern) for _, *patterns in _DIRECTORIES for pattern in patterns}
_ANY = re.compile("|".join(_PATTERNS))


def match_name(name: str) -> set[str]:
    """Return what a directory's entry contributes to ``identify_directory``."""
    if not _ANY.fullmatch(name):
        return set()
    return {text for text, pattern in _PATTERNS.items() if pattern.fullmatch(name)}


def identify_directory(matches: set[str]) -> str:
    return next((title for title, *patterns in _DIRECTORIES if matches >= set(patterns)), "")


def identify_file(header: bytes) -> str:
    """Return the database, other than SQLite, whose files begin so."""
    return next((title for title, offset, magic in _HEADERS if header.startswith(magic, offset)), "")
