"""A writable mount is data, with few exceptions."""

import pytest

from swarm_agent.core.objects import data_mounts
from swarm_agent.core.objects.spec.normalise import normalise
from swarm_agent.core.objects.spec.specs import ServiceSpec, TaskTemplate
from swarm_agent.core.objects.stored.records import Revision, Service


def build_template(*mounts):
    return normalise({"ContainerSpec": {"Image": "app:1", "Mounts": list(mounts)}}, TaskTemplate)


def mount(source, target="/data", **more):
    return {
        "Type": "bind" if source.startswith("/") else "volume",
        "Source": source,
        "Target": target,
        **more,
    }


def with_driver(name, **options):
    return mount("data", VolumeOptions={"DriverConfig": {"Name": name, "Options": options}})


@pytest.mark.parametrize(
    ("given", "kind"),
    [
        (mount("data"), "local"),
        (mount("data-{{.Task.Slot}}"), "local"),
        (mount("my.Node.Task.ID"), "local"),
        (mount("data", "/tmp/kraft-combined-logs"), "local"),
        (mount("data", "/var/cache/zoneminder"), "local"),
        (mount("data", "/root/.cache"), "local"),
        (mount("data", "/app/node_modules"), "local"),
        (mount("/tmp/loki"), "local"),
        (mount("/etc/app/app.conf"), "local"),
        (mount("/run/media/disk"), "local"),
        (mount("data-{{.Node.Hostname}}"), "per-node"),
        (with_driver("local", type="nfs", device=":/export"), "shared"),
        (with_driver("plugin"), "shared"),
        (with_driver("local", type="tmpfs", device="tmpfs"), None),
        (mount("data", ReadOnly=True), None),
        (mount("data-{{.Task.ID}}"), None),
        (mount("data", "/tmp/"), None),
        (mount("data", "/var/tmp"), None),
        (mount("data", "/var/run/postgresql"), None),
        (mount("/run/app"), None),
        (mount("/var/log"), None),
        (mount("/srv/app.sock"), None),
        ({"Type": "tmpfs", "Target": "/data"}, None),
    ],
)
def test_spec_alone_decides(given, kind):
    assert [one.kind for one in data_mounts.classify(build_template(given))] == [kind] * bool(kind)


def test_stored_classification_has_the_kept_volumes_and_outlasts_the_service():
    template = build_template(mount("files", "/files"), {"Type": "volume", "Target": "/own"})
    spec = ServiceSpec(name="web", task_template=template)
    service = Service(id="s", spec=spec, image_paths=("/data",), kept_paths=("/data", "/own"))
    bare = Revision(id="s.1", service_id="s", template=template)
    stored = data_mounts.record(service, bare, keeps_volumes=True)
    assert [(one.target, one.is_kept) for one in stored.data] == [
        ("/files", False),
        ("/data", True),
        ("/own", True),
    ]
    assert stored.data == data_mounts.list_of_revision(service, bare) == data_mounts.list_of_service(service)
    assert data_mounts.record(service, stored, keeps_volumes=True) is stored
    mounts = data_mounts.complete_revision(None, stored).container_spec.mounts
    assert [one.source for one in mounts] == [one.source for one in stored.data]
    assert len(data_mounts.record(service, stored, keeps_volumes=False).data) == 1
