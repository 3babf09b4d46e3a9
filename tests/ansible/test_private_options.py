"""No module logs or returns an option that may hold a password."""

import importlib
import json
from pathlib import Path
from unittest import mock

import pytest
from ansible.module_utils.basic import AnsibleModule
from ansible.module_utils.testing import patch_module_args
from ansible_collections.swarm.cluster.plugins.plugin_utils.private_results import hide_if_secret

from tests.lib.ansible_modules import COLLECTIONS

PLUGINS = Path(COLLECTIONS, "ansible_collections/swarm/cluster/plugins")
MODULES = [file.stem for file in sorted(PLUGINS.glob("modules/*.py")) if "def main(" in file.read_text()]
MODULES += ["swarm_config_info", "swarm_secret_info"]
NAMES = {
    "name",
    "image",
    "node",
    "nodes",
    "stack",
    "service",
    "services",
    "task",
    "owner",
    "socket",
    "context",
}
PASSWORD = "hunter-2"


class Created(BaseException):
    """Ends a module before it does anything."""


def create_module(name, options):
    """Return the object that the module makes of these options, without validating them."""
    created = []

    def construct(module, argument_spec, **_settings):
        module.argument_spec, module.params, module.aliases = argument_spec, options, {}
        module.no_log_values = set()
        created.append(module)
        raise Created

    source = importlib.import_module(f"ansible_collections.swarm.cluster.plugins.modules.{name}")
    with (
        patch_module_args({}),
        mock.patch.object(AnsibleModule, "__init__", construct),
        pytest.raises(Created),
    ):
        source.main()
    return created[0]


def test_every_module_on_a_host_is_covered():
    others = {file.stem for file in PLUGINS.glob("modules/*.py")} - {
        *MODULES,
        "swarm_launcher",
    }  # logs nothing
    assert [name for name in others if "\nif __name__" in (PLUGINS / f"modules/{name}.py").read_text()] == []


@pytest.mark.parametrize("name", sorted(set(MODULES)))
def test_free_text_is_neither_logged_nor_returned(name, monkeypatch):
    monkeypatch.syspath_prepend(COLLECTIONS)
    options = {"misspelt": PASSWORD}
    module = create_module(name, options)
    for key, option in module.argument_spec.items():
        is_plain = (
            key in NAMES or "choices" in option or option.get("type") in ("bool", "int", "float", "path")
        )
        options[key] = "visible" if is_plain else {"dict": {"a": PASSWORD}}.get(option.get("type"), PASSWORD)
    with mock.patch.multiple(AnsibleModule, log=mock.DEFAULT, warn=mock.DEFAULT) as logged:
        module._log_invocation()
    with mock.patch.multiple(AnsibleModule, exit_json=mock.DEFAULT, fail_json=mock.DEFAULT) as ended:
        module.exit_json()
        module.fail_json("failed")
    for call in (logged["log"], *ended.values()):
        text = json.dumps(call.call_args.kwargs)
        assert "misspelt" in text
        assert PASSWORD not in text
        assert ("visible" in text) == ("visible" in options.values())


@pytest.mark.parametrize(
    ("result", "is_hidden"),
    [
        ({"proxies": {"http-proxy": f"http://me:{PASSWORD}@proxy:3128"}}, True),
        ({"log-opts": {"splunk-token": PASSWORD}}, True),
        ({"proxies": {"http-proxy": "http://proxy:3128"}}, False),
        ({"failed": True, "msg": "cannot read password=FILE"}, False),
    ],
)
def test_engine_settings_with_credentials_are_not_printed(result, is_hidden):
    assert hide_if_secret(result).get("_ansible_no_log", False) == is_hidden
