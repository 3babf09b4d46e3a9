"""``x-swarm-backup`` covers the relative mounts of a checkout that is on a node."""

import asyncio

import pytest

from swarm_agent.cli.volumes.commands import _list_rows
from swarm_agent.core.objects.labels.backup_scope import name_path_volume
from swarm_agent.core.objects.spec import defaults
from swarm_agent.data.backups.restore import inventory
from tests.sim.data.backups.test_sim_stack_backups import LIVE, list_methods, play, service  # noqa: F401
from tests.sim.stacks.test_sim_large_stack import without_threads  # noqa: F401

slow = pytest.mark.slow
FILES = ("uploads/a.jpg", "templates/mail/a.html", "site.conf", "site.pem")
SHOP = {
    "web": service("./uploads:/u", "./templates:/t:ro", "./site.conf:/site.conf:ro", replicas=2),
    "mail": service("./templates/mail:/t:ro"),
}


def check_out(site, *hosts):
    for name in FILES:
        file = site.folder / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(name)
        for host in hosts:
            site.cluster[host].paths |= {str(one) for one in (file, *file.parents)}


def list_relative(site, response):
    return {name.replace(str(site.folder), "."): text for name, text in list_methods(response).items()}


def list_sources(site, name):
    (found,) = site.cluster.store.services.by("name", name)
    return [mount.source for mount in defaults.container(found.spec.task_template).mounts]


async def list_states(site):
    volumes = await site.cluster.api("GET", "/swarm-agent/volumes")
    return {row[1:3] for volume in volumes for row in _list_rows(volume, {})}


@slow
def test_checkout_is_restored_on_a_blank_host(play):  # noqa: F811
    async def story(site):
        c = site.cluster
        check_out(site, "w1")
        done = await site.deploy(SHOP)
        assert (list_relative(site, done), done["Warnings"]) == ({"./templates": LIVE, "./uploads": LIVE}, [])
        folders = [str(site.folder / name) for name in ("templates", "uploads")]
        assert sorted(list_sources(site, "shop_web")) == folders
        names = list(map(name_path_volume, folders))
        await site.until("the first backups", lambda: all(site.backups[name] for name in names), 200)
        assert (await list_states(site), await site.list_findings()) == ({("w1", "current")}, [])
        assert (await site.deploy(SHOP))["Changes"] == []

        await c["w1"].power_cut()
        await site.until("the loss", lambda: all(site.record(name).lost_at for name in names))
        assert {(one.name, one.state) for one in inventory.list_data(c.store)} == {
            (folder, "restorable") for folder in folders
        }
        c["w2"].paths.add(f"{folders[0]}/mail")  # the simulated restore creates no subfolders
        for name in names:
            await site.run("restore", name, Force=True)
        await c.until_running("shop_web", 2, 90)
        await c.until_running("shop_mail", 1, 90)
        assert {one.state for one in inventory.list_data(c.store)} == {"restored"}
        assert await list_states(site) == {("w2", "current")}

        c["w2"].paths.discard(folders[0])
        await site.until("the deletion", lambda: site.record(names[0]).lost_at)
        assert ("w2", "missing") in await list_states(site)

    play(story)


@slow
def test_line_replaces_no_task_and_names_the_bound_file(play):  # noqa: F811
    async def story(site):
        check_out(site, "w1")
        await site.deploy(SHOP, None)
        await asyncio.sleep(10)
        tasks = site.list_running()
        methods = list_relative(site, await site.deploy(SHOP))
        assert "as a config" in methods.pop("./site.conf")
        assert methods == {"./templates": LIVE, "./uploads": LIVE}
        await site.until("the first backups", lambda: sum(map(bool, site.backups.values())) == 2, 200)
        assert site.list_running() == tasks
        backup = {"target": "offsite", "volumes": {"./site.conf": False, "./templates": False}}
        done = await site.deploy(SHOP, backup)
        assert list_relative(site, done) == {
            "./site.conf": "excluded",
            "./templates": "excluded",
            "./templates/mail": LIVE,
            "./uploads": LIVE,
        }
        assert (site.list_running(), done["Warnings"]) == (tasks, [])

    play(story)


@slow
def test_read_only_folder_of_a_job_or_a_global_service_is_backed_up(play):  # noqa: F811
    async def story(site):
        check_out(site, "w1")
        job = service("./uploads:/u:ro", image="batch:1", mode="replicated-job", replicas=1)
        await site.deploy({"job": job, "agent": service("./templates:/t:ro", mode="global")})
        await site.until("the first backups", lambda: sum(map(bool, site.backups.values())) == 2, 200)
        assert await list_states(site) == {("w1", "current")}

    play(story, workers=1)


def test_plan_covers_nested_paths_and_names_the_rest(play):  # noqa: F811
    async def story(site):
        async def plan(*volumes, backup="offsite", **deploy):
            found = await site.deploy({"web": service(*volumes, **deploy)}, backup, "plan")
            return {name: text == LIVE for name, text in list_relative(site, found).items()}

        check_out(site, "w1")
        assert await plan(".:/app", "./uploads:/u", "./site.conf:/c:ro") == {".": True}
        assert await plan(".:/app:ro", "./uploads:/u") == {".": False, "./uploads": True}
        assert await plan("./site.pem:/p:ro", "./site.conf:/c") == {"./site.pem": False, "./site.conf": False}
        moving = {"swarm-agent.volume.on-drain": "move"}
        assert await plan("files:/f", "./uploads:/u", labels=moving) == {
            "shop_files": True,
            "./uploads": False,
        }
        mounts = ("/srv/fonts:/f:ro", "/etc/localtime:/etc/localtime:ro")
        assert await plan(*mounts) == {"/srv/fonts": False}
        listed = {"target": "offsite", "host_paths": ["/srv/fonts"]}
        assert await plan(*mounts, backup=listed) == {"/srv/fonts": True}
        check_out(site, "w2")
        assert await plan("./templates:/t:ro", replicas=2) == {"./templates": False}

    play(story)
