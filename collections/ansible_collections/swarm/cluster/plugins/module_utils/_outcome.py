# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: end a module with its result, or with an error that names the module, the object and the option."""

from __future__ import annotations

from ansible.module_utils.basic import _load_params
from ansible_collections.swarm.cluster.plugins.module_utils import _typed_values
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError
from ansible_collections.swarm.cluster.plugins.module_utils._shared.assignments import find_option
from ansible_collections.swarm.cluster.plugins.module_utils._shared.option_values import Invalid


def finish(module, label, run, assignments=None):
    """Exit with what ``run()`` returns. ``label``: the module, and the object it is about, if any. ``assignments`` returns the assignments of
    given options (``assignments``), by which a refusal of the swarm names the option instead of the API's field."""
    _typed_values.warn_about_options(_load_params(), module.argument_spec)
    try:
        result = run()
    except Invalid as error:
        module.fail_json(msg="%s: %s" % (label, error), path=error.path)
    except ApiError as error:
        omitted = dict.fromkeys(module.params)
        option = assignments and error.path and find_option(error.path, module.params, lambda some: assignments({**omitted, **some}))
        if option:
            module.fail_json(msg="%s: %s" % (label, Invalid(option, error)), path=option, status=error.status, cause=error.cause)
        module.fail_json(msg="%s: %s" % (label, error), status=error.status, cause=error.cause)
    else:
        module.exit_json(**result)
