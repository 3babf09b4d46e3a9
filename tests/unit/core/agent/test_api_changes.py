"""Containers mean the same in every version of the Engine API."""

from swarm_agent.core.agent.engine.api_changes import adapt_container


def test_container_is_adapted_to_the_version():
    mount = {"Type": "volume", "VolumeOptions": {"NoCopy": True}}
    general = {"net.core.somaxconn": "9"}
    body = {
        "HostConfig": {
            "NetworkMode": "n",
            "Sysctls": general | {"net.ipv4.conf.eth0.rp_filter": "2"},
            "Mounts": [mount | {"TmpfsOptions": {}}],
        },
        "NetworkingConfig": {"EndpointsConfig": {"n": {"DriverOpts": {"a": "b"}}}},
    }
    options = {"a": "b", "com.docker.network.endpoint.sysctls": "net.ipv4.conf.IFNAME.rp_filter=2"}
    adapted = {
        "HostConfig": {"NetworkMode": "n", "Sysctls": general, "Mounts": [mount]},
        "NetworkingConfig": {"EndpointsConfig": {"n": {"DriverOpts": options}}},
    }
    assert adapt_container(body, {}, (1, 41)) == (body, {})
    assert adapt_container(body, {}, (1, 48)) == (adapted, {})
    connect = {"front": {"DriverOpts": {"a": "b"}}, "back": {}}
    assert adapt_container(body, connect, (1, 41)) == (body, connect)
    endpoints = {"n": {"DriverOpts": {"a": "b"}}, "front": {"DriverOpts": options}, "back": {}}
    assert adapt_container(body, connect, (1, 48)) == (
        adapted | {"NetworkingConfig": {"EndpointsConfig": endpoints}},
        {},
    )


def test_options_that_an_engine_lacks_are_translated():
    tmpfs = {"SizeBytes": 4096, "Mode": 0o1777, "Options": [("noexec",), ("uid", "5")]}
    bind = {"Type": "bind", "Source": "/a", "Target": "/b", "ReadOnly": True}
    bind["BindOptions"] = {"CreateMountpoint": True, "Propagation": "rslave"}
    mounts = [{"Type": "tmpfs", "Target": "/t", "TmpfsOptions": tmpfs}, bind]
    body = {"Healthcheck": {"Retries": 1, "StartInterval": 1}, "HostConfig": {"Mounts": mounts}}
    moved = {"Tmpfs": {"/t": "noexec,uid=5,size=4096,mode=1777"}}
    assert adapt_container(body, {}, (1, 41))[0] == {
        "Healthcheck": {"Retries": 1},
        "HostConfig": {"Mounts": [], "Binds": ["/a:/b:ro,rslave"], **moved},
    }
    assert adapt_container(body, {}, (1, 52))[0] == body | {"HostConfig": {"Mounts": [bind], **moved}}
