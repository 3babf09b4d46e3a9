"""Which paths of a task have anonymous volumes with data, and what those volumes are named."""

import pytest

from swarm_agent.core.objects import kept_volumes
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.spec.normalise import normalise
from swarm_agent.core.objects.spec.specs import TaskTemplate

EPHEMERAL = "swarm-agent.ephemeral-volumes"


def mount(target, kind="volume", **more):
    return {"Type": kind, "Target": target, **more}


def test_names_are_stable():
    names = [kept_volumes.build_name("shop_web", "/var/www/html", is_global=one) for one in (False, True)]
    assert names == ["shop_web_var-www-html-a1ad5a_{{.Task.Slot}}", "shop_web_var-www-html-a1ad5a"]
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
        ([mount("/app/build")], ["/data/bin", "/tmp/loki"], ["/app/build", "/data/bin", "/tmp/loki"]),
        ([], ["relative", "/", "/{{.Node.ID}}"], []),
    ],
)
def test_paths_without_another_mount_are_kept(mounts, of_image, kept):
    template = normalise({"ContainerSpec": {"Image": "app:1", "Mounts": mounts}}, TaskTemplate)
    assert kept_volumes.list_unkept({}, template, of_image) == kept


@pytest.mark.parametrize(("label", "kept"), [("all", []), ("/a/, /c", ["/b"])])
def test_ephemeral_paths_are_not_kept(label, kept):
    assert kept_volumes.list_unkept({EPHEMERAL: label}, TaskTemplate(), ("/a", "/b")) == kept


def test_invalid_exception_is_rejected():
    with pytest.raises(InvalidSpec, match=EPHEMERAL):
        kept_volumes.list_unkept({EPHEMERAL: "true"}, TaskTemplate(), ["/a"])


@pytest.mark.parametrize(
    ("image", "command", "is_kept"),
    [
        ("redis:7", ["redis-server", "--save", "", "--appendonly", "no"], False),
        ("redis:7", ["--save", ""], False),
        ("valkey/valkey:8", ["valkey-server", '--save ""', "--maxmemory", "1g"], False),
        ("redis:7", ["sh", "-c", "redis-server --save '' --requirepass $PASSWORD"], False),
        ("redis:7", ["redis-server", "/etc/redis.conf", "--save", "", "--appendonly", "no"], False),
        ("redis:7", ["redis-server", "/etc/redis.conf", "--save", ""], True),
        ("redis:7", ["redis-server", "--include", "/etc/redis.conf", "--save", ""], True),
        ("redis:7", ["redis-server", "--save", "", "--appendonly", "yes"], True),
        ("redis:7", ["redis-server", "--save", "", "--save", "60", "1"], True),
        ("redis:7", ["redis-server", "--save", "", "--cluster-enabled", "yes"], True),
        ("redis:7", ["redis-server", "--appendonly", "no"], True),
        ("redis:7", [], True),
        ("app:1", ["app", "--save", ""], True),
    ],
)
def test_redis_without_persistence_keeps_no_volume(image, command, is_kept):
    template = normalise({"ContainerSpec": {"Image": image, "Args": command}}, TaskTemplate)
    assert kept_volumes.list_unkept({}, template, ["/data", "/own"]) == ["/data"] * is_kept + ["/own"]
