"""Fields of container specs, by what engines make of them. One test asks our checks, another a real engine."""

from __future__ import annotations

from typing import Any

Fields = dict[str, Any]

REFUSED: tuple[tuple[Fields, str], ...] = (
    ({"Hostname": "h" * 65}, "it has 65 characters, but at most 64 are allowed"),
    ({"Dir": "srv"}, "the working directory 'srv' is not an absolute path"),
    ({"StopSignal": "FOO"}, "invalid stop signal: 'FOO'"),
    ({"StopSignal": "0"}, "invalid stop signal: '0'"),
    ({"StopSignal": "SIG15"}, "invalid stop signal: 'SIG15'"),
    ({"StopSignal": "SIGRTMIN+16"}, "invalid stop signal"),
    ({"OomScoreAdj": 1001}, "invalid OOM score 1001"),
    ({"Env": ["A=1", "=x"]}, "invalid environment variable at index 1: it has no name"),
    ({"Env": [""]}, "invalid environment variable at index 0: it has no name"),
    ({"Hosts": ["nope db"]}, "'nope' is not an IP address"),
    ({"Hosts": ["192.0.2 db"]}, "'192.0.2' is not an IP address"),
    ({"CapabilityAdd": ["NET_RAW", "FOO"]}, "unknown capability: 'FOO'"),
    ({"CapabilityDrop": ["CAP_ALL "]}, "unknown capability: 'CAP_ALL '"),
    ({"Ulimits": [{"Name": "files", "Soft": 1, "Hard": 1}]}, "unknown ulimit: 'files'"),
    (
        {"Ulimits": [{"Name": "nofile", "Soft": 900, "Hard": 800}]},
        "the soft limit 900 is above the hard limit 800",
    ),
    (
        {"Ulimits": [{"Name": "nofile", "Soft": -1, "Hard": 800}]},
        "the soft limit -1 is above the hard limit 800",
    ),
    ({"Sysctls": {"vm.swappiness": "1"}}, "sysctl vm.swappiness cannot be set for a container"),
    ({"Sysctls": {"kernel.foo": "1"}}, "sysctl kernel.foo"),
)
ACCEPTED: tuple[Fields, ...] = (
    {"Hostname": "h" * 64},
    {"Hostname": "a_b c"},
    {"Dir": "/srv"},
    *({"StopSignal": word} for word in ("TERM", "sigterm", "15", "99", "RTMIN", "SIGRTMIN+15", "SIGRTMAX-14", "CLD")),
    {"OomScoreAdj": 1000},
    {"Env": ["A=1", "B"]},
    {"Hosts": ["192.0.2.1 db", "2001:db8::1 db other", "host-gateway gate"]},
    {"CapabilityAdd": ["net_admin", "CAP_NET_RAW"], "CapabilityDrop": ["ALL"]},
    {"Ulimits": [{"Name": "nofile", "Soft": 800, "Hard": 900}, {"Name": "core", "Soft": 0, "Hard": 0}]},
    {"Sysctls": {"net.ipv4.ip_unprivileged_port_start": "0", "kernel.msgmax": "9000", "fs.mqueue.msg_max": "11"}},
    {"Mounts": [{"Type": "volume", "Source": "a.b_c-1", "Target": "/a/b"}, {"Type": "volume", "Target": "/c"}, {"Type": "tmpfs", "Target": "/d"}]},
)  # fmt: skip
