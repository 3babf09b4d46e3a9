"""Which volumes of an image get names."""

import asyncio

import pytest

from swarm_agent.core.agent.tasks.tmpfs_files import FilesError
from swarm_agent.core.objects import kept_volumes
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.spec.normalise import normalise
from swarm_agent.core.objects.spec.specs import ServiceSpec
from swarm_agent.data.node.project_files.mount_folders import MountFolders
from swarm_agent.stacks.recommended.table import ServiceFacts, fill

UNREAD, EPHEMERAL = "swarm-agent.unread-image", "swarm-agent.ephemeral-volumes"
ROUTE = {"swarm-agent.http.hosts": "shop.internal", "swarm-agent.http.port": "80"}


def build(*mounts, image="app:1", labels=None, choice="recommended", **more):
    labels = {"swarm-agent.defaults": choice, **(labels or {})}
    template = {"ContainerSpec": {"Image": image, "Mounts": list(mounts)}}
    return normalise({"Name": "shop_web", "Labels": labels, "TaskTemplate": template, **more}, ServiceSpec)


def mount(target, kind="volume", **more):
    return {"Type": kind, "Target": target, **more}


def list_kept(spec):
    return list(kept_volumes.list_kept(spec.name, spec.task_template))


def test_names_are_stable():
    replicated, everywhere = (
        fill(build(**mode), ServiceFacts(None, ("/var/www/html/",)))
        .task_template.container_spec.mounts[0]
        .source
        for mode in ({}, {"Mode": {"Global": {}}})
    )
    assert (replicated, everywhere) == (
        "shop_web_var-www-html-a1ad5a_{{.Task.Slot}}",
        "shop_web_var-www-html-a1ad5a",
    )
    assert kept_volumes.build_name("a", "/b/c") != kept_volumes.build_name("a", "/b-c")


@pytest.mark.parametrize(
    ("mounts", "of_image", "kept"),
    [
        ([mount("/own")], ["/data"], ["/data", "/own"]),
        ([mount("/data/")], ["/data"], ["/data"]),
        ([mount("/data/", Source="named")], ["/data"], []),
        ([mount("/data", "tmpfs")], ["/data/"], []),
        ([mount("/data", "bind", Source="/srv")], ["/data"], []),
        ([mount("/data", ReadOnly=True)], ["/data"], []),
        ([mount("/data", VolumeOptions={"DriverConfig": {"Name": "plugin"}})], [], []),
        ([mount("/data", Source="named")], ["/data/db"], ["/data/db"]),
        ([mount("/data", "bind", Source="/srv", ReadOnly=True)], ["/data/db"], ["/data/db"]),
        ([mount("/data/db", Source="named")], ["/data"], ["/data"]),
        ([mount("/app/node_modules")], ["/app/.venv", "/tmp", "/var/run/postgresql"], []),
        ([], ["relative", "/", "/{{.Node.ID}}"], []),
    ],
)
def test_paths_without_another_mount_are_kept(mounts, of_image, kept):
    facts = ServiceFacts(None, tuple(of_image))
    filled = fill(build(*mounts), facts)
    assert list_kept(filled) == kept
    targets = [kept_volumes.normalize(one.target) for one in filled.task_template.container_spec.mounts or ()]
    assert len(targets) == len(set(targets))
    assert fill(filled, facts._replace(stored=filled)) == filled
    assert not kept or filled.labels["swarm-agent.volume-affinity"] == "require"


@pytest.mark.parametrize(
    ("spec", "kept"),
    [
        (build(Mode={"ReplicatedJob": {}}), []),
        (build(choice="docker"), []),
        (build(labels={EPHEMERAL: "all"}), []),
        (build(labels={EPHEMERAL: "/a/, /c"}), ["/b"]),
    ],
)
def test_exceptions_are_not_kept(spec, kept):
    assert list_kept(fill(spec, ServiceFacts(None, ("/a", "/b")))) == kept


def test_invalid_exception_is_rejected():
    with pytest.raises(InvalidSpec, match=EPHEMERAL):
        fill(build(labels={EPHEMERAL: "true"}), ServiceFacts(None, ()))


def test_mounts_follow_the_volumes_of_a_new_image():
    first = fill(build(), ServiceFacts(None, ("/a", "/b")))
    second = fill(build(image="app:2"), ServiceFacts(first, ("/b", "/c")))
    assert list_kept(second) == ["/b", "/c"]
    (warning,) = kept_volumes.list_warnings(first, second)
    assert "the data of /a is no longer mounted, but is kept in volume shop_web_a-" in warning
    assert list_kept(fill(build(image="app:2", choice="docker"), ServiceFacts(first, ("/b", "/c")))) == ["/b"]
    assert kept_volumes.carry_over(first, second) is first


@pytest.mark.parametrize("volumes", [(), ("/a",)])
def test_unreadable_image_changes_nothing_that_is_known(volumes):
    stored = fill(build(labels=ROUTE), ServiceFacts(None, volumes))
    assert (stored.update_config is not None) == (not volumes)
    assert fill(build(labels=ROUTE), ServiceFacts(stored)) == stored
    newer = fill(build(image="app:2", labels=ROUTE), ServiceFacts(stored))
    assert (list_kept(newer), newer.labels[UNREAD], newer.update_config) == (list(volumes), "app:2", None)
    assert fill(build(image="app:2", labels=ROUTE), ServiceFacts(newer)) == newer


def test_folder_is_moved_once_and_never_over_data(tmp_path):
    def move(source, target):
        return asyncio.run(MountFolders().move_folder(tmp_path / source, tmp_path / target))

    for name in ("old/data", "other/data", "new", "empty"):
        (tmp_path / name).mkdir(parents=True)
    assert [move("old", "new"), move("old", "new"), move("empty", "new")] == [True] * 3
    assert not move("other", "new")
    assert [one.parent.name for one in sorted(tmp_path.glob("*/data"))] == ["new", "other"]
    with pytest.raises(FilesError):
        move("unmounted/_data", "empty")


def test_global_successor_of_a_replicated_service_gets_no_affinity():
    facts = ServiceFacts(None, ("/data",))
    filled = fill(build(Mode={"Global": {}}), facts._replace(stored=fill(build(), facts)))
    assert (list_kept(filled), "swarm-agent.volume-affinity" in filled.labels) == (["/data"], False)


def test_new_volume_with_a_stated_start_first_gets_a_warning():
    filled = fill(build(UpdateConfig={"Order": "start-first"}), ServiceFacts(None, ("/data",)))
    (warning,) = kept_volumes.list_warnings(None, filled)
    assert ("write to /data at once" in warning, kept_volumes.list_warnings(filled, filled)) == (True, [])
