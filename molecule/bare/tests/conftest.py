import pytest

from devtools.hosts import mirror


@pytest.fixture(scope="session", autouse=True)
def apt_repository(hosts):
    mirror.serve(hosts, {1: "bookworm", 2: "trixie"})
