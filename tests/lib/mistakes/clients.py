"""Declares the same services through tasks, a list and a stack, and follows the remedies that each prints.

A service is written with the options of ``swarm_service``. Remedies are read from the printed text alone,
with a YAML parser, as a user would paste them.
"""

import copy
import json
import re
from typing import NamedTuple

import yaml

PREFIX = "shop_"


class Reply(NamedTuple):
    is_refused: bool
    text: str
    codes: set[str]  # of the refusal, or else of the warnings


class _AnsibleLoader(yaml.SafeLoader):
    """Rejects a template, unless it is marked as unsafe."""

    def construct_text(self, node):
        assert "{{" not in node.value, f"Ansible would evaluate {node.value}"
        return node.value


_AnsibleLoader.add_constructor("!unsafe", lambda _loader, node: node.value)
_AnsibleLoader.add_constructor("tag:yaml.org,2002:str", _AnsibleLoader.construct_text)


class Client:
    """``services``: what the user's files declare, by short name."""

    def __init__(self, project):
        self.project, self.services = project, {}

    def declare(self, services):
        self.services = copy.deepcopy(services)
        return self.run()

    def run(self):
        swarm, bodies = self.project.swarm, []
        exchange = swarm.exchange

        def record(*request):
            status, content = exchange(*request)
            bodies.append(json.loads(content) if content.startswith(b"{") else {})
            return status, content

        swarm.exchange = record
        try:
            cause, text = self._apply(bodies)
        finally:
            del swarm.exchange
        notices = [one for body in bodies for one in body.get("Notices", ())]
        shown = {one["Code"] for one in notices if one["Text"] in text}
        return Reply(cause is not None, text, shown if cause is None else {cause})

    def follow(self, text):
        """Make the edits that a message offers, and run again."""
        edits = list(self._list_edits(text))
        assert edits, f"nothing to paste in: {text}"
        for name, option, value in edits:
            service = self.services[name.removeprefix(PREFIX)]
            if option == "labels":
                service["labels"] = {**service.get("labels", {}), **value}
            else:
                service[option] = [*service.get(option, ()), value]
        return self.run()

    def _build_entry(self, name):
        service = {"name": PREFIX + name, "resolve_image": "never", **self.services[name]}
        if secrets := service.get("secrets"):
            service["secrets"] = [{"secret_name": one} for one in secrets]
        return service

    def _read(self, results):
        """A list always waits, so it may fail after its change was accepted."""
        failed = next((one for one in results if one.get("failed") and not one.get("changed")), None)
        lines = [text for one in results for text in (one.get("msg", ""), *one["warnings"])]
        return failed and failed.get("cause", ""), "\n".join(lines)


class Tasks(Client):
    """A role with a task for each service, and then one that removes each former service."""

    def _apply(self, _bodies):
        present = {one["Spec"]["Name"] for one in self.project.call("GET", "/services")}
        former = sorted(present.difference(PREFIX + name for name in self.services))
        tasks = [{**self._build_entry(name), "exclusive": True, "wait": False} for name in self.services]
        results = []
        for task in (*tasks, *({"name": name, "state": "absent"} for name in former)):
            results.append(self.project.apply("swarm_service", **task))
            if results[-1].get("failed"):
                break
        self._last = task["name"]
        return self._read(results)

    def _list_edits(self, text):
        for snippet, option in re.findall(r"add `([^`]*)` to (\w+) in the task", text):
            yield self._last, option, yaml.load(snippet, _AnsibleLoader)


class Lists(Client):
    def _apply(self, _bodies):
        entries = [self._build_entry(name) for name in self.services]
        options = {"owner": "shop", "services": entries, "prune": True}
        return self._read([self.project.apply("swarm_workloads", **options)])

    def _list_edits(self, text):
        for snippet, option, name in re.findall(r"add `([^`]*)` to (\w+) of (\w+) in swarm_services", text):
            yield name, option, yaml.load(snippet, _AnsibleLoader)


class Stack(Client):
    def _apply(self, bodies):
        top = {"volumes": {}, "secrets": {}, "networks": {}}
        self.project.write({name: _to_compose(one, top) for name, one in self.services.items()}, **top)
        output = self.project.run("deploy --resolve-image never --prune --detach")
        causes = [body["cause"] for body in bodies if "cause" in body]
        return (causes or [""])[-1] if output.code else None, output.out + output.err

    def _list_edits(self, text):
        place = (
            r"add `([^`]*)` to ([\w.]+) of service (\w+) in the Compose file(?:, and `([^`]*)` to the top)?"
        )
        for snippet, key, name, volume in re.findall(place, text):
            if key == "deploy.labels":
                yield name, "labels", yaml.safe_load(snippet)
            else:
                source, target = yaml.safe_load(snippet).split(":")
                yield name, "mounts", {"source": yaml.safe_load(volume)[source]["name"], "target": target}


def _to_compose(service, top):
    """Return a service of a Compose file, and add what it refers to to ``top``."""
    deploy = {key: service[key] for key in ("labels", "replicas", "mode", "update_config") if key in service}
    deploy["placement"] = service.get("placement", {})
    deploy["resources"] = {"reservations": service.get("reservations", {})}
    found = {"image": service["image"], "deploy": deploy, "volumes": [], "ports": []}
    for mount in service.get("mounts", ()):
        key = mount["source"] if mount["source"].startswith("/") else re.sub(r"\W", "", mount["source"])
        top["volumes"] |= {} if key.startswith("/") else {key: {"name": mount["source"]}}
        found["volumes"].append(f"{key}:{mount['target']}")
    for port in service.get("publish", ()):
        parts = (port.get("host_ip"), port["published_port"], port["target_port"])
        found["ports"].append(":".join(str(part) for part in parts if part))
    for kind in ("secrets", "networks"):
        if names := service.get(kind):
            found[kind] = names
            top[kind] |= {name: {"external": True} for name in names}
    return found
