"""Draws the steps of a run from a seed, and converts them to and from words. Pure.

A step is ``OPERATION`` or ``OPERATION+OPERATION``, which run at the same time. An operation is
``[^]KIND[:OPTION][@RANK]``. With ``^``, its command gets Ctrl-C and is typed again. The rank chooses among
the hosts that exist then, so that a list stays valid without some of its steps; 0 is the database's host.
It also chooses the moment of Ctrl-C, and that at which a second operation starts.

1. A run starts on the latest release, and is upgraded within its first ``UPGRADE_WITHIN`` steps.
2. Until then, it uses no command that the release lacks and nothing that the release is known to get wrong.
3. A run that stays on the release draws those known faults too.
4. All hosts are lost once, after any upgrade.
5. If there are enough steps after the upgrade, the swarm switches to the recommended defaults, a second
   volume joins the database's group, and then the inventory declares a service. Its two kinds of edit, a
   rehearsal and the loss of all hosts follow in any order, and then its removal. Other steps come in between.
6. A rollback needs a successful deployment as the stack's last change.
7. The swarm has three hosts, or four.
"""

import random
import re
from typing import NamedTuple

from tests.faults import catalogue

UPGRADE_WITHIN = 10
RANKS = 12  # a multiple of every number of hosts
PAIR_SHARE, INTERRUPTED_SHARE = 0.3, 0.15
# These need a host that serves no route, or the containerd image store.
_UNSUITABLE = ("address_changed", "fixed_address_lost", "host_cloned", "containerd_disk_full")
FAULTS = {one.name: one for one in catalogue.FAULTS + catalogue.ALERT_ONLY if one.name not in _UNSUITABLE}


class Kind(NamedTuple):
    weight: int
    options: tuple[str, ...] = ("",)
    is_light: bool = False  # can be the second of a pair
    is_interruptible: bool = False


KINDS = {
    "deploy": Kind(6, ("", "", "ci"), is_light=True, is_interruptible=True),
    "redeploy": Kind(2, is_light=True),
    "bad_deploy": Kind(3, ("manual", "automatic", "wrong_port")),
    "rollback": Kind(6),
    "scale": Kind(3, ("2", "4", "5"), is_light=True),
    "one_off": Kind(2, is_light=True),
    "job": Kind(2, ("now", "scheduled"), is_light=True),
    "doctor": Kind(1, is_light=True),
    "rotate_secret": Kind(2, is_light=True),
    "rotate_password": Kind(3, ("volumes", "state")),
    "renew_certificate": Kind(2, is_light=True),
    "rotate_ca": Kind(2, is_interruptible=True),
    "revoke": Kind(2),
    "backup": Kind(3, is_light=True, is_interruptible=True),
    "refused_backup": Kind(1),
    "restore": Kind(3),
    "move": Kind(3, is_interruptible=True),
    "failover": Kind(2),
    "drain": Kind(3, is_interruptible=True),
    "reboot": Kind(2, is_interruptible=True),
    "add_host": Kind(3, ("manager", "worker"), is_interruptible=True),
    "remove_host": Kind(3),
    "replace_host": Kind(4, ("absent", "lost"), is_interruptible=True),
    "site": Kind(2, is_interruptible=True),
    "fault": Kind(10, tuple(FAULTS)),
    "workloads": Kind(3, ("add", "release", "secret", "remove"), is_interruptible=True),
    "defaults": Kind(0),
    "group": Kind(0),
    "rehearsal": Kind(0),
    "upgrade": Kind(0, is_interruptible=True),
    "disaster": Kind(0, ("sudden", "announced"), is_interruptible=True),
}
# About how long the main command takes, so that Ctrl-C or the second operation meets it.
_USUAL_S = 12
_DURATIONS_S = {
    "deploy": 20,
    "rotate_ca": 5,
    "backup": 8,
    "reboot": 30,
    "add_host": 45,
    "remove_host": 30,
    "replace_host": 120,
    "site": 25,
    "workloads": 20,
    "upgrade": 130,
    "disaster": 170,
    **dict.fromkeys(("revoke", "rotate_secret", "renew_certificate", "doctor"), 2),
}
_MISSING_IN_RELEASE = ("replace_host", "workloads", "defaults", "group", "rehearsal")
# It can quote a task's shutdown instead of its error, and does not test the runtime of an idle host.
_FAULTY_IN_RELEASE = ("bad_deploy", "fault:runc_missing")
_DRAWN_ONCE = ("workloads:add", "workloads:remove")
_ALONE = ("replace_host", "disaster", "failover", "defaults", "group", "rehearsal")
# Their checks assume that nothing else changes the stack, the bucket's keys or the laptop's tools.
_ONLY_WITH_DOCTOR = ("bad_deploy", "rollback", "refused_backup", "upgrade")
_DEPLOYMENTS = ("deploy", "redeploy", "bad_deploy", "rollback", "defaults", "group")
_WORD = re.compile(r"(\^?)(\w+)(?::(\w+))?(?:@(\d+))?")


class Operation(NamedTuple):
    kind: str
    option: str = ""
    rank: int = 0
    is_interrupted: bool = False

    def __str__(self):
        option, rank = f":{self.option}" * bool(self.option), f"@{self.rank}" * bool(self.rank)
        return f"{'^' * self.is_interrupted}{self.kind}{option}{rank}"

    def compute_moment(self, rank):
        """Return the seconds after the start of the main command that a rank stands for."""
        return round(_DURATIONS_S.get(self.kind, _USUAL_S) * (1 + rank % RANKS) / (1 + RANKS), 1)

    def is_among(self, names):
        return self.kind in names or f"{self.kind}:{self.option}" in names


class Model(NamedTuple):
    """What decides which steps are possible."""

    is_upgraded: bool = False
    stays_on_release: bool = False
    hosts: int = 3
    can_roll_back: bool = False
    is_recommended: bool = False
    has_workloads: bool = False
    has_group: bool = False

    @property
    def avoids_known_faults(self):
        return not (self.is_upgraded or self.stays_on_release)


def format_step(step):
    return "+".join(map(str, step))


def parse_step(word):
    """Raises ValueError."""
    step = []
    for part in word.split("+"):
        found = _WORD.fullmatch(part)
        if not found or found[2] not in KINDS:
            raise ValueError(f"{part!r} is not an operation: use one of {', '.join(KINDS)}")
        kind, option = KINDS[found[2]], found[3] or ""
        if option not in kind.options:
            raise ValueError(f"{part!r} needs one of the options {sorted(set(kind.options))}")
        if found[1] and not kind.is_interruptible:
            raise ValueError(f"{found[2]} cannot be interrupted")
        step.append(Operation(found[2], option, int(found[4] or 0), bool(found[1])))
    if len(step) > 2 or (step[1:] and not can_overlap(*step)):
        raise ValueError(f"the operations of {word!r} cannot run at the same time")
    return tuple(step)


def can_overlap(first, second):
    if first.kind in _ALONE or second.is_interrupted or not KINDS[second.kind].is_light:
        return False
    if second.option == "ci" and first.kind in ("fault", "reboot", "remove_host", "revoke"):
        return False  # the deployer has one key, and the address of one manager
    if first.kind in _ONLY_WITH_DOCTOR:
        return second.kind == "doctor"
    if second.kind == "backup" and first.kind in ("restore", "rotate_password"):
        return False  # the newest backup or its password would be ambiguous
    return first.kind != second.kind or first.kind in ("deploy", "backup")


def find_obstacle(model, step):
    """Return why the step is impossible, or an empty string."""
    for operation in step:
        if not model.is_upgraded and operation.is_among(_MISSING_IN_RELEASE):
            return f"the release has no {operation}"
        if operation.kind == "rollback" and not model.can_roll_back:
            return "rollback needs a deploy before it"
        if operation.kind == "add_host" and model.hosts == 4:
            return "the swarm already has four hosts"
        if operation.kind == "remove_host" and model.hosts == 3:
            return "remove_host needs add_host before it"
        if operation.kind == "upgrade" and model.stays_on_release:
            return "this run stays on the release"
        if obstacle := _find_inventory_obstacle(model, operation):
            return obstacle
    return ""


def _find_inventory_obstacle(model, operation):
    if operation.kind == "defaults" and model.is_recommended:
        return "the swarm already has the recommended defaults"
    if operation.kind == "group" and model.has_group:
        return "the stack already has its group"
    if operation.kind == "workloads" and model.has_workloads == (operation.option == "add"):
        return "they are already declared" if model.has_workloads else "it needs workloads:add before it"
    return ""


def advance(model, step):
    """Return the model after the step."""
    kinds = [operation.kind for operation in step]
    if deployments := [one for one in step if one.kind in _DEPLOYMENTS]:
        # Otherwise the history may have an entry more or less.
        is_plain = len(step) == 1 and deployments[0].kind == "deploy" and not deployments[0].is_interrupted
        model = model._replace(can_roll_back=is_plain)
    if step[0].kind == "workloads":
        model = model._replace(has_workloads=step[0].option != "remove")
    return model._replace(
        is_upgraded=model.is_upgraded or "upgrade" in kinds,
        is_recommended=model.is_recommended or "defaults" in kinds,
        has_group=model.has_group or "group" in kinds,
        hosts=model.hosts + kinds.count("add_host") - kinds.count("remove_host"),
    )


def _draw_kind(rng, names):
    return rng.choices(names, [KINDS[name].weight for name in names])[0]


def _draw_operation(rng, name=None):
    """``name``: a kind, with or without its option."""
    kind, _, option = (name or _draw_kind(rng, list(KINDS))).partition(":")
    return Operation(kind, option or rng.choice(KINDS[kind].options), rng.randrange(RANKS))


def _draw_step(rng, model, name):
    is_paired, is_interrupted = rng.random() < PAIR_SHARE, rng.random() < INTERRUPTED_SHARE
    while True:
        first = _draw_operation(rng, name)
        if first.is_among(_DRAWN_ONCE) and not name:
            continue
        if model.avoids_known_faults and not name:
            if not first.is_among(_FAULTY_IN_RELEASE) and not find_obstacle(model, (first,)):
                return (first,)
            continue
        first = first._replace(is_interrupted=is_interrupted and KINDS[first.kind].is_interruptible)
        partners = [one for one in KINDS if can_overlap(first, Operation(one))]
        if is_paired and partners and not model.avoids_known_faults:
            second = _draw_operation(rng, _draw_kind(rng, partners))
            step = (first, second) if can_overlap(first, second) else (first,)
        else:
            step = (first,)
        if not find_obstacle(model, step):
            return step


def _draw_required(rng, model, room):
    """Return the operations of rules 4 and 5 in their order, for so many steps."""
    first = ["defaults"] * (not model.is_recommended) + ["group"] * (not model.has_group)
    first += ["workloads:add"] * (not model.has_workloads)
    middle = ["workloads:release", "workloads:secret", "rehearsal", "disaster"]
    rng.shuffle(middle)
    names = [*first, *middle, "workloads:remove"]
    return ["disaster"][:room] if model.stays_on_release or room < len(names) else names


def draw_steps(seed, count, model):
    rng, steps = random.Random(seed), []
    upgrade = rng.randrange(min(UPGRADE_WITHIN, (count + 1) // 2)) if model.avoids_known_faults else -1
    later = range(upgrade + 1, count)
    required = _draw_required(rng, model, len(later))
    fixed = dict(zip(sorted(rng.sample(later, len(required))), required, strict=True))
    fixed[upgrade] = "upgrade"
    for position in range(count):
        steps.append(_draw_step(rng, model, fixed.get(position)))
        model = advance(model, steps[-1])
    return steps


def parse_steps(words, model):
    """Return the steps of a list that is possible from the model. Raises ValueError."""
    steps = [parse_step(word) for word in words.split()]
    for step in steps:
        if obstacle := find_obstacle(model, step):
            raise ValueError(f"{format_step(step)}: {obstacle}")
        model = advance(model, step)
    return steps
