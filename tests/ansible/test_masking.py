"""A resumed run compares its own masking with Ansible's, so the two must agree."""

import itertools

from ansible.module_utils.common.parameters import remove_values
from ansible_collections.swarm.cluster.plugins.module_utils._masking import expand_secrets, mask_secrets


def test_secrets_are_masked_as_ansible_masks_them():
    result = {"hush": ["hush", "a hush-hush b", ("shop_hush", {"n": 312}), 1.5, 7, True, None, "", "é*"]}
    for secrets in itertools.combinations(("hush", "hush-hush", "12", "True", "é", "absent"), 2):
        assert mask_secrets(result, set(secrets)) == remove_values(result, set(secrets))


def test_stripped_secrets_and_their_lines_are_masked():
    secrets = expand_secrets({"pw\n", "{\r\n  first\r\n  second\r\n}", "\n"})
    assert mask_secrets("{pw, first and second}", secrets) == "{********, ******** and ********}"
