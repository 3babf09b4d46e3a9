"""What a user declares and does, and how a seed chooses it. Imports nothing of the product.

Every edit is possible in every state, where it may do nothing. So any part of a story is a story too.
"""

from __future__ import annotations

import random
from typing import Any, NamedTuple

NAMES = ("web", "api", "db", "site", "jobs")
# A service cannot change its mode, so these names decide it. They have no data.
GLOBAL, JOB, WORKER = "agent", "migrate", "queue"  # the last is restarted only after a failure
EXITS = "exits:1"  # with 0, after a second
FIRST_FULL_SEED = 1000  # lower seeds keep the stories with which they once found faults
FIRST_EXTENDED_SEED = 100_000  # likewise
FIRST_ROUGH_SEED = 1_000_000  # likewise
LOST_REQUEST, LOST_RESPONSE = "lost-request", "lost-response"
BEFORE_COMMIT, AFTER_COMMIT = "leader-dies-before-commit", "leader-dies-after-commit"
GOOD_IMAGES = ("app:1", "app:2", "app:3", "other:1")
STORE_IMAGES = ("store:1", "store:2")  # these have a VOLUME
BAD_IMAGES = ("crash:1", "late-crash:1", "missing:1")
FILE_EDITS = ("add", "set", "drop", "rename", "password")
WRONG = "wrong"  # a program that reads a password with this beginning crashes


class Service(NamedTuple):
    image: str = "app:1"
    release: int = 0  # a variable
    replicas: int = 1
    port: int = 0
    host: str = ""  # of its route
    volume: str = ""
    order: str = ""  # as stated by the user
    has_localtime: bool = False  # a bind mount that holds no data
    has_token: bool = False  # an external secret, which is rotated outside deployments
    password: str = ""  # the content of the project's secret, if the service mounts it
    place: str = ""  # its constraint: manager, worker or nowhere

    def __repr__(self) -> str:
        stated = (f"{key}={value!r}" for key, value in self._asdict().items() if value != getattr(PLAIN, key))
        return f"Service({', '.join(stated)})"

    @property
    def is_broken(self) -> bool:
        return self.replicas > 0 and (self.image in BAD_IMAGES or self.password.startswith(WRONG))

    def change(self, field: str, value: Any) -> Service:
        """Replicas never share a volume, because each node would have its own copy."""
        changed = self._replace(**{field: value})
        return self if changed.volume and changed.replicas > 1 else changed


PLAIN = Service()
Services = dict[str, Service]


class Command(NamedTuple):
    """What one of two pipelines does to a stack with a migration."""

    verb: str = "deploy"  # or rollback, restart of the migration, or prune for a release without it
    release: int = 0
    delay_s: float = 0.0
    only: str = ""
    broken: str = ""  # the service whose release fails
    is_guarded: bool = False
    is_forced: bool = False
    cut: str = ""

    def __repr__(self) -> str:
        stated = (f"{key}={value!r}" for key, value in self._asdict().items() if value)
        return f"Command({', '.join(stated)})"


class Edit(NamedTuple):
    """One of these, with its arguments:

    In the files: ``add NAME SERVICE``, ``set NAME FIELD VALUE``, ``drop NAME``, ``rename NAME NEW`` and
    ``password TEXT``.

    In the swarm: ``deploy OPTION...``, ``rollback``, ``rollback-to AGE``, ``rotate TEXT``, ``elect``
    and ``docker-update NAME FIELD VALUE``. The daily commands are ``stop NAME``, ``start NAME``,
    ``restart NAME``, ``scale NAME COUNT``, ``run`` for the job, and ``look`` for those that only read.
    ``abandon`` deploys the worker without waiting, and scales it to 0. ``node STATE`` makes the worker node
    ``lost``, ``drained`` or ``active``. ``interrupt NAME`` stops a service while its release is watched, and
    ``plan-step NAME`` plans the files with ``--strict`` and a ``pre_start`` step for it.

    The options of ``deploy`` are ``prune``, ``rollback-on-failure``, ``elect`` or ``lose`` for a change of
    leader or a lost node while the client waits, and ``outage`` for an external cause that crashes the new
    release until the client has ended. ``only=NAME`` deploys one service, without pruning.
    ``AGE`` counts the earlier deployments that worked, from the latest.

    ``cut KIND...`` loses the next edit's writes or their responses, or kills the leader during them.
    ``race FORM COMMAND COMMAND`` runs two pipelines at once on another stack, after all other edits. Its
    migration is a ``job``, a one-time ``task`` or a ``step`` of ``pre_start``, and the same in all races.
    """

    verb: str
    arguments: tuple[Any, ...] = ()

    def __str__(self) -> str:
        return " ".join(map(str, (self.verb, *self.arguments)))


def edit(verb: str, *arguments: Any) -> Edit:
    return Edit(verb, arguments)


class Story(NamedTuple):
    edits: tuple[Edit, ...]
    seed: int = 0  # of the simulation
    managers: int = 1
    is_recommended: bool = False
    has_policy: bool = False
    prunes_all_lists: bool = False  # with the option of the lists, instead of the entry's

    @property
    def is_rough(self) -> bool:
        return any(one.verb in ("cut", "race") for one in self.edits)

    @property
    def workers(self) -> int:
        return int(any(one.verb == "node" or "lose" in one.arguments for one in self.edits))


class Project:
    """The user's files."""

    def __init__(self) -> None:
        self._services: Services = {}
        self.password = "first"

    @property
    def services(self) -> Services:
        return {
            name: one._replace(password=one.password and self.password)
            for name, one in self._services.items()
        }

    def apply(self, change: Edit) -> bool:
        """Return whether the edit is one of the files."""
        services = self._services
        match change:
            case Edit("add", (name, service)):
                services.setdefault(name, service)
            case Edit("set", (name, field, value)) if name in services:
                services[name] = services[name].change(field, value)
            case Edit("drop", (name,)) if len(services.keys() & NAMES) > 1:
                services.pop(name, None)
            case Edit("rename", (name, new)) if name in services and new not in services:
                services[new] = services.pop(name)
            case Edit("password", (text,)):
                self.password = text
        return change.verb in FILE_EDITS


class Author:
    """Writes one story.

    Each story leaves out about half of the features and actions, and has its own rate of mistakes. Edits that
    must meet to show a fault then do so far more often than under uniform choices.
    """

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(f"deployments {seed}")
        self.project = Project()
        self.edits: list[Edit] = []
        self.serial = 0
        fields = ("replicas", "port", "volume", "order", "has_localtime", "has_token", "password")
        self.fields = ["host", *self.choose_some(fields)]
        self.images = GOOD_IMAGES + STORE_IMAGES * self.happens(0.25)
        self.mistakes = self.rng.choice((0.0, 0.3, 0.5, 0.8))
        self.repairs = self.rng.choice((0.0, 0.7, 1.0))
        self.rates = {
            "prune": self.rng.choice((0.3, 1.0)),
            "rollback-on-failure": self.rng.choice((0.0, 0.0, 0.5, 1.0)),
            "elect": self.rng.choice((0.0, 0.2)),
            "outage": self.rng.choice((0.0, 0.0, 0.0, 0.3)),
        }
        others = (self.reconfigure, self.rename, self.add_or_drop, self.rotate, self.update, self.roll_back)
        self.actions = [self.release, *self.choose_some(others)]

    def happens(self, rate: float) -> bool:
        return self.rng.random() < rate

    def choose_some(self, choices: tuple[Any, ...]) -> list[Any]:
        return [one for one in choices if self.happens(0.5)]

    def list_names(self) -> list[str]:
        return [name for name in self.project.services if name in NAMES]

    def choose_name(self) -> str:
        return self.rng.choice(self.list_names())

    def choose_new_name(self) -> str:
        return self.rng.choice([name for name in NAMES if name not in self.project.services])

    def choose_image(self) -> str:
        return self.rng.choice(BAD_IMAGES if self.happens(self.mistakes) else self.images)

    def choose_value(self, field: str) -> Any:
        values = {
            "replicas": (0, 1, 2, 2),
            "port": (0, 8080, 8081, 8082),
            "host": ("", "", "a.shop.internal", "b.shop.internal", "c.shop.internal"),
            "volume": ("", "", "data", "files"),
            "order": ("", "", "start-first", "stop-first"),
            "password": ("", "yes"),
        }
        return self.rng.choice(values.get(field, (False, True)))

    def count(self) -> int:
        self.serial += 1
        return self.serial

    def write(self, verb: str, *arguments: Any) -> None:
        self.edits.append(edit(verb, *arguments))
        self.project.apply(self.edits[-1])

    def is_taken(self, field: str, value: Any) -> bool:
        taken = {getattr(one, field) for one in self.project.services.values()}
        return field in ("port", "host") and bool(value) and value in taken

    def add(self, image: str) -> None:
        service = Service(image)
        for field in self.fields:
            if not self.is_taken(field, value := self.choose_value(field)):
                service = service.change(field, value)
        self.write("add", self.choose_new_name(), service)

    def deploy(self) -> None:
        options = [option for option, rate in self.rates.items() if self.happens(rate)]
        self.write("deploy", *options)
        if "outage" in options:
            self.write("deploy", *(option for option in options if option != "outage"))

    def release(self) -> None:
        """Several services often get the same image, as when they are built from one repository."""
        image = self.choose_image()
        for name in self.list_names() if self.happens(0.4) else [self.choose_name()]:
            is_new = image != self.project.services[name].image
            self.write("set", name, *(("image", image) if is_new else ("release", self.count())))
        self.deploy()

    def repair(self, name: str) -> None:
        if self.project.services[name].image in BAD_IMAGES:
            self.write("set", name, "image", self.rng.choice(self.images if name in NAMES else GOOD_IMAGES))
        else:
            self.write("password", f"right-{self.count()}")
        self.deploy()
        if self.happens(0.6) and not any(one.is_broken for one in self.project.services.values()):
            self.write("rollback")

    def try_again(self, name: str) -> None:
        for _ in range(self.rng.randint(1, 6)):
            self.write("set", name, "release", self.count())
            self.deploy()

    def reconfigure(self) -> None:
        for field in self.rng.choices(self.fields, k=2):
            name, value = self.choose_name(), self.choose_value(field)
            if self.is_taken(field, value):  # it moves to this service
                owner = next(n for n, one in self.project.services.items() if getattr(one, field) == value)
                self.write("set", owner, field, getattr(self.project.services[name], field))
            self.write("set", name, field, value)
        self.deploy()

    def rename(self) -> None:
        new = self.choose_new_name()
        self.write("rename", self.choose_name(), new)
        if self.happens(0.6):
            self.write("set", new, "image", self.choose_image())
        self.deploy()

    def add_or_drop(self) -> None:
        if self.happens(0.6):
            self.write("drop", self.choose_name())
        if self.happens(0.6) and len(self.list_names()) < 3:
            self.add(self.choose_image())
        self.deploy()

    def rotate(self) -> None:
        if "has_token" in self.fields and self.happens(0.5):
            self.write("rotate", f"token-{self.count()}")
        elif "password" in self.fields:
            self.write("password", f"{WRONG if self.happens(self.mistakes) else 'right'}-{self.count()}")
            self.deploy()
        else:
            self.write("elect")

    def update(self) -> None:
        name = self.choose_name()
        changes = (
            ("volume", self.rng.choice(("data", "extra"))),
            ("replicas", self.rng.randint(1, 2)),
            ("release", self.count()),
            ("image", self.rng.choice((*GOOD_IMAGES, "crash:1"))),
        )
        for field, value in self.choose_some(changes):
            self.write("docker-update", name, field, value)

    def roll_back(self) -> None:
        if self.happens(0.7):
            self.write("rollback")
        else:
            self.write("rollback-to", self.rng.randint(1, 3))

    def write_story(self, seed: int) -> Story:
        for _ in range(self.rng.choice((1, 2, 2, 3))):
            self.add(self.choose_image() if self.happens(0.1) else self.rng.choice(self.images))
        self.deploy()
        length = self.rng.randint(4, 7)
        while sum(one.verb not in FILE_EDITS for one in self.edits) < length:
            broken = [name for name, one in self.project.services.items() if one.is_broken]
            if broken and self.happens(self.repairs):
                self.repair(self.rng.choice(broken))
            elif broken and self.happens(0.25):
                self.try_again(self.rng.choice(broken))
            else:
                self.rng.choice(self.actions)()
        self.write("rollback")
        managers = 3 if self.happens(0.1) else 1
        return Story(
            tuple(self.edits), seed, managers, self.happens(0.6), self.happens(0.4), self.happens(0.5)
        )


class FullAuthor(Author):
    """Also writes daily commands, constraints, global services, jobs, workers that exit, and lost nodes."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.others = [name for name in (GLOBAL, JOB, WORKER) if self.happens(0.4)]
        for name in self.others:
            self.write("add", name, Service(EXITS if name == WORKER and self.happens(0.15) else "app:1"))
        self.actions += [self.release_other] * 2 * len(self.others) + [self.control] * 2 * self.happens(0.6)
        if self.others and self.happens(0.4):
            self.actions += [self.change_node] * 2
            self.rates["lose"] = self.rng.choice((0.0, 0.2))

    def release_other(self) -> None:
        name = self.rng.choice(self.others)
        if name != JOB and self.happens(0.6 if name == GLOBAL else 0.25):
            places = {"", "manager", "nowhere"} | ({"worker"} if name == GLOBAL else set())
            self.write(
                "set", name, "place", self.rng.choice(sorted(places - {self.project.services[name].place}))
            )
            if self.happens(0.5):
                self.deploy()
                return
        image = self.rng.choice(BAD_IMAGES if self.happens(self.mistakes) else GOOD_IMAGES)
        self.write("set", name, "image", EXITS if name == WORKER and self.happens(0.4) else image)
        self.write("set", name, "release", self.count())
        if name == WORKER and self.happens(0.25):
            self.write("abandon")
        else:
            self.deploy()

    def control(self) -> None:
        name = self.rng.choice(list(self.project.services))
        verb = self.rng.choice(("stop", "restart", "scale", "look"))
        if verb == "look" or name == JOB:
            self.write(verb if verb == "look" else "run")
        elif verb == "scale":
            self.write(verb, name, self.rng.choice((0, 0, 1, 2)))
        else:
            self.write(verb, name)
            if verb == "stop" and self.happens(0.4):
                self.write("start", name)

    def change_node(self) -> None:
        last = next((one.arguments[0] for one in reversed(self.edits) if one.verb == "node"), "active")
        self.write("node", self.rng.choice(("lost", "lost", "drained")) if last == "active" else "active")


class ExtendedAuthor(FullAuthor):
    """Also writes partial deployments, global services without a node, stopped releases, and steps."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        more = (self.release_beside_idle, self.take_nodes_away, self.interrupt, self.plan_step)
        self.actions += self.choose_some(more)
        self.partial_rate = self.rng.choice((0.0, 0.3, 0.6))
        self.actions += [self.release_one_by_one] * 2 * bool(self.partial_rate)

    def deploy(self) -> None:
        """A partial deployment usually names the service that was edited last."""
        if not self.happens(self.partial_rate):
            super().deploy()
            return
        edited = next((one.arguments[0] for one in reversed(self.edits) if one.verb in ("add", "set")), "")
        is_meant = edited in self.project.services and self.happens(0.7)
        self.deploy_only(edited if is_meant else self.rng.choice(list(self.project.services)))

    def deploy_only(self, name: str) -> None:
        options = [one for one in ("rollback-on-failure", "elect") if self.happens(self.rates[one])]
        self.write("deploy", *options, f"only={name}")

    def release_one_by_one(self) -> None:
        """The services often share the project's secret, which then changes too."""
        names, shares = self.list_names(), self.happens(0.6)
        if shares and not all(self.project.services[name].password for name in names):
            for name in names:
                self.write("set", name, "password", "yes")
            super().deploy()
        if shares:
            self.write("password", f"{WRONG if self.happens(self.mistakes / 2) else 'right'}-{self.count()}")
        for name in self.choose_some(tuple(names)):
            self.write("set", name, "image", self.choose_image())
        for name in self.rng.sample(names, self.rng.randint(1, len(names))):
            self.deploy_only(name)

    def add_global(self, place: str) -> None:
        self.write("add", GLOBAL, Service(place=place))
        self.write("set", GLOBAL, "place", place)

    def release_beside_idle(self) -> None:
        self.add_global("nowhere")
        self.release()
        self.write("set", GLOBAL, "release", self.count())
        self.write("set", self.choose_name(), "image", self.rng.choice(("crash:1", "crash:1", "app:3")))
        self.write("deploy", "rollback-on-failure")

    def take_nodes_away(self) -> None:
        self.add_global(self.rng.choice(("", "worker")))
        self.deploy()
        self.change_node()
        self.add_global("worker")
        self.deploy()

    def interrupt(self) -> None:
        name = self.choose_name()
        self.write("set", name, "release", self.count())
        self.write("interrupt", name)
        if self.happens(0.4):
            self.write("start", name)

    def plan_step(self) -> None:
        self.write("plan-step", self.choose_name())


class RoughAuthor(ExtendedAuthor):
    """Also cuts the clients' writes, and lets two pipelines race."""

    WRITES = ("deploy", "rollback", "rollback-to", "rotate", "restart", "run", "scale", "stop", "start")

    def choose_cut(self) -> str:
        return self.rng.choice((LOST_REQUEST, LOST_RESPONSE, LOST_RESPONSE, BEFORE_COMMIT, AFTER_COMMIT))

    def choose_command(self, verbs: tuple[str, ...], delay_s: float) -> Command:
        command = Command(self.rng.choice(verbs), self.count(), delay_s)
        if command.verb == "deploy":
            command = command._replace(
                only=self.rng.choice(("", "", "", "web", "api", "migrate")),
                broken=self.rng.choice(("web", "api", "migrate")) * self.happens(0.3),
                is_guarded=self.happens(0.3),
            )
        return command._replace(is_forced=self.happens(0.1), cut=self.choose_cut() * self.happens(0.3))

    def choose_race(self, form: str) -> Edit:
        """The later command comes at once, during the migration, or during the update that follows it."""
        earlier = self.choose_command(("deploy",), 0.0)
        delay_s = self.rng.choice((0.0, 0.01, 1.0, 4.0, 8.0, 12.0, 16.0, 20.0))
        later = self.choose_command(("deploy", "deploy", "deploy", "prune", "rollback", "restart"), delay_s)
        if self.happens(0.15):  # a pipeline was started twice
            later = earlier._replace(delay_s=delay_s)
        return edit("race", form, *self.rng.sample((earlier, later), 2))

    def write_story(self, seed: int) -> Story:
        story, edits = super().write_story(seed), []
        for one in story.edits:
            if one.verb in self.WRITES and not {"elect", "lose"} & set(one.arguments) and self.happens(0.5):
                edits.append(edit("cut", *(self.choose_cut() for _ in range(self.rng.choice((1, 1, 2))))))
            edits.append(one)
        form = self.rng.choice(("job", "task", "step"))
        return story._replace(
            edits=(*edits, self.choose_race(form), self.choose_race(form)),
            managers=3 if self.happens(0.3) else story.managers,
        )


def write_story(seed: int) -> Story:
    if seed >= FIRST_ROUGH_SEED:
        return RoughAuthor(seed).write_story(seed)
    if seed >= FIRST_EXTENDED_SEED:
        return ExtendedAuthor(seed).write_story(seed)
    return (FullAuthor if seed >= FIRST_FULL_SEED else Author)(seed).write_story(seed)
