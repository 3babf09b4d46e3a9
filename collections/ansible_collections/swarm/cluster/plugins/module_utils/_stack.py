# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: send Compose files to the swarm's API, and format its changes."""

from __future__ import annotations

import base64
import contextlib
import json
import os
import re

from ansible_collections.swarm.cluster.plugins.module_utils import _env_files
from ansible_collections.swarm.cluster.plugins.module_utils._shared import hidden_values
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError
from ansible_collections.swarm.cluster.plugins.module_utils._shared import version_labels
from ansible_collections.swarm.cluster.plugins.module_utils._shared.assignments import FieldAssignment, apply, difference, readable
from ansible_collections.swarm.cluster.plugins.module_utils._shared.client.docker_logins import find_logins
from ansible_collections.swarm.cluster.plugins.module_utils._drafts import MissingFile
from ansible_collections.swarm.cluster.plugins.module_utils._shared.own_files import OwnFiles
from ansible_collections.swarm.cluster.plugins.module_utils._shared.client.deployments import encode_file, send_project
from ansible_collections.swarm.cluster.plugins.module_utils._shared.image_names import strip_digest
from ansible_collections.swarm.cluster.plugins.module_utils._typed_values import warn_if_unquoted
from ansible_collections.swarm.cluster.plugins.module_utils._shared.option_values import Invalid

# The keys of a Compose file whose values are arbitrary text.
_FREE_TEXT = ("aliases", "args", "command", "content", "driver_opts", "entrypoint", "environment", "labels", "options", "sysctls", "test")

_IMAGE_LABEL = "com.docker.stack.image"
_RESOLVED = (("TaskTemplate", "ContainerSpec", "Image"), ("TaskTemplate", "Placement", "Platforms"))


def read(client, compose, environment, with_logins=False, folder="", build="", env_files=None, resolve=None, own=None, **more):
    """The stack's specs, as the swarm reads them from ``compose``: paths of files on this host, their texts, and mappings. It asks for further files until it
    has all. On the controller, ``folder`` is the project's directory, and ``build`` selects the services to build.
    ``resolve`` is the option ``resolve_image``. ``own`` is an ``OwnFiles`` that knows the inventory."""
    query = "mounts=1" + (build and "&build=" + build)
    query += "&env_file=" + ("missing" if env_files is None else "read")
    if resolve is None:  # the stack's defaults decide
        query += "&resolve=default"
    files, contents, inline = [], {}, set()
    for number, item in enumerate(_list_entries(compose)):
        if _is_text(item) and not os.path.exists(os.path.join(folder, item)):
            path = "%s/compose[%d]" % (folder, number)
            inline.add(path)
            contents[path] = base64.b64encode(item.encode()).decode()
        elif isinstance(item, str):
            path = os.path.abspath(os.path.join(folder, os.path.expanduser(item)))
            contents[path] = _content(path)
            if contents[path] is None:
                kind = Invalid if folder else MissingFile
                raise kind("compose[%d]" % number, "there is no file %s on %s" % (path, "the controller" if folder else "this host"))
        elif isinstance(item, dict):
            _warn_about_numbers(item, "compose[%d]" % number)
            path = "%s/compose[%d]" % (folder, number)
            inline.add(path)
            contents[path] = base64.b64encode(json.dumps(item).encode()).decode()
        else:
            raise Invalid("compose[%d]" % number, "must be the path of a file, its text or a mapping, not of type %s" % type(item).__name__)
        files.append(path)
    body = dict(more, Files=files, Contents=contents, Environment=environment)
    warnings = []
    if env_files:
        body["EnvFiles"] = [os.path.abspath(os.path.join(folder, os.path.expanduser(path))) for path in env_files]
        contents.update((path, _content(path)) for path in body["EnvFiles"])
    unread = _env_files.describe_unread(files, contents, environment) if env_files is None else []
    with _env_files.explain_errors(unread), _notice_missing_files(on_host=not folder):
        def find(images):
            return find_logins(images, warnings, lambda message: Invalid("with_registry_auth", message))

        answer = send_project(client, query, body, _content, lambda: own or OwnFiles(), find if with_logins else None)
    found = [path for path, content in contents.items() if content is not None and path not in inline]
    return dict(answer, Warnings=warnings + answer["Warnings"], Notes=unread + answer.get("Notes", []), Files=found)


def _list_entries(compose):
    """Ansible would split a single text at its commas, as it does with a string of paths."""
    if isinstance(compose, list):
        return compose
    return compose.split(",") if isinstance(compose, str) and not _is_text(compose) else [compose]


def _is_text(item):
    return isinstance(item, str) and bool(re.search(r"\n|:\s|^\{", item.strip()))


@contextlib.contextmanager
def _notice_missing_files(on_host):
    """Tell apart a refusal for a file that this host lacks, which an earlier task may create."""
    try:
        yield
    except ApiError as error:
        if on_host and any(one["Kind"] == "file" for one in error.conflicts):
            raise MissingFile("compose", str(error)) from error
        raise


def list_deployed(project, spec):
    """The services of ``spec`` that the option ``only`` does not hold back."""
    return [one for one in spec.get("Services") or () if one["Name"] in project.get("Only", [one["Name"]])]


def keep_digests(spec, live):
    """The stack's spec with the present image of each service whose file still names the same one."""
    known = {one["Spec"]["Name"]: one["Spec"] for one in live}
    services = []
    for service in spec.get("Services") or ():
        old = known.get(service["Name"])
        if old and (old.get("Labels") or {}).get(_IMAGE_LABEL) == service["Labels"][_IMAGE_LABEL]:
            kept = [FieldAssignment(path, FieldAssignment(path, None).now(old)) for path in _RESOLVED]
            if strip_digest(kept[0].value) == strip_digest(kept[0].now(service)) and "@" not in service["Labels"][_IMAGE_LABEL]:
                service = apply(service, difference(service, kept))
        services.append(service)
    return dict(spec, Services=services)


def follow_external(client, spec, live):
    """Return a stack's spec with the version labels of its external secrets and configs. ``live``: the stored specs, by name."""
    current, services = {}, []
    for service in spec.get("Services") or ():
        labels, stored = service.get("Labels") or {}, live.get(service["Name"], {})
        for one in version_labels.list_references(service) if stored else ():
            if one not in current and not version_labels.get_selection(labels, *one):  # its own have a label
                current.update((one, version) for version in _list_versions(client, *one) if version["Current"])
        services.append({**service, "Labels": {**labels, **version_labels.build_labels(service, stored, current)}})
    return {**spec, "Services": services}


def _list_versions(client, kind, name):
    try:
        return client.get(version_labels.format_versions_path(kind, name))
    except ApiError as error:
        if error.status != 404:
            raise
        return []


def _warn_about_numbers(definition, path):
    """An inline definition has passed through Ansible's YAML parser, unlike a file."""
    for key, value in definition.items() if isinstance(definition, dict) else enumerate(definition):
        inner = ("%s.%s" if isinstance(definition, dict) else "%s[%d]") % (path, key)
        if key in _FREE_TEXT:
            warn_if_unquoted(value, inner, (float,) if key == "labels" else (bool, float))  # labels are often switches
        elif isinstance(value, (dict, list)):
            _warn_about_numbers(value, inner)


def _content(path):
    """In base64; None if there is no such file."""
    try:
        return encode_file(path)
    except OSError as error:
        raise Invalid("compose", "cannot read %s: %s" % (path, error.strerror)) from error


def list_variables(changes):
    """The names of the changed variables, by service."""
    return {
        change["Name"]: [name for name, _old, _new in hidden_values.compare_variables(field["Before"], field["After"])]
        for change in changes
        for field in change.get("Changes") or ()
        if hidden_values.is_environment(field["Path"])
    }


def _select_side(fields, side):
    return {field["Path"]: readable(field["Path"].rpartition(".")[2], field[side]) for field in fields}


def halves(changes, show_values=False, has_secrets=False):
    """The changes that the API reports as the two halves of a diff: by kind and name, the fields that differ."""
    before, after = {}, {}
    for change in changes:
        key = "%s %s" % (change["Kind"], change["Name"])
        fields = change.get("Changes") or ()
        if has_secrets or not show_values:
            fields = hidden_values.hide_fields(fields)
        if has_secrets:  # any field may have one, and Ansible masks only its current value, not the one that it replaces
            hidden = {"Before": hidden_values.OLD, "After": hidden_values.NEW}
            fields = [field if hidden_values.is_environment(field["Path"]) else dict(field, **hidden) for field in fields]
        if change["Action"] != "create":
            before[key] = _select_side(fields, "Before")
        if change["Action"] != "remove":
            after[key] = _select_side(fields, "After")
            moves = ["%s %s" % (step["Action"], step.get("To") or "") for step in change.get("Placement") or () if step["Action"] != "keep"]
            if moves:
                after[key]["tasks"] = sorted(moves)
    return {"before": before, "after": after}
