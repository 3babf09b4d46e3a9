"""Which services keep the digest of an unchanged tag."""

import pytest

from tests.unit.stacks.api import test_stacks
from tests.unit.stacks.api.test_stack_defaults import DOCKER, RECOMMENDED, get_image, offer

shop = test_stacks.shop


@pytest.mark.parametrize("head", [DOCKER, RECOMMENDED])
@pytest.mark.parametrize(
    ("image", "fields", "is_kept"),
    [
        ("postgres:15", "", True),
        ("own:1", "volumes: ['data:/var/lib/mysql']", True),
        ("postgres:15", "pull_policy: always", False),
        ("postgres:15", "command: [psql]", False),
        ("app:1", "volumes: ['data:/uploads']", False),
    ],
)
def test_only_a_database_keeps_its_digest(shop, head, image, fields, is_kept):
    async def story(s):
        service = f"{{image: 'registry.test/{image}', {fields}}}"
        s.write("compose.yaml", f"{head}services: {{a: {service}}}\nvolumes: {{data: }}")
        for digit in "ab":
            offer(s, image, digit)
            output = await s.run("deploy", "shop", "-d", "-c", str(s.folder / "compose.yaml"))
        assert get_image(s, "a")[-1] == ("a" if is_kept else "b")
        assert ("keeps its old image, because it is a database" in output) == is_kept

    shop(story)
