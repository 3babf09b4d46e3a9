"""Projects in their vendors' shape keep their data and responses, as under ``docker compose``.

They have no label but a route. Both runners go through the same events with the same expected responses.
"""

import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from devtools.hosts.images import vendors
from devtools.hosts.shell import wait_for
from devtools.hosts.swarm import Swarm, play
from tests.cluster.test_disaster_recovery import open_hosts
from tests.vendors.runners import Compose, Stacks
from tests.vendors.users import USERS, wait_for_value

pytestmark = [pytest.mark.host, pytest.mark.engine]


class History:
    """One project's way through the events. After each, it has all earlier words, and stores another."""

    def __init__(self, user):
        self.user, self.runner, self.project = user, user.runner, user.project
        self.words, self.zone = [], "UTC"

    def confirm(self, word):
        wait_for_value(self.user.read, self.user.expect(self.words, self.zone))
        self.user.store(word)
        self.words.append(word)
        wait_for_value(self.user.read, self.user.expect(self.words, self.zone))

    def deploy(self):
        assert self.runner.deploy(self.project, TZ=self.zone, BAD="") is not False

    def go_through_releases(self):
        self.deploy()
        self.user.set_up()
        self.confirm("deployed")
        for service in self.user.crashing:
            self.runner.crash(self.project, service)
            self.confirm(f"crashed-{service}")
        self.zone = "Etc/UTC"
        self.deploy()
        self.confirm("updated")
        assert self.runner.deploy(self.project, TZ=self.zone, BAD="bad") is not True
        self.deploy()
        self.confirm("repaired")


def start_compose(hosts):
    runner = Compose(hosts)
    hosts.up(runner.numbers)
    runner.install()
    return runner


def start_swarm(hosts):
    runner = Stacks(hosts)
    hosts.up(runner.numbers)
    inventory = hosts.write_inventory(runner.numbers, ())
    groups = json.loads(inventory.read_text())
    groups["swarm_proxies"] = {"hosts": {hosts.name(1): None}}
    variables = {"swarm_defaults": "recommended", "swarm_agent_smoke_test": False}
    groups["all"]["children"]["swarm"]["vars"] |= variables
    inventory.write_text(json.dumps(groups))
    done = play(inventory, timeout=1200)
    assert done.code == 0, done.said[-5000:]
    return runner


def cut_power(runner):
    """Switch off the host of WordPress's database until the swarm counts it as down, and then all hosts."""
    hosts = runner.hosts
    if len(runner.numbers) > 1:
        number = next((number for number, _ in runner.find("wordpress", "db")), runner.numbers[-1])
        witness = number % len(runner.numbers) + 1
        hosts.kill(number)

        def is_down():
            return " Down " in Swarm(hosts).docker(witness, "node", "ls", check=False)

        wait_for("the host to be down", is_down, timeout=120, every=2)
        hosts.start(number)
        yield "one-host"
    for number in runner.numbers:
        hosts.kill(number)
    for number in runner.numbers:
        hosts.start(number)
    yield "all-hosts"


@pytest.fixture(scope="module")
def hosts():
    with open_hosts(vendors.build()) as found:
        yield found


@pytest.fixture(scope="module", params=[start_compose, start_swarm], ids=["compose", "swarm"])
def runner(request, hosts):
    started = request.param(hosts)
    yield started
    if request.param is start_compose:
        hosts.remove(started.numbers[0])


@pytest.fixture(scope="module")
def histories(request, runner, tmp_path_factory):
    """The projects of the selected tests, so that ``-k`` deploys no others."""
    items = (item for item in request.session.items if item.module is request.module)
    names = sorted({item.callspec.params["name"] for item in items})
    return {name: History(USERS[name](runner, tmp_path_factory.mktemp(name))) for name in names}


@pytest.fixture(scope="module")
def released(histories):
    with ThreadPoolExecutor(len(histories)) as pool:
        return {name: pool.submit(history.go_through_releases) for name, history in histories.items()}


@pytest.fixture(scope="module")
def restarted(runner, histories, released):
    def confirm(name, earlier, word):
        earlier.result()
        histories[name].confirm(word)

    results = released
    for word in cut_power(runner):
        with ThreadPoolExecutor(len(histories)) as pool:
            results = {name: pool.submit(confirm, name, earlier, word) for name, earlier in results.items()}
    return results


@pytest.mark.parametrize("name", USERS)
def test_data_survives_crash_update_and_bad_release(released, name):
    released[name].result()


@pytest.mark.parametrize("name", USERS)
def test_data_survives_power_cuts(restarted, name):
    restarted[name].result()
