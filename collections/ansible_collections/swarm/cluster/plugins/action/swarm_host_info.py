# SPDX-License-Identifier: Apache-2.0
"""Gather facts about a host, and check on the controller whether it is fit. All problems are reported at once."""

from __future__ import annotations

import shlex
import time

from ansible.errors import AnsibleConnectionFailure
from ansible.module_utils.parsing.convert_bool import boolean
from ansible.plugins.action import ActionBase
from ansible_collections.swarm.cluster.plugins.module_utils import _confinement, _haproxy, _programs
from ansible_collections.swarm.cluster.plugins.module_utils._client import BROKEN, UNLOCK
from ansible_collections.swarm.cluster.plugins.plugin_utils import node_states, pipelining, private_results, run_facts
from ansible_collections.swarm.cluster.plugins.plugin_utils.launching import LaunchingAction

PYTHON_AT_LEAST = (3, 9)  # for this collection's modules, not the agent
# Those for which the package index has wheels of everything in requirements.lock.
ARCHITECTURES = ("x86_64", "aarch64")
SUDO_RS_ADVICE = (
    "If the host's sudo is sudo-rs, as on Ubuntu 26.04, its password prompt needs ansible-core 2.22 or later. "
    "Upgrade Ansible, or set ansible_become_exe to the classic sudo (Ubuntu: sudo.ws)"
)


def problems(host, checks, skew, max_skew, min_free_mb, guest=False, any_architecture=False, pending=()):
    """The problems, each with what to do about it; a pure function of the host's facts.

    What the same run installs is no problem: the roles check again afterwards. ``pending`` is the module's option.
    """
    found = []
    if not host["root"]:
        found.append("root is needed: connect as root or set ansible_become to true")
    if abs(skew) > max_skew:
        found.append(
            "the clock is %s %s the controller's. Certificates and leases depend on it, so run timedatectl set-ntp true"
            % (_duration(abs(skew)), "ahead of" if skew > 0 else "behind")
        )
    if "engine" in checks or "agent" in checks:
        if not host["systemd"]:
            found.append("systemd does not run here: the roles need it to run services")
    if "engine" in checks:
        found += engine_problems(host, guest, pending)
    if "agent" in checks:
        found += agent_problems(host, min_free_mb, any_architecture, pending)
    if "member" in checks:
        found += member_problems(host)
    if "proxy" in checks:
        proxy = host["proxy"]
        uses_files = "package_files" in pending and not proxy["present"]  # instead of the mirrors' release
        found += _haproxy.list_problems(dict(proxy, version=[]) if uses_files else proxy)
    return found


def lacks_engine(host):
    return not host["engine"]["answers"] and not host["engine"]["unit"]["there"]


def engine_problems(host, guest, pending):
    found = []
    if host["daemon_json"]["error"]:
        found.append("%s: repair or remove it" % host["daemon_json"]["error"])
    if host["metrics"]["conflicts_with_engine"]:
        found.append(
            "%s is also the Docker Engine's metrics-addr: change either that setting or swarm_agent_metrics_addr"
            % host["metrics"]["address"]
        )
    engine = host["engine"]
    if not engine["answers"]:
        return found
    if guest or "engine_upgrade" not in pending:
        found += _programs.list_problems({"dockerd": engine["version"]})
    if host["systemd"] and not engine["unit"]["there"] and not guest:
        found.append(
            "the engine at %s has no unit docker.service, as with Ubuntu's snap or Podman: "
            "replace it with the package docker-ce or docker.io" % engine["socket"]
        )
    if engine.get("conflicts") and not guest:
        found.append(
            "dockerd has flags for %s, and would not start with the same keys in daemon.json. Remove the flags, which "
            "systemctl cat docker shows, and restart the engine. Alternatively, remove the keys from "
            "swarm_engine_settings and daemon.json" % ", ".join(engine["conflicts"])
        )
    if engine["swarm"] not in ("inactive", "") and not guest:
        socket = f"unix://{engine['socket']}"
        found.append(
            f"the Docker Engine's own swarm mode is {engine['swarm']}. To let both swarms share the engine, set swarm_engine_guest to true. Otherwise, move "
            f"its services elsewhere first. Then `docker --host {shlex.quote(socket)} swarm leave --force` removes the host from that swarm. This ends its "
            "remaining tasks and, on the last manager, that swarm is lost"
        )
    return found


def kernel_problems(host):
    lacking = [part for part in _confinement.MODULES if host["kernel"].get(part) is False]
    confinement = host["confinement"]
    if not host["root"] or not (lacking or confinement["namespaces"] is False):
        return []
    packages = sorted({names[0] for names in host["platform"]["kernel_modules"].values()})
    if packages and lacks_engine(host) and not confinement["container"] and confinement["namespaces"] is not False:
        return []  # they are installed with the engine
    return [_confinement.advise_on_kernel(confinement, lacking, packages)]


def agent_problems(host, min_free_mb, any_architecture, pending):
    # All package files are installed with a new engine, and may replace these programs.
    found = [] if "package_files" in pending and lacks_engine(host) else _programs.list_problems(host["programs"])
    if not any_architecture and (host["machine"] not in ARCHITECTURES or host["bits"] != 64):
        found.append(
            "a %d-bit system on %s is not supported: the agent's dependencies need a 64-bit system on %s"
            % (host["bits"], host["machine"], " or ".join(ARCHITECTURES))
        )
    for user in host["metrics"]["users"]:
        found.append(
            "the metrics address %s is used by process %d (%s): stop it or change swarm_agent_metrics_addr"
            % (host["metrics"]["address"], user["pid"], user["command"][:60])
        )
    version = tuple(host["python"]["version"])
    if version < PYTHON_AT_LEAST:
        found.append(
            "Python %s is too old: %d.%d or newer is needed. Install one and name it in ansible_python_interpreter"
            % ((".".join(map(str, version)),) + PYTHON_AT_LEAST)
        )
    if host["agent_python"]["error"]:
        found.append(host["agent_python"]["error"])
    if not host["libc"][0]:
        found.append("the host's C library is not glibc, and swarm-agent has no packages for other C libraries")
    found += kernel_problems(host)
    for directory, free in sorted(host["free_mb"].items()):
        if free < min_free_mb:
            found.append("only %d MB are free for %s, %d are needed: free disk space" % (free, directory, min_free_mb))
    for user in host["ports"]:
        found.append(
            "port %d/%s is used by process %d (%s): stop it or choose another port"
            % (user["port"], user["protocol"], user["pid"], user["command"][:60])
        )
    return found


def member_problems(host):
    swarm = host["swarm"]
    if swarm["state"] == "error":
        return ["it cannot take part in its swarm: %s. %s" % (swarm["reason"], BROKEN)]
    if swarm["state"] == "locked":
        return ["it is locked. %s" % UNLOCK]
    return []


def _duration(seconds):
    if seconds >= 3600:
        return "%.1f hours" % (seconds / 3600)
    return "%.0f seconds" % seconds


class ActionModule(LaunchingAction):
    """Runs the module of the same name and adds the checks that need the controller."""

    module = "swarm_host_info"
    _supports_async = False

    def run(self, tmp=None, task_vars=None):
        result = ActionBase.run(self, tmp, task_vars)
        try:
            probed = pipelining.probe(self, task_vars)
            before = time.time()
            result.update(private_results.run_unprinted(self, task_vars))
        except AnsibleConnectionFailure as error:
            if "privilege escalation prompt" not in str(error):
                raise
            raise AnsibleConnectionFailure("%s. %s" % (str(error).rstrip(": "), SUDO_RS_ADVICE)) from None
        after = time.time()
        if result.get("failed"):
            return result
        result["ansible_facts"].update(probed)
        host = result["ansible_facts"]["cluster_host"]
        # The module read the host's clock between these two moments.
        skew = host["time"] - after if host["time"] > after else min(0.0, host["time"] - before)
        host["clock_skew"] = round(skew, 3)
        host["run_id"] = run_facts.get_run_id()
        arguments = self._task.args
        host["commands"] = arguments.get("commands") or []
        found = problems(
            host,
            arguments.get("checks") or [],
            skew,
            int(arguments.get("max_clock_skew") or 60),
            int(arguments.get("min_free_mb") or 500),
            guest=boolean(arguments.get("guest") or False),
            any_architecture=boolean(arguments.get("any_architecture") or False),
            pending=arguments.get("pending") or [],
        )
        if "member" in (arguments.get("checks") or []):
            found += run_facts.list_cache_problems(task_vars)
            if node_states.read_state(self._templar, task_vars) != node_states.PRESENT:
                found.append("its swarm_node_state is absent or lost, which only the playbook swarm.cluster.site handles: leave the host out of this play")
        if host["confinement"]:
            for text in _confinement.list_warnings(host["confinement"], installed=host["units"]["swarm-agent.service"]["there"]):
                self._display.warning("%s %s" % (task_vars["inventory_hostname"], text))
        if "agent" in (arguments.get("checks") or []) or "engine" in (arguments.get("checks") or []):
            for text in _programs.list_warnings(dict(host["programs"], dockerd=host["engine"].get("version", ""))):
                self._display.warning("%s: %s" % (task_vars["inventory_hostname"], text))
        opens = self._templar.template(task_vars.get("swarm_agent_open_ports", False))
        if host["ufw_closed"] and not boolean(opens, strict=False):
            # Not an error: a single host needs no open port, and ufw does not list its before.rules.
            self._display.warning(
                "ufw on %s blocks ports that the swarm uses. Open them to the other hosts: %s"
                % (task_vars["inventory_hostname"], "; ".join("ufw allow " + p for p in host["ufw_closed"]))
            )
        if found:
            result.pop("ansible_facts")  # the facts would bury the problems
            result["failed"] = True
            result["problems"] = found
            result["msg"] = "%s failed preflight checks: %s" % (task_vars["inventory_hostname"], "; ".join(found))
        return private_results.hide_if_secret(result)
