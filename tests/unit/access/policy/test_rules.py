"""What a restricted stack's objects may contain."""

import types
import typing

import msgspec
import pytest

from swarm_agent.access.policy import field_rules
from swarm_agent.access.policy.admission import list_violations
from swarm_agent.access.policy.walk import Scope, walk
from swarm_agent.core.objects.base import Spec
from swarm_agent.core.objects.kept_volumes import build_name
from swarm_agent.core.objects.labels.label_types import LabelRefusal, LabelRule
from swarm_agent.core.objects.labels.options import SERVICE_LABELS, SOCKET_LABEL, find_label
from swarm_agent.core.objects.spec import specs
from swarm_agent.core.objects.spec.normalise import normalise
from swarm_agent.core.objects.stored.records import (
    Network,
    Node,
    NodeDescription,
    Secret,
    Service,
    VolumeDetails,
)
from tests.lib.specs import a_spec
from tests.unit.access.policy.swarm import OWN, POLICY, build_service, build_store, check, put

# Every field that holds one of these is refused as a whole.
REFUSED = {
    specs.SELinuxContext,
    specs.CredentialSpec,
    specs.BindOptions,
    specs.GenericResource,
    specs.GenericDiscrete,
    specs.IPAMConfig,
}
HTTP = "swarm-agent.http"
BACKUP = "swarm-agent.volume.backup"


def list_specs(hint):
    if isinstance(hint, type) and not isinstance(hint, types.GenericAlias) and issubclass(hint, Spec):
        return {hint}.union(*map(list_specs, typing.get_type_hints(hint).values()))
    return set().union(*map(list_specs, typing.get_args(hint)))


def mount(**fields):
    return {"container": {"Mounts": [{"Target": "/mnt", **fields}]}}


def volume(source, **options):
    return mount(Type="volume", Source=source, VolumeOptions=options)


def port(**fields):
    return {"EndpointSpec": {"Ports": [{"TargetPort": 80, **fields}]}}


def network(target, **fields):
    return {"template": {"Networks": [{"Target": target, **fields}]}}


def test_every_field_has_a_rule():
    # The policy judges the labels that these become.
    as_labels = {specs.StackBackup, specs.StackBackupEntry, specs.StackStandbys}
    # No task gets these. ProjectInputs has only names, for reading the stack's next files.
    of_stack = {specs.StackSpec, specs.ProjectInputs}
    reachable = list_specs(specs.StackSpec) - {specs.Empty, *of_stack, *REFUSED, *as_labels}
    assert {spec: set(rules) for spec, rules in field_rules.RULES.items()} == {
        spec: set(spec.__struct_fields__) for spec in reachable
    }


def test_every_label_has_a_rule():
    for name in (*SERVICE_LABELS, SOCKET_LABEL):
        assert isinstance(find_label(name).rule, LabelRule | LabelRefusal)


def test_field_without_a_rule_is_refused():
    table = {**field_rules.RULES, specs.ContainerSpec: {"image": lambda scope, value: ()}}
    spec = build_service(container={"User": "root", "TTY": False}).spec
    assert list(walk(table, Scope(build_store(), "shop", POLICY), spec)) == [
        "TaskTemplate.ContainerSpec.User: there is no rule that allows it"
    ]


@pytest.mark.parametrize(
    "parts",
    [
        {},
        {"container": {"Image": "postgres:16@sha256:" + "a" * 64}},
        {"container": {"Image": "index.docker.io/library/postgres"}},
        {"container": {"Image": "swarm.internal/shop/web:latest"}},
        {"container": {"Privileges": {"CredentialSpec": None, "SELinuxContext": {"Disable": False}}}},
        {"container": {"Privileges": {"NoNewPrivileges": True, "Seccomp": {"Mode": "default"}}}},
        {"container": {"CapabilityAdd": ["CAP_NET_BIND_SERVICE"], "CapabilityDrop": ["ALL"]}},
        {"container": {"Isolation": "default", "Ulimits": [{"Name": "nofile", "Soft": 1, "Hard": 1}]}},
        {"container": {"Secrets": [{"SecretID": "shop-secret"}, {"SecretID": "wildcard-secret"}]}},
        {"container": {"Configs": [{"ConfigID": "shop-config"}, {"ConfigID": "ca-config"}]}},
        {"container": {"Labels": {**OWN, "com.example.team": "web"}}},
        {"template": {"LogDriver": {"Name": "local", "Options": {"max-size": "10m"}}}},
        {"labels": {"traefik.enable": "true", "com.docker.stack.image": "x", "swarm-agent.min-healthy": "1"}},
        {
            "labels": {
                "swarm-agent.depends-on": "shop_db:healthy,cache",
                "swarm-agent.secret.shop_key": "track",
            }
        },
        {"labels": {f"{BACKUP}.target": "offsite", f"{BACKUP}.consistency": "stop"}},
        {"labels": {f"{HTTP}.hosts": "Shop.example.com, a.b.shop.example.com", f"{HTTP}.port": "80"}},
        {"labels": {f"{HTTP}.certificate": "secret:wildcard"}},
        {"labels": {f"{HTTP}.certificate": "secret:key"}},
        mount(Type="tmpfs"),
        mount(Source="/etc/localtime", ReadOnly=True),
        volume(""),
        volume("media"),
        volume("shop_data-{{ .Task.Slot }}", Labels=OWN, DriverConfig={"Name": "local"}),
        port(PublishedPort=8080, PublishMode="host"),
        port(PublishedPort=9010, Protocol="udp"),
        network("proxy-net", Aliases=["web"]),
        {"container": {"Hostname": "db"}},
        {"container": {"Hostname": 'db-{{ .Task.Slot }}-{{index .Node.Labels "zone"}}'}},
        {"template": {"LogDriver": {"Options": {"tag": "{{.ImageName}}/{{.Name}}"}}}},
        network("none"),
    ],
    ids=str,
)
def test_ordinary_service_is_admitted(parts):
    assert check(**parts) == []


@pytest.mark.parametrize(
    ("parts", "reason"),
    [
        ({"Name": "blog_web"}, "Name: it must begin with shop_"),
        ({"Name": "shop"}, "Name: it must begin with shop_"),
        ({"container": {"Image": "registry.example.com/shopping"}}, "not in the policy's images"),
        ({"container": {"Image": "registry.example.com:5000/shop/web"}}, "not in the policy's images"),
        ({"container": {"Image": "swarm.internal/blog/web"}}, "not in the policy's images"),
        ({"container": {"Image": "postgres/other"}}, "docker.io/postgres/other is not in"),
        ({"container": {"Image": "sha256:" + "a" * 64}}, "not by an id"),
        ({"container": {"Image": "3f57d9401f8d"}}, "not by an id"),
        ({"container": {"CapabilityAdd": ["CAP_CHOWN", "sys_admin"]}}, "CapabilityAdd[1]: sys_admin"),
        ({"container": {"CapabilityAdd": ["ALL"]}}, "ALL is not"),
        ({"container": {"Privileges": {"SELinuxContext": {"Disable": True}}}}, "SELinuxContext"),
        ({"container": {"Privileges": {"SELinuxContext": {"Type": "spc_t"}}}}, "SELinuxContext"),
        ({"container": {"Privileges": {"Seccomp": {"Mode": "unconfined"}}}}, "default profile"),
        (
            {"container": {"Privileges": {"Seccomp": {"mode": "custom", "Profile": "e30="}}}},
            "default profile",
        ),
        ({"container": {"Privileges": {"AppArmor": {"Mode": "disabled"}}}}, "default profile"),
        ({"container": {"Sysctls": {"net.ipv4.ip_forward": ""}}}, "Sysctls"),
        ({"container": {"OomScoreAdj": -1000}}, "must not be negative"),
        ({"container": {"Ulimits": [{"Name": "rtprio", "Hard": 99}]}}, "only nofile"),
        ({"container": {"Secrets": [{"SecretID": "blog-secret", "SecretName": "wildcard"}]}}, "neither"),
        ({"container": {"Configs": [{"ConfigID": "blog-config", "ConfigName": "shop_conf"}]}}, "neither"),
        ({"container": {"Secrets": [{"SecretID": "shop-secret", "File": {"Mode": 0o4755}}]}}, "permission"),
        ({"container": {"Labels": {specs.STACK_LABEL: "blog"}}}, "must be shop"),
        ({"container": {"Labels": {"swarm-agent.min-healthy": "1"}}}, "labels do not allow"),
        ({"template": {"LogDriver": {"Name": "syslog"}}}, "on the host"),
        ({"template": {"LogDriver": {"Options": {"syslog-address": "unix:///run/x"}}}}, "syslog-address"),
        ({"template": {"LogDriver": {"Options": {"tag": "{{range 9999999999}}x{{end}}"}}}}, "insert a value"),
        ({"container": {"Hostname": "{{range .Service.Labels}}{{end}}"}}, "insert a value"),
        ({"template": {"Runtime": "plugin"}}, "Runtime"),
        ({"template": {"PluginSpec": {"Name": "x"}}}, "PluginSpec"),
        ({"template": {"Resources": {"SwapBytes": -1}}}, "SwapBytes"),
        ({"template": {"Resources": {"Limits": {"MemoryBytes": -1}}}}, "MemoryBytes"),
        ({"template": {"Resources": {"Reservations": {"GenericResources": [{}]}}}}, "GenericResources"),
        ({"template": {"Networks": []}}, "needs an overlay network"),
        ({"Networks": [{"Target": "host"}]}, "Networks[0]"),
        ({"labels": {"traefik.enable": "false"}}, "do not allow traefik.enable"),
        ({"labels": {"Traefik.http.routers.blog.rule": "Host(`blog`)"}}, "labels do not allow"),
        ({"labels": {"swarm-agent.min-healthy": "100%"}}, "labels do not allow"),
        ({"labels": {"swarm-agent.depends-on": "blog_db"}}, "blog_db is not in the stack"),
        ({"labels": {"swarm-agent.placement.affinity": "service==blog_db"}}, "blog_db is not in the stack"),
        ({"labels": {"swarm-agent.pre-start.image": "busybox"}}, "not in the policy's images"),
        ({"labels": {"swarm-agent.publish.handover": "all"}}, "only a migration"),
        ({"labels": {"swarm-agent.from-a-later-release": "1"}}, "no policy can allow"),
        ({"labels": {f"{BACKUP}.target": "other"}}, "not in the policy's backup_targets"),
        ({"labels": {f"{BACKUP}.env-secret": "shop_key"}}, "restic runs as root"),
        ({"labels": {f"{BACKUP}.keep": "last=1"}}, "labels do not allow"),
        ({"labels": {SOCKET_LABEL: "engine"}}, "labels do not allow"),
        ({"labels": {f"{HTTP}.hosts": "shop.example.com,myshop.example.com"}}, "myshop.example.com is not"),
        ({"labels": {f"{HTTP}.certificate": "secret:BLOG_key"}}, "neither belongs"),
        ({"labels": {f"{HTTP}.admin.auth": "secret:blog_key"}}, "neither belongs"),
        (mount(Source="/"), "not in the policy's bind_mounts"),
        (mount(Type="", Source="/etc/localtime/..", ReadOnly=True), "not in the policy's bind_mounts"),
        (mount(Source="/etc/localtime"), "read-only"),
        (mount(Source="/etc/localtime", ReadOnly=True, BindOptions={"Propagation": "shared"}), "BindOptions"),
        (mount(Source="/var/run/docker.sock", ReadOnly=True), "only with the label"),
        (mount(Type="image", Source="swarm.internal/blog/web"), "type image"),
        (volume("blog_data"), "neither begins with shop_"),
        (volume("Shop_data"), "neither begins with shop_"),
        (volume('{{"blog"}}_data'), "neither begins with shop_"),
        (volume("shop_{{index .Service.Labels `x`}}"), "only the template"),
        (volume("shop_" + "{{.Task.Slot}}" * 3), "at most twice"),
        (volume("shop_/../x"), "only the template"),
        (volume("shop_x", DriverConfig={"Options": {"o": "bind", "device": "/"}}), "can mount host paths"),
        (volume("", DriverConfig={"Name": "local", "Options": {"device": "/dev/sda"}}), "host paths"),
        (volume("media", DriverConfig={"Name": "sshfs"}), "can mount host paths"),
        (port(), "needs a published port"),
        (port(PublishedPort=22, PublishMode="host"), "22/tcp is not"),
        (port(PublishedPort=8080, Protocol="udp"), "8080/udp is not"),
        (port(PublishedPort=9011, Protocol="udp"), "9011/udp is not"),
        ({**network("proxy-net"), "container": {"Hostname": "blog_db"}}, "host name must begin with shop_"),
        (network("host"), "only overlay"),
        (network("bridge"), "only overlay"),
        (network("lan-net"), "only overlay"),
        (network("blog-net"), "neither belongs"),
        (network("shop-net", DriverOpts={"com.docker.network.endpoint.sysctls": "x"}), "DriverOpts"),
    ],
    ids=str,
)
def test_service_is_refused_with_the_rule(parts, reason):
    (violation,) = check(**parts)
    assert reason in violation


def test_wildcard_label_does_not_cover_reserved_labels():
    store = build_store(labels={"*": "*"})
    assert check(store, labels={"anything": "x"}) == []
    for label in (SOCKET_LABEL, "swarm-agent.min-healthy", "com.docker.swarm.node.id", "Swarm-Agent-Socket"):
        assert len(check(store, labels={label: "1"})) == 1
    store = build_store(labels={"swarm-agent.volume.*": "*"})
    assert check(store, labels={"swarm-agent.volume.standbys": "1"}) == []
    assert "root" in check(store, labels={f"{BACKUP}.repository": "/etc"})[0]


def test_docker_socket_needs_the_listed_discovery_label():
    parts = {"labels": {SOCKET_LABEL: "discovery"}, **mount(Source="/var/run/docker.sock")}
    assert len(check(**parts)) == 1
    assert check(build_store(labels={SOCKET_LABEL: "discovery"}), **parts) == []


def test_constraints_and_limits_are_required():
    store = build_store(constraints=("node.role == worker",), max_memory_bytes=1 << 30, max_nano_cpus=10**9)
    assert len(check(store)) == 3
    template = {
        "Placement": {"Constraints": ["node.labels.a==b", "node.role==worker"]},
        "Resources": {"Limits": {"MemoryBytes": 1 << 24, "NanoCPUs": 10**8}},
    }
    assert check(store, template=template) == []
    template["Resources"]["SwapBytes"] = 1 << 40
    assert "SwapBytes" in check(store, template=template)[0]


@pytest.mark.parametrize("slot", ["1", "{{.Task.Slot}}"])
def test_kept_volume_of_an_earlier_service_with_the_stacks_name_is_refused(slot):
    store, source = build_store(), build_name("shop", "/data").replace("{{.Task.Slot}}", slot)
    assert check(store, **volume(source)) == []
    put(
        store, Service(id="admin", spec=a_spec(1, name="shop"), image_paths=("/data",), kept_paths=("/data",))
    )
    assert "belongs to a service outside the stack" in check(store, **volume(source))[0]
    assert check(store, **volume("shop_data")) == []


@pytest.mark.parametrize("source", ["shop_root-2", "shop_root-{{.Task.Slot}}"])
def test_existing_volume_with_driver_options_is_refused(source):
    details = {"shop_root-2": VolumeDetails(digest="1234")}
    node = Node(
        id="n", spec=specs.NodeSpec(), description=NodeDescription(hostname="n1", volume_details=details)
    )
    store, listed = build_store(), build_store(volumes=("shop_root-2",))
    put(store, node)
    put(listed, node)
    assert "shop_root-2 has driver options on n1" in check(store, **volume(source))[0]
    assert check(listed, **volume(source)) == []


@pytest.mark.parametrize(
    ("fields", "is_admitted"),
    [
        ({"Driver": "overlay", "Scope": "swarm", "Attachable": True, "Options": {"encrypted": ""}}, True),
        ({"IPAM": {"Driver": "default", "Config": []}, "ConfigFrom": {"Network": ""}}, True),
        ({"Driver": "macvlan"}, False),
        ({"Ingress": True}, False),
        ({"ConfigFrom": {"Network": "lan"}}, False),
        ({"IPAM": {"Config": [{"Subnet": "169.254.0.0/16"}]}}, False),
        ({"Options": {"com.docker.network.driver.overlay.vxlanid_list": "4097"}}, False),
    ],
    ids=str,
)
def test_network_rules(fields, is_admitted):
    spec = normalise({"Name": "shop_back", "Labels": OWN, **fields}, specs.NetworkCreate)
    assert (list_violations(build_store(), Network(id="new", spec=spec)) == []) == is_admitted


def test_secret_driver_is_refused():
    spec = specs.SecretSpec(name="shop_new", labels=OWN, templating=specs.DriverSpec(name="golang"))
    assert list_violations(build_store(), Secret(id="new", spec=spec)) == []
    spec = msgspec.structs.replace(spec, driver=specs.DriverSpec(name="vault"))
    assert len(list_violations(build_store(), Secret(id="new", spec=spec))) == 1


@pytest.mark.parametrize(
    "parts",
    [
        {"Name": "SHOP_admin"},
        {"Name": "shop"},
        volume("shop_data"),
        {"container": {"Configs": [{"ConfigID": "shop-config", "ConfigName": "shop_conf"}]}},
        {"container": {"Secrets": [{"SecretID": "shop-secret", "SecretName": "shop_key"}]}},
        {"Labels": {f"{BACKUP}.env-secret": " shop_key"}},
        {"container": {"Image": "swarm.internal/shop/web:1"}},
        {"Labels": {"swarm-agent.pre-start.image": "swarm.internal/shop"}},
    ],
    ids=str,
)
def test_unrestricted_service_cannot_use_reserved_names(parts):
    (violation,) = check(**{"Name": "admin", "Labels": {}, **parts})
    assert "is reserved to the restricted stack shop" in violation


def test_unrestricted_service_can_use_a_restricted_image_by_digest():
    image = "swarm.internal/shop/web:1@sha256:" + "a" * 64
    assert check(Name="admin", Labels={}, container={"Image": image}) == []
