"""The required actions that concern the recorded swarm of 0.12.0, as that release's API has returned it."""

import re
import subprocess
import sys

import pytest

from devtools.hosts.hosts import ROOT
from devtools.released import LAST_0_12
from swarm_agent import __version__
from swarm_agent.diagnostics.upgrade import actions
from tests.lib.released_state import RELEASES, load_fixture

BACKUP = {"swarm-agent.volume.backup.repository": "/backups", "swarm-agent.volume.backup.secret": "password"}
NFS = {"DriverConfig": {"Name": "local", "Options": {"type": "nfs", "o": "addr=nas", "device": ":/db"}}}


@pytest.fixture
def state():
    fixture = load_fixture(LAST_0_12)
    api = fixture["api"]
    containers = [
        {
            "Labels": body["Labels"],
            "Mounts": [
                {"Name": one["Source"] if one["Type"] == "volume" else "", "Destination": one["Target"]}
                for one in host["mounts"][name][0]
            ],
        }
        for host in fixture["hosts"].values()
        for _, name, body, _ in host["containers"]
    ]
    return {
        "spec": api["/swarm"]["Spec"],
        **{kind: api[f"/{kind}"] for kind in ("nodes", "services", "tasks")},
        "containers": containers,
        "volumes": [{"Name": name, "Owner": "m1", "Copies": []} for name in ("replicated", "moved")],
        "identities": [],
        "policies": [],
        "hosts": {"m1": {"is_manager": True}, "w1": {}},
    }


def get_service(state, name):
    return next(one for one in state["services"] if one["Spec"]["Name"] == name)


def get_spec(state, name):
    return get_service(state, name)["Spec"]


def get_container(state, name):
    return get_spec(state, name)["TaskTemplate"]["ContainerSpec"]


def find(state, name):
    (title,) = (one.title for one in actions.ACTIONS if one.find.__name__ == f"find_{name}")
    return actions.build_report(state)["actions"].get(title, {})


def remove_markup(text):
    return " ".join(re.sub(r"\[([^]]+)\]\([^)]+\)", r"\1", text).replace("`", "").split())


def test_table_has_the_actions_that_the_changelog_marks_as_checked():
    release = (ROOT / "CHANGELOG.md").read_text().split("\n## ")[1]
    assert release.startswith(f"[{actions.RELEASE}]")
    assert __version__ == actions.RELEASE
    sections = release.partition("\n### Required actions\n")[2].partition("\n### ")[0].split("\n##### ")[1:]
    assert [one for one in sections if one.count("**To do:** ") != 1] == []
    marked = [
        (one.partition("\n")[0], one.partition("**To do:** ")[2].partition("\n\n")[0])
        for one in sections
        if "`--check` lists" in one
    ]
    assert [(one.title, one.step) for one in actions.ACTIONS] == [
        tuple(map(remove_markup, one)) for one in marked
    ]


def test_recorded_swarm(state):
    found = actions.build_report(state)["actions"]
    names = {one.title: one.find.__name__.removeprefix("find_") for one in actions.ACTIONS}
    plain = "plain_anonymous plain_cache plain_declared plain_directory plain_moving plain_named plain_redis"
    assert {names[title]: " ".join(subjects) for title, subjects in found.items()} == {
        "encrypting": "m1 m2 m3 w1 w2",
        "waiting": "archive db-anonymous db-directory db-named plain_anonymous plain_declared "
        "plain_directory plain_named plain_redis shop_db",
        "unguarded": "m1 w1",
        "kept": "db-anonymous plain_anonymous plain_declared plain_redis",
        "named": f"archive db-anonymous db-directory db-named moved {plain} replicated shop_db",
        "starting_first": "plain_front",
        "checked": "plain_front",
        "routed": "plain_front portal wiki_front",
        "stacks": "blog plain shop wiki",
        "protected": "once",
        "unpinned": "m1",
        "rotating": "archive blog_app db-anonymous db-directory db-named everywhere moved once "
        "plain_anonymous plain_cache plain_declared plain_directory plain_front plain_moving plain_named "
        "plain_redis replicated shop_db web yearly",
        "tags": "plain_anonymous plain_directory plain_named plain_redis wiki_cms",
    }
    assert find(state, "kept")["plain_declared"] == "/uploads"
    tags = find(state, "tags")
    assert (tags["plain_named"], tags["wiki_cms"]) == ("no longer follows its tag", "now follows its tag")


@pytest.mark.parametrize("release", RELEASES)
def test_responses_of_each_release_are_read(state, release):
    api = load_fixture(release)["api"]
    state |= {kind: api[f"/{kind}"] for kind in ("nodes", "services", "tasks")}
    assert "web" in find(state | {"spec": api["/swarm"]["Spec"], "containers": []}, "rotating")


def test_rules_load_without_the_libraries_that_the_first_releases_lack():
    code = f"import sys, {actions.__name__}; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", code], cwd=ROOT, text=True).split()
    others = {name.partition(".")[0] for name in loaded if name[0] != "_"} - sys.stdlib_module_names
    assert others - {"typing_extensions"} == {"swarm_agent", "msgspec"}  # msgspec uses it if it is there


def test_report_has_each_action_with_its_subjects_and_step(state):
    hosts = {name: {"has_wheels": True, "states_source_guard": True} for name in ("w2", "w1")}
    state |= {"services": [], "tasks": [], "nodes": [], "hosts": hosts}
    lines = actions.build_report(state)["lines"]
    (offline,) = (one for one in actions.ACTIONS if "offline" in one.title)
    assert lines[:4] == [actions.HEADING, "", offline.title, "    w1, w2"]
    assert " ".join(" ".join(lines[4:]).split()) == f"To do: {offline.step} {actions.POINTER}"
    assert " ".join(actions.build_report(state | {"hosts": {}})["lines"]) == actions.POINTER


@pytest.mark.parametrize(
    ("label", "variable", "begins", "ends"),
    [
        (None, None, True, False),
        (None, False, False, False),
        ("false", None, False, False),
        ("false", True, True, False),
        ("true", None, False, False),
        ("true", False, False, True),
    ],
)
def test_encryption_depends_on_the_swarm_and_the_inventory(state, label, variable, begins, ends):
    state["spec"]["Labels"] = {"swarm-agent.encrypted": label} if label else {}
    state["hosts"]["m1"]["encrypts"] = variable
    assert (bool(find(state, "encrypting")), bool(find(state, "decrypting"))) == (begins, ends)


@pytest.mark.parametrize(
    ("name", "host", "expected"),
    [
        ("firewalls", {"firewalls": ["ufw"]}, {"m1": "ufw"}),
        ("unguarded", {"states_source_guard": True}, {"w1": ""}),
        ("unpinned", {"feature_level": 14}, {}),
        ("implied", {"implied": ["swarm_agent_volumes"]}, {"m1": "swarm_agent_volumes"}),
        *(
            (
                "old_proxies",
                {"haproxy": f"HAProxy version {one}-1+deb12u2 2025/04/29"},
                {"m1": f"HAProxy {one}"},
            )
            for one in ("2.6.12", "2.8.14", "2.9.15", "3.0.8", "3.1.9")
        ),
        *(("old_proxies", {"haproxy": f"HAProxy version {one}"}, {}) for one in ("2.8.15", "3.0.9", "3.2.0")),
    ],
)
def test_hosts(state, name, host, expected):
    state["hosts"]["m1"] |= host
    assert find(state, name) == expected


def test_logs_rotate_only_where_nothing_else_is_set(state):
    state["hosts"]["m1"]["has_log_setting"] = True
    get_spec(state, "web")["TaskTemplate"]["LogDriver"] = {"Name": "journald"}
    found = find(state, "rotating")
    assert (found["archive"], "web" in found) == ("on w1", False)
    assert find(state | {"hosts": {"m1": state["hosts"]["m1"]}}, "rotating") == {}
    state["spec"]["TaskDefaults"] = {"LogDriver": {"Name": "journald"}}
    assert find(state, "rotating") == {}


def test_servers(state):
    get_spec(state, "plain_named")["UpdateConfig"] = {"Order": "start-first"}
    get_container(state, "wiki_db")["Mounts"][0]["VolumeOptions"] = NFS
    get_container(state, "archive")["Mounts"][0]["Source"] = "orders"
    ids = {get_service(state, name)["ID"] for name in ("archive", "db-named")}
    first, second = (
        one for one in state["tasks"] if one["ServiceID"] in ids and one["Status"]["State"] == "running"
    )
    others = {"plain_named": "its order is start-first", "wiki_db": 'volume "wiki_data" is on shared storage'}
    first["NodeID"], second["NodeID"] = "a", "b"
    assert find(state, "servers") == others
    second["NodeID"] = "a"
    assert find(state, "servers") == others | dict.fromkeys(
        ("archive", "db-named"), 'volume "orders" has 2 servers'
    )


def test_shown_order_may_not_have_been_stated(state):
    get_spec(state, "plain_front")["UpdateConfig"] = {"Parallelism": 2, "Order": "stop-first"}
    assert find(state, "starting_first") == {"plain_front": "unless its update_config states stop-first"}


def test_services_that_have_opted_out_are_omitted(state):
    get_spec(state, "plain_front")["Labels"]["swarm-agent.update.route-errors"] = "ignore"
    get_spec(state, "plain_declared")["Labels"]["swarm-agent.ephemeral-volumes"] = "/uploads"
    get_container(state, "archive")["Hostname"] = "{{.Task.Name}}"
    assert find(state, "checked") == {}
    assert "plain_declared" not in find(state, "kept")
    assert {"plain_declared", "archive"}.isdisjoint(find(state, "named"))


def test_backups_whose_method_the_swarm_chooses(state):
    for name in ("wiki_queue", "wiki_db", "db-named"):
        get_spec(state, name)["Labels"] |= BACKUP
    get_spec(state, "db-named")["Labels"]["swarm-agent.volume.backup.consistency"] = "stop"
    assert find(state, "stopped") == {"wiki_queue": 'volume "wiki_queue_var-lib-rabbitmq-f26cea_1"'}
    assert find(state, "dumped") == {"wiki_db": 'volume "wiki_data"'}


def test_backup_target_of_the_swarm_counts(state):
    target = {"repository": "/backups", "secret": "password"}
    state["spec"]["Labels"] = {f"swarm-agent.backup-target.s3.{key}": one for key, one in target.items()}
    get_spec(state, "archive")["Labels"]["swarm-agent.volume.backup.target"] = "s3"
    assert find(state, "dumped") == {"archive": 'volume "archive"'}


def test_host_directory_beside_a_managed_volume(state):
    get_container(state, "replicated")["Mounts"].append({"Type": "bind", "Source": "/srv/a", "Target": "/a"})
    assert find(state, "unmovable") == {"replicated": "host path /srv/a"}
    get_spec(state, "replicated")["Labels"]["swarm-agent.no-standby"] = "/a"
    assert find(state, "unmovable") == {}


def test_private_ports(state):
    get_spec(state, "web")["Labels"]["swarm-agent.publish.port-addresses"] = "127.0.0.1:8080"
    assert find(state, "private") == {"web": ""}


def test_health_checks_of_specs_and_images(state):
    for name, test in (("web", ["CMD", "true"]), ("wiki_db", ["CMD", "true"]), ("archive", ["NONE"])):
        get_container(state, name)["Healthcheck"] = {"Test": test}
    for one in state["containers"]:
        is_checked = one["Labels"].get("com.docker.swarm.service.name") == "portal"
        one["Status"] = "Up 2 minutes (healthy)" if is_checked else "Up 2 minutes"
    assert find(state, "health_checks") == {"portal": "", "web": ""}


def test_identities_and_the_labels_that_viewers_lose(state):
    get_spec(state, "web")["Labels"] |= {"api-token": "swordfish", "team": "shop"}
    get_container(state, "web")["Labels"] = {"url": "https://user:swordfish@example.com"}
    state["identities"] = [{"Name": "ci", "Role": "deployer", "Keys": []}]
    assert find(state, "hidden") == {}
    state["identities"].append({"Name": "support", "Role": "viewer", "Keys": [{"Type": "ssh"}]})
    assert find(state, "hidden") == {"web": "api-token, url"}
    assert (list(find(state, "identities")), list(find(state, "keys"))) == (["ci", "support"], ["support"])
    assert "swordfish" not in str(actions.build_report(state))


def test_policy_that_lists_the_certificate_of_a_route(state):
    get_spec(state, "plain_front")["Labels"]["swarm-agent.http.certificate"] = "secret:wildcard"
    state["policies"] = [{"Stack": "guests", "Policy": {"secrets": ["password", "wildcard"]}}]
    assert find(state, "shared_keys") == {"guests": "secret wildcard"}
