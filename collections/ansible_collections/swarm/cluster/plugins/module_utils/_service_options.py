# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: the options of C(swarm_service) that describe a service. Their documentation is the fragment C(service)."""

from __future__ import annotations

_UPDATE = {
    "parallelism": {"type": "int"},
    "delay": {"type": "str"},
    "failure_action": {"type": "str", "choices": ["pause", "continue", "rollback"]},
    "monitor": {"type": "str"},
    "max_failure_ratio": {"type": "float"},
    "order": {"type": "str", "choices": ["stop-first", "start-first"]},
}
_ROLLBACK = dict(_UPDATE, failure_action={"type": "str", "choices": ["pause", "continue"]})
_RESOURCES = {"cpus": {"type": "float"}, "memory": {"type": "str"}}


def _references(kind):
    return {
        "type": "list",
        "elements": "dict",
        "options": {
            kind + "_name": {"type": "str", "required": True},
            kind + "_id": {"type": "str"},
            "filename": {"type": "str"},
            "uid": {"type": "str"},
            "gid": {"type": "str"},
            "mode": {"type": "raw"},
        },
    }


SPEC = {
    "image": {"type": "str"},
    "command": {"type": "raw"},
    "args": {"type": "list", "elements": "str"},
    "env": {"type": "raw"},
    "env_files": {"type": "list", "elements": "path"},
    "secret_env": {"type": "dict", "no_log": False},
    "labels": {"type": "dict"},
    "container_labels": {"type": "dict"},
    "mode": {"type": "str", "choices": ["replicated", "global", "replicated-job", "global-job"]},
    "replicas": {"type": "int"},
    "max_concurrent": {"type": "int"},
    "publish": {
        "type": "list",
        "elements": "dict",
        "options": {
            "published_port": {"type": "int"},
            "target_port": {"type": "int", "required": True},
            "protocol": {"type": "str", "choices": ["tcp", "udp", "sctp"], "default": "tcp"},
            "mode": {"type": "str", "choices": ["ingress", "host"], "default": "ingress"},
            "host_ip": {"type": "str"},
        },
    },
    "endpoint_mode": {"type": "str", "choices": ["vip", "dnsrr"]},
    "networks": {"type": "list", "elements": "raw"},
    "secrets": dict(_references("secret"), no_log=False),
    "configs": _references("config"),
    "mounts": {
        "type": "list",
        "elements": "dict",
        "options": {
            "type": {"type": "str", "choices": ["bind", "volume", "tmpfs"]},
            "source": {"type": "str"},
            "target": {"type": "str", "required": True},
            "readonly": {"type": "bool", "default": False},
            "propagation": {
                "type": "str",
                "choices": ["shared", "slave", "private", "rshared", "rslave", "rprivate"],
            },
            "labels": {"type": "dict"},
            "no_copy": {"type": "bool"},
            "driver_config": {
                "type": "dict",
                "options": {"name": {"type": "str"}, "options": {"type": "dict"}},
            },
            "tmpfs_size": {"type": "str"},
            "tmpfs_mode": {"type": "raw"},
        },
    },
    "placement": {
        "type": "dict",
        "options": {
            "constraints": {"type": "list", "elements": "str"},
            "preferences": {"type": "list", "elements": "dict"},
            "replicas_max_per_node": {"type": "int"},
        },
    },
    "limits": {"type": "dict", "options": dict(_RESOURCES, pids={"type": "int"})},
    "reservations": {"type": "dict", "options": _RESOURCES},
    "restart_config": {
        "type": "dict",
        "options": {
            "condition": {"type": "str", "choices": ["none", "on-failure", "any"]},
            "delay": {"type": "str"},
            "max_attempts": {"type": "int"},
            "window": {"type": "str"},
        },
    },
    "update_config": {"type": "dict", "options": _UPDATE},
    "rollback_config": {"type": "dict", "options": _ROLLBACK},
    "healthcheck": {
        "type": "dict",
        "options": {
            "test": {"type": "raw"},
            "interval": {"type": "str"},
            "timeout": {"type": "str"},
            "start_period": {"type": "str"},
            "retries": {"type": "int"},
        },
    },
    "logging": {
        "type": "dict",
        "options": {"driver": {"type": "str"}, "options": {"type": "dict"}},
    },
    "stop_grace_period": {"type": "str"},
    "stop_signal": {"type": "str"},
    "user": {"type": "str"},
    "working_dir": {"type": "str"},
    "hostname": {"type": "str"},
    "hosts": {"type": "dict"},
    "groups": {"type": "list", "elements": "str"},
    "dns": {"type": "list", "elements": "str"},
    "dns_search": {"type": "list", "elements": "str"},
    "dns_options": {"type": "list", "elements": "str"},
    "init": {"type": "bool"},
    "read_only": {"type": "bool"},
    "tty": {"type": "bool"},
    "cap_add": {"type": "list", "elements": "str"},
    "cap_drop": {"type": "list", "elements": "str"},
    "sysctls": {"type": "dict"},
    "ulimits": {"type": "list", "elements": "str"},
}
