"""The API routes of the image store."""

from __future__ import annotations

from swarm_agent.core.api.routes import LOGIN
from swarm_agent.core.api.routing import (
    DEPLOYER,
    ENGINE,
    LEADER,
    MANAGER,
    RELEASER,
    VIEWER,
    ManagerModule,
    route,
)
from swarm_agent.core.objects.json_types import Json
from swarm_agent.images.api import distribution

image_views = ManagerModule("images.api.image_views")
images = ManagerModule("images.api.images")

ROUTES = (
    route(ENGINE, RELEASER, "GET /distribution/{id}/json", distribution.inspect,
          "Get an image's digest and platforms from its registry, or from the managers", Json, headers=LOGIN),
    route(MANAGER, VIEWER, "GET /swarm-agent/images", images.list_,
          "List the stored images", [image_views.StoredImageView]),
    route(MANAGER, DEPLOYER, "POST /swarm-agent/images", images.commit,
          "Name an uploaded image; status 409 lists the Missing blobs", image_views.ImagePushedView,
          takes=images.CommitImageRequest, query=("built", "inputs")),
    route(MANAGER, DEPLOYER, "POST /swarm-agent/images/missing", images.find_missing,
          "List which blobs of an image need an upload", image_views.MissingBlobsView,
          takes=images.MissingBlobsRequest),
    route(MANAGER, DEPLOYER, "POST /swarm-agent/images/fetch", images.fetch_layers,
          "Fetch layers from a registry's image, in place of their upload", image_views.FetchedLayersView,
          takes=images.FetchLayersRequest),
    route(MANAGER, DEPLOYER, "GET /swarm-agent/images/blobs/{id}", images.get_blob,
          "Get a manifest or configuration by its digest, or up to 4 MiB of any blob",
          "application/octet-stream", query=("offset", "length")),
    route(MANAGER, DEPLOYER, "PUT /swarm-agent/images/blobs/{id}", images.put_blob,
          "Upload a blob from an offset on; status 202 if it is still incomplete",
          image_views.BlobProgressView, takes="application/octet-stream", query=("size", "offset"),
          status=201, headers=("Content-Encoding",)),
    route(LEADER, DEPLOYER, "DELETE /swarm-agent/images/{id}", images.parse_remove,
          "Remove a stored image by its URL-encoded name", image_views.ImageRemovedView),
)  # fmt: skip
