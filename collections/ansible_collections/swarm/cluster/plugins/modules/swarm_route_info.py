#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""List HTTPS routes and their certificates."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_route_info
short_description: List HTTPS routes, their certificates and the root of the private CA
version_added: 0.9.0
description:
  - Returns what C(swarmctl route ls), C(swarmctl certificate ls) and C(swarmctl certificate root) show.
    It never returns a private key.
  - Certificates arrive some seconds after their routes. Use the task keyword C(until) to wait for them.
  - Must run on a manager.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
  - swarm.cluster.attributes.read_only
options:
  service:
    description: Return only the routes and certificates of the service with this name.
    type: str
seealso:
  - module: swarm.cluster.swarm_secret
    description: Stores your own certificate.
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Wait until the shop has a task and a certificate
  swarm.cluster.swarm_route_info:
    service: shop_web
  register: shop
  until: shop.ready
  retries: 30
  delay: 2

- name: Store the root of the private CA for clients
  ansible.builtin.copy:
    content: "{{ shop.private_root }}"
    dest: /usr/local/share/ca-certificates/swarm.crt
    mode: "0644"
"""

RETURN = r"""
exists:
  description: Whether RV(routes) has a route.
  returned: success
  type: bool
ready:
  description: Whether there are routes, and all have the state V(ready).
  returned: success
  type: bool
routes:
  description: The routes as the API returns them, with two more keys.
  returned: success
  type: list
  elements: dict
  contains:
    URL:
      description: The URL with the first host name that is not a wildcard; empty if there is none.
      type: str
      sample: https://shop.example.com/api
    State:
      description:
        - The first that applies of V(no_proxy), V(no_certificate), V(no_tasks) and V(ready).
        - It is the manager's view. The module sends no request to the route, and does not check DNS.
      type: str
certificates:
  description:
    - One for each host name. C(State) is V(pending), V(valid), V(expiring), V(expired) or V(failed).
      C(Source) is V(acme), V(dns) for ACME through DNS-01, V(private) or V(secret).
  returned: success
  type: list
  elements: dict
  sample:
    - Host: shop.example.com
      State: valid
      Source: acme
      Issuer: Example CA
      NotAfter: "2027-03-01T12:00:00Z"
      NextAttemptAt: "2027-01-30T12:00:00Z"
      Error: ""
private_root:
  description: The root certificate of the private CA as PEM; empty until a route needs that CA.
  returned: success
  type: str
acme:
  description: The ACME account's C(Directory), C(Email), C(PausedUntil) and C(Error); empty without one.
  returned: success
  type: dict
"""

from typing import Any

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.swarm.cluster.plugins.module_utils import _client, _maintenance, _outcome
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule

Json = dict[str, Any]


def compute_state(route: Json, *, has_proxy: bool) -> str:
    if not has_proxy:
        return "no_proxy"
    if any(one["State"] not in ("valid", "expiring") for one in route["Certificates"]):
        return "no_certificate"
    return "ready" if route["ReadyTasks"] else "no_tasks"


def build_url(route: Json) -> str:
    return next((f"https://{host}{route['Path']}" for host in route["Hosts"] if "*" not in host), "")


def list_routes(module: AnsibleModule) -> Json:
    client, service = _client.Client.of(module), module.params["service"]
    _client.require_manager(client)
    has_proxy = bool(_maintenance.list_proxies(client.get("/nodes")))
    routes = [
        {**route, "URL": build_url(route), "State": compute_state(route, has_proxy=has_proxy)}
        for route in client.get("/swarm-agent/routes")
        if service in (None, route["Service"])
    ]
    if service and not routes:
        module.warn(f"there is no service {service} with a route")
    certificates = {one["Host"]: one for route in routes for one in route["Certificates"]}
    issuers = client.get("/swarm-agent/certificates")
    return {
        "changed": False,
        "exists": bool(routes),
        "ready": {route["State"] for route in routes} == {"ready"},
        "routes": routes,
        "certificates": [certificates[host] for host in sorted(certificates)],
        "private_root": issuers["PrivateRoot"],
        "acme": issuers["Acme"] or {},
    }


def main() -> None:
    spec = dict(_client.ARGUMENTS, service={"type": "str"})
    module = PrivateOptionsModule(argument_spec=spec, supports_check_mode=True)
    _outcome.finish(module, "swarm_route_info", lambda: list_routes(module))


if __name__ == "__main__":
    main()
