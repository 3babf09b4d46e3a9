"""Names the command to use for a word of Docker or Compose that swarmctl lacks, or uses for something else.

It is imported only after a wrong command line, and makes no request.
"""

from __future__ import annotations

import contextlib
import shlex
from collections.abc import Sequence

from swarm_agent.cli.client import Failed
from swarm_agent.cli.projects.short_names import find_stack
from swarm_agent.cli.projects.swarm_choice import list_urls

# A hint has one line for each command. {stack} is the project's stack, and {docker} the docker command.
_DEPLOY = "To deploy the project (short for swarmctl stack deploy):\n  swarmctl deploy"
_PS = "To list the project's services (short for swarmctl stack ps):\n  swarmctl ps"
_REMOVE = (
    "To stop the services:\n  swarmctl stop\n"
    "To remove them, and keep their volumes:\n  swarmctl stack rm {stack}"
)
_DELETE = (
    "To remove the services and delete their data, after a confirmation:\n  swarmctl stack rm --volumes "
    "{stack}"
)
_PLAN = (
    "To check the Compose files and preview their effect:\n  swarmctl stack plan\n"
    "To print the running stack as a Compose file:\n  swarmctl stack export"
)
_BUILD = "A deployment builds the images:\n  swarmctl deploy\nTo only build them:\n  swarmctl stack plan"
_LOGS = "To follow the output of a service:\n  swarmctl logs -f SERVICE"
_EXEC = "To run a command in a task:\n  swarmctl exec SERVICE -- COMMAND"
_INSPECT = (
    "To explain a service's state:\n  swarmctl why SERVICE\n"
    "To print its spec:\n  {docker} service inspect {stack}_SERVICE"
)
_PUSH = "A deployment uploads the images that it builds. To upload another:\n  swarmctl image push IMAGE"
_LOAD = "To upload an archive of images:\n  swarmctl image push --input FILE"
_IMAGES = "To list the images that the managers store:\n  swarmctl image ls"
_VOLUMES = "To list the volumes of all nodes:\n  swarmctl volume ls"
_TUNNEL = "To reach a service's private port from this machine:\n  swarmctl port-forward SERVICE 5432"
_SAME = ("ps", "restart", "start", "stats", "stop", "top")
_WORDS = {
    **dict.fromkeys(("up", "create", "update", "watch", "apply"), _DEPLOY),
    **dict.fromkeys(("down", "rm"), _REMOVE),
    **dict.fromkeys(("config", "convert"), _PLAN),
    **dict.fromkeys(("build", "bake"), _BUILD),
    **dict.fromkeys(("push", "publish"), _PUSH),
    **dict.fromkeys(("load", "import"), _LOAD),
    **dict.fromkeys(("kill", "pause"), "To stop a service:\n  swarmctl stop SERVICE"),
    **{word: f"Use:\n  swarmctl {word}" for word in _SAME},
    "logs": f"For all services of the project:\n  swarmctl logs\n{_LOGS}",
    "exec": _EXEC,
    "run": "Use:\n  swarmctl run SERVICE -- COMMAND",
    "scale": "Use:\n  swarmctl scale SERVICE=NUMBER",
    "services": _PS,
    "port": "To list the published ports:\n  {docker} stack services {stack}\nFor URLs:\n  swarmctl ps",
    "ls": "To list the stacks:\n  swarmctl stack ls",
    "pull": "A deployment pulls what each tag points to now:\n  swarmctl deploy --resolve-image always",
    "unpause": "To start a stopped service:\n  swarmctl start SERVICE",
    "attach": f"{_LOGS}\n{_EXEC}",
    "inspect": _INSPECT,
    "cp": "Use:\n  swarmctl cp SERVICE:PATH FILE\n  swarmctl cp FILE SERVICE:PATH",
    **dict.fromkeys(("tunnel", "proxy", "forward"), _TUNNEL),
    "export": "To print the running stack as a Compose file:\n  swarmctl stack export",
    "diff": "To show what has changed since the deployment:\n  swarmctl stack diff",
    "wait": "A deployment waits for the services and one-time tasks:\n  swarmctl deploy",
    "events": "To follow the swarm's events:\n  {docker} events",
    "images": _IMAGES,
    "rmi": "To find the image among those that the managers store:\n  swarmctl image ls",
    "volumes": _VOLUMES,
    "login": "To store a registry's credentials for all nodes:\n  swarmctl registry login -u USER REGISTRY",
    "logout": "To remove a registry's credentials:\n  swarmctl registry logout REGISTRY",
    "version": "For swarmctl:\n  swarmctl --version\nFor the nodes:\n  swarmctl versions",
    "info": "For this node:\n  swarmctl status\nFor the swarm's problems:\n  swarmctl doctor",
    "rename": "Rename the service in the Compose file, and preview the effect:\n  swarmctl stack plan",
    "alpha": "Use:\n  docker compose alpha",
    "bridge": "Use:\n  docker compose bridge",
}
_PHRASES = {
    "service ls": f"{_PS}\nTo list all services of the swarm:\n  {{docker}} service ls",
    "service ps": f"{_PS}\nTo list a service's tasks:\n  {{docker}} service ps {{stack}}_SERVICE",
    "service logs": _LOGS,
    "service inspect": _INSPECT,
    "service scale": _WORDS["scale"],
    "service rollback": "Use:\n  swarmctl rollback SERVICE --to REVISION",
    "service update": f"{_DEPLOY}\nTo restart a service:\n  swarmctl restart SERVICE",
    **{f"service {word}": f"Use:\n  swarmctl {word} SERVICE" for word in ("restart", "start", "stop")},
    "container ls": _PS,
    "stack verify": "To verify a volume's backup:\n  swarmctl volume verify VOLUME\n" + _VOLUMES,
    "secret create": "Use:\n  swarmctl secret set --create NAME FILE",
    "config create": "Use:\n  swarmctl config set --create NAME FILE",
    "node drain": "Use:\n  {docker} node update --availability drain NODE",
    "image build": _BUILD,
    "image pull": _WORDS["pull"],
    "image load": _LOAD,
    "swarm init": "To write the inventory of a new swarm:\n  swarmctl init USER@HOST",
    "system df": f"{_VOLUMES}\n{_IMAGES}",
}
# Docker's other commands work as they are. Those of the second table concern the user's own engine.
_OF_SWARM = {
    "service": "create remove rm",
    "node": "demote inspect ls promote ps update",
    "secret": "inspect ls rm",
    "config": "inspect ls rm",
    "volume": "create update",
    "network": "connect create disconnect inspect ls prune rm",
    "swarm": "ca join join-token leave unlock unlock-key update",
    "system": "events info prune",
    "container": "commit export prune",
    "plugin": "create disable enable inspect install ls push rm set upgrade",
}
_OF_CLIENT = (
    "builder",
    "buildx",
    "checkpoint",
    "commit",
    "context",
    "manifest",
    "save",
    "search",
    "tag",
    "trust",
)
_IMAGE_WORDS = ("history", "import", "inspect", "prune", "save", "tag")
# For commands that exist, but whose arguments are missing or are those of Compose.
_USAGE = {
    "config": _PLAN,
    "pause": f"This command pauses an update. {_WORDS['pause']}",
    "plan": "To preview a deployment of the project:\n  swarmctl stack plan",
    "history": "To list the project's deployments:\n  swarmctl stack history",
    "rollback": (
        "To undo the project's last deployment:\n  swarmctl stack rollback\n"
        "To list the revisions of one service:\n  swarmctl revisions SERVICE"
    ),
    "deploy": (
        "To deploy only some services:\n  swarmctl deploy --only web --only worker\n"
        "To name a file:\n  swarmctl deploy -c FILE"
    ),
    "exec": _EXEC,
    "run": _WORDS["run"],
    "stack rm": "This command always needs the stack's name:\n  swarmctl stack rm {stack}",
}


def suggest_command(words: Sequence[str]) -> str:
    """Return the hint for an unknown command, or "". ``words``: all that follow ``swarmctl``."""
    names = [word for word in words if not word.startswith("-")]
    while names[1:] and names[0] in ("docker", "compose", "docker-compose"):
        names = names[1:]
    hint = _look_up(*[*names, "", ""][:2])
    if hint == _REMOVE and {"-v", "--volumes"}.intersection(words):
        hint = _DELETE
    return _fill(hint)


def suggest_usage(words: Sequence[str]) -> str:
    """Return the hint for a known command with wrong arguments, or ""."""
    words = words[1:] if words[:2] == ["stack", "deploy"] else words
    is_docker_config = words[:1] == ["config"] and words[1:2] in (["set"], ["versions"])
    hint = _USAGE.get(" ".join(words[:2])) or _USAGE.get(" ".join(words[:1]), "")
    return "" if is_docker_config else _fill(hint)


def _look_up(first: str, second: str) -> str:
    second = "ls" if second == "list" else second
    if hint := _PHRASES.get(f"{first} {second}"):
        return hint
    if second in _OF_SWARM.get(first, "").split():
        return f"Use:\n  {{docker}} {first} {second}"
    if first in _OF_CLIENT or (first == "image" and second in _IMAGE_WORDS):
        command = f"{first} {second}" if first == "image" else first
        return f"This concerns your own machine. Use:\n  docker {command}"
    if first in ("stack", "container") and second in _WORDS:
        return _WORDS[second]
    if first in ("service", "container", "network", "swarm", "system", "plugin"):
        return f"Use:\n  {{docker}} {first} --help"
    if first in ("compose", "docker", "docker-compose"):
        return f"{_DEPLOY}\n{_PS}"
    return "" if first == "config" and second else _WORDS.get(first, "")


def _fill(hint: str) -> str:
    """The docker command does not read the project file, so it gets the address of a manager."""
    stack, docker = "STACK", "docker"
    with contextlib.suppress(Failed, OSError):
        stack = ("{stack}" in hint and find_stack()) or stack
        if "{docker}" in hint and (urls := list_urls()):
            docker = f"DOCKER_HOST={shlex.quote(urls[0])} docker"
    return hint.format(stack=stack, docker=docker)
