# SPDX-License-Identifier: Apache-2.0
"""Check the groups and variables of the inventory, so that a misspelt option is not silently ignored."""

from __future__ import annotations

import contextlib
import difflib
import ipaddress
import json
import re
import shlex
from pathlib import Path

from ansible import context
from ansible.errors import AnsibleError, AnsiblePromptInterrupt, AnsiblePromptNoninteractive
from ansible.module_utils.common.arg_spec import ArgumentSpecValidator
from ansible.plugins.action import ActionBase
from ansible.template import trust_as_template
from ansible.utils.vars import load_extra_vars
from ansible_collections.swarm.cluster.plugins.module_utils._shared import option_values
from ansible_collections.swarm.cluster.plugins.plugin_utils import inventory_groups, node_states, own_variables, run_facts, shared_variables, workload_variables
from ansible_collections.swarm.cluster.plugins.plugin_utils import planned, site_scope, variable_references
from ansible_collections.swarm.cluster.plugins.plugin_utils.terminal import is_automated
from ansible_collections.swarm.cluster.plugins.plugin_utils.variable_check import VariableCheck
from ansible_collections.swarm.cluster.plugins.plugin_utils.variable_references import load_playbook_options, load_role_options

DEPRECATED = {"swarm_agent_front_door_port": "swarm_agent_join_port"}
LOOKUP = trust_as_template("hostvars[host][name]")
ALLOWED = "swarm_allowed_variables"
# A guess must not lead to these variables, which can cost data.
LOSSY = {
    "cluster_assume_yes",
    "cluster_force",
    "cluster_remove",
    "cluster_skip_missing",
    "swarm_force_init",
    "swarm_prune_workloads",
    "swarm_remove_unlisted_after",
}
NEEDS_MANAGER = ("backup", "doctor", "rotate_ca", "rotate_tokens", "site --tags workloads")


def check_variables(templar, hostvars, hosts, labelled=()):
    """Validate the names and values of all roles' variables. Returns (problems, warnings). ``labelled``: the hosts whose labels this run sets."""
    options = load_role_options()
    invalid, names, unquoted = {}, {}, {}
    for host in hosts:
        variables, values = hostvars[host], {}
        for name in options.keys() & set(variables) - workload_variables.VARIABLES.keys():
            # A value may depend on facts or role defaults. Its role validates it later.
            with contextlib.suppress(AnsibleError):
                values[name] = templar.evaluate_expression(LOOKUP, local_variables={"host": host, "name": name})
        checked = ArgumentSpecValidator(options).validate(values)
        for message in checked.error_messages:
            invalid.setdefault(message, []).append(host)
        labels = values.get("swarm_node_labels")
        for key, value in labels.items() if isinstance(labels, dict) else ():
            if value is None or isinstance(value, (bool, float)):
                refused = host in labelled and not isinstance(value, float)  # swarm_node would, after the installation
                message = "swarm_node_labels.%s is read as %s: put it in quotes" % (key, json.dumps(value))
                (invalid if refused else unquoted).setdefault(message, []).append(host)
        if isinstance(values.get("swarm_engine_version"), float):
            unquoted.setdefault("swarm_engine_version is read as %s: put it in quotes" % values["swarm_engine_version"], []).append(host)
        allowed = checked.validated_parameters.get(ALLOWED) or ()
        if values.get("swarm_remove_unlisted_after") and "swarm_remove_unlisted_after" not in allowed:
            try:
                option_values.nanoseconds(values["swarm_remove_unlisted_after"], "swarm_remove_unlisted_after")
            except option_values.Invalid as error:
                invalid.setdefault(str(error), []).append(host)
        names[host] = [name for name in variables if name not in allowed]
    problems = variable_problems(names, set(options))
    if problems:
        problems.append("list variables of your own in " + ALLOWED)
    problems += ["%s (on %s)" % (message, ", ".join(where)) for message, where in invalid.items()]
    used = set().union(*names.values())
    warnings = ["variable %s is deprecated; use %s" % pair for pair in DEPRECATED.items() if pair[0] in used]
    return problems, warnings + ["%s (on %s)" % (message, ", ".join(where)) for message, where in unquoted.items()]


def group_problems(groups, managers, workers, addresses, proxies=inventory_groups.DEFAULTS.proxies):
    found = []
    if not groups.get(managers):
        found.append("the group %s is missing or empty: name at least one host in it" % managers)
    both = sorted(set(groups.get(managers, ())) & set(groups.get(workers, ())))
    if both:
        found.append("%s in both %s and %s: choose one" % (", ".join(both), managers, workers))
    outside = sorted(set(groups.get(proxies, ())) - {*groups.get(managers, ()), *groups.get(workers, ())})
    if outside:
        found.append("%s in %s must also be in %s or %s" % (", ".join(outside), proxies, managers, workers))
        if managers != inventory_groups.DEFAULTS.managers:
            found.append("each swarm needs its own swarm_proxies_group")
    seen = {}
    for host in sorted(set(groups.get(managers, ())) | set(groups.get(workers, ()))):
        seen.setdefault(addresses[host], []).append(host)
    for address, hosts in sorted(seen.items()):
        if len(hosts) > 1:
            found.append("%s have the same address, %s: each host needs its own" % (" and ".join(hosts), address))
    return found


def variable_problems(host_variables, known):
    """``host_variables`` maps a host to the names of its variables."""
    unknown = {}
    for host, names in sorted(host_variables.items()):
        for name in names:
            if name.startswith("swarm_") and name not in known:
                unknown.setdefault(name, []).append(host)
    found = []
    for name, hosts in sorted(unknown.items()):
        near = difflib.get_close_matches(name, sorted(known - set(DEPRECATED) - LOSSY), 1)
        hint = ": did you mean %s?" % near[0] if near else ": see docs/reference/variables.md"
        shown = ", ".join(hosts[:3]) + (" and %d more" % (len(hosts) - 3) if len(hosts) > 3 else "")
        found.append("unknown variable %s (of %s)%s" % (name, shown, hint))
    return found


def list_ignored_files(sources, groups, used):
    """Warn of variable files whose group or host is not in the inventory, because Ansible skips them silently.
    ``used``: the variables that the swarm's hosts have. A file without others may belong to a second inventory."""
    found = []
    for folder in sorted({path if path.is_dir() else path.parent for path in map(Path, sources) if path.exists()}):
        for kind, known in (("group", groups), ("host", groups.get("all", ()))):
            for path in sorted((folder / (kind + "_vars")).glob("[!.]*")):
                name = re.sub(r"\.(ya?ml|json)$", "", path.name)
                if name in known or path.name in known or name.endswith(("~", ".bak", ".orig", ".example")):
                    continue
                lost = sorted(read_variable_names(path) - used)
                if lost:
                    advice = "move them to group_vars/all.yml, or add the group" if kind == "group" else "correct the file's name"
                    text = "%s is ignored, because the inventory has no %s %s. These variables have no effect: %s; %s"
                    found.append(text % (path, kind, name, ", ".join(lost), advice))
    return found


def read_variable_names(path):
    """The roles' variables that a file or folder sets. Encrypted and unreadable files count as empty."""
    found = set()
    for file in path.rglob("*") if path.is_dir() else (path,):
        with contextlib.suppress(OSError):
            found.update(re.findall(r'(?m)(?:^|")(swarm_\w+)"?\s*:', file.read_text(encoding="utf-8-sig", errors="replace")))
    return found


def option_problems(playbook, given, known, allowed=()):
    """``given``: the user's extra variables. ``known``: the options of each playbook, by its name. Those of roles are checked elsewhere."""
    own = known[playbook]
    allowed = {*allowed, *own_variables.CUSTOMARY}
    found = own_variables.list_reserved_problems(allowed.intersection(given).difference(*known.values()))
    for name in sorted(given):
        if not name.startswith("cluster_") or name in own or name in allowed:
            continue
        others = [other for other in sorted(known) if name in known[other]]
        near = difflib.get_close_matches(name, sorted(set(own) - LOSSY), 1)
        if others:
            hint = ": that is an option of " + " and ".join("swarm.cluster.%s" % other for other in others)
        elif near:
            hint = ": did you mean %s? List variables of your own in %s" % (near[0], ALLOWED)
        else:
            hint = ": it has %s. List variables of your own in %s" % (", ".join(sorted(own)) or "none", ALLOWED)
        found.append("swarm.cluster.%s has no option %s%s" % (playbook, name, hint))
    # What is required may also stand in the inventory, and templates have no value yet.
    specs = {name: {key: value for key, value in spec.items() if key not in ("description", "required")} for name, spec in own.items()}
    values = {name: given[name] for name in own if name in given and "{{" not in str(given[name])}
    checked = ArgumentSpecValidator(specs).validate(values)
    return found + checked.error_messages


def find_host_problems(playbook, groups, selected, removes=False, step="", names=inventory_groups.DEFAULTS):
    """Why a playbook would skip its work. ``selected``: the hosts of this run. ``removes``, ``step``: its cluster_remove and cluster_step."""
    managers = list(groups.get(names.managers, ()))
    if playbook == "migrate" and not managers and step != "install":  # the first check has no groups yet
        managers = list(groups.get("all", ()))
    needed, what = [*managers, *groups.get(names.workers, ())], "a manager or worker"
    if not needed:
        return [inventory_groups.describe_missing_managers(names, groups)]
    if playbook == "restore":
        needed, what = managers[:1], "the first manager"
    elif playbook in NEEDS_MANAGER or (playbook == "scale" and removes) or (playbook == "migrate" and step != "install"):
        needed, what = managers, "a manager"
    if set(needed) & set(selected):
        return []
    advice = "add %s to --limit" % needed[0] if needed else inventory_groups.describe_missing_managers(names, groups)
    return ["swarm.cluster.%s needs %s in the run: %s" % (playbook, what, advice)]


def key_problems(keys, hint):
    """Private keys that do not exist. ``keys`` maps each host to the key for its SSH connection."""
    lost = {}
    for host, path in sorted(keys.items()):
        if path and not Path(path).expanduser().is_file():
            lost.setdefault(path, []).append(host)
    return [
        "the SSH key %s (of %s) does not exist on this controller%s" % (path, ", ".join(hosts), ": " + hint if hint else "")
        for path, hosts in sorted(lost.items())
    ]


def strangers(nodes, known_ids, hosts):
    """Nodes of the swarm that are not in the inventory, and the former records of hosts that joined again, each with a text about it.
    ``hosts`` maps each host to its address."""
    names = {name for host in hosts for name in (host, host.partition(".")[0])}
    addresses = set(hosts.values())
    up = {node["Description"]["Hostname"] for node in nodes if node["Status"]["State"] != "down"}
    found = []
    for node in nodes:
        name, address = node["Description"]["Hostname"], node["Status"].get("Addr") or ""
        if node["Status"]["State"] == "down" and name in up:
            found.append((node, "%s (which has joined again since)" % node["ID"]))
            continue
        if node["ID"] not in known_ids and not {name, name.partition(".")[0]} & names and address not in addresses:
            found.append((node, "%s (%s, %s)" % (name, address or "address unknown", node["Status"]["State"])))
    return sorted(found, key=lambda one: one[1])


def unwanted(nodes, unnamed, names):
    """The nodes that a user wants to remove by host name or id, among those that are not in the inventory. Returns (ids, problems, unknown names)."""
    ids, problems, unknown = [], [], []
    for name in names:
        called = [node for node in nodes if name in (node["ID"], node["Description"]["Hostname"])]
        found = [node for node in called if node in unnamed]
        if len(found) > 1:
            problems.append("%d nodes are called %s: name them by their ids (%s)" % (len(found), name, ", ".join(n["ID"] for n in found)))
        elif found:
            ids.append(found[0]["ID"])
        elif called:
            problems.append("%s is in the inventory, so the next run would add it again: remove it from the inventory first" % name)
        else:
            unknown.append(name)
    return ids, problems, unknown


def even_managers(count):
    if count and count % 2 == 0:
        return (
            "%d managers tolerate no more failures than %d: use an odd number" % (count, count - 1)
        )
    return None


def _seen(variables):
    """A host's membership, if this run has gathered it."""
    return run_facts.get_facts(variables).get("swarm") or {}


class ActionModule(ActionBase):
    """Nothing runs on any host."""

    _requires_connection = False
    _supports_check_mode = True
    _VALID_ARGS = frozenset(("managers", "workers", "nodes", "playbook", "begins_site", "remove", "confirm", "assume_yes", "compare_managers", "stage"))

    def run(self, tmp=None, task_vars=None):
        result = super().run(tmp, task_vars)
        _result, arguments = self.validate_argument_spec(
            {
                "managers": {"type": "str"},
                "workers": {"type": "str"},
                "confirm": {"type": "str"},
                "assume_yes": {"type": "bool", "default": False},
                "playbook": {"type": "str"},
                "begins_site": {"type": "bool", "default": False},
                "compare_managers": {"type": "bool", "default": False},
                "stage": {"type": "str", "choices": ["gathered", "inspected"]},
                "nodes": {"type": "list", "elements": "dict", "default": []},
                "remove": {"type": "list", "elements": "str"},
            }
        )
        if arguments["confirm"]:
            self._display.warning(arguments["confirm"])
            if not arguments["assume_yes"] and not self._confirm(arguments["confirm"]):
                result.update(failed=True, msg="Cancelled. Nothing was removed.")
            return result
        if arguments["playbook"]:
            if arguments["begins_site"]:
                planned.write({})
            result.update({"changed": False, "problems": [], **self._check_run(arguments["playbook"], task_vars, arguments["begins_site"])})
            if result["problems"]:  # the plan of the run would bury them
                result = {key: result[key] for key in ("changed", "problems", "warnings") if key in result}
                result.update(failed=True, msg="; ".join(result["problems"]))
            return result
        named = inventory_groups.read_names(self._templar, task_vars)
        managers, workers = arguments["managers"] or named.managers, arguments["workers"] or named.workers
        used_names = named._replace(managers=managers, workers=workers)
        leaving = node_states.read_leaving(self._templar, task_vars, used_names.list_members(task_vars["groups"]))
        groups, hostvars = node_states.omit_hosts(task_vars["groups"], used_names, leaving), task_vars["hostvars"]
        check = VariableCheck(self._templar, self._loader, task_vars, self._task.get_play(), used_names)
        if stage := arguments["stage"]:
            found = check.check_gathered() if stage == "gathered" else check.check_inspected()
            if found:
                result.update(failed=True, msg="; ".join(found))
            return result
        if arguments["compare_managers"]:
            found = [inventory_groups.describe_missing_managers(named, groups)]
            if groups.get(managers):
                found = self._compare_managers(groups[managers], hostvars)
            if found:
                result.update(failed=True, problems=found, msg="invalid inventory: " + "; ".join(found))
            return result
        hosts = sorted(set(groups.get(managers, ())) | set(groups.get(workers, ())))
        if arguments["nodes"]:
            # This is the end of a run: the roles have set variables of their own, so the user's cannot be checked any more.
            known = {_seen(hostvars[host]).get("node_id") or "" for host in hosts}
            listed = [*hosts, *(leaving if arguments["remove"] is None else ())]
            plain = {host: str(hostvars[host].get("ansible_host") or host) for host in listed}
            found = strangers(arguments["nodes"], known, plain)
            unnamed = [text for _node, text in found]
            result.update(changed=False, problems=[], strangers=unnamed)
            if arguments["remove"] is not None:
                names = [name.strip() for name in arguments["remove"] if name.strip()]
                ids, problems, unknown = unwanted(arguments["nodes"], [node for node, _text in found], names)
                result.update(leaving=ids, problems=problems)
                if problems:
                    result.update(failed=True, msg="nothing was removed: " + "; ".join(problems))
                elif unknown:
                    result["warnings"] = ["the swarm has no node %s, so there is nothing to remove" % ", ".join(unknown)]
            elif unnamed:
                listed = ",".join(one.partition(" ")[0] for one in unnamed)
                result["warnings"] = [
                    f"the swarm has nodes that are not in the inventory: {', '.join(unnamed)}. They are left unchanged. Add them to the "
                    "inventory, or remove them from the swarm: run the playbook swarm.cluster.scale with --extra-vars "
                    f"cluster_remove={shlex.quote(listed)}"
                ]
            return result
        labelled = task_vars["ansible_play_hosts"] if task_vars.get("cluster_sets_labels") else ()
        found, warnings = self._check_members(task_vars, used_names, leaving, labelled)
        found += check.check_gathered()
        result.update(changed=False, problems=found, **({"warnings": warnings} if warnings else {}))
        if found:
            result.update(failed=True, msg="invalid inventory: " + "; ".join(found))
        return result

    def _check_members(self, task_vars, names, leaving, labelled):
        """Check the groups and the variables of their hosts. Returns (problems, warnings)."""
        groups, hostvars = node_states.omit_hosts(task_vars["groups"], names, leaving), task_vars["hostvars"]
        hosts = sorted(set(names.list_members(groups)))
        # A replacement may have the address of a lost host. That of an absent one would get it stopped.
        lost = [host for host, state in leaving.items() if state == node_states.LOST]
        contacted = node_states.omit_hosts(task_vars["groups"], names, lost)
        addresses = {host: self._address(hostvars[host], host) for host in names.list_members(contacted)}
        found = group_problems(contacted, names.managers, names.workers, addresses, names.proxies)
        problems, warnings = check_variables(self._templar, hostvars, hosts, labelled)
        used = set().union(*(hostvars[host] for host in (*hosts, *leaving)))
        warnings += list_ignored_files(task_vars.get("ansible_inventory_sources") or (), groups, used)
        # ansible-pull sets --connection local, on a machine that has no key for the hosts.
        remote = [host for host in hosts if (self._own(hostvars[host], "ansible_connection") or context.CLIARGS.get("connection")) != "local"]
        keys = {host: self._own(hostvars[host], "ansible_ssh_private_key_file") for host in remote}
        problems += key_problems(keys, next((hint for hint in (self._own(hostvars[host], "inventory_hint") for host in hosts) if hint), ""))
        return found + problems, warnings + list(filter(None, [even_managers(len(groups.get(names.managers, ())))]))

    def _begin_site(self, checked, task_vars, variables, names, leaving):
        """Plan the inspection for site.yml, and check its hosts' variables unless they need facts. ``variables``: those of its first host."""
        play, playbook, hostvars = self._task.get_play(), checked["playbook"], task_vars["hostvars"]
        selected = [host for host in names.list_members(task_vars["groups"]) if host in task_vars["ansible_play_hosts"]]
        own = {**task_vars, **variables, "cluster_variable_check": checked}
        scope = site_scope.decide_scope(self._templar.copy_with_new_env(available_variables=own), self._loader, own, play.tags)
        parts = variable_references.select_tags([*site_scope.HOST_PARTS, "workloads"], task_vars, play.tags)
        removes = scope == "hosts" and playbook in ("site", "scale") and "membership" in parts and set(selected).intersection(leaving)
        early = ["check_inventory"] * checked["needs_facts"] + ["plan_removal"] * bool(removes)
        hosts = {host: {**hostvars.raw_get(host), **play.get_vars(), **load_extra_vars(self._loader)} for host in selected}
        planned.write(site_scope.plan_inspection(scope, hosts, task_vars["groups"].get(names.managers, ()), leaving, early))
        # A playbook that has run roles before this one has checked them, and the roles have set variables of their own since.
        is_checked = checked["needs_facts"] or self._templar.template(task_vars.get("cluster_checked", False))
        found, warnings = ([], []) if is_checked else self._check_members(task_vars, names, leaving, selected)
        found[:1] = ["invalid inventory: " + one for one in found[:1]]
        return {**checked, "scope": scope, "parts": sorted(parts), "leaving": list(leaving), "problems": found, "warnings": checked["warnings"] + warnings}

    def _check_run(self, playbook, task_vars, begins_site=False):
        """Check a playbook's groups, options and hosts. Returns the task's result. The task's own host may be unrelated to the swarm."""
        groups, hostvars, selected = task_vars["groups"], task_vars["hostvars"], task_vars["ansible_play_hosts_all"]
        extra = load_extra_vars(self._loader)
        play = {**self._task.get_play().get_vars(), **extra}
        by_host = inventory_groups.read_names_by_host(self._templar, hostvars, groups["all"], play)
        names = inventory_groups.select_names({host: by_host[host] for host in selected if host in by_host}, groups)
        # A larger playbook may import this one, and be limited to other hosts.
        elsewhere = "ansible_limit" in task_vars and playbook != "migrate"
        if elsewhere and not names and inventory_groups.list_swarms(by_host, groups):
            return {"warnings": ["swarm.cluster.%s does nothing, because --limit has no host of a swarm" % playbook]}
        names = names or inventory_groups.read_names(self._templar, task_vars)
        members = names.list_members(groups)
        first = next((host for host in members if host in selected), selected[0])
        variables = {**hostvars.raw_get(first), **play, "hostvars": hostvars}
        resolve = self._templar.copy_with_new_env(available_variables=variables).template
        removes, step = (resolve(variables.get(name, "")) for name in ("cluster_remove", "cluster_step"))
        found = []
        if playbook != "migrate" or members or names != inventory_groups.DEFAULTS:  # its first check has no groups yet
            found = inventory_groups.list_name_problems(names, by_host, groups)
            found += inventory_groups.list_manager_problems(playbook, names, groups)
        if elsewhere and not found and first not in members:
            return {"warnings": ["swarm.cluster.%s does nothing, because --limit has no host of %s or %s" % (playbook, names.managers, names.workers)]}
        found = found or inventory_groups.list_source_problems(names, groups, variables, play)
        try:
            leaving = node_states.read_leaving(self._templar, task_vars, members)
        except AnsibleError as error:
            return {"problems": ["invalid inventory: " + error.message]}
        checked = VariableCheck(self._templar, self._loader, task_vars, self._task.get_play(), names).check_offline(playbook)
        if checked.get("lacks_files"):  # they may resolve the other problems
            return checked
        found = found or node_states.list_problems(names, groups, leaving) or checked["problems"]
        groups = node_states.omit_hosts(groups, names, leaving)
        if not found and playbook in shared_variables.PLAYBOOKS:
            found = self._compare_managers(groups.get(names.managers, ()), hostvars)
        if not found and playbook == "site" and groups.get(names.managers):
            managers, workers = (
                {host: {**hostvars.raw_get(host), **play, "hostvars": hostvars} for host in groups.get(group, ())}
                for group in (names.managers, names.workers)
            )
            found = workload_variables.list_problems(self._templar, self._loader, managers, workers)
        if found:
            found[0] = "invalid inventory: " + found[0]
        left_out = [host for host in selected if host in leaving]
        is_release = playbook == "site" and self._is_release(task_vars, [play, *map(hostvars.raw_get, groups.get(names.managers, ()))])
        is_removal = left_out and playbook in ("site", "scale") and not removes and not is_release
        if not found and not is_removal:
            found = find_host_problems("site --tags workloads" if is_release else playbook, groups, selected, removes, step, names)
            if found and left_out:
                found.append("it leaves out %s, whose swarm_node_state is absent or lost" % ", ".join(left_out))
        known = load_playbook_options()
        allowed = inventory_groups.read_allowed(self._templar, variables)
        found += option_problems(playbook, extra, known, allowed)
        ours = {*load_role_options(), *known[playbook]}
        warnings = checked["warnings"] + inventory_groups.warn_of_missing_groups(names, groups)
        for own in (variables, *({**hostvars.raw_get(host), **play} for host in members)):
            warnings += own_variables.list_case_problems(set(own).difference(inventory_groups.read_allowed(self._templar, own)), ours)
        found += own_variables.list_misspelt_groups(set(variables).difference(allowed))
        found += run_facts.list_cache_problems(task_vars)
        checked = {**checked, "problems": list(dict.fromkeys(found)), "warnings": list(dict.fromkeys(warnings))}
        return self._begin_site(checked, task_vars, variables, names, leaving) if begins_site and not found else checked

    def _is_release(self, task_vars, sources):
        """Whether the tags select only the workloads, and any of the variables in ``sources`` declare some."""
        scope = site_scope.select_scope(task_vars["ansible_run_tags"], task_vars["ansible_skip_tags"], self._task.get_play().tags)
        return scope == "workloads" and any(name in own for own in sources for name in workload_variables.VARIABLES)

    def _compare_managers(self, managers, hostvars):
        def evaluate(host, name):
            return self._templar.evaluate_expression(LOOKUP, local_variables={"host": host, "name": name})

        return shared_variables.list_conflicts({host: hostvars.raw_get(host) for host in managers}, evaluate, load_role_options())

    def _confirm(self, warning):
        """Prompt on a terminal. The pause module cannot distinguish an empty answer from an unattended run."""
        if is_automated():
            return True
        try:
            # Ansible prints warnings only after the task, so the prompt repeats it.
            return self._display.prompt_until(warning + "\nType yes to continue:").strip().lower() == b"yes"
        except AnsiblePromptNoninteractive:
            return True
        except AnsiblePromptInterrupt:
            return False

    def _own(self, variables, name):
        """A host's variable, with its templates resolved. The others stay unresolved: they may need facts."""
        return str(variables.get(name) or "")

    def _address(self, variables, host):
        address = variables.get("ansible_host") or host
        port = variables.get("ansible_port") or 22
        try:
            return "%s port %s" % (ipaddress.ip_address(str(address)), port)
        except ValueError:
            return "%s port %s" % (address, port)
