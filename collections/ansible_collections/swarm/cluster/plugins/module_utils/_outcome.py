# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: end a module with its result, or with an error that names the module, the object and the option."""

from __future__ import annotations

from ansible.module_utils.basic import _load_params
from ansible_collections.swarm.cluster.plugins.module_utils import _compare
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError
from ansible_collections.swarm.cluster.plugins.module_utils._units import Invalid, warn_if_unquoted

# Options with arbitrary text, which Ansible has converted to strings before a module sees them.
_FREE_TEXT = ("args", "argv", "data", "stdin")


def finish(module, label, run, assignments=None):
    """Exit with what ``run()`` returns. ``label``: the module, and the object it is about, if any. ``assignments`` returns the assignments of
    given options (``_compare``), by which a refusal of the swarm names the option instead of the API's field."""
    for name in _FREE_TEXT:
        if module.params.get(name):
            warn_if_unquoted(_load_params().get(name), name, (bool, float))
    try:
        result = run()
    except Invalid as error:
        module.fail_json(msg="%s: %s" % (label, error), path=error.path)
    except ApiError as error:
        option = _compare.option_of(error.path, module.params, assignments) if assignments and error.path else ""
        if option:
            module.fail_json(msg="%s: %s" % (label, Invalid(option, error)), path=option, status=error.status)
        module.fail_json(msg="%s: %s" % (label, error), status=error.status)
    else:
        module.exit_json(**result)
