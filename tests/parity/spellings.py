"""Sends each field of a complete request in every form that a client may write, and records the result."""

import copy
import json
from urllib.parse import quote

from tests.parity.session import SECOND, build_overlay, build_service

DATA = "aGVsbG8K"
_USER_MAPS = ("Labels", "Options", "Sysctls", "DriverOpts")
_FILE = {"Name": "file", "UID": "1", "GID": "1", "Mode": 0o400}
_TIMES = dict.fromkeys(("Interval", "Timeout", "StartPeriod", "StartInterval"), SECOND)
_VOLUME = {"NoCopy": True, "Labels": {"a": "b"}, "Subpath": "a", "DriverConfig": {"Name": "local"}}
_BIND = {"Propagation": "rslave", "NonRecursive": True}
_TMPFS = {"SizeBytes": 4096, "Mode": 0o700, "Options": [["exec"]]}
CONTAINER = {
    "Labels": {"a": "b"},
    "Args": ["a"],
    "Hostname": "a",
    "Env": ["a=b"],
    "Dir": "/a",
    "User": "a",
    "Groups": ["a"],
    "Privileges": {
        "SELinuxContext": {"Disable": True, "User": "a", "Role": "a", "Type": "a", "Level": "a"},
        "Seccomp": {"Mode": "custom", "Profile": "e30="},
        "AppArmor": {"Mode": "disabled"},
        "NoNewPrivileges": True,
    },
    "Init": True,
    "StopSignal": "sigint",
    "TTY": True,
    "OpenStdin": True,
    "ReadOnly": True,
    "Mounts": [
        {"Type": "bind", "Source": "/a", "Target": "/a", "ReadOnly": True, "BindOptions": _BIND},
        {"Type": "volume", "Source": "data", "Target": "/b", "VolumeOptions": _VOLUME},
        {"Type": "tmpfs", "Target": "/c", "TmpfsOptions": _TMPFS},
    ],
    "StopGracePeriod": SECOND,
    "Healthcheck": {"Test": ["NONE"], "Retries": 1, **_TIMES},
    "Hosts": ["192.0.2.1 a"],
    "DNSConfig": {"Nameservers": ["192.0.2.1"], "Search": ["a.test"], "Options": ["rotate"]},
    "Isolation": "default",
    "Sysctls": {"net.core.somaxconn": "1"},
    "CapabilityAdd": ["kill"],
    "CapabilityDrop": ["chown"],
    "Ulimits": [{"Name": "core", "Soft": 1, "Hard": 1}],
    "OomScoreAdj": 1,
}
_AMOUNTS = {"NanoCPUs": SECOND, "MemoryBytes": 1 << 26}
_GENERIC = [
    {"DiscreteResourceSpec": {"Kind": "a", "Value": 1}},
    {"NamedResourceSpec": {"Kind": "b", "Value": "c"}},
]
TASK = {
    "Resources": {
        "Limits": _AMOUNTS | {"Pids": 9},
        "Reservations": _AMOUNTS | {"GenericResources": _GENERIC},
    },
    "RestartPolicy": {"Condition": "none", "Delay": SECOND, "MaxAttempts": 1, "Window": SECOND},
    "Placement": {
        "Constraints": ["node.labels.missing==a"],  # no task starts, whatever becomes of the mode
        "Preferences": [{"Spread": {"SpreadDescriptor": "node.labels.a"}}],
        "MaxReplicas": 1,
        "Platforms": [{"Architecture": "amd64", "OS": "linux"}],
    },
    "Networks": [{"Target": "front", "Aliases": ["a"], "DriverOpts": {"a": "b"}}],
    "LogDriver": {"Name": "local", "Options": {"tag": "a"}},
    "ForceUpdate": 1,
    "Runtime": "container",
}
UPDATE = {
    "Parallelism": 2,
    "Delay": SECOND,
    "FailureAction": "continue",
    "Monitor": SECOND,
    "MaxFailureRatio": 0.5,
    "Order": "start-first",
}
PORT = {"Name": "a", "Protocol": "udp", "TargetPort": 80, "PublishedPort": 8080, "PublishMode": "host"}
CONTENT = {"Name": "a", "Labels": {"a": "b"}, "Data": DATA, "Templating": {"Name": "golang"}}
_RANGE = {"Subnet": "10.30.0.0/24", "IPRange": "10.30.0.0/25", "Gateway": "10.30.0.1"}
NETWORK = {
    "Name": "a",
    "Driver": "overlay",
    "Scope": "swarm",
    "IPAM": {"Driver": "default", "Config": [_RANGE]},
    "Internal": True,
    "Attachable": True,
    "ConfigFrom": {"Network": ""},
    "Labels": {"a": "b"},
}
# By the last key of the field.
_OTHER_FORMS = {
    "Data": ["aGVs\r\nbG8K\n", [104, 105], "aGk", "aGl="],
    "Profile": ["e30=\n", [123, 125]],
    "Subnet": ["10.30.0.9/24"],
    "Propagation": ["other"],
    "Subpath": ["../a"],
}
QUERIES = [
    *(f"/services/quiet/logs?stdout={word}" for word in ("yes", "True", "2", "%201", "no", "None")),
    *(f"/services/quiet/logs?stdout=1&tail={word}" for word in ("", "%2B1", "01", "-1", "ALL")),
    *(
        f"{path}&since={quote(time)}"
        for path in ("/services/quiet/logs?stdout=1", "/events?until=2")
        for time in ("", "0", "-62135596800", "-62135596800.000000000", "+1", "1.1234567891", "1e0")
    ),
    *(
        f"{path}filters={quote(text)}"
        for path in [f"/{kind}?" for kind in ("services", "tasks", "nodes", "secrets", "configs", "networks")]
        + ["/events?until=2&"]
        for text in ("null", "{}", "[]", '{"label":null}', '{"label":[]}', '{"label":{}}', '{"other":["a"]}')
    ),
]


def walk(value, path=()):
    """Yield the path and the value of each field and each item of a list."""
    if isinstance(value, dict | list):
        for key, item in value.items() if isinstance(value, dict) else enumerate(value):
            yield (*path, key), item
            yield from walk(item, (*path, key))


def list_forms(path, value):
    """Return null, the empty value of the field's type, and its other spellings."""
    if "GenericResources" in path[-3:-1] or (isinstance(path[-1], int) and isinstance(value, dict)):
        return []  # Docker panics at some empty items
    forms = [None, type(value)(), *_OTHER_FORMS.get(path[-1], ())]
    if isinstance(value, str) and not str(path[-1]).endswith("ID"):
        forms.append(value.upper())
    return [form for form in forms if form != value]


def change_keys(value, change):
    if isinstance(value, list):
        return [change_keys(item, change) for item in value]
    if not isinstance(value, dict):
        return value
    return {change(k): v if k in _USER_MAPS else change_keys(v, change) for k, v in value.items()}


def select(value, path):
    for key in path:
        value = (dict(enumerate(value)) if isinstance(value, list) else value or {}).get(key)
    return value


def drop_empty(value):
    """Remove the values that Go's clients cannot distinguish from absent ones."""
    if isinstance(value, dict):
        value = {key: kept for key, item in value.items() if (kept := drop_empty(item))}
    return ([drop_empty(item) for item in value] if isinstance(value, list) else value) or None


def try_forms(session, kind, complete, send, fixed=()):
    """Record the result of each form. ``send`` returns the stored spec, or None for a refusal."""
    stored = send(complete)
    assert stored, f"the complete request for {kind} is refused"
    for change in (str.lower, str.upper):
        session.record(f"{kind} with {change.__name__} keys", send(change_keys(complete, change)) == stored)
    for path, value in walk(complete):
        for form in () if path in fixed else list_forms(path, value):
            body = copy.deepcopy(complete)
            select(body, path[:-1])[path[-1]] = form
            result = send(body)
            name = ".".join(map(str, path)).removeprefix("TaskTemplate.")
            shown = "refused" if result is None else drop_empty(select(result, path))
            session.record(f"{kind} {name}={json.dumps(form)}", shown)


def build_complete_service(session):
    references = {}
    for kind in ("Secret", "Config"):
        id_ = session.create(f"{kind.lower()}s", {"Name": "used", "Data": DATA})
        references[f"{kind}s"] = [{f"{kind}ID": id_, f"{kind}Name": "used", "File": dict(_FILE)}]
    session.create("networks", build_overlay("front"))
    more = {"Labels": {"a": "b"}, "UpdateConfig": UPDATE, "EndpointSpec": {"Mode": "dnsrr", "Ports": [PORT]}}
    return build_service("a", 0, CONTAINER | references, TASK, **more)


def spellings(session):
    manager = session.manager

    def create(kind):
        def send(body):
            status, response = manager.request("POST", f"/{kind}/create", body)
            if status >= 400:
                return None
            path = f"/{kind}/{response.get('ID') or response['Id']}"
            stored = manager.get(path)
            manager.require("DELETE", path)
            # Docker fills in a network's driver and IPAM in the background.
            return stored.get("Spec") or {
                key: stored[key] for key in NETWORK if key not in ("Driver", "IPAM")
            }

        return send

    node = f"/nodes/{manager.get('/info')['Swarm']['NodeID']}"

    def update_node(body):
        response = "out of sequence"
        while "out of sequence" in str(response):
            version = manager.get(node)["Version"]["Index"]
            status, response = manager.request("POST", f"{node}/update?version={version}", body)
        return manager.get(node)["Spec"] if status < 400 else None

    try_forms(session, "service", build_complete_service(session), create("services"), [("Name",)])
    try_forms(session, "secret", CONTENT, create("secrets"))
    try_forms(session, "config", CONTENT, create("configs"))
    try_forms(session, "network", NETWORK, create("networks"), [("Driver",)])
    try_forms(session, "node", {"Labels": {}, "Role": "manager", "Availability": "active"}, update_node)
    session.create("services", build_service("quiet"))
    for path in QUERIES:
        session.record(path, "refused" if manager.request("GET", path)[0] >= 400 else "accepted")
