"""The tutorial's PostgreSQL image with pgbench."""

from dataclasses import replace
from functools import partial
from pathlib import Path

from devtools.hosts.images import tutorial
from devtools.hosts.images.recipes import POSTGRES, add_debian, build_images

PACKAGES = "postgresql-15 postgresql-client-15 libpq5 libxml2 libicu72 tzdata"


def build():
    recipe = tutorial._RECIPES["postgres:15"]
    recipe = replace(recipe, programs=(*recipe.programs, f"{POSTGRES}/bin/pgbench"))
    return build_images(Path(__file__), {"postgres:15": recipe}, partial(add_debian, PACKAGES))[0]
