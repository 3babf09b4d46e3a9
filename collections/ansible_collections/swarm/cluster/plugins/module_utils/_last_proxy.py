# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: whether routes would lose their last proxy host, from the API's JSON. Pure."""

from __future__ import annotations

from typing import Any

Json = dict[str, Any]


def list_serving(nodes: list[Json]) -> list[Json]:
    """Return the proxy hosts that are not down."""
    return [
        node
        for node in nodes
        if _get_labels(node).get("swarm-agent.proxy") == "true" and node["Status"]["State"] != "down"
    ]


def find_problem(nodes: list[Json], services: list[Json], leaving: list[str]) -> str:
    """Return why the nodes with these IDs must stay proxy hosts, or "" if they need not."""
    serving = list_serving(nodes)
    routed = sorted(
        service["Spec"]["Name"]
        for service in services
        if any(label.startswith("swarm-agent.http.") for label in _get_labels(service))
    )
    if not routed or not serving or any(node["ID"] not in leaving for node in serving):
        return ""
    hosts = sorted(node["Description"]["Hostname"] for node in serving)
    return (
        f"without the proxy on {', '.join(hosts)}, no host would serve the routes of {', '.join(routed)}, "
        "so it was not removed. Put a host into the proxies' group (swarm_proxies by default) and run the "
        "playbook swarm.cluster.site, or confirm the removal with --extra-vars "
        "cluster_remove_last_proxy=true"
    )


def _get_labels(record: Json) -> Json:
    return record["Spec"].get("Labels") or {}
