"""The examples of the latest release's modules are still valid."""

import importlib
from pathlib import Path
from unittest import mock

import pytest
import yaml
from ansible.module_utils.basic import AnsibleModule
from ansible.module_utils.common.arg_spec import ArgumentSpecValidator

from devtools import reference
from devtools.released import LATEST

EXAMPLES = Path(__file__).parent / "released_examples" / f"{LATEST}.yml"
REMOVED_INTERNALS = ("swarm_drift_info", "swarm_scope", "swarm_skip_plan")


def list_calls(value):
    """Yield the name and the options of each call of a module, also in plays and blocks."""
    if isinstance(value, list):
        for one in value:
            yield from list_calls(one)
    elif isinstance(value, dict):
        for key, one in value.items():
            if str(key).startswith("swarm.cluster."):
                yield key.split(".")[2], one or {}
            else:
                yield from list_calls(one)


def read_argument_spec(name):
    module = importlib.import_module(f"ansible_collections.swarm.cluster.plugins.modules.{name}")
    if not hasattr(module, "main"):  # its action plugin takes the arguments
        return reference.documentation(Path(module.__file__)).get("options", {})
    stop = mock.patch.object(AnsibleModule, "__init__", side_effect=SystemExit)
    with stop as constructor, pytest.raises(SystemExit):
        module.main()
    return constructor.call_args.kwargs["argument_spec"]


def list_errors(name, options):
    """The type of a template's result is unknown."""
    keys = [key for key, value in options.items() if str(value).lstrip("['\"").startswith("{{")]
    templates = tuple(f"{kind} '{key}'" for key in keys for kind in ("argument", "Elements value for option"))
    errors = ArgumentSpecValidator(read_argument_spec(name)).validate(options).error_messages
    return [error for error in errors if not error.startswith(templates)]


def test_released_examples_match_the_argument_specs():
    calls = list(list_calls(yaml.safe_load(EXAMPLES.read_text())))
    calls = [call for call in calls if call[0] not in REMOVED_INTERNALS]
    assert len(calls) > 50
    assert [(name, error) for name, options in calls for error in list_errors(name, options)] == []
