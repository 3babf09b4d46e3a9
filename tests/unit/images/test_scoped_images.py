"""A deployer pushes, lists and removes its own images, and gets no blob of another stack by its digest."""

import functools
import json

from tests.lib.sim_images import MadeImage, digest_of
from tests.unit.access.identity_bed import FOREIGN, Clients, build_image, plant_markers, push
from tests.unit.core.api.backend_double import play

IMAGES = "/swarm-agent/images"
THEIRS = build_image(FOREIGN, FOREIGN)
LAYER = f"layer of {FOREIGN}".encode()


def as_deployer(tmp_path, story):
    async def prepare(home):
        await plant_markers(home, tmp_path)
        await story(functools.partial(Clients(home.backend).call, "deployer"))

    play(tmp_path, prepare)


async def find_held(call, blobs):
    _, text = await call("POST", f"{IMAGES}/missing", {"Blobs": [{"Digest": digest} for digest in blobs]})
    return [blob["Digest"] for blob in json.loads(text)["Held"]]


def test_deployer_changes_only_its_own_images(tmp_path):
    async def story(call):
        image = MadeImage(b"new layer")
        assert (await push(call, "swarm.internal/shop/api", image))[0] == 200
        for name in (f"{FOREIGN}/web", "shopping/web", "web"):
            status, text = await push(call, f"swarm.internal/{name}", image)
            assert (status, "begin with swarm.internal/shop/" in text) == (403, True)
        listed = [image["Repository"] for image in json.loads((await call("GET", IMAGES))[1])]
        assert listed == ["swarm.internal/shop/api", "swarm.internal/shop/web"]
        assert (await call("GET", "/distribution/swarm.internal/shop/api/json"))[0] == 200
        status, text = await call("DELETE", f"{IMAGES}/swarm.internal%2F{FOREIGN}%2Fweb")
        assert (status, "whose names begin with swarm.internal/shop/" in text) == (403, True)
        assert (await call("DELETE", f"{IMAGES}/swarm.internal%2Fshop%2Fapi"))[0] == 200

    as_deployer(tmp_path, story)


def test_foreign_blobs_are_missing(tmp_path):
    async def story(call):
        assert await find_held(call, THEIRS.blobs) == []
        for digest in THEIRS.blobs:
            assert (await call("GET", f"{IMAGES}/blobs/{digest}"))[0] == 404
            assert (await call("GET", f"{IMAGES}/blobs/{digest}?length=9"))[0] == 404
        own = digest_of(b"layer of shop")
        assert await call("GET", f"{IMAGES}/blobs/{own}?length=5") == (200, "layer")
        with_layer, index = MadeImage(LAYER), build_image(FOREIGN, FOREIGN)
        index.wrap_in_index()
        for image in (build_image(FOREIGN, FOREIGN), with_layer, index):
            image.blobs = {digest: data for digest, data in image.blobs.items() if digest not in THEIRS.blobs}
            assert (await push(call, "swarm.internal/shop/copy", image))[0] == 409

    as_deployer(tmp_path, story)


def test_shared_layer_is_usable_once_all_its_bytes_are_sent(tmp_path):
    async def story(call):
        digest, size = digest_of(LAYER), len(LAYER)

        async def send(data, offset=0, size=size):
            return (await call("PUT", f"{IMAGES}/blobs/{digest}?size={size}&offset={offset}", data))[0]

        assert [await send(b"", size), await send(b"x" * size), await send(b"x", size=1)] == [409, 400, 400]
        assert (await send(LAYER[:5]), await find_held(call, [digest])) == (202, [])
        assert (await send(LAYER[3:], 3), await find_held(call, [digest])) == (201, [digest])
        assert (await push(call, "swarm.internal/shop/copy", MadeImage(LAYER)))[0] == 200

    as_deployer(tmp_path, story)
